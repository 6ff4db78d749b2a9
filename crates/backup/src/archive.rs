//! The snapshots in a store: `snapshots/NUMBER.json` and `data/NUMBER-RUN/COUNT.log`.
//!
//! Two backups cannot harm each other. Each run writes to a directory of its own, and only one can
//! create the manifest of a number. Pruning spares the newest snapshot and the files of later
//! numbers, which is all that a run needs if it can still succeed.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_tools::failure::Failure;

use crate::manifest::{DataFile, Manifest};
use crate::retry::concurrently;
use crate::store::Store;

/// The snapshots of one cluster.
pub struct Archive {
    pub store: Store,
}

/// The key of a run's file.
pub fn data_key(snapshot: u32, run: u64, count: u64) -> String {
    format!("data/{snapshot:08}-{run:016x}/{count:020}.log")
}

/// The snapshot that a file was written for; `None` if no backup writes such a key.
fn snapshot_of(key: &str) -> Option<u32> {
    let key = key.strip_suffix(".tmp").unwrap_or(key);
    let (snapshot, rest) = key.strip_prefix("data/")?.strip_suffix(".log")?.split_once('-')?;
    let (snapshot, (run, count)) = (snapshot.parse().ok()?, rest.split_once('/')?);
    let again = data_key(snapshot, u64::from_str_radix(run, 16).ok()?, count.parse().ok()?);
    (again == key).then_some(snapshot)
}

fn manifest_key(snapshot: u32) -> String {
    format!("snapshots/{snapshot:08}.json")
}

impl Archive {
    /// The archive at a path or at `s3://BUCKET/PREFIX`.
    pub fn open(place: &str) -> Result<Archive, Failure> {
        Ok(Archive { store: Store::open(&millrace_client::this_machine(), place)? })
    }

    /// The numbers of all snapshots, rising.
    pub async fn snapshots(&self) -> Result<Vec<u32>, Failure> {
        let number = |key: &String| {
            let number = key.strip_prefix("snapshots/")?.strip_suffix(".json")?.parse().ok()?;
            (manifest_key(number) == *key).then_some(number)
        };
        let keys = self.store.list("snapshots/").await?;
        Ok(Vec::from_iter(keys.iter().filter_map(number).collect::<BTreeSet<u32>>()))
    }

    /// The wanted snapshot, or all; at least one.
    pub async fn choose(&self, wanted: Option<u32>) -> Result<Vec<u32>, Failure> {
        let (all, place) = (self.snapshots().await?, self.store.name(""));
        match wanted {
            _ if all.is_empty() => Err(Failure::new(format!("{place} holds no finished backup"))),
            None => Ok(all),
            Some(number) if all.contains(&number) => Ok(vec![number]),
            Some(number) => Err(Failure::new(format!(
                "{place} has no snapshot {number}; `millrace backup --list` shows those it has"
            ))),
        }
    }

    /// The checked manifest of a snapshot.
    pub async fn manifest(&self, snapshot: u32) -> Result<Manifest, Failure> {
        let key = manifest_key(snapshot);
        Manifest::decode(&self.existing(&key).await?).map_err(|why| self.fault(&key, &why))
    }

    /// The checked content of a file.
    pub async fn batches(&self, file: &DataFile) -> Result<Bytes, Failure> {
        snapshot_of(&file.key).ok_or_else(|| self.fault(&file.key, "is no file of a backup"))?;
        let content = self.existing(&file.key).await?;
        if content.len() != file.bytes as usize {
            let why = format!("is damaged: it has {} bytes, not {}", content.len(), file.bytes);
            return Err(self.fault(&file.key, &why));
        }
        if crc32c::crc32c(&content) != file.crc32c {
            return Err(self.fault(&file.key, "is damaged: its checksum is wrong"));
        }
        Ok(content)
    }

    /// The keys of all files of batches.
    pub async fn data_keys(&self) -> Result<BTreeSet<String>, Failure> {
        Ok(self.store.list("data/").await?.into_iter().collect())
    }

    /// Makes a snapshot exist. All its files must be durable.
    pub async fn commit(&self, snapshot: u32, manifest: &Manifest) -> Result<(), Failure> {
        let key = manifest_key(snapshot);
        manifest.validate().map_err(|why| Failure::new(format!("the cluster {why}")))?;
        // The number may be free again because a quicker run has pruned it.
        let is_next = self.snapshots().await?.last() < Some(&snapshot);
        if is_next && self.store.create(&key, manifest.encode()).await? {
            return Ok(());
        }
        Err(self.fault(&key, "was written by another backup meanwhile; run one at a time"))
    }

    /// Deletes all but the newest `keep` snapshots, then the files that those do not name. Returns
    /// how many snapshots it deleted.
    pub async fn prune(&self, keep: usize) -> Result<usize, Failure> {
        let all = self.snapshots().await?;
        let (old, kept) = all.split_at(all.len().saturating_sub(keep));
        let mut unused = self.data_keys().await?;
        unused.retain(|key| snapshot_of(key).is_some_and(|number| Some(&number) <= all.last()));
        for snapshot in kept {
            for file in self.manifest(*snapshot).await?.files() {
                unused.remove(&file.key);
            }
        }
        for snapshot in old {
            self.store.delete(&manifest_key(*snapshot)).await?;
        }
        concurrently(unused.iter().map(|key| self.store.delete(key))).await?;
        Ok(old.len())
    }

    /// A failure whose sentence begins with an object's name.
    pub fn fault(&self, key: &str, why: &str) -> Failure {
        Failure::new(format!("{} {why}", self.store.name(key)))
    }

    async fn existing(&self, key: &str) -> Result<Bytes, Failure> {
        self.store.read(key).await?.ok_or_else(|| self.fault(key, "is missing"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Partition, Topic};

    fn naming(key: &str) -> Manifest {
        let files = vec![DataFile { key: key.to_owned(), ..DataFile::default() }];
        let partitions = vec![Partition { files, ..Partition::default() }];
        let topics = [("t".to_owned(), Topic { partitions, ..Topic::default() })].into();
        Manifest { topics, ..Manifest::default() }
    }

    #[tokio::test]
    async fn pruning_spares_what_is_named_running_or_foreign() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(folder.path().to_str().unwrap()).unwrap();
        let spared = [data_key(1, 7, 0), data_key(3, 9, 0), "data/1-2/3.log".to_owned()];
        let unused = [data_key(1, 7, 1), data_key(2, 8, 0) + ".tmp"];
        for key in spared.iter().chain(&unused) {
            assert!(archive.store.create(key, Bytes::from("x")).await.unwrap());
        }
        archive.commit(1, &naming(&unused[0])).await.unwrap();
        archive.commit(2, &naming(&spared[0])).await.unwrap();
        assert_eq!(archive.prune(1).await.unwrap(), 1);
        assert_eq!(archive.data_keys().await.unwrap(), spared.into());
        for late in [1, 2] {
            let refused = archive.commit(late, &Manifest::default()).await.unwrap_err();
            assert!(refused.message.contains("another backup"));
        }
    }

    #[tokio::test]
    async fn a_folder_has_one_writer_and_no_file_outside() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(folder.path().join("a/b").to_str().unwrap()).unwrap();
        let _held = archive.store.lock().unwrap();
        assert!(archive.store.lock().err().unwrap().message.contains("another backup"));
        let outside = DataFile { key: "../x".to_owned(), ..DataFile::default() };
        assert!(archive.batches(&outside).await.unwrap_err().message.contains("no file of"));
    }
}
