//! Recovery of the log, and the thread that writes it in group commits.
//!
//! A full disk is not a failure, because the entries that did not fit were never reported as
//! durable. The writer reserves space ahead. When that is used up, writes wait in order.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_host::{Disk, DiskFile, Mutex, log_limited};
use millrace_model::Planted;
use millrace_rpc::proto::raft;
use openraft::storage::IOFlushed;
use prost::Message;
use tokio::sync::{Notify, oneshot};

use super::index::{Index, Location, Queued};
use super::segment::{self, HEADER_BYTES};
use super::state::{Owner, QuorumState};
use crate::error::is_full;
use crate::types::{LogId, TypeConfig, Vote};
use crate::wire::{self, invalid_data};

/// A new segment begins beyond this size.
const SEGMENT_BYTES: u64 = 8 * 1024 * 1024;

/// Space reserved for future entries. It holds changes of a few thousand partitions, such as the
/// elections that move leaders away from this disk when it is full.
const AHEAD_BYTES: u64 = 1024 * 1024;

pub(super) enum Job {
    Write(Write),
    /// Tries the writes that wait for space again.
    Retry,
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

/// The segment that takes new entries.
struct Active {
    first: u64,
    file: Arc<dyn DiskFile>,
    /// Where the last synced entry ends.
    end: u64,
    /// Where the reserved space ends.
    reserved: u64,
}

impl Active {
    fn new(first: u64, file: Arc<dyn DiskFile>, end: u64) -> Active {
        let mut active = Active { first, file, end, reserved: 0 };
        active.reserve(end);
        active
    }

    /// Reserves space beyond `end`. If that fails, each write allocates its own.
    fn reserve(&mut self, end: u64) {
        if end >= self.reserved {
            self.reserved = end + AHEAD_BYTES;
            let _ = self.file.reserve(self.reserved);
        }
    }
}

pub(super) struct Writer {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    pub(super) index: Arc<Mutex<Index>>,
    state: QuorumState,
    /// Every segment before the active one: first index to file and where it ends.
    older: BTreeMap<u64, (Arc<dyn DiskFile>, u64)>,
    active: Option<Active>,
    last: Option<u64>,
    failed: Option<String>,
    /// Writes that wait for space, in order.
    stalled: VecDeque<Write>,
    /// The node is stopping, so writes must not wait for space.
    stopping: bool,
    /// Notified while writes wait, to request a [`Job::Retry`].
    on_stall: Arc<Notify>,
}

impl Writer {
    /// Recovers the log in `directory`, or begins an empty one.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        owner: Owner,
        on_stall: Arc<Notify>,
    ) -> io::Result<Writer> {
        disk.create_directories(&directory)?;
        let state = QuorumState::load(&*disk, &directory, owner)?;
        let mut writer = Writer {
            disk,
            directory,
            index: Arc::new(Mutex::new(Index::new(state.purged, state.vote))),
            state,
            older: BTreeMap::new(),
            active: None,
            last: None,
            failed: None,
            stalled: VecDeque::new(),
            stopping: false,
            on_stall,
        };
        writer.recover()?;
        Ok(writer)
    }

    fn recover(&mut self) -> io::Result<()> {
        let files = self.disk.list(&self.directory)?;
        let mut firsts: Vec<_> =
            files.iter().filter_map(|f| segment::first_index(&f.name)).collect();
        firsts.sort_unstable();
        let directory = self.directory.display();
        let mut index = self.index.lock();
        let mut expected = None;
        for &first in &firsts {
            let path = segment::path(&self.directory, first);
            let scanned = segment::scan(&*self.disk, &path, firsts.last() == Some(&first))?;
            let begins = expected.unwrap_or_else(|| index.end().min(first));
            if first != begins {
                let what = format!("entries {begins} to {first} are missing in {directory}");
                return Err(invalid_data(what));
            }
            add_to_index(&mut index, first, &scanned)?;
            expected = Some(first + scanned.frames.len() as u64);
            if scanned.frames.is_empty() {
                // The sync of its directory entry may have failed. The next append creates it again.
                self.disk.remove_file(&path)?;
            } else {
                self.older.insert(first, (scanned.file, scanned.end));
            }
        }
        let end = index.end();
        self.last = index.last().map(|last| last.index);
        drop(index);
        if let Some(reached) = self.state.log_reached.filter(|reached| *reached >= end) {
            return Err(invalid_data(format!(
                "the metadata log in {directory} ends before entry {reached}, though it held more"
            )));
        }
        if expected.is_some_and(|expected| expected < end) {
            // A snapshot replaced all these entries, and the purge was interrupted.
            self.remove_all_segments()?;
            self.sync_directory()?;
        }
        self.activate_newest();
        Ok(())
    }

    fn activate_newest(&mut self) {
        let newest = self.older.pop_last();
        self.active = newest.map(|(first, (file, end))| Active::new(first, file, end));
    }

