//! A store on a simulated disk that loses power at any moment, compared with a model. Batches that
//! were reported durable survive byte for byte, and a log is always a prefix of what was appended.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::read_file;
use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_host::{Host, Random};
use millrace_model::{BrokerEpoch, DirectoryId, Durability, LeaderEpoch, Offset, PartitionId};
use millrace_storage::{
    AppendError, Log, LogSettings, OpenFailure, RecoveryReport, Store, StoreEvents, StoreOptions,
};

use crate::support::*;

/// Compares the reports of the store with what the disk keeps in a power cut at that moment.
struct Watch {
    sim: SimDisk,
    told: Arc<Told>,
    synced: bool,
}

impl StoreEvents for Watch {
    fn durable(&self, progress: &[(PartitionId, Offset)]) {
        if self.synced {
            for (id, end) in progress {
                let kept = kept_end(&self.sim, id.index as usize);
                assert!(kept >= Some(end.0), "{id} told {end}, {kept:?} is synced");
            }
        }
        self.told.durable(progress);
    }

    fn offline(&self, directory: DirectoryId, why: &str) {
        self.told.offline(directory, why);
    }
}

/// Where a log ends after a power cut now that loses all unsynced bytes, read from its files and the journal;
/// `None` if it has no file.
pub fn kept_end(sim: &SimDisk, index: usize) -> Option<i64> {
    let sim = sim.synced_copy();
    let disk = sim.mount();
    let path = format!("/data/t-{index}");
    disk.list(Path::new("/data")).ok()?;
    millrace_storage::replay_journal(&disk, Path::new("/data"), &[]).unwrap();
    let mut end = None;
    for entry in disk.list(Path::new(&path)).ok()? {
        let Some(base) = entry.name.strip_suffix(".log") else {
            continue;
        };
        let base: i64 = base.parse().unwrap();
        if end.is_some_and(|end| end != base) {
            break;
        }
        let file = Path::new(&path).join(&entry.name);
        let content = read_file(disk.as_ref(), &file, u64::MAX).unwrap();
        end = Some(whole_end(&content, base));
    }
    disk.exists(&Path::new(&path).join("manifest")).then_some(end)?
}

/// The offset that follows the last whole batch.
fn whole_end(content: &[u8], base: i64) -> i64 {
    let mut rest = content;
    let mut end = base;
    while rest.len() > 61 {
        let size = i32::from_be_bytes(rest[8..12].try_into().unwrap()) as usize + 12;
        let crc = u32::from_be_bytes(rest[17..21].try_into().unwrap());
        if size < 61 || size > rest.len() || crc32c::crc32c(&rest[21..size]) != crc {
            break;
        }
        end = next_offset(&rest[..size]).0;
        rest = &rest[size..];
    }
    end
}

/// A batch in the model.
#[derive(Clone)]
struct Entry {
    base: i64,
    end: i64,
    epoch: i32,
    batch: Batch,
    bytes: Bytes,
}

/// The expected state of one log.
#[derive(Default)]
struct Model {
    entries: Vec<Entry>,
    start: i64,
    /// The durable end that was reported.
    promised: i64,
    /// The durable log start that was reported.
    promised_start: i64,
    /// A restart of the log may or may not have happened, so no batch is promised.
    maybe_restarted: bool,
}

impl Model {
    fn end(&self) -> i64 {
        self.entries.last().map_or(self.start, |entry| entry.end)
    }

    fn bytes(&self, from: i64) -> Vec<u8> {
        let wanted = self.entries.iter().filter(|entry| entry.end > from);
        wanted.flat_map(|entry| entry.bytes.to_vec()).collect()
    }

    fn next_sequence(&self, producer: i64) -> i32 {
        let last = self.entries.iter().rev().find(|entry| entry.batch.producer.0 == producer);
        last.map_or(0, |entry| entry.batch.producer.2 + entry.batch.count)
    }

    fn cut(&mut self, to: i64) {
        self.entries.retain(|entry| entry.end <= to);
        if self.entries.last().is_some_and(|last| last.end < self.start) {
            // All remaining batches are before the log start, so the log is empty.
            self.entries.clear();
        }
        self.promised = self.promised.min(to);
    }
}

struct Run {
    seed: u64,
    random: Random,
    sim: SimDisk,
    durability: Durability,
    overlap_bytes: Option<usize>,
    models: Vec<Model>,
    epoch: i32,
    trace: Vec<String>,
}

/// A store between two crashes.
struct Life {
    store: Store,
    host: Host,
    told: Arc<Told>,
    logs: Vec<Arc<Log>>,
}

