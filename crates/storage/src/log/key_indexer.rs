//! The task that writes the key indexes of a store. Only it writes, renames or makes `.keyindex` files.
//!
//! A log with `millrace.key.index` asks for it when a segment has grown by a run, is closed or is
//! replaced. The logs that have asked take turns, one step each.

use std::sync::Weak;

use millrace_host::disk::OpenMode;
use millrace_host::log_limited;
use millrace_model::Uuid;
use millrace_model::limits::{KEY_RUN_ENTRIES, KEY_RUN_LOG_BYTES};

use super::listing::upgrade;
use super::{Log, LogMode, LogState};
use crate::directory::StoreContext;
use crate::error::{IoContext, StorageError};
use crate::key_format::entries::{Entries, Mark};
use crate::key_format::run::Run;
use crate::names::{self, FileKind};
use crate::segment::Segment;
use crate::segment_files::{IndexFile, KeyIndex, SegmentFiles};
use crate::segment_view::SegmentView;

/// Bytes of batches that one step reads, so that an old log does not keep the others waiting.
const STEP_BYTES: u64 = 32 << 20;

/// Runs until the store is dropped.
pub(crate) async fn run(context: Weak<StoreContext>) {
    loop {
        let Some(alive) = context.upgrade() else { return };
        let waiting = std::mem::take(&mut *alive.indexer.logs.lock());
        let wakeup = alive.indexer.wakeup.clone();
        let tasks = alive.host.tasks.clone();
        drop(alive);
        for log in waiting.values().filter_map(upgrade) {
            tasks.blocking(move || log.index_keys()).await;
        }
        wakeup.notified().await;
    }
}

impl Log {
    /// Has the indexer visit the log.
    pub(crate) fn call_indexer(&self) {
        let queue = &self.context.indexer;
        queue.logs.lock().insert(self.number, self.weak());
        queue.wakeup.notify_one();
    }

    /// Has the indexer visit the log, if its topic has a key index.
    pub(crate) fn update_key_index(&self, state: &LogState) {
        if state.settings.key_index {
            self.call_indexer();
        }
    }

    /// Does one step for the newest segment that needs one; waits for the disk.
    fn index_keys(&self) {
        let state = self.state();
        if !matches!(state.mode, LogMode::Open | LogMode::Changing | LogMode::Moving) {
            return;
        }
        if !state.settings.key_index {
            let all: Vec<_> = state.segments.iter().map(|segment| segment.files.clone()).collect();
            drop(state);
            return all.iter().for_each(|segment| remove(segment));
        }
        let mut live = state.floor(state.log_start)..state.segments.len();
        let Some(place) = live.rfind(|place| needs_work(&state.segments[*place])) else { return };
        let segment = state.view(place);
        let is_complete = state.segments[place].is_complete;
        drop(state);
        if self.is_offline() || self.lacks_space() {
            return;
        }
        match step(self.id().topic.0, &segment, is_complete) {
            Ok(()) => {}
            // The change that replaces the segment, the next run or the next look-up calls again.
            Err(StorageError::Replaced | StorageError::NoSpace) => return,
            Err(_) if segment.files.check().is_err() => return,
            Err(error) => {
                log_limited!(warn, self.id(), directory = %self.path().display(),
                    base = %segment.base(), %error,
                    "cannot index the keys of a segment; look-ups will scan it");
                let index = KeyIndex::clone(&segment.key_index(self.id().topic.0));
                segment.files.set_key_index(KeyIndex { is_abandoned: true, ..index });
            }
        }
        self.call_indexer();
    }
}

/// Whether a write of the bytes from `start` to `end` of a segment makes a run due.
pub(crate) fn completes_run(start: u64, end: u64) -> bool {
    start / KEY_RUN_LOG_BYTES < end / KEY_RUN_LOG_BYTES
}

fn needs_work(segment: &Segment) -> bool {
    let known = segment.files.key_index.lock();
    let Some(index) = known.as_deref() else {
        return lacks_run(0, segment.written, segment.is_complete);
    };
    let end = index.end(segment.base).position;
    !index.is_abandoned
        && (lacks_run(end, segment.written, segment.is_complete)
            || segment.is_complete && can_merge(&index.runs))
}

