//! One log on a simulated disk, the steps of its history, and its files as plain values.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Host;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{OpenMode, read_file};
use millrace_model::{BrokerEpoch, DirectoryId, Offset, PartitionId, Uuid};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, RecordSet};
use millrace_storage::{
    Log, LogDirectory, LogSettings, OwnRuns, ReadError, RecoveryReport, Store, StoreOptions,
};

use crate::support::*;

pub const FOLDER: &str = "/data/t-0/";
pub const MANIFEST: &str = "/data/t-0/manifest";
pub const TABLE: &str = "/data/millrace.replicas";
/// Long enough for every periodic task to run.
pub const A_WHILE: Duration = Duration::from_millis(900);
/// Records of each batch.
pub const RECORDS: i64 = 2;

const DIRECTORIES: [&str; 2] = ["/data", "/more"];
/// The runs of one node are this many consecutive numbers.
const RUNS: u64 = 1_000;

/// The contents of files, by path.
pub type Files = BTreeMap<String, Bytes>;

/// Who writes a log. The same steps give all writers the same offsets, epochs and sizes, but other values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    Own,
    /// Partition 1 of the same node.
    Sibling,
    /// The same partition in a clone of the cluster.
    Clone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Append,
    NewEpoch,
    /// Appends behind a gap that the leader's compaction has left.
    Gap,
    /// Appends to a new segment.
    Roll,
    /// Commits all records, and waits for the row.
    Checkpoint,
    Compact,
    /// Cuts off the last batch.
    Truncate,
    /// Deletes all but the last record.
    MoveStart,
    /// Begins anew behind the log end.
    Reset,
    Restart,
    Kill,
    SleepAndWake,
}

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Clean,
    Asleep,
    Kill,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    pub epoch: i32,
    /// No other record of any writer has it.
    pub value: u32,
}

/// What a reader finds in a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    pub start: i64,
    pub end: i64,
    pub records: Vec<Record>,
    /// Why replication would not rely on the log.
    pub flag: Option<&'static str>,
}

/// A store with two directories and one log.
pub struct Replica {
    pub sim: SimDisk,
    pub host: Host,
    pub store: Store,
    pub report: RecoveryReport,
    writer: Writer,
    starts: u64,
    /// Batches that were made so far.
    batches: u32,
    /// The power fails when the disk has had this many changes.
    power_cut: Option<u64>,
}

pub fn settings() -> LogSettings {
    LogSettings {
        index_interval_bytes: 1,
        retention_ms: -1,
        min_cleanable_ppm: 0,
        is_replicated: true,
        ..LogSettings::default()
    }
}

pub fn segment(base: i64) -> String {
    format!("{FOLDER}{base:020}.log")
}

/// All files of the log directories, also the unsynced ones.
pub fn files_of(sim: &SimDisk) -> Files {
    let disk = sim.mount();
    let mut files = Files::new();
    let mut folders = Vec::from(DIRECTORIES.map(str::to_owned));
    while let Some(folder) = folders.pop() {
        for entry in disk.list(Path::new(&folder)).unwrap() {
            let path = format!("{folder}/{}", entry.name);
            if entry.is_directory {
                folders.push(path);
            } else {
                let content = read_file(&*disk, Path::new(&path), u64::MAX).unwrap();
                files.insert(path, content.into());
            }
        }
    }
    files
}

/// A new disk with these files, all synced.
pub fn disk_with(files: &Files) -> SimDisk {
    let sim = SimDisk::new(1);
    let disk = sim.mount();
    for (path, content) in files {
        let path = Path::new(path);
        disk.create_directories(path.parent().unwrap()).unwrap();
        let file = disk.open(path, OpenMode::CreateNew).unwrap();
        file.write_at(std::slice::from_ref(content), 0).unwrap();
    }
    sim.sync_everything();
    sim
}

/// The files whose paths are `wanted`.
pub fn only(files: &Files, wanted: impl Fn(&str) -> bool) -> Files {
    files.clone().into_iter().filter(|(path, _)| wanted(path)).collect()
}

/// The result of copying `upper` over `lower`.
pub fn laid_over(lower: &Files, upper: &Files) -> Files {
    lower.clone().into_iter().chain(upper.clone()).collect()
}

/// The files after the partition's folder was replaced by that of `other`.
pub fn with_folder_of(files: &Files, other: &Files) -> Files {
    let is_inside = |path: &str| path.starts_with(FOLDER);
    laid_over(&only(files, |path| !is_inside(path)), &only(other, is_inside))
}

/// The files after a folder was renamed.
pub fn renamed(files: &Files, from: &str, to: &str) -> Files {
    files.iter().map(|(path, content)| (path.replacen(from, to, 1), content.clone())).collect()
}

