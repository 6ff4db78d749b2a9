//! Moves a log to another directory of the same broker while it is used (KIP-113).
//!
//! The files are copied into a directory whose name ends in `-future`, and so is what is appended
//! meanwhile. At the end the log refuses appends while the rest is copied. The writer copies nothing, so the other
//! logs of the directory do not wait. Callers keep the same [`Log`].

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use millrace_host::{Mutex, TokenBucket, Worker, log_grouped};
use millrace_model::space::Size;
use millrace_model::{DirectoryId, PartitionId};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use super::{Store, StoreInner};
use crate::directory::Directory;
use crate::error::{IoContext, StorageError};
use crate::file_copy::{LogCopy, UnwrittenIndexes};
use crate::files::Folder;
use crate::log::{Log, LogMode};
use crate::manifest::file::ManifestFile;
use crate::names::{FUTURE_DIRECTORY, FileKind};
use crate::segment_files::SegmentFiles;
use crate::writer::{Job, Relocation};
use crate::{space, trash};

/// When a round copies no more than this, the log refuses appends and the rest is copied.
const LAST_BYTES: u64 = 4 << 20;

/// Most bytes of batches that are copied while appends are refused. Compaction may have replaced copied segments.
const MAX_LAST_BYTES: u64 = 64 << 20;

/// Pause after an attempt that found a log that was being changed.
const RETRY: Duration = Duration::from_millis(500);

/// Longest pause, so that a new rate takes effect soon.
const PACE: Duration = Duration::from_millis(100);

pub(crate) struct Moves {
    pub(super) known: Mutex<BTreeMap<PartitionId, Arc<LogMove>>>,
    /// Limits the number of moves that copy at once.
    permits: Semaphore,
    /// Limit for all moves together, in bytes a second; 0 is no limit.
    rate: AtomicU64,
    bucket: Mutex<TokenBucket>,
}

pub(super) struct LogMove {
    to: Arc<Directory>,
    writer: Worker<Job>,
    future: Arc<Folder>,
    /// Copied bytes of batches.
    copied: AtomicU64,
    cancelled: AtomicBool,
    /// Set if a job has begun the move.
    job: Option<JobPace>,
}

/// A job limits the rate only for the bytes that the log had at first, so that the copy gains on the producers.
#[derive(Clone, Copy)]
struct JobPace {
    bytes_per_second: u64,
    paced_bytes: u64,
}

/// A log that is being moved to another directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FutureLog {
    /// The partition.
    pub id: PartitionId,
    /// The new directory.
    pub directory: DirectoryId,
    /// Copied bytes.
    pub size_bytes: u64,
    /// Bytes that are not copied yet.
    pub missing_bytes: u64,
}

/// Why a move does not begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveRefusal {
    /// No log directory has this path (LOG_DIR_NOT_FOUND).
    #[error("there is no such log directory")]
    NoDirectory,
    /// The directory, or that of the log, has failed (KAFKA_STORAGE_ERROR).
    #[error("the log directory is offline")]
    Offline,
    /// The broker has no such log, or it is dormant and must be woken first (REPLICA_NOT_AVAILABLE).
    #[error("there is no such log")]
    NoLog,
    /// The directory is cordoned (INVALID_REPLICA_ASSIGNMENT).
    #[error("the log directory is cordoned")]
    Cordoned,
    /// The log does not fit beside those that are already moving there (KAFKA_STORAGE_ERROR).
    #[error("the log has {}, and the directory has room for {}", Size(*.bytes), Size(*.room))]
    NoSpace {
        /// The size of the log.
        bytes: u64,
        /// The bytes that the directory can take without using its reserve.
        room: u64,
    },
}

impl Moves {
    /// No moves; `at_a_time` of them may copy at once, at least one.
    pub(crate) fn new(at_a_time: usize, now: Instant) -> Moves {
        Moves {
            known: Mutex::default(),
            permits: Semaphore::new(at_a_time.clamp(1, Semaphore::MAX_PERMITS)),
            rate: AtomicU64::new(0),
            bucket: Mutex::new(TokenBucket::new(0, Duration::ZERO, now)),
        }
    }

    /// Counts copied bytes, and returns the wait for all bytes so far at the current rate.
    fn spend(&self, moving: &LogMove, bytes: u64, now: Instant) -> Duration {
        let of_job =
            moving.job.filter(|job| moving.copied.load(Ordering::Relaxed) <= job.paced_bytes);
        let of_all = Some(self.rate.load(Ordering::Relaxed)).filter(|rate| *rate > 0);
        let rate =
            of_all.into_iter().chain(of_job.map(|job| job.bytes_per_second)).min().unwrap_or(0);
        let mut bucket = self.bucket.lock();
        bucket.set_rate(rate);
        bucket.spend(bytes, now);
        if rate == 0 {
            bucket.limit_debt(Duration::ZERO);
        }
        bucket.debt(now)
    }

