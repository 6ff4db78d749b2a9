//! The thread that writes the log in group commits.
//!
//! A full disk is not a failure, because the entries that did not fit were never reported as
//! durable. The writer reserves space ahead. When that is used up, writes wait in order.
//!
//! A write may stop at any call of the disk, for a crash or to begin again when there is space. These
//! rules keep the log free of holes:
//!
//! - An entry is written only behind its predecessor, or behind a purge that is durable.
//! - Entries leave the files only while `quorum-state` is saved.
//! - A truncation goes from the end, and each of its steps is durable before the next one.
//! - After a write has failed, every later write fails.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_host::{Disk, Mutex, log_limited};
use millrace_model::Planted;
use openraft::storage::IOFlushed;
use tokio::sync::{Notify, oneshot};

use super::index::{Index, Location, Queued};
use super::recovery::recover;
use super::segment::{self, HEADER_BYTES, Segment};
use super::state::{Owner, QuorumState};
use crate::error::is_full;
use crate::types::{LogId, TypeConfig, Vote};

pub(super) enum Job {
    Write(Write),
    /// Tries the writes that wait for space again, and saves how far the log has reached.
    Revisit,
    /// The node stops: writes that find no space fail instead of waiting.
    Stop,
}

pub(super) enum Write {
    Append(Vec<Queued>, IOFlushed<TypeConfig>),
    Update(Update, oneshot::Sender<io::Result<()>>),
}

#[derive(Clone, Copy)]
pub(super) enum Update {
    /// Removes this index and all after it.
    Truncate(u64),
    /// Removes this entry and all before it.
    Purge(LogId),
    Vote(Vote),
}

pub(super) struct Writer {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// A new segment begins beyond this size.
    segment_bytes: u64,
    pub(super) index: Arc<Mutex<Index>>,
    state: QuorumState,
    /// The oldest first. The last one takes new entries.
    segments: VecDeque<Segment>,
    failed: Option<String>,
    /// Writes that wait for space, in order.
    stalled: VecDeque<Write>,
    /// The node is stopping, so writes must not wait for space.
    stopping: bool,
    /// Notified to request a [`Job::Revisit`].
    revisit: Arc<Notify>,
}