async fn open(sim: &SimDisk, writer: Writer, starts: u64) -> Option<(Host, Store, RecoveryReport)> {
    let host = sim_host(sim, 1);
    let directory = |(path, number): (&str, u8)| LogDirectory {
        path: path.into(),
        id: DirectoryId(Uuid([number; 16])),
    };
    let directories = DIRECTORIES.into_iter().zip(1..).map(directory).collect();
    let mut options = StoreOptions::new(directories, host.clone(), Arc::new(Told::default()));
    let first = if writer == Writer::Clone { 1 + RUNS } else { 1 };
    let current = first + starts;
    options.runs = OwnRuns { current, known: Some((first..=current).collect()) };
    options.default_settings = settings();
    options.initial_task_delay = Duration::ZERO;
    options.retention_check_interval = Duration::from_millis(300);
    options.recovery_checkpoint_interval = Duration::from_millis(400);
    options.high_watermark_checkpoint_interval = Duration::from_millis(400);
    options.scrub_bytes_per_second = 0;
    options.scrub_interval = Duration::from_secs(10);
    options.cleaner.backoff = Duration::from_millis(300);
    options.reserve_bytes = Some(0);
    let (store, report) = Store::open(options).await.ok()?;
    Some((host, store, report))
}

impl Replica {
    /// A new node that has taken these steps.
    pub async fn after(writer: Writer, seed: u64, steps: &[Step]) -> Replica {
        let mut replica = Replica::on(SimDisk::new(seed), writer, 0, 0).await;
        replica.log().await.unwrap();
        replica.take_all(steps).await;
        replica
    }

    /// A later start of the own node, with these files.
    pub async fn with(files: &Files) -> Replica {
        Replica::on(disk_with(files), Writer::Own, 20, 1_000).await
    }

    async fn on(sim: SimDisk, writer: Writer, starts: u64, batches: u32) -> Replica {
        let (host, store, report) = open(&sim, writer, starts).await.unwrap();
        assert!(report.offline.is_empty(), "{report:?}");
        Replica { sim, host, store, report, writer, starts, batches, power_cut: None }
    }

    /// Cuts the power, and starts again.
    pub async fn crash(self) -> Replica {
        self.sim.crash();
        Replica::on(self.sim, self.writer, self.starts + 1, self.batches).await
    }

    /// Ends the run, and returns its files.
    pub async fn stop(self, stop: Stop) -> Files {
        if stop == Stop::Asleep {
            self.sleep().await.unwrap();
        }
        if stop != Stop::Kill {
            self.store.close(BrokerEpoch(1)).await.unwrap();
        }
        self.sim.kill();
        files_of(&self.sim)
    }

    pub fn id(&self) -> PartitionId {
        partition(1, i32::from(self.writer == Writer::Sibling))
    }

    /// Finds, wakes or creates the log.
    pub async fn log(&self) -> Option<Arc<Log>> {
        let directory = Some(DirectoryId(Uuid([1; 16])));
        self.store.create_in(self.id(), &topic("t"), settings(), directory).await.ok()
    }

    pub fn cut_power_after(&mut self, changes: u64) {
        self.power_cut = Some(self.sim.changes() + changes);
        self.sim.crash_after(changes);
    }

    pub fn has_lost_power(&self) -> bool {
        self.power_cut.is_some_and(|changes| self.sim.changes() > changes)
    }

    pub async fn take_all(&mut self, steps: &[Step]) {
        for step in steps {
            self.take(*step).await.unwrap_or_else(|| panic!("{step:?} of {steps:?} has failed"));
        }
    }

    /// Takes a step, and waits until it is durable. Returns `None` if it fails.
    pub async fn take(&mut self, step: Step) -> Option<()> {
        let log = self.log().await?;
        let bounds = log.bounds();
        let before_end = |records: i64| bounds.log_end.plus(-records).max(bounds.log_start);
        match step {
            Step::Append | Step::NewEpoch | Step::Gap | Step::Roll => {
                self.append(&log, step).await?
            }
            Step::Checkpoint => settle(&log).await,
            Step::Compact => {
                log.reconfigure(LogSettings { compact: true, ..settings() });
                settle(&log).await;
                log.reconfigure(settings());
            }
            Step::Truncate => log.truncate_to(before_end(RECORDS)).await.ok()?,
            Step::MoveStart => {
                log.note_high_watermark(bounds.log_end);
                log.advance_log_start(before_end(1));
                settle(&log).await;
            }
            Step::Reset => log.restart_at(bounds.log_end.plus(5)).await.ok()?,
            Step::Restart => {
                self.store.close(BrokerEpoch(1)).await.ok()?;
                self.start_again().await?;
            }
            Step::Kill => self.start_again().await?,
            Step::SleepAndWake => {
                self.sleep().await?;
                tokio::time::sleep(A_WHILE).await;
                self.log().await?;
            }
        }
        (!self.has_lost_power()).then_some(())
    }