impl Run {
    fn new(seed: u64, overlap_bytes: Option<usize>) -> Run {
        let durability =
            if seed.is_multiple_of(3) { Durability::PageCache } else { Durability::Fsync };
        let sim = SimDisk::new(seed);
        Run {
            seed,
            random: Random::from_seed(seed),
            sim,
            durability,
            overlap_bytes,
            models: (0..3).map(|_| Model::default()).collect(),
            epoch: 0,
            trace: Vec::new(),
        }
    }

    fn chance(&self, one_in: u64) -> bool {
        self.random.range(0..one_in) == 0
    }

    fn settings(&self) -> LogSettings {
        LogSettings {
            segment_bytes: 700,
            index_interval_bytes: 150,
            durability: self.durability,
            // Some logs delete files at once, and some later.
            file_delete_delay_ms: (self.seed % 2) as i64 * 700,
            ..LogSettings::default()
        }
    }

    fn options(&self, host: Host, told: Arc<Told>) -> StoreOptions {
        let sim = self.sim.clone();
        let synced = self.durability == Durability::Fsync;
        let mut options = options(Path::new("/data"), host, told.clone());
        options.events = Arc::new(Watch { sim, told, synced });
        options.default_settings = self.settings();
        options.tail_budget_bytes = 600;
        options.max_open_files = 3;
        // Each file of the journal takes two frames.
        options.journal_bytes = 16 << 10;
        options.overlap_bytes = self.overlap_bytes;
        options.retention_check_interval = Duration::from_millis(300);
        options.initial_task_delay = Duration::ZERO;
        options.recovery_checkpoint_interval = Duration::from_millis(400);
        options.high_watermark_checkpoint_interval = Duration::from_millis(400);
        options
    }

    /// Opens the store, with power cuts during some attempts, and compares it with the models.
    async fn open(&mut self) -> Life {
        loop {
            let crashes = self.sim.crashes();
            if self.chance(4) {
                self.sim.crash_after(self.random.range(0..60));
            }
            let host = sim_host(&self.sim, self.seed);
            let told = Arc::new(Told::default());
            let opened = Store::open(self.options(host.clone(), told.clone())).await;
            let opened = match opened {
                Ok((store, report)) => self.look(store, report, &host, told.clone(), crashes).await,
                Err(error) => {
                    assert!(self.sim.crashes() > crashes, "{error} ({})", self.explain());
                    None
                }
            };
            match opened {
                Some(life) => return life,
                None => {
                    assert!(self.sim.crashes() > crashes, "{}", self.explain());
                    self.trace.push("power lost in recovery".to_owned());
                }
            }
        }
    }

    async fn look(
        &mut self,
        store: Store,
        report: RecoveryReport,
        host: &Host,
        told: Arc<Told>,
        crashes: u64,
    ) -> Option<Life> {
        let mut logs = Vec::new();
        for index in 0..self.models.len() {
            let id = partition(1, index as i32);
            if let Some(flaw) = store.unusable(&topic("t"), index as i32)
                && self.sim.crashes() == crashes
            {
                self.check_lost_identity(index, flaw, &report);
                // After a power cut no log can be made.
                let _ = store.rename_failed_to_stray(&topic("t"), index as i32, None).await;
            }
            let Ok(log) = store.create(id, &topic("t"), self.settings()).await else {
                assert!(self.sim.crashes() > crashes, "{report:?} {}", self.explain());
                return None;
            };
            logs.push(log);
        }
        for (index, log) in logs.iter().enumerate() {
            if !self.check_recovered(index, log, host).await {
                assert!(self.sim.crashes() > crashes || told_offline(&told), "{}", self.explain());
                return None;
            }
        }
        self.trace.push(format!("opened {report:?}"));
        let host = host.clone();
        Some(Life { store, host, told, logs })
    }

    /// A log without a topic id. None of its batches was acknowledged.
    fn check_lost_identity(&self, index: usize, flaw: OpenFailure, report: &RecoveryReport) {
        let promised = self.models[index].promised;
        let expected = match self.durability {
            Durability::Fsync => flaw == OpenFailure::NeverSynced,
            Durability::PageCache => flaw != OpenFailure::Damaged,
        };
        let context = format!("log {index}, promised {promised}, {flaw:?}, {report:?}");
        assert!(promised == 0 && expected, "{context}: {}", self.explain());
    }

