//! The small text files of a log directory. Each ends with a line `#checksum=` and the CRC32C of the lines before it.

use std::path::Path;

use bytes::Bytes;
use millrace_host::{Disk, disk};
use millrace_model::TopicId;

use crate::error::{IfExists, IoContext, StorageError};
use crate::files::Folder;
use crate::legacy;
use crate::manifest::file::ManifestFile;

/// Largest identity file that is read; real ones have about 100 bytes.
const MAX_IDENTITY_BYTES: u64 = 64 << 10;

const CHECKSUM_LINE: &str = "\n#checksum=";

/// The same for either kind of line break.
fn checksum(text: &str) -> String {
    let add =
        |sum, line: &str| crc32c::crc32c_append(crc32c::crc32c_append(sum, line.as_bytes()), b"\n");
    format!("{:08x}", text.trim_end().lines().fold(0, add))
}

/// The content of a file with these lines.
pub(crate) fn with_checksum(text: &str) -> String {
    format!("{text}{CHECKSUM_LINE}{}\n", checksum(text))
}

/// The content of a text file without its checksum, which must be right if there is one.
pub(crate) fn verify_text(text: &str) -> Result<&str, String> {
    match text.rsplit_once(CHECKSUM_LINE) {
        Some((content, found)) if found.trim() == checksum(content) => Ok(content),
        Some(_) => Err("its checksum does not match".to_owned()),
        None => legacy::text::without_checksum(text),
    }
}

/// Whether a text ends with a checksum. Kafka writes none.
pub(crate) fn has_checksum(text: &str) -> bool {
    text.contains(CHECKSUM_LINE) || legacy::text::has_checksum(text)
}

/// Kafka's `partition.metadata`.
pub(crate) fn encode_partition_metadata(topic: TopicId) -> String {
    format!("version: 0\ntopic_id: {topic}")
}

/// Reads a text file; `None` if there is none.
pub(crate) fn read_text(
    disk: &dyn Disk,
    path: &Path,
    limit: u64,
) -> Result<Option<String>, StorageError> {
    let content = disk::read_file(disk, path, limit).doing("reading", path).if_exists()?;
    let text = content.map(String::from_utf8).transpose();
    text.map_err(|_| StorageError::corrupt(path, "it is not UTF-8"))
}

pub(crate) fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Option<String>, StorageError> {
    read_text(disk, path, MAX_IDENTITY_BYTES)
}

/// The topic that a partition's folder names; `None` if nothing there tells it. Only a failure of the disk is an error.
pub(crate) fn topic_of_folder(folder: &Folder) -> Result<Option<TopicId>, StorageError> {
    let topic = ManifestFile::read(folder).and_then(|file| match file.stored() {
        Some(manifest) => Ok(Some(manifest.id.topic)),
        None => legacy::import::topic_id(folder, None),
    });
    topic.or_else(|error| if error.is_disk_failure() { Err(error) } else { Ok(None) })
}

pub(crate) fn replace(disk: &dyn Disk, path: &Path, text: String) -> Result<(), StorageError> {
    disk::replace_file(disk, path, Bytes::from(text)).doing("writing", path)
}