    /// Compaction drops every second batch, and one record of the others.
    async fn append(&mut self, log: &Log, step: Step) -> Option<()> {
        self.batches += 1;
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for place in 0..RECORDS as u32 {
            let value = (self.writer as u32) << 24 | self.batches << 1 | place;
            let key = if self.batches % 2 == 1 && place == 1 { self.batches } else { 0 };
            batch.push(NOW, Some(&key.to_be_bytes()), Some(&value.to_be_bytes()), &[]);
        }
        let end = log.bounds().log_end;
        let base = end.0 + if step == Step::Gap { 3 } else { 0 };
        let epoch = match step {
            Step::NewEpoch => 1 + self.batches as i32,
            _ => log.last_epoch().0.max(1),
        };
        let mut bytes = batch.build().unwrap();
        bytes[..8].copy_from_slice(&base.to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
        if step == Step::Roll {
            log.close_active_segment();
        }
        log.append_as_follower(end, bytes.freeze()).ok()?;
        log.make_durable().await.ok()
    }

    pub async fn sleep(&self) -> Option<()> {
        let log = self.log().await?;
        log.note_high_watermark(log.bounds().log_end);
        self.store.prepare_sleep(&log).await.ok()?;
        self.store.try_sleep(&log).ok()
    }

    async fn start_again(&mut self) -> Option<()> {
        if self.has_lost_power() {
            return None;
        }
        self.sim.kill();
        if let Some(changes) = self.power_cut {
            self.sim.crash_after(changes - self.sim.changes());
        }
        self.starts += 1;
        (self.host, self.store, self.report) = open(&self.sim, self.writer, self.starts).await?;
        Some(())
    }

    /// Reads all intact batches.
    pub async fn view(&self) -> View {
        let Some(log) = self.log().await else {
            return View { flag: Some("unusable"), ..View::default() };
        };
        let bounds = log.bounds();
        let mut view = View { start: bounds.log_start.0, end: bounds.log_end.0, ..View::default() };
        let mut from = bounds.log_start;
        while from < bounds.log_end {
            from = match self.read_batch(&log, from).await {
                Ok(batch) if !batch.is_empty() => {
                    view.add(&batch);
                    next_offset(&batch)
                }
                failed => {
                    assert!(log.damaged_from().is_some(), "no damage at {from}, but {failed:?}");
                    from.next()
                }
            };
        }
        let flags = [
            (log.is_unproven(), "unproven"),
            (log.missing_records_end().is_some(), "short"),
            (log.damaged_from().is_some(), "damaged"),
        ];
        view.flag = flags.into_iter().find(|(is_set, _)| *is_set).map(|(_, flag)| flag);
        view
    }

    async fn read_batch(&self, log: &Log, from: Offset) -> Result<Vec<u8>, ReadError> {
        let plan = log.read(from, 1, Offset(i64::MAX), true)?;
        Ok(plan.load_verified(&self.host.tasks).await?.concat())
    }

    /// Like [`Replica::view`], after a pass of the scrub.
    pub async fn scrubbed_view(&self) -> View {
        self.log().await;
        self.store.set_scrub_rate(1 << 30);
        tokio::time::sleep(A_WHILE).await;
        self.view().await
    }
}

/// Commits all records, and lets the periodic tasks run.
async fn settle(log: &Log) {
    log.note_high_watermark(log.bounds().log_end);
    tokio::time::sleep(A_WHILE).await;
}

impl View {
    fn add(&mut self, batch: &[u8]) {
        let epoch = i32::from_be_bytes(batch[12..16].try_into().unwrap());
        for record in RecordSet::of_batch(batch, 1 << 20).unwrap().iter().map(Result::unwrap) {
            let value = u32::from_be_bytes(record.value.unwrap().try_into().unwrap());
            if record.offset.0 >= self.start {
                self.records.push(Record { offset: record.offset.0, epoch, value });
            }
        }
    }

    /// Whether this is `other` without some records at its start and its end.
    pub fn is_part_of(&self, other: &View) -> bool {
        let within = |record: &&Record| (self.start..self.end).contains(&record.offset);
        let is_within = other.start <= self.start && self.end <= other.end;
        self.start == self.end
            || (is_within && other.records.iter().filter(within).eq(&self.records))
    }
}