    /// Takes over the surviving batches, after checking them. Returns false if the power failed.
    async fn check_recovered(&mut self, index: usize, log: &Log, host: &Host) -> bool {
        let bounds = log.bounds();
        let start = bounds.log_start.0;
        let end = bounds.log_end.0;
        let explain = self.explain();
        let model = &mut self.models[index];
        let context = format!("log {index}: {bounds:?}, promised {} ({explain})", model.promised);
        assert!(!log.is_unproven(), "a crash has cast doubt: {context}");
        let is_relaxed = self.durability == Durability::PageCache;
        assert!(is_relaxed || log.missing_records_end().is_none(), "taken for short: {context}");
        let restarting = std::mem::take(&mut model.maybe_restarted);
        if restarting && start == end && log.producers().is_empty() {
            // The restart happened, or the power failed when the old files were gone and the new
            // one was not there. Then the log is empty and may begin anywhere.
            *model = Model { start, ..Model::default() };
            return true;
        }
        assert_eq!(bounds.durable_end, bounds.log_end, "{context}");
        assert!(end >= model.promised, "lost: {context}");
        assert!(end <= model.end(), "made up: {context}");
        assert!(start <= model.start.max(end), "start moved: {context}");
        assert!(start >= model.promised_start, "start went back: {context}");
        model.cut(end);
        assert_eq!(model.end().max(model.start.min(end)), end, "no batch ends here: {context}");
        model.promised = end;
        model.start = model.start.min(end);
        if restarting {
            // A restart stores its log start before it removes the first segment.
            model.start = model.start.max(start);
        }
        // A log start that moved just before a crash may have to move again.
        log.advance_log_start(Offset(model.start));
        let from = start.max(model.start);
        if from < end {
            let Some(read) = try_read(log, host, from, end).await else {
                return false;
            };
            assert!(read == model.bytes(from), "content differs: {context}");
        }
        let last = model.entries.last().filter(|entry| entry.end > start);
        if let Some(last) = last {
            assert_eq!(log.last_epoch(), LeaderEpoch(last.epoch), "{context}");
        }
        for entry in model.entries.iter().filter(|entry| entry.base >= from) {
            let epoch = log.epoch_at(Offset(entry.base));
            assert_eq!(epoch, LeaderEpoch(entry.epoch), "at {}: {context}", entry.base);
        }
        for producer in log.producers() {
            let known = model.next_sequence(producer.id.0);
            assert_eq!(producer.last_sequence.0 + 1, known, "producer {}: {context}", producer.id);
        }
        true
    }

    fn explain(&self) -> String {
        let recent = self.trace.iter().rev().take(25).rev().cloned();
        format!("seed {}, last steps:\n{}", self.seed, recent.collect::<Vec<_>>().join("\n"))
    }

    fn note_promises(&mut self, life: &Life) {
        for (model, log) in self.models.iter_mut().zip(&life.logs) {
            if model.maybe_restarted {
                // A restart before the log start lowers that start first, whether it ends or not.
                continue;
            }
            let start = log.durable_log_start().0.min(model.start);
            model.promised_start = model.promised_start.max(start);
        }
        let told = life.told.durable.lock().unwrap();
        if self.durability == Durability::PageCache {
            return;
        }
        for (index, model) in self.models.iter_mut().enumerate() {
            let told = told.get(&partition(1, index as i32)).map_or(0, |end| end.0);
            model.promised = model.promised.max(told.min(model.end()));
        }
    }

    fn append(&mut self, life: &Life, index: usize) {
        let model = &self.models[index];
        let producer = match self.random.range(0..4) {
            0 => (-1, -1, -1),
            id => (id as i64, 0, model.next_sequence(id as i64)),
        };
        let batch = Batch {
            count: self.random.range(1..5) as i32,
            value_bytes: self.random.range(1..90) as usize,
            timestamp: NOW.0 + self.random.range(0..50) as i64,
            producer,
            seed: self.random.range(0..250) as u8,
        };
        self.epoch += i32::from(self.chance(15));
        let epoch = self.epoch;
        let base = model.end();
        let result = append_as_leader(&life.logs[index], batch.bytes(), LeaderEpoch(epoch), NOW);
        self.trace.push(format!("append {index} {base}+{} -> {result:?}", batch.count));
        match result {
            Ok(appended) => {
                assert!(!appended.duplicate, "{}", self.explain());
                assert_eq!(appended.first, Offset(base), "{}", self.explain());
                let end = base + i64::from(batch.count);
                let bytes = batch.stored(base, epoch);
                self.models[index].entries.push(Entry { base, end, epoch, batch, bytes });
            }
            Err(AppendError::Offline | AppendError::NoSpace) => {}
            Err(error) => panic!("{error}: {}", self.explain()),
        }
    }

    /// Like the function of this name. A log without a file is empty and begins at its checkpoint.
    fn kept_end(&self, index: usize) -> i64 {
        kept_end(&self.sim, index).unwrap_or(self.models[index].start)
    }

