//! The makers: threads that make the folders of new logs, and open or rename those of dormant ones.
//!
//! The name of a log chooses its maker. So all jobs for one folder name run in their order.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use millrace_host::disk::OpenMode;
use millrace_host::{Host, Worker};
use millrace_model::{DirectoryId, Offset, PartitionId, TopicName};

use super::open_failures::GiveUp;
use super::waking::{Retiring, Waking};
use super::{OpenDirectory, StoreInner};
use crate::directory::{Directory, DirectoryHealth};
use crate::error::{IoContext, StorageError};
use crate::files::Folder;
use crate::log::{Log, LogState};
use crate::losses::{Loss, LossCause};
use crate::manifest::Manifest;
use crate::manifest::file::ManifestFile;
use crate::names::{self, ACCEPT_LOSS, FileKind, LogName};
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;
use crate::settings::LogSettings;
use crate::table::TableRow;
use crate::writer::Reply;

/// Most makers of a store. More threads only wait for each other in the file system.
const MAX_MAKERS: usize = 64;

/// Most wakes that share a sync. The first of them waits until the last is open.
const MAX_WAKES_IN_A_SYNC: usize = 256;

pub(super) struct Makers(Vec<Worker<MakerJob>>);

pub(super) enum MakerJob {
    /// Wake a log, or make it.
    Create(Box<CreateLog>),
    /// Rename the folder of a dormant log with this suffix. The reply is its path.
    Retire(PartitionId, &'static str, Reply<Option<PathBuf>>),
    /// Give up a log that failed to open.
    GiveUp(GiveUp),
    /// Open a dormant log for the scrub.
    Inspect(PartitionId, Reply<Arc<Log>>),
}

impl MakerJob {
    /// Whether the job may concern the folder with this name.
    fn may_concern(&self, name: &LogName) -> bool {
        match self {
            MakerJob::Create(job) => job.topic == name.0 && job.id.index == name.1,
            MakerJob::GiveUp(GiveUp { name: own, .. }) => own == name,
            MakerJob::Retire(id, ..) | MakerJob::Inspect(id, _) => id.index == name.1,
        }
    }
}

/// A log to wake or to make.
pub(super) struct CreateLog {
    pub(super) id: PartitionId,
    pub(super) topic: TopicName,
    pub(super) settings: LogSettings,
    /// The directory in which the controller expects the log.
    pub(super) place: Option<DirectoryId>,
    /// The directory that was chosen when the job was submitted.
    pub(super) reserved: Option<Reservation>,
    pub(super) reply: Reply<Arc<Log>>,
}

/// Counts a log for its directory until it is made, so that concurrent makers spread logs evenly.
pub(super) struct Reservation(Arc<Directory>);

impl Reservation {
    pub(super) fn of(open: &OpenDirectory) -> Reservation {
        open.directory.reserved_logs.fetch_add(1, Ordering::Relaxed);
        Reservation(open.directory.clone())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.reserved_logs.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Makers {
    pub(super) fn start(host: &Host, count: usize, store: &Weak<StoreInner>) -> Makers {
        let start = |_| {
            let store = store.clone();
            host.essential_worker(&host.tasks, "log-maker", move |jobs| {
                // If the store is gone, the callers see that the reply channel is closed.
                if let Some(inner) = store.upgrade() {
                    inner.make_all(jobs);
                }
            })
        };
        Makers((0..count.clamp(1, MAX_MAKERS)).map(start).collect())
    }

    /// The maker of the folder with this name.
    pub(super) fn of(&self, topic: &TopicName, index: i32) -> &Worker<MakerJob> {
        let hash = crc32c::crc32c(topic.as_str().as_bytes()).wrapping_add(index.cast_unsigned());
        &self.0[hash as usize % self.0.len()]
    }
}

impl OpenDirectory {
    /// A log in this directory. The store does not know it yet.
    pub(super) fn new_log(
        &self,
        id: PartitionId,
        topic: TopicName,
        state: LogState,
        manifest: ManifestFile,
    ) -> Arc<Log> {
        Log::new(id, topic, self.directory.clone(), self.writer.clone(), state, manifest)
    }
}

impl StoreInner {
    fn make_all(&self, jobs: Vec<MakerJob>) {
        let mut wakes: Vec<Waking> = Vec::new();
        let mut retiring: Vec<Retiring> = Vec::new();
        let mut giving_up: Vec<GiveUp> = Vec::new();
        for job in jobs {
            if giving_up.iter().any(|earlier| job.may_concern(&earlier.name)) {
                self.give_up_all(std::mem::take(&mut giving_up));
            }
            let id = match &job {
                MakerJob::Create(job) => Some(job.id),
                MakerJob::Retire(id, ..) | MakerJob::Inspect(id, _) => Some(*id),
                MakerJob::GiveUp(..) => None,
            };
            let is_waking = wakes.iter().any(|waking| Some(waking.job.id) == id);
            if wakes.len() >= MAX_WAKES_IN_A_SYNC || is_waking {
                self.finish_wakes(std::mem::take(&mut wakes));
            }
            match job {
                MakerJob::Create(job) => {
                    // The name may be that of a folder that waits to be renamed.
                    retiring.drain(..).for_each(Retiring::finish);
                    wakes.extend(self.wake_or_create(*job));
                }
                MakerJob::Retire(id, suffix, reply) => {
                    retiring.extend(self.begin_retiring(id, suffix, reply));
                }
                MakerJob::GiveUp(job) => giving_up.push(job),
                MakerJob::Inspect(id, reply) => _ = reply.send(self.inspect(id)),
            }
        }
        self.give_up_all(giving_up);
        self.finish_wakes(wakes);
        retiring.into_iter().for_each(Retiring::finish);
    }

    /// Answers a job, unless it wakes a log and has to wait for the sync of the table.
    fn wake_or_create(&self, mut job: CreateLog) -> Option<Waking> {
        self.forget_missing(&(job.topic.clone(), job.id.index), Some(job.id));
        let made = match self.find(job.id) {
            _ if self.closed.load(Ordering::SeqCst) => Err(StorageError::closed()),
            (Some(log), _) => Ok(log),
            (None, Some((open, row))) => match self.begin_wake(open, &row, &job) {
                Ok(Some(log)) => return Some(Waking { job, log, is_wanted: row.is_wanted }),
                Ok(None) => self.create(&job),
                Err(error) => Err(error),
            },
            (None, None) => self.create(&job),
        };
        job.reserved = None;
        let _ = job.reply.send(made);
        None
    }

    /// The log and the row of a partition at one moment.
    pub(super) fn find(
        &self,
        id: PartitionId,
    ) -> (Option<Arc<Log>>, Option<(&OpenDirectory, TableRow)>) {
        let logs = self.logs.read();
        (logs.get(&id).cloned(), self.row_of(id))
    }

    fn create(&self, job: &CreateLog) -> Result<Arc<Log>, StorageError> {
        let id = job.id;
        let topic = job.topic.clone();
        let name = names::partition(&topic, id.index);
        let key = (topic.clone(), id.index);
        let disk = self.context.host.disk.as_ref();
        for open in self.working() {
            let path = open.directory.path.join(&name);
            if disk.exists(&path) || open.directory.has_unopened(&key) {
                self.open_if_unknown(open, &key)?;
                // Without another replica, the folder's batches are the best there is.
                if !job.settings.is_replicated || disk.exists(&path.join(ACCEPT_LOSS)) {
                    self.open_as(open, &key, id)?;
                }
                let opened = self.logs.read().get(&id).cloned();
                return opened.ok_or_else(|| open.directory.occupied(path, &key));
            }
        }
        let open =
            self.reserved_directory(job).map_or_else(|| self.directory_for(job.place), Ok)?;
        open.directory.flush_removals()?;
        self.note_replaced_disk(open, job)?;
        let folder = Arc::new(self.context.folder(open.directory.path.join(&name)));
        let (state, manifest) = self.make(&folder, job).inspect_err(|error| {
            let _ = disk.remove_directory(&folder.path);
            if let StorageError::Io { .. } = error {
                // As in Kafka: a disk that fails here is not trusted with the other logs either.
                open.directory.fail(error);
            }
        })?;
        let log = open.new_log(id, topic, state, manifest);
        let mut logs = self.logs.write();
        if self.closed.load(Ordering::SeqCst) {
            return Err(StorageError::closed());
        }
        open.directory.admit(&log);
        logs.insert(id, log.clone());
        drop(logs);
        log.note_change();
        Ok(log)
    }

    /// Lists a loss if the only replica of a partition was in a directory that the node no longer has. Nothing tells
    /// how many records it had.
    fn note_replaced_disk(
        &self,
        open: &OpenDirectory,
        job: &CreateLog,
    ) -> Result<(), StorageError> {
        let is_gone = job.place.is_some_and(|place| place != open.directory.id);
        if !is_gone || job.settings.is_replicated {
            return Ok(());
        }
        let added = open.directory.losses.add(Loss {
            found: self.context.host.clock.wall(),
            id: job.id,
            topic: job.topic.clone(),
            offsets: Offset::ZERO..Offset::ZERO,
            cause: LossCause::Missing,
            unlisted: 0,
        });
        added.inspect_err(|error| open.directory.fail_if_broken(error))
    }

    /// The directory that was chosen for a log, if the choice still holds.
    fn reserved_directory(&self, job: &CreateLog) -> Option<&OpenDirectory> {
        let Reservation(reserved) = job.reserved.as_ref()?;
        let open = self.working().find(|open| Arc::ptr_eq(&open.directory, reserved))?;
        (job.place.is_none() && !reserved.is_full()).then_some(open)
    }

    /// The directory for a new log that belongs in `place`.
    pub(super) fn directory_for(
        &self,
        place: Option<DirectoryId>,
    ) -> Result<&OpenDirectory, StorageError> {
        let Some(place) = place else { return self.least_loaded_directory() };
        if let Some(open) = self.working().find(|open| open.directory.id == place) {
            return Ok(open);
        }
        let failed = self.directories.iter().map(|open| &open.directory);
        let failed = failed.filter(|directory| directory.is_offline());
        let failed = failed.map(|directory| &directory.path);
        let failed: Vec<_> = failed.chain(self.lost.iter().map(|lost| &lost.path)).collect();
        if failed.is_empty() {
            // No directory has failed, so the disk of `place` was replaced.
            return self.least_loaded_directory();
        }
        let why = format!("the log is in directory {place}, and {failed:?} have failed");
        Err(StorageError::Offline(why))
    }

    /// The working directory with the fewest logs, among those that are in the best condition.
    fn least_loaded_directory(&self) -> Result<&OpenDirectory, StorageError> {
        let load = |OpenDirectory { directory, .. }: &&OpenDirectory| {
            let is_cordoned = directory.is_cordoned.load(Ordering::Relaxed);
            let is_slow = *directory.reported.lock() == DirectoryHealth::SlowSync;
            let is_above_limit = directory.is_above_limit.load(Ordering::Relaxed);
            (is_cordoned, directory.is_full(), is_slow, is_above_limit, directory.log_count())
        };
        let least = self.working().min_by_key(load);
        least.ok_or_else(|| StorageError::NoDirectory("all are offline".to_owned()))
    }

    /// Makes the files of a new log.
    fn make(
        &self,
        folder: &Arc<Folder>,
        job: &CreateLog,
    ) -> Result<(LogState, ManifestFile), StorageError> {
        folder.disk.create_directories(&folder.path).doing("making", &folder.path)?;
        let first = Manifest::empty(job.id, self.context.options.runs.current, Offset::ZERO);
        let manifest = ManifestFile::create(folder, first)?;
        folder.open(&names::file(Offset::ZERO, FileKind::Log), OpenMode::CreateNew)?;
        let settings = Arc::new(job.settings.clone());
        let files = SegmentFiles::new(Offset::ZERO, folder.clone(), self.context.handles.clone());
        let first = Segment::active(files, &settings, &self.context.host);
        let mut state = LogState::new(settings, vec![first], Offset::ZERO, Offset::ZERO);
        state.directory_unsynced = true;
        Ok((state, manifest))
    }
}