    fn ended(&self, id: PartitionId, moving: &Arc<LogMove>) {
        let mut moves = self.known.lock();
        if moves.get(&id).is_some_and(|known| Arc::ptr_eq(known, moving)) {
            moves.remove(&id);
        }
    }

    /// Whether a move that is not cancelled copies to this folder.
    pub(super) fn copies_to(&self, path: &Path) -> bool {
        self.known.lock().values().any(|moving| moving.future.path == path)
    }

    /// Cancels the move of a log, if there is one.
    pub(crate) fn cancel(&self, id: PartitionId) {
        if let Some(moving) = self.known.lock().remove(&id) {
            moving.cancelled.store(true, Ordering::Relaxed);
        }
    }
}

impl Store {
    /// Sets the limit for all moves together, in bytes a second; `None` is no limit.
    pub fn set_move_rate(&self, bytes_per_second: Option<u64>) {
        let rate = bytes_per_second.unwrap_or(0);
        self.0.moves.rate.store(rate, Ordering::Relaxed);
    }

    /// Begins to move a log to the directory with this path, in the background. Cancels a move to
    /// another directory. Does nothing if the log is in that directory.
    ///
    /// # Errors
    /// See [`MoveRefusal`].
    pub fn move_log(&self, id: PartitionId, path: &Path) -> Result<(), MoveRefusal> {
        self.begin_move(id, path, None)
    }

    /// Like [`Store::move_log`], with a limit in bytes a second that the moves of a job share.
    ///
    /// # Errors
    /// See [`MoveRefusal`].
    pub fn move_log_for_job(
        &self,
        id: PartitionId,
        path: &Path,
        rate: u64,
    ) -> Result<(), MoveRefusal> {
        self.begin_move(id, path, Some(rate))
    }

    /// Cancels the moves that a job has begun.
    pub fn cancel_job_moves(&self) {
        for (_, moving) in
            self.0.moves.known.lock().extract_if(.., |_, moving| moving.job.is_some())
        {
            moving.cancelled.store(true, Ordering::Relaxed);
        }
    }

    fn begin_move(
        &self,
        id: PartitionId,
        path: &Path,
        job_rate: Option<u64>,
    ) -> Result<(), MoveRefusal> {
        self.check_directory(path)?;
        let to = self.0.working().find(|open| open.directory.path == path);
        let to = to.ok_or(MoveRefusal::Offline)?;
        let log = self.log(id).ok_or(MoveRefusal::NoLog)?;
        if log.is_offline() {
            return Err(MoveRefusal::Offline);
        }
        let others = self
            .futures()
            .into_iter()
            .filter(|one| one.directory == to.directory.id && one.id != id);
        let arriving: u64 = others.map(|future| future.missing_bytes).sum();
        let room = space::last_measured(&to.directory).room().saturating_sub(arriving);
        let bytes = log.size_bytes();
        let mut moves = self.0.moves.known.lock();
        if log.state().mode == LogMode::Dormant {
            return Err(MoveRefusal::NoLog);
        }
        if moves.get(&id).is_some_and(|known| Arc::ptr_eq(&known.to, &to.directory)) {
            return Ok(());
        }
        if let Some(other) = moves.remove(&id) {
            other.cancelled.store(true, Ordering::Relaxed);
        }
        if Arc::ptr_eq(&log.directory(), &to.directory) {
            return Ok(());
        }
        if to.directory.is_cordoned.load(Ordering::Relaxed) {
            return Err(MoveRefusal::Cordoned);
        }
        // A directory that has not been measured yet is checked before the first piece is copied.
        if bytes > room && space::last_measured(&to.directory).total > 0 {
            return Err(MoveRefusal::NoSpace { bytes, room });
        }
        let future = to.directory.retired_path(&log.name(), FUTURE_DIRECTORY);
        let moving = Arc::new(LogMove {
            to: to.directory.clone(),
            writer: to.writer.clone(),
            future: Arc::new(self.0.context.folder(future)),
            copied: AtomicU64::new(0),
            cancelled: AtomicBool::new(false),
            job: job_rate.map(|bytes_per_second| JobPace { bytes_per_second, paced_bytes: bytes }),
        });
        moves.insert(id, moving.clone());
        drop(moves);
        self.0.context.host.tasks.spawn(run(self.0.clone(), log, moving));
        Ok(())
    }

