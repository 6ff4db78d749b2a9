//! The quorum's log on disk, as openraft uses it: entries in checksummed segments, the vote and the
//! beginning of the log in `quorum-state`.
//!
//! Appends return at once. A dedicated thread writes them, with one sync for all that are queued.
//! A log that lacks entries which it had reported as durable refuses to open.
//!
//! A read returns the entries that the log had when the read began. A truncation waits for such
//! reads; a purge only removes names of files, which a read holds open.

mod index;
mod recovery;
pub(crate) mod segment;
mod state;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use millrace_host::{Host, Mutex, Tasks, Worker};
use millrace_model::limits::METADATA_CATCH_UP_BYTES;
use millrace_rpc::proto::raft;
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use prost::Message;
use tokio::sync::{Notify, oneshot};

use self::index::{EntryLookup, Index, Queued};
pub(crate) use self::state::{Owner, QuorumState};
use self::writer::{Job, Update, Write, Writer};
use crate::sealing::{Kind, Sealing};
use crate::types::{Entry, LogId, TypeConfig, Vote};
use crate::wire::{self, invalid_data};

/// The log; clones are readers of the same one.
#[derive(Clone)]
pub(crate) struct LogStore {
    index: Arc<Mutex<Index>>,
    writer: Worker<Job>,
    tasks: Tasks,
    sealing: Sealing,
    /// The retry task ends when the last clone drops this.
    _alive: Arc<oneshot::Sender<()>>,
}

/// The time between attempts to write to a full disk, and between saves of the log's end.
const REVISIT_PAUSE: Duration = Duration::from_millis(200);

impl LogStore {
    /// Opens the log in `directory`, or begins one there.
    pub(crate) async fn open(host: &Host, directory: &Path, owner: Owner) -> io::Result<LogStore> {
        LogStore::open_with(host, directory, owner, segment::SEGMENT_BYTES).await
    }

    async fn open_with(
        host: &Host,
        directory: &Path,
        owner: Owner,
        segment_bytes: u64,
    ) -> io::Result<LogStore> {
        let disk = host.disk.clone();
        let sealing = Sealing::of(&*disk, directory);
        let directory = directory.to_owned();
        let requested = Arc::new(Notify::new());
        let request = requested.clone();
        let open = move || Writer::open(disk, directory, owner, segment_bytes, request);
        let mut writer = host.control.blocking(open).await?;
        let index = writer.index.clone();
        let worker =
            host.essential_worker(&host.control, "quorum-log", move |jobs| writer.handle(jobs));
        let (alive, ended) = oneshot::channel();
        let revisiting = revisit(worker.clone(), requested, ended);
        host.spawn_essential(&host.control, "quorum-log retries", revisiting);
        let tasks = host.control.clone();
        Ok(LogStore { index, writer: worker, tasks, sealing, _alive: Arc::new(alive) })
    }

    /// From now on, a write to a full disk fails instead of waiting for space, and nothing is saved by time.
    pub(crate) fn stop_waiting(&self) {
        self.writer.submit(Job::Stop);
    }

    /// Whether nothing was ever written here: no entry, no snapshot, no vote.
    pub(crate) fn is_pristine(&self) -> bool {
        self.is_empty() && self.index.lock().vote.is_none()
    }

    /// Whether no entry was ever here.
    pub(crate) fn is_empty(&self) -> bool {
        self.index.lock().last().is_none()
    }

    /// Whether the log has at most the entries of the first election: the voters, and the leader's blank
    /// entry. They hold no metadata.
    pub(crate) fn is_unformed(&self) -> bool {
        self.last().is_none_or(|last| last.index <= 1)
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.index.lock().last()
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.index.lock().vote
    }

