//! The snapshots in a store: `snapshots/NUMBER.json` and `data/NUMBER-RUN/COUNT.log`.
//!
//! Two backups cannot harm each other. Each run writes to a directory of its own, and only one can
//! create the manifest of a number. Pruning spares the run's own snapshot and all of later
//! numbers, which is all that another run needs if it can still succeed. It deletes manifests before
//! files, so a crash leaves only files that no snapshot names. The next pruning deletes those.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_command_support::failure::Failure;

use crate::manifest::{DataFile, Manifest};
use crate::retry::concurrently;
use crate::store::{Store, StoreArguments};

/// The snapshots of one cluster.
pub struct Archive {
    pub store: Store,
}

/// The key of a run's file.
pub fn data_key(snapshot: u32, run: u64, count: u64) -> String {
    format!("{}{count:020}.log", run_prefix(snapshot, run))
}

/// What the keys of a run's files begin with.
pub fn run_prefix(snapshot: u32, run: u64) -> String {
    format!("data/{snapshot:08}-{run:016x}/")
}

/// The snapshot that a file was written for; `None` if no backup writes such a key.
pub fn snapshot_of(key: &str) -> Option<u32> {
    // An unfinished file in a folder ends with `.log.tmp` or `.log.RANDOM.tmp`.
    let key = if key.ends_with(".tmp") { &key[..key.rfind(".log.")? + ".log".len()] } else { key };
    let (snapshot, rest) = key.strip_prefix("data/")?.strip_suffix(".log")?.split_once('-')?;
    let snapshot = snapshot.parse().ok()?;
    let (run, count) = rest.split_once('/')?;
    let again = data_key(snapshot, u64::from_str_radix(run, 16).ok()?, count.parse().ok()?);
    (again == key).then_some(snapshot)
}

fn manifest_key(snapshot: u32) -> String {
    format!("snapshots/{snapshot:08}.json")
}

impl Archive {
    /// The archive at a place.
    pub fn open(place: &StoreArguments) -> Result<Archive, Failure> {
        Ok(Archive { store: Store::open(&millrace_client::this_host(), place)? })
    }

    /// The numbers of all snapshots, rising.
    pub async fn snapshots(&self) -> Result<Vec<u32>, Failure> {
        let number = |key: &String| {
            let number = key.strip_prefix("snapshots/")?.strip_suffix(".json")?.parse().ok()?;
            (manifest_key(number) == *key).then_some(number)
        };
        let keys = self.store.list("snapshots/").await?;
        Ok(Vec::from_iter(keys.keys().filter_map(number).collect::<BTreeSet<u32>>()))
    }

    /// The wanted snapshot, or all; at least one.
    pub async fn choose(&self, wanted: Option<u32>) -> Result<Vec<u32>, Failure> {
        let all = self.snapshots().await?;
        let place = self.store.name("");
        match wanted {
            _ if all.is_empty() => {
                Err(Failure::new(format!("{place} holds no finished backup; check the path")))
            }
            None => Ok(all),
            Some(number) if all.contains(&number) => Ok(vec![number]),
            Some(number) => Err(Failure::new(format!(
                "{place} has no snapshot {number}; `millrace backup --list` lists the snapshots"
            ))),
        }
    }

    /// The checked manifest of a snapshot.
    pub async fn manifest(&self, snapshot: u32) -> Result<Manifest, Failure> {
        self.manifest_or_damage(snapshot).await?
    }

    /// Like [`Archive::manifest`], with an inner error for a manifest that no later try and no
    /// version can read.
    pub async fn manifest_or_damage(
        &self,
        snapshot: u32,
    ) -> Result<Result<Manifest, Failure>, Failure> {
        let key = manifest_key(snapshot);
        let Some(content) = self.store.read(&key).await? else {
            return Ok(Err(self.fault(&key, "is missing")));
        };
        let decoded = Manifest::decode(&content).map_err(|why| self.fault(&key, &why));
        if Manifest::is_newer(&content) { decoded.map(Ok) } else { Ok(decoded) }
    }

    /// The checked content of a file.
    pub async fn batches(&self, file: &DataFile) -> Result<Bytes, Failure> {
        self.batches_or_damage(file).await?.map_err(|why| self.fault(&file.key, &why))
    }

    /// Like [`Archive::batches`], with an inner error if the store answers and the file is wrong.
    /// That error continues a sentence that begins with the file's name.
    pub async fn batches_or_damage(
        &self,
        file: &DataFile,
    ) -> Result<Result<Bytes, String>, Failure> {
        snapshot_of(&file.key).ok_or_else(|| self.fault(&file.key, "is not a backup file"))?;
        let Some(content) = self.store.read(&file.key).await? else {
            return Ok(Err("is missing".to_owned()));
        };
        Ok(file.check_size(content.len() as u64).and_then(|()| {
            let is_intact = crc32c::crc32c(&content) == file.crc32c;
            is_intact.then_some(content).ok_or_else(|| "is damaged: its checksum is wrong".into())
        }))
    }