    /// Begins the move of a log anew, if there is one, so that it keeps nothing that it has copied.
    pub(super) fn restart_move(&self, id: PartitionId) {
        let known = self.0.moves.known.lock().get(&id).cloned();
        if let Some(moving) = known {
            self.0.moves.cancel(id);
            // If the directory or the log is gone, the former move would have failed too.
            let _ =
                self.begin_move(id, &moving.to.path, moving.job.map(|job| job.bytes_per_second));
        }
    }

    /// Checks that a log directory with this path exists and works.
    ///
    /// # Errors
    /// See [`MoveRefusal`].
    pub fn check_directory(&self, path: &Path) -> Result<(), MoveRefusal> {
        let states = self.directories();
        match states.iter().find(|state| state.path == path) {
            None => Err(MoveRefusal::NoDirectory),
            Some(state) if state.offline().is_some() => Err(MoveRefusal::Offline),
            Some(_) => Ok(()),
        }
    }

    /// The logs that are being moved.
    pub fn futures(&self) -> Vec<FutureLog> {
        let moves = self.0.moves.known.lock();
        let future = |(id, moving): (&PartitionId, &Arc<LogMove>)| {
            let size_bytes = moving.copied.load(Ordering::Relaxed);
            let all = self.log(*id).map_or(size_bytes, |log| log.size_bytes());
            let missing_bytes = all.saturating_sub(size_bytes);
            FutureLog { id: *id, directory: moving.to.id, size_bytes, missing_bytes }
        };
        moves.iter().map(future).collect()
    }
}

async fn run(inner: Arc<StoreInner>, log: Arc<Log>, moving: Arc<LogMove>) {
    let id = log.id();
    let to = moving.to.path.display().to_string();
    log_grouped!(info, id, "moving a log to another directory", to);
    let permit = inner.moves.permits.acquire().await;
    let outcome = loop {
        match attempt(&inner, &log, &moving).await {
            Err(StorageError::Busy) if should_continue(&inner, &moving) => {
                tokio::time::sleep(RETRY).await;
            }
            outcome => break outcome,
        }
    };
    drop(permit);
    inner.moves.ended(id, &moving);
    match outcome {
        Ok(()) => {
            log_grouped!(info, id, "moved a log to another directory", to);
            inner.context.options.events.relocated(id, moving.to.id);
        }
        Err(error) => {
            if moving.cancelled.load(Ordering::Relaxed) {
                log_grouped!(info, id, "cancelled the move of a log to another directory", to);
            } else {
                log_grouped!(warn, id, "did not move a log; it stays in its directory", to, %error);
            }
            let future = moving.future.clone();
            inner.blocking(move |_| _ = future.disk.remove_directory(&future.path)).await;
        }
    }
}

fn should_continue(inner: &StoreInner, moving: &LogMove) -> bool {
    let closed = inner.closed.load(Ordering::SeqCst);
    !closed && !moving.cancelled.load(Ordering::Relaxed) && !moving.to.is_offline()
}

/// The files that can be copied while the log is in use, each with the length that will not change:
/// the written batches of every segment, and the other files of complete ones. A key index is made anew.
fn stable_files(log: &Log) -> Vec<(Arc<SegmentFiles>, FileKind, u64)> {
    let mut files = Vec::new();
    for segment in log.state().live_segments() {
        files.push((segment.files.clone(), FileKind::Log, segment.written));
        if segment.is_complete {
            let others = FileKind::ALL.into_iter();
            let others = others.filter(|kind| ![FileKind::Log, FileKind::KeyIndex].contains(kind));
            files.extend(others.map(|kind| (segment.files.clone(), kind, u64::MAX)));
        }
    }
    files
}

