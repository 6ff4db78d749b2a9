//! Finds the damaged files of a snapshot without reading all of them.
//!
//! The listing shows a missing file and a wrong size. It also shows a file that was written again,
//! by its stamp; such a file is read. Bytes that rot leave no trace there, so each check also reads
//! the files that were not read for the longest time, up to [`REREAD_BYTES`].

use std::collections::BTreeMap;

use millrace_command_support::failure::Failure;
use millrace_objects::Listed;

use crate::archive::Archive;
use crate::limits::REREAD_BYTES;
use crate::manifest::{DataFile, Manifest, Seen};
use crate::retry::concurrently;

/// The files of batches that a store lists, by key.
pub struct Inventory(BTreeMap<String, Listed>);

/// What is wrong with files, by key. Each text continues a sentence that begins with the file's name.
pub type Faults = BTreeMap<String, String>;

impl Inventory {
    /// Lists the files.
    pub async fn of(archive: &Archive) -> Result<Inventory, Failure> {
        Ok(Inventory(archive.store.list("data/").await?))
    }

    /// The files of a snapshot that are missing or have a wrong size.
    pub fn faults(&self, manifest: &Manifest) -> Faults {
        manifest.files().filter_map(|file| Some((file.key.clone(), self.fault(file)?))).collect()
    }

    /// That a file is missing or has a wrong size.
    pub fn fault(&self, file: &DataFile) -> Option<String> {
        match self.0.get(&file.key) {
            None => Some("is missing".to_owned()),
            Some(listed) => file.check_size(listed.bytes).err(),
        }
    }

    /// The faults of [`Inventory::faults`], and the files that are read and found wrong. Notes
    /// which files were intact at `now_ms`.
    pub async fn examine(
        &self,
        archive: &Archive,
        manifest: &mut Manifest,
        now_ms: i64,
    ) -> Result<Faults, Failure> {
        let mut faults = self.faults(manifest);
        let listed = manifest.files_mut().filter(|file| !faults.contains_key(&file.key));
        let due = self.due(listed.collect(), REREAD_BYTES);
        faults.extend(self.read(archive, due, now_ms).await?);
        Ok(faults)
    }

    /// Reads those of `files` that were never read with their present stamp, and returns their faults.
    pub async fn confirm(
        &self,
        archive: &Archive,
        mut files: Vec<&mut DataFile>,
        now_ms: i64,
    ) -> Result<Faults, Failure> {
        files.retain(|file| {
            file.seen.as_ref().is_none_or(|seen| seen.stamp.as_ref() != self.stamp(file))
        });
        self.read(archive, files, now_ms).await
    }

    async fn read(
        &self,
        archive: &Archive,
        files: Vec<&mut DataFile>,
        now_ms: i64,
    ) -> Result<Faults, Failure> {
        let reads = files.into_iter().map(async |file| {
            let why = match archive.batches_or_damage(file).await {
                Ok(Ok(_)) => {
                    self.note_intact(file, now_ms);
                    return Ok(None);
                }
                Ok(Err(why)) => why,
                // A restore could not read this file either.
                Err(failure) => format!("is unreadable ({failure})"),
            };
            Ok(Some((file.key.clone(), why)))
        });
        Ok(concurrently(reads).await?.into_iter().flatten().collect())
    }

    /// Notes that a file, as it is listed, had the right content at `now_ms`.
    pub fn note_intact(&self, file: &mut DataFile, now_ms: i64) {
        file.seen = Some(Seen { at_ms: now_ms, stamp: self.stamp(file).cloned() });
    }

    /// The files with a new stamp, and about `budget` bytes of the others.
    fn due<'a>(&self, mut files: Vec<&'a mut DataFile>, mut budget: u64) -> Vec<&'a mut DataFile> {
        files.sort_by_key(|file| file.seen.as_ref().map(|seen| seen.at_ms));
        files.retain(|file| {
            if file.seen.as_ref().is_some_and(|seen| seen.stamp.as_ref() != self.stamp(file)) {
                return true;
            }
            let has_room = budget > 0;
            budget = budget.saturating_sub(file.bytes.into());
            has_room
        });
        files
    }

    fn stamp(&self, file: &DataFile) -> Option<&String> {
        self.0.get(&file.key)?.stamp.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewritten_files_are_always_read_and_the_others_in_turn() {
        let listed = |stamp: &str| Listed { bytes: 10, stamp: Some(stamp.to_owned()) };
        let keys = ["a", "b", "c", "d"].map(str::to_owned);
        let mut inventory = Inventory(keys.clone().map(|key| (key, listed("first"))).into());
        let mut files = keys.map(|key| DataFile { key, bytes: 10, ..DataFile::default() });
        let mut check = |inventory: &Inventory, now_ms, expected: &str| {
            let mut due = inventory.due(files.iter_mut().collect(), 20);
            due.iter_mut().for_each(|file| inventory.note_intact(file, now_ms));
            assert_eq!(String::from_iter(due.iter().map(|file| &*file.key)), expected);
        };
        check(&inventory, 1, "ab");
        check(&inventory, 2, "cd");
        inventory.0.insert("d".to_owned(), listed("second"));
        check(&inventory, 3, "abd");
        check(&inventory, 4, "ca");
    }
}
