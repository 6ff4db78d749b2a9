//! The file `.millrace-history`: the starts of this store, and the erasures that its logs have been through.
//!
//! A partition's folder can agree with itself and with the checkpoints, and still be wrong: it was written in a
//! clone of the cluster, or is from before an erasure. So the end mark of a log has a [`Stamp`] of the store that
//! has last changed it. Each log directory has the whole history. A damaged file counts as missing.
//! So does one with a start that the [`StartWitness`] denies: it has come from a clone, together with a folder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use millrace_host::frame::Format;
use millrace_host::{Disk, Mutex, disk};
use millrace_model::limits::{MAX_HISTORY_BYTES, REMEMBERED_RUNS};
use millrace_model::{PartitionId, Timestamp, TopicId, Uuid};
use prost::Message;

use crate::settings::StartWitness;

const FILE: &str = ".millrace-history";
const FORMAT: Format = Format(*b"HIST");

/// Stands first among the runs as long as the history has all of them.
const BEGINNING: i64 = 1;

/// When a log was last changed. The times are milliseconds of the wall clock, and rise even if that goes back.
/// Formats before 11 have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The start of the store; 0 if that could not be stored.
    pub(crate) run: i64,
    /// The start, or the beginning of the latest erasure since.
    pub(crate) erased: i64,
}

/// The history of all directories of a store.
#[derive(Default)]
pub(crate) struct History {
    known: Mutex<KnownHistory>,
    /// Held while the files are written.
    writing: Mutex<()>,
}