async fn attempt(inner: &StoreInner, log: &Arc<Log>, moving: &LogMove) -> Result<(), StorageError> {
    let tasks = &inner.context.host.tasks;
    let future = moving.future.clone();
    let make = move || {
        let _ = future.disk.remove_directory(&future.path);
        future.disk.create_directories(&future.path).doing("making", &future.path)
    };
    tasks.blocking(make).await?;
    moving.copied.store(0, Ordering::Relaxed);
    let mut copy = LogCopy::new(moving.future.clone());
    let mut synced = false;
    loop {
        let mut moved = 0;
        for (segment, kind, upto) in stable_files(log) {
            while !copy.has_copied(&segment, kind, upto) {
                if !should_continue(inner, moving) {
                    return Err(StorageError::Deleted);
                }
                let segment = segment.clone();
                let to = moving.to.clone();
                let missing =
                    log.size_bytes().saturating_sub(moving.copied.load(Ordering::Relaxed));
                let copy_piece = move || {
                    (
                        check_room(&to, missing)
                            .and_then(|()| copy.copy_piece(&segment, kind, upto)),
                        copy,
                    )
                };
                let piece;
                (piece, copy) = tasks.blocking(copy_piece).await;
                let bytes @ 1.. = piece? else { break };
                moved += bytes;
                moving.copied.fetch_add(bytes, Ordering::Relaxed);
                pause(inner, moving, bytes).await;
            }
        }
        if moved <= LAST_BYTES {
            if synced {
                break;
            }
            // Syncs now, so that the last step has little to sync.
            copy = tasks.blocking(move || copy.sync().map(|()| copy)).await?;
            synced = true;
        }
    }
    let (reply, frozen) = oneshot::channel();
    log.begin_change(LogMode::Moving, Job::Freeze(log.clone(), reply))?;
    let moved = match frozen.await.unwrap_or_else(|_| log.directory().writer_gone()) {
        Ok(indexes) => {
            finish(log, moving, copy, indexes).await.inspect_err(|_| moving.to.drop_row(log.id()))
        }
        Err(error) => Err(error),
    };
    log.reopen();
    moved
}

/// Stops a move before the target refuses the producers of its other logs. Waits for the disk.
fn check_room(to: &Directory, missing_bytes: u64) -> Result<(), StorageError> {
    space::measure(to);
    let fits = missing_bytes <= space::last_measured(to).room_for_running();
    if fits { Ok(()) } else { Err(StorageError::NoSpace) }
}

/// Completes the copy of a frozen log, and switches the log to it. On an error the log stays in its directory.
async fn finish(
    log: &Arc<Log>,
    moving: &LogMove,
    copy: LogCopy,
    indexes: UnwrittenIndexes,
) -> Result<(), StorageError> {
    let tasks = &log.context.host.tasks;
    let from = log.directory();
    let frozen = log.clone();
    let to = moving.to.clone();
    let manifest = tasks.blocking(move || complete_copy(&frozen, &to, copy, &indexes)).await?;
    let wanted = Box::new(Relocation {
        log: log.clone(),
        to: moving.to.clone(),
        writer: moving.writer.clone(),
        future: moving.future.clone(),
        manifest,
    });
    let old_folder = log.ask(|reply| Job::Relocate(wanted, reply)).await?;
    let delay = log.settings().file_delete_delay();
    // The log changes again only after this sync, so a start never prefers the old folder.
    let discard = move || match from.check_online().and_then(|()| from.sync_names()) {
        Ok(()) => {
            let due = from.context.host.clock.now() + delay;
            from.trash.lock().add(due, old_folder, trash::Kind::Directory);
            from.context.maintenance_wakeup.notify_one();
        }
        Err(error) => from.fail(&error),
    };
    tasks.blocking(discard).await;
    Ok(())
}

/// Copies what is missing of a frozen log, and gives the copy a manifest and a row, all durably. Waits for the disk.
fn complete_copy(
    log: &Log,
    to: &Directory,
    mut copy: LogCopy,
    indexes: &UnwrittenIndexes,
) -> Result<ManifestFile, StorageError> {
    let state = log.state();
    let segments: Vec<_> = (0..state.segments.len()).map(|place| state.view(place)).collect();
    drop(state);
    if copy.missing_bytes(&segments) > MAX_LAST_BYTES {
        return Err(StorageError::Busy);
    }
    copy.complete(&log.folder(), &segments, indexes)?;
    let mut manifest = ManifestFile::default();
    let wanted = log.manifest_of(&mut log.state());
    // This syncs the names in the folder too.
    manifest.rewrite(&copy.target, wanted)?;
    let row = log.directory().table.lock().get(log.id()).cloned();
    if let Some(row) = row {
        to.table.lock().put_awake(log.id(), row);
    }
    // This also makes the removal of a former namesake's row durable.
    to.flush_table()?;
    Ok(manifest)
}

/// Keeps to `replica.alter.log.dirs.io.max.bytes.per.second`, together with all other moves.
async fn pause(inner: &StoreInner, moving: &LogMove, bytes: u64) {
    let mut uncounted = bytes;
    while should_continue(inner, moving) {
        let now = inner.context.host.clock.now();
        let wait = inner.moves.spend(moving, std::mem::take(&mut uncounted), now);
        if wait.is_zero() {
            return;
        }
        tokio::time::sleep(PACE.min(wait)).await;
    }
}