    /// Runs the queued jobs. Consecutive appends share one sync.
    pub(super) fn handle(&mut self, jobs: Vec<Job>) {
        let waited = !self.stalled.is_empty();
        let mut rest = std::mem::take(&mut self.stalled);
        for job in jobs {
            match job {
                Job::Write(write) => rest.push_back(write),
                Job::Retry => {}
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
            self.on_stall.notify_one();
        }
    }

    fn fail_stalled(&mut self) {
        let error = || io::Error::new(io::ErrorKind::StorageFull, "the node stops on a full disk");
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
            // A purge does not wait: it only frees space, and the next purge covers its entries.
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
        while let Some(first) = rest.first() {
            let active = self.active_for(first.index)?;
            let mut buffers = Vec::with_capacity(2 * rest.len());
            let mut locations = Vec::with_capacity(rest.len());
            let mut end = active.end;
            for queued in *rest {
                if !locations.is_empty() && end >= SEGMENT_BYTES {
                    break;
                }
                buffers.push(segment::encode(queued.index, active.end, &queued.entry));
                buffers.push(queued.entry.clone());
                let file = active.file.clone();
                locations.push(Location { segment: active.first, file, position: end });
                end += (HEADER_BYTES + queued.entry.len()) as u64;
            }
            active.reserve(end);
            active.file.write_at(&buffers, active.end)?;
            if !Planted::MetadataNotSynced.is_here() {
                active.file.sync_data()?;
            }
            active.end = end;
            // The mark only helps recovery to detect damage. The entries are durable without it.
            let _ = active.file.write_at(&[segment::mark(end)], end);
            let taken = locations.len();
            self.last = Some(rest[taken - 1].index);
            self.index.lock().written(rest, locations);
            *rest = &rest[taken..];
        }
        Ok(())
    }

    /// The segment that takes the entry of this index: a new one when there is none or it is full.
    fn active_for(&mut self, index: u64) -> io::Result<&mut Active> {
        if self.active.as_ref().is_some_and(|active| active.end >= SEGMENT_BYTES) {
            // From here on a log that ends before this point was damaged.
            self.state.log_reached = self.last;
            self.state.save(&*self.disk, &self.directory)?;
            if let Some(full) = self.active.take() {
                // Frees the unused reserved space.
                let _ = full.file.set_len(full.end);
                self.older.insert(full.first, (full.file, full.end));
            }
        }
        if self.active.is_none() {
            let path = segment::path(&self.directory, index);
            let file = self.disk.open(&path, OpenMode::CreateNew)?;
            self.sync_directory()?;
            self.active = Some(Active::new(index, file, 0));
        }
        Ok(self.active.as_mut().expect("it was just made"))
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        if self.state.log_reached.is_some_and(|reached| reached >= from) {
            self.state.log_reached = from.checked_sub(1);
            self.state.save(&*self.disk, &self.directory)?;
        }
        // Segments are removed newest first, so a crash leaves no hole.
        while let Some(active) = self.active.as_ref().filter(|active| active.first >= from) {
            self.remove_segment(active.first)?;
            self.activate_newest();
        }
        if let Some(active) = &mut self.active {
            let cut = self.index.lock().end_of_segment(active.first);
            match cut {
                // All remaining entries were purged already. The next entry begins a new segment.
                None => self.remove_all_segments()?,
                Some(cut) if cut < active.end => {
                    active.file.set_len(cut)?;
                    active.file.sync_data()?;
                    *active = Active::new(active.first, active.file.clone(), cut);
                }
                Some(_) => {}
            }
        }
        self.last = from.checked_sub(1);
        self.sync_directory()
    }

    fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.state.purged = Some(upto);
        self.state.log_reached = self.last.max(Some(upto.index));
        self.state.save(&*self.disk, &self.directory)?;
        while let Some((&first, _)) = self.older.first_key_value() {
            let next = self.older.keys().nth(1).copied();
            let next = next.or_else(|| self.active.as_ref().map(|active| active.first));
            if next.is_none_or(|next| next > upto.index + 1) {
                break;
            }
            self.remove_segment(first)?;
            self.older.remove(&first);
        }
        if self.last.is_none_or(|last| last <= upto.index) {
            self.remove_all_segments()?;
            self.last = Some(upto.index);
        }
        self.sync_directory()
    }

    fn save_vote(&mut self, vote: Vote) -> io::Result<()> {
        self.state.vote = Some(vote);
        self.state.log_reached = self.last;
        if Planted::VoteNotKept.is_here() {
            return Ok(());
        }
        self.state.save(&*self.disk, &self.directory)
    }

    fn remove_segment(&self, first: u64) -> io::Result<()> {
        self.disk.remove_file(&segment::path(&self.directory, first))
    }

    fn remove_all_segments(&mut self) -> io::Result<()> {
        while let Some((first, _)) = self.older.pop_first() {
            self.remove_segment(first)?;
        }
        self.active.take().map_or(Ok(()), |active| self.remove_segment(active.first))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.disk.open_directory(&self.directory)?.sync()
    }
}

/// Checks that a segment's entries are numbered from `first`, and indexes those not yet purged.
fn add_to_index(index: &mut Index, first: u64, scanned: &segment::Scanned) -> io::Result<()> {
    for (next, frame) in (first..).zip(&scanned.frames) {
        let entry = raft::Entry::decode(frame.entry.clone()).ok();
        let id = entry.and_then(|entry| entry.log_id).map(|id| wire::decode_log_id(&id));
        let Some(id) = id.filter(|id| id.index == next && frame.index == next) else {
            return Err(invalid_data(format!("entry {next} of the metadata log is damaged")));
        };
        if next >= index.end() {
            let (file, position) = (scanned.file.clone(), frame.position);
            index.push_stored(id, frame.entry.len(), Location { segment: first, file, position });
        }
    }
    Ok(())
}