fn lacks_run(indexed: u64, written: u64, is_complete: bool) -> bool {
    if is_complete { indexed < written } else { completes_run(indexed, written) }
}

fn can_merge(runs: &[Run]) -> bool {
    runs.windows(2).any(|pair| pair[0].pairs + pair[1].pairs <= KEY_RUN_ENTRIES as u64)
}

/// Adds a run to a segment's index, or merges the runs of a complete segment.
fn step(topic: Uuid, segment: &SegmentView, is_complete: bool) -> Result<(), StorageError> {
    let index = segment.key_index(topic);
    let end = index.end(segment.base());
    if !lacks_run(end.position, segment.size, is_complete) {
        return if is_complete && can_merge(&index.runs) {
            merge(topic, segment, &index)
        } else {
            Ok(())
        };
    }
    let position = index.runs.last().map_or(0, Run::next_position);
    if index.file.as_ref().is_some_and(|file| !file.takes_run_at(position)) {
        return merge(topic, segment, &index);
    }
    let mut entries = Entries::behind(end);
    entries.read(topic, segment, STEP_BYTES)?;
    let Some(file) = &index.file else { return replace(topic, &segment.files, [Some(entries)]) };
    let (run, bytes) = Run::encode(topic, entries, position);
    let written = file.0.open(FileKind::KeyIndex)?.write_at(&[bytes.into()], position);
    written.doing("writing", &file.0.path(FileKind::KeyIndex))?;
    let mut longer = KeyIndex::clone(&index);
    longer.runs.push(run);
    segment.files.set_key_index(longer);
    Ok(())
}

/// Writes the runs into a new file, as few large ones, which are quicker to ask.
fn merge(topic: Uuid, segment: &SegmentView, index: &KeyIndex) -> Result<(), StorageError> {
    let mut runs = index.runs.iter().peekable();
    let merged = std::iter::from_fn(|| {
        let mut entries = Entries::behind(Mark::start(runs.peek()?.from));
        let mut pairs = 0;
        while let Some(run) =
            runs.next_if(|run| pairs == 0 || pairs + run.pairs <= KEY_RUN_ENTRIES as u64)
        {
            pairs += run.pairs;
            let bytes = index.file.as_ref().and_then(|file| file.read(run.bytes()));
            if bytes.and_then(|bytes| run.add_to(&mut entries, &bytes)).is_none() {
                return Some(None);
            }
        }
        Some(Some(entries))
    });
    replace(topic, &segment.files, merged)
}

/// Gives a segment a new file with these runs. A `None` among them stands for a damaged source: the
/// file then ends before it, and the next steps read the batches from there on.
fn replace(
    topic: Uuid,
    segment: &SegmentFiles,
    runs: impl IntoIterator<Item = Option<Entries>>,
) -> Result<(), StorageError> {
    let folder = &segment.folder;
    let name = names::file(segment.base, FileKind::KeyIndex);
    let temporary = names::suffixed(segment.base, FileKind::KeyIndex, ".tmp");
    let write = || {
        folder.remove(&temporary)?;
        let file = folder.open(&temporary, OpenMode::Create)?;
        let mut written: Vec<Run> = Vec::new();
        for entries in runs.into_iter().map_while(|entries| entries) {
            let position = written.last().map_or(0, Run::next_position);
            let (run, bytes) = Run::encode(topic, entries, position);
            file.write_at(bytes.into(), position)?;
            written.push(run);
        }
        segment.check()?;
        folder.rename(&temporary, &name).map(|()| written)
    };
    // The next start removes what remains.
    let runs = write().inspect_err(|_| _ = folder.remove(&temporary))?;
    // The writer may have removed the segment's files just before the rename.
    segment.check().inspect_err(|_| _ = folder.remove(&name))?;
    let file = (!runs.is_empty()).then(|| IndexFile::of(segment));
    segment.set_key_index(KeyIndex { file, runs, is_abandoned: false });
    Ok(())
}

/// Removes the index of a segment whose topic no longer wants one.
fn remove(segment: &SegmentFiles) {
    segment.set_key_index(KeyIndex::default());
    // A file that stays does no harm, and goes with its segment.
    let _ = segment.folder.remove(&names::file(segment.base, FileKind::KeyIndex));
}