    async fn step(&mut self, life: &Life) {
        let index = self.random.range(0..3) as usize;
        let log = &life.logs[index];
        match self.random.range(0..40) {
            0..=17 => self.append(life, index),
            18..=22 => tokio::time::sleep(LATENCY * self.random.range(1..6) as u32).await,
            23 => tokio::time::sleep(Duration::from_millis(500)).await,
            24..=26 => {
                let end = self.models[index].end();
                let done = log.make_durable().await;
                self.trace.push(format!("make durable {index} {end} -> {done:?}"));
                if done.is_ok() {
                    self.models[index].promised = end;
                    let kept = self.kept_end(index);
                    assert!(kept >= end, "{index} {kept}: {}", self.explain());
                }
            }
            27..=28 => self.truncate(life, index).await,
            29 if self.chance(2) => self.retain(life, index).await,
            29 => self.advance(log, index),
            30 if self.chance(3) => self.restart(life, index).await,
            31..=36 => self.read(life, index).await,
            37 => self.repeat(log, index),
            38 if self.chance(4) => {
                self.trace.push("disk almost full".to_owned());
                self.sim.set_capacity(self.sim.used() + self.random.range(0..400));
            }
            39 if self.chance(6) => {
                let operation =
                    [DiskOperation::Write, DiskOperation::Sync][self.random.range(0..2) as usize];
                self.trace.push(format!("{operation:?} breaks"));
                self.sim.inject(DiskFault::permanent(operation, ".log"));
            }
            _ => {
                self.trace.push("disk has room".to_owned());
                self.sim.set_capacity(u64::MAX);
            }
        }
        self.note_promises(life);
    }

    async fn truncate(&mut self, life: &Life, index: usize) {
        let log = &life.logs[index];
        let model = &mut self.models[index];
        let lowest = (model.end() - 15).max(model.start);
        let to = lowest + self.random.range(0..20) as i64;
        model.promised = model.promised.min(to.max(lowest));
        // A batch that reaches beyond the new end is removed completely.
        let crossed = model.entries.iter().find(|entry| entry.base < to && entry.end > to);
        if let Some(crossed) = crossed {
            model.promised = model.promised.min(crossed.base);
        }
        let entries: Vec<_> = model.entries.iter().rev().take(8).map(|e| (e.base, e.end)).collect();
        let done = log.truncate_to(Offset(to)).await;
        // A log is only truncated between two leader epochs.
        self.epoch += 1;
        life.told.durable.lock().unwrap().remove(&log.id());
        self.trace.push(format!("truncate {index} {to} -> {done:?}, was {entries:?}"));
        let model = &mut self.models[index];
        if done.is_ok() && to < model.end() {
            model.cut(to);
            model.promised = model.end().max(model.start);
            assert_eq!(log.bounds().log_end.0, model.end(), "{}", self.explain());
            let kept = kept_end(&self.sim, index);
            assert_eq!(kept, Some(self.models[index].end()), "{}", self.explain());
        }
        self.trace.push(format!("truncate {index} {to} -> {done:?}"));
    }

    fn advance(&mut self, log: &Log, index: usize) {
        let model = &mut self.models[index];
        let to = model.start + self.random.range(0..12) as i64;
        if to <= model.promised {
            log.advance_log_start(Offset(to));
            model.start = to;
            self.trace.push(format!("advance {index} to {to}"));
        }
    }

    /// Lets retention by size delete durable segments.
    async fn retain(&mut self, life: &Life, index: usize) {
        let log = &life.logs[index];
        log.note_high_watermark(Offset(self.models[index].promised));
        log.reconfigure(LogSettings {
            retention_bytes: self.random.range(0..1500) as i64,
            ..self.settings()
        });
        tokio::time::sleep(Duration::from_millis(700)).await;
        log.reconfigure(self.settings());
        let start = log.bounds().log_start.0;
        let model = &mut self.models[index];
        let kept = start <= model.promised.max(model.start);
        model.start = model.start.max(start);
        self.trace.push(format!("retained {index} from {start}"));
        assert!(kept, "deleted too much: {}", self.explain());
    }

    async fn restart(&mut self, life: &Life, index: usize) {
        let log = &life.logs[index];
        let at = self.models[index].end() + self.random.range(0..30) as i64 - 10;
        let at = at.max(0);
        self.models[index].maybe_restarted = true;
        self.models[index].promised = 0;
        self.models[index].promised_start = 0;
        let done = log.restart_at(Offset(at)).await;
        self.epoch += 1;
        life.told.durable.lock().unwrap().remove(&log.id());
        self.trace.push(format!("restart {index} at {at} -> {done:?}"));
        if done.is_ok() {
            self.models[index] = Model { start: at, promised: at, ..Model::default() };
            let kept = kept_end(&self.sim, index);
            assert_eq!(kept, Some(at), "{}", self.explain());
        }
    }