impl Writer {
    /// Recovers the log in `directory`, or begins an empty one.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        owner: Owner,
        segment_bytes: u64,
        revisit: Arc<Notify>,
    ) -> io::Result<Writer> {
        disk.create_directories(&directory)?;
        if let Some(parent) = directory.parent() {
            ignore_full(disk.open_directory(parent)?.sync())?;
        }
        let mut state = QuorumState::load(&*disk, &directory, owner)?;
        let (index, segments) = recover(&*disk, &directory, &mut state)?;
        let mut writer = Writer {
            disk,
            directory,
            segment_bytes,
            index: Arc::new(Mutex::new(index)),
            state,
            segments: segments.into(),
            failed: None,
            stalled: VecDeque::new(),
            stopping: false,
            revisit,
        };
        // This also saves the state. A full disk must not stop the start.
        ignore_full(writer.remove_purged())?;
        writer.reserve_ahead();
        Ok(writer)
    }

    fn reserve_ahead(&mut self) {
        if let Some(newest) = self.segments.back_mut() {
            newest.reserve(newest.end);
        }
    }

    /// Runs the queued jobs. Consecutive appends share one sync.
    pub(super) fn handle(&mut self, jobs: Vec<Job>) {
        let waited = !self.stalled.is_empty();
        let mut rest = std::mem::take(&mut self.stalled);
        let is_revisited = jobs.iter().any(|job| matches!(job, Job::Revisit));
        for job in jobs {
            match job {
                Job::Write(write) => rest.push_back(write),
                Job::Revisit => {}
                Job::Stop => self.stopping = true,
            }
        }
        let mut appends = Vec::new();
        while self.stalled.is_empty()
            && let Some(write) = rest.pop_front()
        {
            match write {
                Write::Append(queued, done) => appends.push((queued, done)),
                Write::Update(update, done) => {
                    self.commit(&mut appends);
                    match self.try_update(update) {
                        // The caller may have stopped waiting.
                        Some(outcome) => _ = done.send(outcome),
                        None => self.stalled.push_back(Write::Update(update, done)),
                    }
                }
            }
        }
        self.commit(&mut appends);
        self.stalled.append(&mut rest);
        if self.stalled.is_empty() {
            if waited {
                tracing::info!("there is space for the metadata log again");
            }
            if is_revisited && !self.stopping {
                self.save_end();
            }
        } else if self.stopping {
            self.fail_stalled();
        } else {
            if !waited {
                let path = self.directory.display();
                log_limited!(
                    warn,
                    path,
                    "no space is left for the metadata log; free some in {path}"
                );
            }
            self.revisit.notify_one();
        }
    }

    /// Saves the log's end in a second file, so that a start can tell a cut file from a torn write. That takes
    /// two syncs, so it is not done for each append.
    fn save_end(&mut self) {
        self.state.set_log_reached(self.next_index().checked_sub(1));
        // On a full disk the older end stays. The next write reports any other error.
        let _ = self.attempt(|writer| writer.state.save(&*writer.disk, &writer.directory));
    }

    fn fail_stalled(&mut self) {
        let error = || io::Error::new(io::ErrorKind::StorageFull, "the node stops on a full disk");
        self.failed = Some(error().to_string());
        for write in self.stalled.drain(..) {
            match write {
                Write::Append(_, done) => done.io_completed(Err(error())),
                Write::Update(_, done) => _ = done.send(Err(error())),
            }
        }
    }

    /// Returns `None` if the update must wait, for space or behind earlier writes.
    fn try_update(&mut self, update: Update) -> Option<io::Result<()>> {
        if !self.stalled.is_empty() {
            return None;
        }
        let outcome = self.attempt(|writer| match update {
            Update::Truncate(from) => writer.truncate(from),
            Update::Purge(upto) => writer.purge(upto),
            Update::Vote(vote) => writer.save_vote(vote),
        });
        match outcome {
            // A purge does not wait, since the checkpoint holds its entries. A write that depends
            // on the purge completes it first.
            Err(error) if is_full(&error) => matches!(update, Update::Purge(_)).then_some(Ok(())),
            outcome => Some(outcome),
        }
    }

    /// After one failure the state of the disk is unknown, so nothing is tried again.
    fn attempt(&mut self, work: impl FnOnce(&mut Writer) -> io::Result<()>) -> io::Result<()> {
        if let Some(why) = &self.failed {
            return Err(io::Error::other(why.clone()));
        }
        let done = work(self);
        if let Some(error) = done.as_ref().err().filter(|error| !is_full(error)) {
            let path = self.directory.display();
            tracing::error!(%error, %path, "the metadata log cannot be written; check the disk");
            self.failed = Some(format!("the metadata log failed before: {error}"));
        }
        done
    }

    /// Writes and syncs the appends, and completes them. Those that do not fit wait for space.
    fn commit(&mut self, appends: &mut Vec<(Vec<Queued>, IOFlushed<TypeConfig>)>) {
        if appends.is_empty() {
            return;
        }
        let mut entries = Vec::new();
        let mut ends = Vec::new();
        for (queued, done) in appends.drain(..) {
            entries.extend(queued);
            ends.push((entries.len(), done));
        }
        let mut rest = &entries[..];
        let outcome = self.attempt(|writer| writer.write(&mut rest));
        let mut written = entries.len() - rest.len();
        let mut waiting = entries.split_off(written);
        for (end, done) in ends {
            match &outcome {
                Err(error) if end > written && is_full(error) => {
                    let after = waiting.split_off(end - written);
                    let own = std::mem::replace(&mut waiting, after);
                    self.stalled.push_back(Write::Append(own, done));
                    written = end;
                }
                Err(error) if end > written => {
                    done.io_completed(Err(io::Error::new(error.kind(), error.to_string())));
                }
                _ => done.io_completed(Ok(())),
            }
        }
    }

    /// Writes entries; those that are durable leave `rest`.
    fn write(&mut self, rest: &mut &[Queued]) -> io::Result<()> {
        let segment_bytes = self.segment_bytes;
        while let Some(first) = rest.first() {
            let active = self.segment_for(first.index)?;
            let mut buffers = Vec::with_capacity(2 * rest.len());
            let mut locations = Vec::with_capacity(rest.len());
            let mut end = active.end;
            for (queued, next) in rest.iter().zip(first.index..) {
                if queued.index != next || end >= segment_bytes {
                    break;
                }
                buffers.push(segment::encode(queued.index, active.end, &queued.entry));
                buffers.push(queued.entry.clone());
                let file = active.file.clone();
                locations.push(Location { segment: active.indexes.start, file, position: end });
                end += (HEADER_BYTES + queued.entry.len()) as u64;
            }
            active.reserve(end);
            active.file.write_at(&buffers, active.end)?;
            active.sync()?;
            let taken = locations.len();
            active.end = end;
            active.indexes.end += taken as u64;
            // The mark only helps recovery to detect damage. The entries are durable without it.
            let _ = active.file.write_at(&[segment::mark(end)], end);
            self.index.lock().written(rest, locations);
            *rest = &rest[taken..];
            self.revisit.notify_one();
        }
        Ok(())
    }

    /// The index that the next entry must have.
    fn next_index(&self) -> u64 {
        let after_segments = self.segments.back().map_or(0, |newest| newest.indexes.end);
        after_segments.max(self.state.log_start())
    }

    /// The segment that takes the entry of this index. Every entry passes here, so this is where a
    /// hole is refused.
    fn segment_for(&mut self, index: u64) -> io::Result<&mut Segment> {
        let next = self.next_index();
        // openraft's storage contract lets a log that was never used begin at any index.
        if index != next && next > 0 {
            return Err(io::Error::other(format!("entry {index} cannot take the place of {next}")));
        }
        let fits =
            |newest: &Segment| newest.indexes.end == index && newest.end < self.segment_bytes;
        if !self.segments.back().is_some_and(fits) {
            self.begin_segment(index)?;
        }
        Ok(self.segments.back_mut().expect("a segment fits or was just made"))
    }

    fn begin_segment(&mut self, first: u64) -> io::Result<()> {
        // From here on a log that ends before this point was damaged.
        self.state.set_log_reached(first.checked_sub(1));
        self.remove_purged()?;
        if let Some(full) = self.segments.back_mut() {
            // Removes the mark and frees the unused reserved space.
            full.cut(full.indexes.end, full.end)?;
        }
        let path = segment::path(&self.directory, first);
        if self.disk.exists(&path) {
            // An earlier attempt found no space. Its name may never become durable.
            self.disk.remove_file(&path)?;
        }
        let file = self.disk.open(&path, OpenMode::CreateNew)?;
        self.sync_directory()?;
        self.segments.push_back(Segment::new(first..first, file, 0));
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.state.set_log_reached(self.state.log_reached().min(from.checked_sub(1)));
        self.state.save(&*self.disk, &self.directory)?;
        while let Some(newest) = self.segments.back_mut().filter(|last| last.indexes.end > from) {
            let first = newest.indexes.start;
            let kept_bytes = self.index.lock().end_of_segment(first);
            if let Some(kept_bytes) = kept_bytes {
                newest.cut(from, kept_bytes)?;
            } else {
                // No entry of the log stays here. The file is emptied first, so it does no harm if
                // its name returns after a crash.
                newest.cut(first, 0)?;
                self.disk.remove_file(&segment::path(&self.directory, first))?;
                self.segments.pop_back();
            }
        }
        self.reserve_ahead();
        Ok(())
    }

    fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.state.set_purged(upto);
        self.state.set_log_reached(self.next_index().checked_sub(1));
        self.remove_purged()
    }

    /// Saves the state, and removes the segments that hold only purged entries. A segment that
    /// returns after a crash is removed again at the start.
    fn remove_purged(&mut self) -> io::Result<()> {
        self.state.save(&*self.disk, &self.directory)?;
        let log_start = self.state.log_start();
        while let Some(oldest) = self.segments.front().filter(|old| old.indexes.end <= log_start) {
            self.disk.remove_file(&segment::path(&self.directory, oldest.indexes.start))?;
            self.segments.pop_front();
        }
        Ok(())
    }

    fn save_vote(&mut self, vote: Vote) -> io::Result<()> {
        if Planted::VoteNotKept.is_here() {
            return Ok(());
        }
        self.state.set_vote(vote);
        self.state.set_log_reached(self.next_index().checked_sub(1));
        self.state.save(&*self.disk, &self.directory)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.disk.open_directory(&self.directory)?.sync()
    }
}

fn ignore_full(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if is_full(&error) { Ok(()) } else { Err(error) })
}