    /// The keys of all files of batches.
    async fn data_keys(&self) -> Result<BTreeSet<String>, Failure> {
        Ok(self.store.list("data/").await?.into_keys().collect())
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
        Err(self
            .fault(&key, "was written by another backup in the meantime; run one backup at a time"))
    }

    /// Deletes the snapshots before `newest` that are not among `spared`, then the files that the
    /// others do not name. Returns how many snapshots it deleted.
    pub async fn prune(&self, newest: u32, spared: &BTreeSet<u32>) -> Result<usize, Failure> {
        let all = self.snapshots().await?;
        // A later backup run knows losses that this run does not, and does its own pruning.
        if all.last() != Some(&newest) {
            return Ok(0);
        }
        let (kept, old): (Vec<u32>, Vec<u32>) =
            all.into_iter().partition(|number| *number == newest || spared.contains(number));
        let mut unused = self.data_keys().await?;
        unused.retain(|key| snapshot_of(key).is_some_and(|number| number <= newest));
        for snapshot in kept {
            match self.manifest_or_damage(snapshot).await? {
                Ok(manifest) => manifest.files().for_each(|file| _ = unused.remove(&file.key)),
                Err(why) if snapshot == newest => return Err(why),
                Err(why) => {
                    eprintln!("Note: {why}, so no file that it may refer to is deleted.");
                    unused.retain(|key| snapshot_of(key) > Some(snapshot));
                }
            }
        }
        for snapshot in &old {
            self.store.delete(&manifest_key(*snapshot)).await?;
        }
        concurrently(unused.iter().map(|key| self.store.delete(key))).await?;
        Ok(old.len())
    }

    /// A failure whose sentence begins with an object's name.
    pub fn fault(&self, key: &str, why: &str) -> Failure {
        Failure::new(format!("{} {why}", self.store.name(key)))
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
        let archive = Archive::open(&StoreArguments::at(folder.path())).unwrap();
        let spared = [data_key(1, 7, 0), data_key(3, 9, 0), "data/1-2/3.log".to_owned()];
        let unused = [data_key(1, 7, 1), data_key(2, 8, 0) + ".tmp", data_key(2, 8, 1) + ".0a.tmp"];
        for key in spared.iter().chain(&unused) {
            assert!(archive.store.create(key, Bytes::from("x")).await.unwrap());
        }
        archive.commit(1, &naming(&unused[0])).await.unwrap();
        archive.commit(2, &naming(&spared[0])).await.unwrap();
        assert_eq!(archive.prune(1, &[1].into()).await.unwrap(), 0, "a later run has finished");
        assert_eq!(archive.prune(2, &[2].into()).await.unwrap(), 1);
        assert_eq!(archive.data_keys().await.unwrap(), spared.into());
        for late in [1, 2] {
            let refused = archive.commit(late, &Manifest::default()).await.unwrap_err();
            assert!(refused.message.contains("another backup"));
        }
    }

    #[tokio::test]
    async fn pruning_goes_on_after_a_crash_and_spares_the_files_of_a_damaged_manifest() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&StoreArguments::at(folder.path())).unwrap();
        let keys = [1, 2, 3].map(|snapshot| data_key(snapshot, 7, 0));
        for (key, snapshot) in keys.iter().zip(1..) {
            assert!(archive.store.create(key, Bytes::from("x")).await.unwrap());
            archive.commit(snapshot, &naming(key)).await.unwrap();
        }
        archive.store.delete(&manifest_key(1)).await.unwrap();
        let second = folder.path().join(manifest_key(2));
        let whole = std::fs::read(&second).unwrap();
        std::fs::write(&second, "{\"format\":3}\n").unwrap();
        assert!(archive.prune(3, &[2, 3].into()).await.unwrap_err().message.contains("newer"));
        std::fs::write(&second, "").unwrap();
        archive.prune(3, &[2, 3].into()).await.unwrap();
        assert_eq!(archive.data_keys().await.unwrap(), keys.clone().into());
        std::fs::write(&second, whole).unwrap();
        archive.prune(3, &[2, 3].into()).await.unwrap();
        assert_eq!(Vec::from_iter(archive.data_keys().await.unwrap()), keys[1..]);
    }

    #[tokio::test]
    async fn a_folder_has_one_writer_and_no_file_outside() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&StoreArguments::at(&folder.path().join("a/b"))).unwrap();
        let _held = archive.store.lock().unwrap();
        assert!(archive.store.lock().err().unwrap().message.contains("another backup"));
        let outside = DataFile { key: "../x".to_owned(), ..DataFile::default() };
        assert!(archive.batches(&outside).await.unwrap_err().message.contains("not a backup file"));
    }
}