    async fn read(&mut self, life: &Life, index: usize) {
        let model = &self.models[index];
        let log = &life.logs[index];
        let start = model.start;
        let end = model.end();
        if start == end || told_offline(&life.told) {
            return;
        }
        let from = start + self.random.range(0..(end - start) as u64) as i64;
        let Some(read) = try_read(log, &life.host, from, end).await else {
            return;
        };
        assert!(read == model.bytes(from), "read {index} from {from}: {}", self.explain());
    }

    fn repeat(&mut self, log: &Log, index: usize) {
        let model = &self.models[index];
        let Some(last) = model.entries.iter().rev().find(|entry| entry.batch.producer.0 > 0) else {
            return;
        };
        // Earlier batches are remembered until the log is opened or truncated.
        if last.end <= model.start {
            return;
        }
        let newest = last.batch.producer.2 + last.batch.count;
        if newest != model.next_sequence(last.batch.producer.0) {
            return;
        }
        let again = append_as_leader(log, last.batch.bytes(), LeaderEpoch(self.epoch), NOW);
        if let Ok(again) = again {
            assert!(again.duplicate && again.first.0 == last.base, "{again:?} {}", self.explain());
        }
    }

    async fn live(&mut self) {
        let life = self.open().await;
        self.epoch += 1;
        self.sim.crash_after(self.random.range(20..400));
        let crashes = self.sim.crashes();
        for _ in 0..self.random.range(5..120) {
            self.step(&life).await;
            if self.sim.crashes() > crashes || told_offline(&life.told) {
                break;
            }
        }
        let clean = self.chance(3);
        if clean {
            let closed = life.store.close(BrokerEpoch(1)).await;
            self.trace.push(format!("close -> {closed:?}"));
            if closed.is_ok() {
                for index in 0..self.models.len() {
                    let end = self.models[index].end();
                    self.models[index].promised = end;
                    let kept = self.kept_end(index);
                    assert!(kept >= end, "{index} {kept}: {}", self.explain());
                }
            }
        }
        self.note_promises(&life);
        if self.chance(3) {
            self.sim.kill();
        } else {
            self.sim.crash();
        }
        self.trace.push("the machine went down".to_owned());
        self.sim.heal();
        self.sim.set_capacity(u64::MAX);
        drop(life);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn told_offline(told: &Told) -> bool {
    !told.offline.lock().unwrap().is_empty()
}

/// Reads a range; `None` if the disk has failed.
async fn try_read(log: &Log, host: &Host, from: i64, end: i64) -> Option<Vec<u8>> {
    let mut all = Vec::new();
    let mut from = Offset(from);
    while from < Offset(end) {
        let plan = log.read(from, 300, Offset(end), true).ok()?;
        let loaded = plan.load(&host.tasks).await.ok()?;
        assert!(!loaded.is_empty(), "nothing at {from} of {end} in {:?}", log.bounds());
        for bytes in loaded {
            from = next_offset(&bytes);
            all.extend_from_slice(&bytes);
        }
    }
    Some(all)
}

async fn run(seed: u64, overlap_bytes: Option<usize>) {
    let mut run = Run::new(seed, overlap_bytes);
    let lives = async {
        for _ in 0..5 {
            run.live().await;
        }
        run.open().await;
    };
    // The clock is simulated, so this takes no time unless a call hangs.
    let ended = tokio::time::timeout(Duration::from_secs(3600), lives).await;
    assert!(ended.is_ok(), "the next step hangs: {}", run.explain());
}

/// Seeds that found a bug.
const REGRESSIONS: [u64; 2] = [
    // A full directory that went offline never answered those who waited for its logs.
    11_219_575_563_618_809,
    // After a kill, a log without a segment never synced its topic id.
    11_219_575_563_619_156,
];

#[test]
fn what_was_durable_survives_any_crash() {
    for seed in REGRESSIONS.into_iter().chain(millrace_testkit::cases::seeds(60)) {
        eprintln!("seed {seed}");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(run(seed, None));
    }
}

#[test]
fn what_was_durable_survives_any_crash_while_syncs_overlap_writes() {
    for seed in millrace_testkit::cases::seeds(40) {
        eprintln!("seed {seed}");
        simulate(run(seed, Some(0)));
    }
}