#[derive(Default)]
struct KnownHistory {
    current: Stamp,
    /// The latest starts. A stamp from before the first of them cannot be judged.
    runs: BTreeSet<i64>,
    /// No directory had a readable history at this start.
    was_missing: bool,
    /// See [`StoredHistory::marks_adopted_starts`].
    marks_adopted_starts: bool,
    /// See [`StoredHistory::witnessed_run`].
    witnessed_run: i64,
    /// The starts that the witness knew at this one.
    witnessed: BTreeSet<i64>,
    /// What each directory held at this start. One may be a clone's, so none gets the history of the others
    /// before this start is witnessed.
    unmerged: BTreeMap<PathBuf, StoredHistory>,
    /// The latest erasure of each topic.
    topics: BTreeMap<TopicId, StoredErasure>,
    /// The orders that the store has been through; `None` while an older release may erase without noting them.
    passed: Option<BTreeSet<Uuid>>,
    /// When each order began that logs have yet to go through.
    orders: BTreeMap<Uuid, i64>,
    /// Logs that are outdated, unless they were begun anew in this run. Their disks had no room for a mark.
    outdated: BTreeSet<PartitionId>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredHistory {
    #[prost(int64, repeated, tag = "1")]
    runs: Vec<i64>,
    #[prost(message, repeated, tag = "2")]
    erasures: Vec<StoredErasure>,
    /// Each log start that lacks a tag beside marks has a mark of its own. Format 11 made none, and drops this field.
    #[prost(bool, tag = "3")]
    marks_adopted_starts: bool,
    /// Formats before 17 drop this field.
    #[prost(message, optional, tag = "4")]
    passed: Option<StoredOrders>,
    /// The latest start that the witness had stored when this file was written. Formats before 18 drop this field.
    #[prost(int64, tag = "5")]
    witnessed_run: i64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredOrders {
    #[prost(bytes = "vec", repeated, tag = "1")]
    ids: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredErasure {
    #[prost(bytes = "vec", tag = "1")]
    topic: Vec<u8>,
    /// The order covers the partitions below this number.
    #[prost(int32, tag = "2")]
    partitions: i32,
    #[prost(int64, tag = "3")]
    began: i64,
}

impl History {
    /// Reads the files of these directories, and adds this start to them. Waits for the disk.
    pub(crate) fn begin_run(
        &self,
        disk: &dyn Disk,
        directories: &[&Path],
        witness: Option<&dyn StartWitness>,
        now: Timestamp,
    ) {
        let witnessed = witness.map(StartWitness::starts).unwrap_or_default();
        let own = |path: &&Path| {
            let stored = read(disk, path).filter(|stored| is_own(stored, &witnessed, path))?;
            Some((path.to_path_buf(), stored))
        };
        let by_directory = BTreeMap::from_iter(directories.iter().filter_map(own));
        let found = Vec::from_iter(by_directory.values().cloned());
        let mut known = self.known.lock();
        known.witnessed_run =
            found.iter().map(|stored| stored.witnessed_run).max().unwrap_or_default();
        known.witnessed = witnessed.iter().copied().collect();
        known.unmerged = witness.map(|_| by_directory).unwrap_or_default();
        known.was_missing = found.is_empty();
        known.marks_adopted_starts = found.iter().all(|stored| stored.marks_adopted_starts);
        known.runs.extend(found.is_empty().then_some(BEGINNING));
        known.passed = found.is_empty().then(BTreeSet::new);
        for stored in found {
            if let Some(StoredOrders { ids }) = stored.passed {
                let ids = ids.into_iter().filter_map(|id| id.try_into().ok().map(Uuid));
                known.passed.get_or_insert_default().extend(ids);
            }
            known.runs.extend(stored.runs);
            stored.erasures.into_iter().for_each(|erasure| known.add(erasure));
        }
        let erasures = known.topics.values().map(|erasure| erasure.began);
        let latest = erasures.chain(known.runs.last().copied()).max().unwrap_or_default();
        let run = now.get().max(latest.saturating_add(1));
        known.runs.insert(run);
        for stored in known.unmerged.values_mut() {
            stored.runs.push(run);
            stored.runs.drain(..stored.runs.len().saturating_sub(REMEMBERED_RUNS));
        }
        while known.runs.len() > REMEMBERED_RUNS {
            known.runs.pop_first();
        }
        drop(known);
        let is_stored = self.write(disk, directories);
        self.known.lock().current = Stamp { run: if is_stored { run } else { 0 }, erased: run };
    }

    /// Tells the witness of this start, and then names it in the files. Waits for the disk.
    pub(crate) fn witness_run(
        &self,
        disk: &dyn Disk,
        directories: &[&Path],
        witness: &dyn StartWitness,
    ) {
        let mut known = self.known.lock();
        known.unmerged.clear();
        let earlier = known.witnessed_run;
        let run = known.runs.last().copied().unwrap_or_default();
        drop(known);
        // The files may keep the earlier start, so that must stay.
        let mut starts = witness.starts();
        starts.retain(|start| *start != earlier);
        starts.drain(..starts.len().saturating_sub(REMEMBERED_RUNS));
        starts.extend([earlier, run].into_iter().filter(|start| *start != 0));
        if witness.replace_starts(&starts, directories) {
            self.known.lock().witnessed_run = run;
        }
        self.write(disk, directories);
    }

    /// The stamp for a log that is changed now.
    pub(crate) fn stamp(&self) -> Stamp {
        self.known.lock().current
    }

    /// Whether a build may have run last that gave a log its marks, and its log start neither a mark nor a tag.
    pub(crate) fn may_have_unmarked_starts(&self) -> bool {
        let known = self.known.lock();
        known.was_missing || !known.marks_adopted_starts
    }

    /// The logs are open, so each adopted log start has its mark. Returns whether the files must be written.
    pub(crate) fn note_starts_marked(&self) -> bool {
        !std::mem::replace(&mut self.known.lock().marks_adopted_starts, true)
    }

    /// Whether this store can have had this run.
    pub(crate) fn allows_run(&self, run: i64) -> bool {
        self.known.lock().may_have_had(run)
    }

    /// Whether this store can have written a file that names this run, and that holds the only record of a deletion.
    /// The witness speaks for such a file too, so that an old or lost history brings no record back.
    pub(crate) fn may_have_written(&self, run: i64) -> bool {
        let known = self.known.lock();
        let is_witnessed = match known.witnessed.first() {
            Some(first) if run < *first => {
                known.witnessed.len() >= REMEMBERED_RUNS && known.was_missing
            }
            Some(_) => known.witnessed.contains(&run),
            None => known.was_missing,
        };
        is_witnessed || known.may_have_had(run)
    }

    /// Whether this store can have left this stamp on the log of `id`.
    pub(crate) fn allows(&self, id: PartitionId, stamp: Stamp, has_batches: bool) -> bool {
        let known = self.known.lock();
        let erasure = known.topics.get(&id.topic).filter(|erasure| id.index < erasure.partitions);
        let is_outdated = erasure.is_some_and(|erasure| stamp.erased < erasure.began)
            || (known.outdated.contains(&id) && Some(&stamp.erased) < known.runs.last());
        known.may_have_had(stamp.run) && !(has_batches && is_outdated)
    }

    /// Until the store ends, the present log of `id` has a wrong stamp.
    pub(crate) fn note_outdated(&self, id: PartitionId) {
        self.known.lock().outdated.insert(id);
    }

    /// Whether the history has an erasure of this topic.
    pub(crate) fn has_erasure(&self, topic: TopicId) -> bool {
        self.known.lock().topics.contains_key(&topic)
    }

    /// See [`KnownHistory::passed`].
    pub(crate) fn passed_orders(&self) -> Option<BTreeSet<Uuid>> {
        self.known.lock().passed.clone()
    }

    /// Replaces [`KnownHistory::passed`] in memory, and returns the former value.
    pub(crate) fn replace_passed_orders(
        &self,
        orders: Option<BTreeSet<Uuid>>,
    ) -> Option<BTreeSet<Uuid>> {
        std::mem::replace(&mut self.known.lock().passed, orders)
    }

    /// From now on, stamps show that their logs have met this order.
    pub(crate) fn begin_order(&self, order: Uuid, now: Timestamp) {
        let mut known = self.known.lock();
        let began = now.get().max(known.current.erased.saturating_add(1));
        known.current.erased = began;
        known.orders.insert(order, began);
    }

    /// Forgets an order. Returns when it began, unless it was forgotten before.
    pub(crate) fn end_order(&self, order: Uuid) -> Option<i64> {
        self.known.lock().orders.remove(&order)
    }

    /// All logs of these topics have been through the order that `began` then. Each topic comes with the number
    /// of its partitions. Topics that are not `remembered` are dropped.
    pub(crate) fn note_erased(
        &self,
        began: i64,
        topics: &[(TopicId, i32)],
        remembered: &BTreeSet<TopicId>,
    ) {
        let mut known = self.known.lock();
        for (topic, partitions) in topics {
            known.add(StoredErasure { topic: topic.0.0.to_vec(), partitions: *partitions, began });
        }
        known.topics.retain(|topic, _| remembered.contains(topic));
    }

    /// Returns whether all directories have the history now. Waits for the disk.
    pub(crate) fn write(&self, disk: &dyn Disk, directories: &[&Path]) -> bool {
        let _writing = self.writing.lock();
        let known = self.known.lock();
        let stored = StoredHistory {
            runs: known.runs.iter().copied().collect(),
            erasures: known.topics.values().cloned().collect(),
            marks_adopted_starts: known.marks_adopted_starts,
            witnessed_run: known.witnessed_run,
            passed: known.passed.as_ref().map(|orders| StoredOrders {
                ids: orders.iter().map(|id| id.0.to_vec()).collect(),
            }),
        };
        let unmerged = known.unmerged.clone();
        drop(known);
        let mut is_stored = true;
        for directory in directories {
            let own = if unmerged.is_empty() { Some(&stored) } else { unmerged.get(*directory) };
            let Some(own) = own.cloned() else { continue };
            let own = StoredHistory { marks_adopted_starts: stored.marks_adopted_starts, ..own };
            let content = FORMAT.encode(&own.encode_to_vec());
            if let Err(error) = disk::replace_file(disk, &directory.join(FILE), content) {
                tracing::debug!(directory = %directory.display(), %error, "cannot write {FILE}");
                is_stored = false;
            }
        }
        is_stored
    }
}

impl KnownHistory {
    fn may_have_had(&self, run: i64) -> bool {
        self.runs.contains(&run) || Some(&run) < self.runs.first()
    }

    fn add(&mut self, erasure: StoredErasure) {
        let Ok(topic) = erasure.topic[..].try_into().map(|id| TopicId(Uuid(id))) else { return };
        if self.topics.get(&topic).is_none_or(|before| before.began < erasure.began) {
            self.topics.insert(topic, erasure);
        }
    }
}

/// Whether the witness, who knows these starts, does not deny the history in `directory`.
fn is_own(stored: &StoredHistory, witnessed: &[i64], directory: &Path) -> bool {
    let is_own = stored.witnessed_run == 0
        || witnessed.is_empty()
        || witnessed.contains(&stored.witnessed_run);
    if !is_own {
        tracing::warn!(
            directory = %directory.display(),
            "{FILE} has a start that .millrace-runs lacks, so one of them is an old copy or comes from a clone \
             of the cluster; the logs of this directory may be copied anew from their leaders"
        );
    }
    is_own
}

fn read(disk: &dyn Disk, directory: &Path) -> Option<StoredHistory> {
    let content = disk::read_file(disk, &directory.join(FILE), MAX_HISTORY_BYTES).ok()?;
    StoredHistory::decode(FORMAT.content_of(&content)?).ok()
}
