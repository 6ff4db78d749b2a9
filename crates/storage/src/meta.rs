//! `meta.properties`: the cluster and node of a directory (Kafka class `MetaProperties`, version 1).
//! An encrypted directory has version 2, which Kafka and releases without encryption refuse.
//! The copy `millrace.identity` lets a node start although the file is damaged.

use std::path::Path;

use millrace_host::{Disk, properties};
use millrace_model::{BrokerId, DirectoryId};

use crate::error::StorageError;
use crate::names::META_PROPERTIES;
use crate::text_files;

const COPY: &str = "millrace.identity";

/// The identity of a formatted directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// `cluster.id`.
    pub cluster_id: String,
    /// `node.id`.
    pub node_id: BrokerId,
    /// `directory.id`; Kafka before 3.7 wrote none.
    pub directory_id: Option<DirectoryId>,
    /// Whether files of the directory may be encrypted.
    pub is_encrypted: bool,
}

impl MetaProperties {
    /// Reads the file in `directory`; `None` if the directory was never formatted.
    pub fn read(disk: &dyn Disk, directory: &Path) -> Result<Option<MetaProperties>, StorageError> {
        MetaProperties::read_file(disk, &directory.join(META_PROPERTIES))
    }

    /// Reads the copy in `directory`; `None` if it is missing or damaged.
    pub fn read_copy(disk: &dyn Disk, directory: &Path) -> Option<MetaProperties> {
        MetaProperties::read_file(disk, &directory.join(COPY)).ok().flatten()
    }

    fn read_file(disk: &dyn Disk, path: &Path) -> Result<Option<MetaProperties>, StorageError> {
        let text = text_files::read_identity(disk, path)?;
        let decoded = text.as_deref().map(MetaProperties::decode).transpose();
        decoded.map_err(|why| StorageError::corrupt(path, why))
    }

    /// Writes the file into `directory`, durably.
    pub fn write(&self, disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
        text_files::replace(disk, &directory.join(META_PROPERTIES), self.encode())?;
        if disk.exists(&directory.join(COPY)) {
            self.keep_copy(disk, directory);
        }
        Ok(())
    }

    /// Makes this the copy in `directory`. A full disk is left without one.
    pub fn keep_copy(&self, disk: &dyn Disk, directory: &Path) {
        let path = directory.join(COPY);
        let is_there = MetaProperties::read_copy(disk, directory).as_ref() == Some(self);
        if !is_there && text_files::replace(disk, &path, self.encode()).is_err() {
            // An older copy may name another directory id.
            let _ = disk.remove_file(&path);
        }
    }

    /// The `version` in the file.
    pub fn version(&self) -> u8 {
        if self.is_encrypted { 2 } else { 1 }
    }

    /// The file's content; a comment at its end holds the checksum.
    pub fn encode(&self) -> String {
        let mut text = String::from("#\n");
        text.push_str(&format!("cluster.id={}\n", properties::escape_value(&self.cluster_id)));
        if let Some(id) = self.directory_id {
            text.push_str(&format!("directory.id={id}\n"));
        }
        text.push_str(&format!("node.id={}\nversion={}", self.node_id, self.version()));
        text_files::with_checksum(&text)
    }

    /// Parses the file's content, also that of version 0, which has `broker.id`.
    pub fn decode(text: &str) -> Result<MetaProperties, String> {
        let text = text_files::verify_text(text)
            .map_err(|why| format!("{why}; if it was edited by hand, remove its last line"))?;
        let properties = properties::parse(text.as_bytes()).map_err(|error| error.to_string())?;
        let property = |name: &str| properties.get(name).map(|value| value.trim());
        let node = match property("version") {
            Some("1" | "2") => property("node.id").ok_or("node.id is missing")?,
            Some("0") | None => property("broker.id").ok_or("broker.id is missing")?,
            Some(other) => return Err(format!("version '{other}' is unknown")),
        };
        let node_id = node.parse().map_err(|_| format!("'{node}' is no node id"))?;
        let parse_id = |id: &str| id.parse().map_err(|_| format!("'{id}' is no directory id"));
        let directory_id = property("directory.id").map(parse_id).transpose()?;
        let cluster_id = property("cluster.id").ok_or("cluster.id is missing")?.to_owned();
        let is_encrypted = property("version") == Some("2");
        Ok(MetaProperties { cluster_id, node_id: BrokerId(node_id), directory_id, is_encrypted })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stock_file_is_understood_and_written_alike() {
        let stock = "#\n#Sat Nov 21 09:19:38 UTC 2026\nnode.id=1\n\
                     directory.id=UaIiCcqORN-zyPdgk9HZHQ\nversion=1\n\
                     cluster.id=AAAAAAAAAAAAAAAAAAAAAQ\n";
        let meta = MetaProperties::decode(stock).unwrap();
        assert_eq!(meta.cluster_id, "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(meta.node_id, BrokerId(1));
        assert_eq!(meta.directory_id, Some("UaIiCcqORN-zyPdgk9HZHQ".parse().unwrap()));
        assert_eq!(MetaProperties::decode(&meta.encode()), Ok(meta));
    }

    #[test]
    fn a_file_that_was_edited_by_hand_is_understood() {
        let edited = "\u{feff}version : 1\r\nnode.id 7\r\ncluster.id=my\\:cluster\r\n";
        let meta = MetaProperties::decode(edited).unwrap();
        assert_eq!((meta.node_id, meta.cluster_id.as_str()), (BrokerId(7), "my:cluster"));
    }

    #[test]
    fn missing_properties_are_named() {
        assert_eq!(
            MetaProperties::decode("version=1\nnode.id=1\n"),
            Err("cluster.id is missing".to_owned())
        );
        assert!(MetaProperties::decode("version=2\n").is_err());
        assert!(MetaProperties::decode("version=1\nnode.id=x\ncluster.id=c\n").is_err());
    }
}
