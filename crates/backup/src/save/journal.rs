//! What a run has copied so far, so that the next run can go on from there.
//!
//! A run writes pages `progress/NUMBER-RUN/COUNT.json`. Each names files that are durable, and the
//! state of their partitions behind them. Only a run for the same snapshot reads them, and pruning
//! spares the files of that number. No snapshot depends on a page: a lost or damaged one costs only
//! the time to copy its files again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_command_support::failure::Failure;
use serde::{Deserialize, Serialize};

use crate::archive::{Archive, snapshot_of};
use crate::erasures;
use crate::inventory::Inventory;
use crate::limits::{FILE_BYTES, MAX_UNNOTED_BYTES, MAX_UNNOTED_FILES};
use crate::manifest::{Partition, Topic};
use crate::retry::concurrently;

const FOLDER: &str = "progress/";

/// One object: a line with the CRC-32C of the rest, and this as JSON.
#[derive(Serialize, Deserialize)]
struct Page {
    /// When the run began, in milliseconds since 1970.
    began_ms: i64,
    /// Whether the run used no file of an earlier snapshot.
    is_full: bool,
    steps: Vec<JournalEntry>,
}

/// The copy of a partition after it has got a file.
#[derive(Serialize, Deserialize)]
struct JournalEntry {
    topic_id: String,
    index: i32,
    /// The topic's `delete.retention.ms`, if it was compacted.
    tombstones_ms: Option<i64>,
    /// See [`Topic::erasure`].
    #[serde(default)]
    erasure: Option<String>,
    /// The key of the file before those of `saved`; `None` if `saved` has all files.
    after: Option<String>,
    saved: Partition,
}

/// The pages of this run.
pub struct Journal {
    /// The start of their keys.
    prefix: String,
    /// The steps that no written page has.
    next: RefCell<Page>,
    pages: Cell<u64>,
    bytes: Cell<u64>,
    /// The count and the size of the files since the last try to write a page.
    unnoted: Cell<(usize, u64)>,
    is_writing: Cell<bool>,
    has_warned: Cell<bool>,
}

/// What interrupted runs have copied, by topic id and partition.
#[derive(Default)]
pub struct Interrupted {
    snapshot: u32,
    /// When the first of these runs began, in milliseconds since 1970.
    began_ms: i64,
    steps: BTreeMap<(String, i32), JournalEntry>,
}

impl Journal {
    /// The empty journal of a run that began at `began_ms`.
    pub fn new(snapshot: u32, run: u64, began_ms: i64, is_full: bool) -> Journal {
        Journal {
            prefix: format!("{FOLDER}{snapshot:08}-{run:016x}/"),
            next: RefCell::new(Page { began_ms, is_full, steps: Vec::new() }),
            pages: Cell::new(0),
            bytes: Cell::new(0),
            unnoted: Cell::new((0, 0)),
            is_writing: Cell::new(false),
            has_warned: Cell::new(false),
        }
    }

    /// Notes that `saved` has got its last file. Earlier steps of this copy name its first `known` files.
    pub fn note(&self, topic: &Topic, index: i32, saved: &Partition, known: usize) {
        let Partition { start, end, last_batch, open_transactions, files, gaps } = saved;
        let (known, new) = files.split_at(known);
        let bytes = new.last().map_or(0, |file| u64::from(file.bytes));
        self.bytes.set(self.bytes.get() + bytes);
        self.unnoted.update(|(count, size)| (count + 1, size + bytes));
        self.next.borrow_mut().steps.push(JournalEntry {
            topic_id: topic.id.clone(),
            index,
            tombstones_ms: tombstones_ms(topic),
            erasure: topic.erasure.clone(),
            after: known.last().map(|file| file.key.clone()),
            saved: Partition {
                start: *start,
                end: *end,
                last_batch: *last_batch,
                open_transactions: open_transactions.clone(),
                files: new.to_vec(),
                gaps: gaps.clone(),
            },
        });
    }

    /// Writes a page if a sixteenth of the run's work is in none, so that long runs have few pages.
    pub async fn write_if_due(&self, archive: &Archive) {
        let allowed = (self.bytes.get() / 16).clamp(FILE_BYTES as u64, MAX_UNNOTED_BYTES);
        let (count, size) = self.unnoted.get();
        if (size >= allowed || count >= MAX_UNNOTED_FILES) && !self.is_writing.replace(true) {
            self.write(archive).await;
            self.is_writing.set(false);
        }
    }