    /// The last entry that may be gone from the log.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.index.lock().purged
    }

    /// The bytes of those entries among `indexes` that the log has.
    pub(crate) fn bytes(&self, indexes: std::ops::Range<u64>) -> u64 {
        self.index.lock().bytes(indexes)
    }

    /// Purges a log that ends before the last entry of the checkpoint, as after a crash between a
    /// checkpoint from the leader and its purge. openraft does so only if the log's last term is no
    /// larger than the checkpoint's.
    pub(crate) async fn skip_to_checkpoint(&mut self, last: Option<LogId>) -> io::Result<()> {
        let end = self.index.lock().end();
        match last {
            Some(last) if last.index >= end => self.purge(last).await,
            _ => Ok(()),
        }
    }

    fn submit(&self, write: Write) -> io::Result<()> {
        if self.writer.submit(Job::Write(write)) { Ok(()) } else { Err(writer_ended()) }
    }

    async fn update(&self, update: Update) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.submit(Write::Update(update, done))?;
        answer.await.map_err(|_| writer_ended())?
    }
}

fn writer_ended() -> io::Error {
    io::Error::other("the thread of the metadata log has ended")
}

/// Makes the writer try again while writes wait for space, and save the log's end after appends.
async fn revisit(writer: Worker<Job>, requested: Arc<Notify>, mut ended: oneshot::Receiver<()>) {
    loop {
        let due = async {
            requested.notified().await;
            tokio::time::sleep(REVISIT_PAUSE).await;
        };
        tokio::select! {
            biased;
            _ = &mut ended => return,
            () = due => writer.submit(Job::Revisit),
        };
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (found, guard) = self.index.lock().find(indexes(&range));
        if found.iter().all(|found| matches!(found, EntryLookup::Entry(_))) {
            return load_all(found, &self.sealing);
        }
        let sealing = self.sealing.clone();
        let read = move || {
            let entries = load_all(found, &sealing);
            drop(guard);
            entries
        };
        // In a task of its own, so that a caller that stops polling cannot hold up a truncation.
        let tasks = self.tasks.clone();
        self.tasks.spawn(async move { tasks.blocking(read).await }).await?
    }

    /// openraft reads committed entries with this, to apply them. At a start those are the whole log
    /// since the last checkpoint, so they are read in pieces.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let Range { start, end } = self.index.lock().present(indexes(&range));
        let pieces = stream::try_unfold((self, start), move |(log, start)| async move {
            let piece = log.limited_get_log_entries(start, end).await?;
            if start < end && piece.first().is_none_or(|first| first.log_id.index != start) {
                return Err(io::Error::other(format!("entry {start} went away during a read")));
            }
            let next = piece.last().map(|last| last.log_id.index + 1);
            io::Result::Ok(next.map(|next| (stream::iter(piece.into_iter().map(Ok)), (log, next))))
        });
        pieces.try_flatten()
    }

    /// The first entries of the range, up to the size of one catch-up message.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let end = self.index.lock().end_within(start..end, METADATA_CATCH_UP_BYTES);
        self.try_get_log_entries(start..end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.index.lock().vote)
    }
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

fn load_all(found: Vec<EntryLookup>, sealing: &Sealing) -> io::Result<Vec<Entry>> {
    found.into_iter().map(|found| load(found, sealing)).collect()
}

fn load(found: EntryLookup, sealing: &Sealing) -> io::Result<Entry> {
    let stored = match found {
        EntryLookup::Entry(entry) => entry,
        EntryLookup::Stored(location, length) => {
            segment::read(&*location.file, location.position, length)?
        }
    };
    let encoded = sealing.unseal(Kind::Entry, stored)?;
    Ok(wire::decode_entry(raft::Entry::decode(encoded).map_err(invalid_data)?)?)
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let index = self.index.lock();
        Ok(LogState { last_purged_log_id: index.purged, last_log_id: index.last() })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.update(Update::Vote(*vote)).await?;
        self.index.lock().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut queued = Vec::new();
        let mut index = self.index.lock();
        for entry in entries {
            let encoded = Bytes::from(wire::encode_entry(&entry).encode_to_vec());
            let encoded = self.sealing.seal(Kind::Entry, encoded);
            let ticket = index.push(entry.log_id, encoded.clone());
            queued.push(Queued { ticket, index: entry.log_id.index, entry: encoded });
        }
        self.submit(Write::Append(queued, callback))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        let reads = self.index.lock().truncate(from);
        reads.ended().await;
        self.update(Update::Truncate(from)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.index.lock().purge(upto);
        self.update(Update::Purge(upto)).await
    }
}

#[cfg(test)]
mod tests;