    /// Writes the steps that no page has. They stay for the next page if this call fails or is
    /// dropped. No other call may be running.
    pub async fn write(&self, archive: &Archive) {
        let count = self.next.borrow().steps.len();
        if count == 0 {
            return;
        }
        let content = self.next.borrow().encode();
        let key = format!("{}{:020}.json", self.prefix, self.pages.replace(self.pages.get() + 1));
        self.unnoted.take();
        match archive.store.put_briefly(&key, content).await {
            Ok(()) => drop(self.next.borrow_mut().steps.drain(..count)),
            Err(_) if self.has_warned.replace(true) => {}
            Err(why) => eprintln!("Note: {why}. After an interruption, more is copied again."),
        }
    }
}

impl Interrupted {
    /// Reads the pages of the runs for `snapshot`. A full run goes on only from full ones.
    /// It reads their files back, so that no snapshot builds on a damaged one.
    pub async fn read(
        archive: &Archive,
        snapshot: u32,
        is_full: bool,
    ) -> Result<Interrupted, Failure> {
        let mut pages = pages(archive, snapshot).await.unwrap_or_else(|why| {
            eprintln!("Note: {why}. The data left by an interrupted backup is copied again.");
            Vec::new()
        });
        pages.retain(|page| page.is_full || !is_full);
        // The pages of one run keep their order.
        pages.sort_by_key(|page| page.began_ms);
        let Some(began_ms) = pages.first().map(|page| page.began_ms) else {
            return Ok(Interrupted::default());
        };
        let mut found = Interrupted { snapshot, began_ms, steps: BTreeMap::new() };
        pages.into_iter().flat_map(|page| page.steps).for_each(|step| found.replay(step));
        let inventory = Inventory::of(archive).await?;
        let is_listed = |step: &JournalEntry| {
            step.saved.files.iter().all(|file| inventory.fault(file).is_none())
        };
        found.steps.retain(|_, step| is_listed(step));
        let files = found.steps.values_mut().flat_map(|step| &mut step.saved.files);
        let own = files.filter(|file| snapshot_of(&file.key) == Some(snapshot));
        let faults = inventory.confirm(archive, own.collect(), began_ms).await?;
        for (key, why) in &faults {
            eprintln!("Note: {}, so its partition is copied again.", archive.fault(key, why));
        }
        found
            .steps
            .retain(|_, step| step.saved.files.iter().all(|file| !faults.contains_key(&file.key)));
        let count = found.steps.len();
        eprintln!("Note: an interrupted backup has left files of {count} partition(s).");
        Ok(found)
    }

    fn replay(&mut self, mut step: JournalEntry) {
        let partition = (step.topic_id.clone(), step.index);
        if let Some(after) = &step.after {
            let Some(earlier) = self.steps.get_mut(&partition) else { return };
            let files = &mut earlier.saved.files;
            let Some(place) = files.iter().rposition(|file| file.key == *after) else { return };
            files.truncate(place + 1);
            files.append(&mut step.saved.files);
            step.saved.files = std::mem::take(files);
        }
        self.steps.insert(partition, step);
    }

    /// Whether there is a copy of a partition.
    pub fn has(&self, topic: &Topic, index: i32) -> bool {
        self.steps.contains_key(&(topic.id.clone(), index))
    }

    /// Whether the copy of a partition may have records that were erased since.
    pub fn is_outdated(&self, topic: &Topic, index: i32) -> bool {
        let step = self.steps.get(&(topic.id.clone(), index));
        step.is_some_and(|step| {
            erasures::is_outdated(step.erasure.as_ref(), topic.erasure.as_ref())
        })
    }

    /// The copy of a partition, unless compaction may have removed a tombstone for one of its records
    /// by `now_ms`. The previous snapshot began at `previous_ms`.
    pub fn of(
        &self,
        topic: &Topic,
        index: i32,
        previous_ms: i64,
        now_ms: i64,
    ) -> Option<&Partition> {
        let step = self.steps.get(&(topic.id.clone(), index))?;
        let first = step.saved.files.first()?;
        let is_anew = snapshot_of(&first.key) == Some(self.snapshot);
        let age_ms = now_ms.saturating_sub(if is_anew { self.began_ms } else { previous_ms });
        let mut limits = [step.tombstones_ms, tombstones_ms(topic)].into_iter().flatten();
        limits.all(|limit_ms| age_ms < limit_ms).then_some(&step.saved)
    }
}

/// Deletes the pages of all runs up to `snapshot`, which exists now.
pub async fn clear(archive: &Archive, snapshot: u32) -> Result<(), Failure> {
    let keys = keys(archive, |number| number <= snapshot).await?;
    concurrently(keys.iter().map(|key| archive.store.delete(key))).await.map(drop)
}

/// The intact pages of all runs for `snapshot`, in the order of their keys.
async fn pages(archive: &Archive, snapshot: u32) -> Result<Vec<Page>, Failure> {
    let keys = keys(archive, |number| number == snapshot).await?;
    let pages = keys.iter().map(async |key| {
        Ok(archive.store.read(key).await?.and_then(|content| Page::decode(&content)))
    });
    Ok(concurrently(pages).await?.into_iter().flatten().collect())
}

/// The keys of the pages for some snapshots. Other objects in their folder are not a backup's.
async fn keys(archive: &Archive, is_wanted: impl Fn(u32) -> bool) -> Result<Vec<String>, Failure> {
    let number = |key: &str| {
        let as_file = key.replacen(FOLDER, "data/", 1).replacen(".json", ".log", 1);
        snapshot_of(&as_file).filter(|_| key.contains(".json"))
    };
    let all = archive.store.list(FOLDER).await?.into_keys();
    Ok(all.filter(|key| number(key).is_some_and(&is_wanted)).collect())
}

fn tombstones_ms(topic: &Topic) -> Option<i64> {
    topic.is_compacted().then(|| topic.value("delete.retention.ms").parse().unwrap_or(0))
}

impl Page {
    fn encode(&self) -> Bytes {
        let body = serde_json::to_string(self).expect("all keys are texts or numbers");
        format!("{}\n{body}", crc32c::crc32c(body.as_bytes())).into()
    }

    fn decode(content: &[u8]) -> Option<Page> {
        let (sum, body) = std::str::from_utf8(content).ok()?.split_once('\n')?;
        serde_json::from_str(body)
            .ok()
            .filter(|_| sum.parse() == Ok(crc32c::crc32c(body.as_bytes())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::data_key;
    use crate::manifest::DataFile;
    use crate::store::StoreArguments;

    fn topic(policy: &str) -> Topic {
        let settings = [("cleanup.policy", policy), ("delete.retention.ms", "100")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        Topic { id: "id".to_owned(), settings, ..Topic::default() }
    }

    /// A run for snapshot 2 that began at 1000, with a page for each of three files.
    async fn interrupted_run(archive: &Archive, topic: &Topic) -> Journal {
        let journal = Journal::new(2, 7, 1000, false);
        let mut saved = Partition::default();
        for count in 0..3 {
            let key = data_key(2, 7, count);
            archive.store.create(&key, Bytes::from("x")).await.unwrap();
            saved.end += 10;
            saved.files.push(DataFile {
                key,
                bytes: 1,
                crc32c: crc32c::crc32c(b"x"),
                ..DataFile::default()
            });
            journal.note(topic, 0, &saved, count as usize);
            journal.write(archive).await;
        }
        journal
    }

    #[tokio::test]
    async fn a_run_goes_on_only_from_whole_steps_of_its_own_snapshot() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&StoreArguments::at(folder.path())).unwrap();
        let topic = topic("delete");
        let journal = interrupted_run(&archive, &topic).await;
        let found = async |snapshot, is_full| {
            let read = Interrupted::read(&archive, snapshot, is_full).await.unwrap();
            read.of(&topic, 0, 0, i64::MAX).map(|saved| (saved.end, saved.files.len()))
        };
        assert_eq!(found(2, false).await, Some((30, 3)));
        assert_eq!((found(3, false).await, found(2, true).await), (None, None));
        let second = folder.path().join(format!("{}{:020}.json", journal.prefix, 1));
        let changed = std::fs::read_to_string(&second).unwrap().replace(":20,", ":21,");
        std::fs::write(&second, changed).unwrap();
        assert_eq!(found(2, false).await, Some((10, 1)));
        let first = folder.path().join(data_key(2, 7, 0));
        for (content, expected) in [("", None), ("y", None), ("x", Some((10, 1)))] {
            std::fs::write(&first, content).unwrap();
            assert_eq!(found(2, false).await, expected, "{content}");
        }
        // A page that cannot be read fails no backup.
        std::fs::File::create(&second).unwrap().set_len(2 << 30).unwrap();
        assert_eq!(found(2, false).await, None);

        archive.store.create("progress/foreign.json", Bytes::new()).await.unwrap();
        clear(&archive, 1).await.unwrap();
        assert_eq!(archive.store.list(FOLDER).await.unwrap().len(), 4);
        clear(&archive, 2).await.unwrap();
        assert_eq!(archive.store.list(FOLDER).await.unwrap().len(), 1);
    }

    #[tokio::test]
    async fn a_compacted_copy_is_dropped_before_it_can_miss_a_tombstone() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&StoreArguments::at(folder.path())).unwrap();
        interrupted_run(&archive, &topic("compact")).await;
        let read = Interrupted::read(&archive, 2, false).await.unwrap();
        for policy in ["compact", "delete"] {
            assert!(read.of(&topic(policy), 0, 0, 1099).is_some());
            assert!(read.of(&topic(policy), 0, 0, 1100).is_none());
        }
    }
}
