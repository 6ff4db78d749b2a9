//! A look-up by key agrees with a full scan, whatever happens to a log and to its key index.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_host::disk::sim::SimDisk;
use millrace_host::encryption::DirectoryKeys;
use millrace_host::{Host, Random};
use millrace_model::{
    BrokerEpoch, DirectoryId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Uuid,
};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, RecordSet, batches};
use millrace_protocol::compression::Compression;
use millrace_storage::{
    Joined, KeySearch, Log, LogDirectory, LogSearch, LogSettings, LookUpBudget, Marker,
    MarkerSource, ReadError, Store, look_up,
};
use millrace_testkit::cases;

use crate::encrypted::{master, with_keys};
use crate::support::*;

const DIRECTORIES: [&str; 2] = ["/data", "/b"];
const KEYS: u64 = 12;

/// The offset and the value of each record of a key, oldest first.
type History = Vec<(Offset, Option<Bytes>)>;

struct Machine {
    sim: SimDisk,
    host: Host,
    store: Store,
    log: Arc<Log>,
    cache_bytes: usize,
}

fn key(number: u64) -> Bytes {
    format!("student-{number}").into()
}

fn indexed(segment_bytes: u64) -> LogSettings {
    LogSettings {
        key_index: true,
        segment_bytes,
        delete: false,
        min_cleanable_ppm: 0,
        delete_retention_ms: 0,
        file_delete_delay_ms: 0,
        ..LogSettings::default()
    }
}

/// Lets the background tasks run.
async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

impl Machine {
    async fn start(sim: &SimDisk, settings: LogSettings, cache_bytes: usize) -> Machine {
        let host = with_keys(host_with_clock(sim, 1).0, sim);
        let mut options = options(Path::new(DIRECTORIES[0]), host.clone(), Arc::default());
        let id = DirectoryId(Uuid([8; 16]));
        options.directories.push(LogDirectory { path: DIRECTORIES[1].into(), id });
        options.cleaner.backoff = Duration::from_millis(50);
        options.cleaner.dedupe_buffer_bytes = 1 << 20;
        options.default_settings = settings.clone();
        options.key_cache_bytes = cache_bytes;
        let (store, report) = reopen(&options).await;
        assert!(report.failed.is_empty(), "{report:?}");
        let log = store.create(partition(1, 0), &topic("t"), settings).await.unwrap();
        Machine { sim: sim.clone(), host, store, log, cache_bytes }
    }

    /// Stops the store, cleanly or by a power cut, changes its files, and starts it again.
    async fn restart(self, clean: bool, meanwhile: impl FnOnce(&Machine)) -> Machine {
        self.log.make_durable().await.unwrap();
        let committed = self.log.high_watermark_checkpoint();
        if clean {
            self.store.close(BrokerEpoch(1)).await.unwrap();
            self.sim.kill();
        } else {
            self.sim.crash();
        }
        meanwhile(&self);
        let machine =
            Machine::start(&self.sim, (*self.log.settings()).clone(), self.cache_bytes).await;
        machine.log.note_high_watermark(committed);
        // A start forgets an epoch without records, and no leader goes back to an older one.
        machine.log.start_epoch(LeaderEpoch(self.epoch().get() + 1));
        machine
    }

    /// The files with this suffix and their contents.
    fn files(&self, suffix: &str) -> BTreeMap<PathBuf, Bytes> {
        let disk = self.sim.mount();
        let mut files = BTreeMap::new();
        for folder in DIRECTORIES.map(|directory| Path::new(directory).join("t-0")) {
            for entry in disk.list(&folder).unwrap_or_default() {
                let path = folder.join(&entry.name);
                if entry.name.ends_with(suffix) {
                    let file = disk.open(&path, OpenMode::Read).unwrap();
                    let mut content = vec![0; file.len().unwrap() as usize];
                    file.read_at(&mut content, 0).unwrap();
                    files.insert(path, content.into());
                }
            }
        }
        files
    }

    fn overwrite(&self, path: &Path, content: &Bytes) {
        // The log may have moved to the other directory.
        if let Ok(file) = self.sim.mount().open(path, OpenMode::Create) {
            file.set_len(0).unwrap();
            file.write_at(std::slice::from_ref(content), 0).unwrap();
        }
    }

    fn epoch(&self) -> LeaderEpoch {
        self.log.last_epoch().max(LeaderEpoch(0))
    }

    /// Appends a batch, in a transaction if it has a producer.
    fn write(&self, producer: Option<i64>, codec: Compression, records: &[(u64, Option<Vec<u8>>)]) {
        let transactional = producer.is_some();
        let options = BatchOptions { compression: codec, transactional, ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(options);
        if let Some(producer) = producer.map(ProducerId) {
            let known = self.log.producers().into_iter().find(|info| info.id == producer);
            let epoch = ProducerEpoch(0);
            let joined =
                Joined { producer, epoch, started: None, coordinator_epoch: 0, new_client: true };
            self.log.join(joined).unwrap();
            batch.number(
                producer,
                epoch,
                Sequence(known.map_or(0, |info| info.last_sequence.0 + 1)),
            );
        }
        for (number, value) in records {
            batch.push(NOW, Some(&key(*number)), value.as_deref(), &[]);
        }
        append_as_leader(&self.log, batch.build().unwrap(), self.epoch(), NOW).unwrap();
    }

    fn end_transaction(&self, commit: bool) {
        let mut producers = self.log.producers().into_iter();
        let Some(open) = producers.find(|info| info.transaction_start.is_some()) else { return };
        let source = MarkerSource::Tool;
        let marker =
            Marker { producer: open.id, epoch: open.epoch, coordinator_epoch: 0, commit, source };
        self.log.append_marker(marker, self.epoch()).unwrap();
    }

    async fn commit(&self) {
        self.log.make_durable().await.unwrap();
        self.log.note_high_watermark(self.log.bounds().log_end);
    }

    fn last_stable(&self) -> Offset {
        let committed = self.log.high_watermark_checkpoint();
        self.log.first_unstable().map_or(committed, |first| first.min(committed))
    }

    /// The history of each key, as a `read_committed` consumer gets it.
    async fn scan(&self) -> BTreeMap<Bytes, History> {
        let mut histories: BTreeMap<Bytes, History> = BTreeMap::new();
        let start = self.log.bounds().log_start;
        let mut from = start;
        while from < self.last_stable() {
            let plan = self.log.read(from, 1 << 20, self.last_stable(), true).unwrap();
            let (millrace_storage::Loaded { parts, .. }, aborted) =
                match self.log.load_with_aborted(plan).await {
                    Err(ReadError::Changed) => continue,
                    loaded => loaded.unwrap(),
                };
            for batch in parts.iter().flat_map(|part| batches(part)).map(Result::unwrap) {
                let header = batch.header().unwrap();
                from = header.next_offset();
                let mut own = aborted.iter().filter(|one| one.producer == header.producer_id);
                if header.is_control()
                    || own.any(|one| (one.first..one.last).contains(&header.base_offset))
                {
                    continue;
                }
                let records: RecordSet<'_> = batch.records(usize::MAX).unwrap();
                for record in
                    records.iter().map(Result::unwrap).filter(|record| record.offset >= start)
                {
                    let history =
                        histories.entry(Bytes::copy_from_slice(record.key.unwrap())).or_default();
                    history.push((record.offset, record.value.map(Bytes::copy_from_slice)));
                }
            }
        }
        histories
    }

    /// The history of a key, in pages of at most `page` records that read about `read_bytes`. Also
    /// returns the bytes that were read.
    async fn look_up(
        &self,
        key: Bytes,
        forward: bool,
        page: usize,
        read_bytes: u64,
    ) -> (History, u64) {
        let mut offsets = self.log.bounds().log_start..self.last_stable();
        let mut history = History::new();
        let mut read = 0;
        while !offsets.is_empty() {
            let search = KeySearch::new(key.clone(), forward, offsets.clone(), page);
            let searches = vec![LogSearch { log: self.log.clone(), search, failure: None }];
            let mut budget = LookUpBudget { read_bytes, ..LookUpBudget::default() };
            let mut done = look_up(&self.host.tasks, searches, &mut budget).await;
            let LogSearch { search, failure, .. } = done.remove(0);
            assert!(failure.is_none(), "{failure:?}");
            assert!(search.found.len() <= page);
            assert!(
                search.offsets != offsets || search.read_bytes > 0,
                "no progress at {offsets:?}"
            );
            offsets = search.offsets;
            read += search.read_bytes;
            history.extend(search.found.into_iter().map(|record| (record.offset, record.value)));
        }
        if !forward {
            history.reverse();
        }
        (history, read)
    }

    /// Compares look-ups with scans. Compaction may remove records between the two scans.
    async fn check(&self, random: &Random, context: &str) {
        let before = self.scan().await;
        let mut found = Vec::new();
        for _ in 0..3 {
            let key = key(random.range(0..KEYS + 1));
            let page = [1, 3, 1000][random.range(0..3) as usize];
            let read_bytes = [1, 5_000, 64 << 20][random.range(0..3) as usize];
            let forward = random.range(0..2) == 0;
            found.push((key.clone(), self.look_up(key, forward, page, read_bytes).await.0));
        }
        let after = self.scan().await;
        for (key, history) in found {
            let [before, after] =
                [&before, &after].map(|all| all.get(&key).cloned().unwrap_or_default());
            let offsets = |history: &History| Vec::from_iter(history.iter().map(|one| one.0.get()));
            assert!(
                history.is_sorted_by(|a, b| a.0 < b.0)
                    && history.iter().all(|record| before.contains(record))
                    && after.iter().all(|record| history.contains(record)),
                "{context}: {key:?} has {:?}, and scans {:?} and {:?}",
                offsets(&history),
                offsets(&before),
                offsets(&after)
            );
        }
    }

    /// Flips a bit of an index file, cuts it, removes it, or gives it the content of another.
    fn damage_index(&self, random: &Random) {
        let files =
            Vec::from_iter(self.files(".keyindex").into_iter().filter(|file| !file.1.is_empty()));
        let pick = || files.get(random.range(0..files.len().max(1) as u64) as usize);
        let (Some((path, content)), Some((_, other))) = (pick(), pick()) else { return };
        let position = random.range(0..content.len() as u64);
        match random.range(0..5) {
            0 => self.overwrite(path, &content.slice(..position as usize)),
            1 => self.sim.mount().remove_file(path).unwrap(),
            2 => self.overwrite(path, other),
            _ => self.sim.flip_bit(path, position).unwrap(),
        }
    }

    fn write_at_random(&self, random: &Random, value_bytes: u64) {
        let record = |_| {
            let filler = random.range(0..256) as u8;
            let value = vec![filler; random.range(1..value_bytes) as usize];
            (random.range(0..KEYS), (random.range(0..8) > 0).then_some(value))
        };
        let records = Vec::from_iter((0..random.range(1..5)).map(record));
        let producer = [None, None, Some(2), Some(4)][random.range(0..4) as usize];
        let codec = if random.range(0..4) == 0 { Compression::Lz4 } else { Compression::None };
        self.write(producer, codec, &records);
    }

    /// Cuts off records that are not committed, as a follower does for a new leader.
    async fn truncate(&self, random: &Random) {
        let committed = self.log.high_watermark_checkpoint();
        let uncommitted = (self.log.bounds().log_end.get() - committed.get()) as u64;
        let epoch = LeaderEpoch(self.epoch().get() + 1);
        self.log
            .truncate_to(committed.plus(random.range(0..uncommitted + 1) as i64))
            .await
            .unwrap();
        self.log.start_epoch(epoch);
    }

    async fn move_to(&self, directory: &str) {
        self.store.move_log(self.log.id(), Path::new(directory)).unwrap();
        while !self.store.futures().is_empty() {
            pause(5).await;
        }
    }
}

/// One random life of a log. With `is_large`, segments have several runs.
async fn live(seed: u64, is_large: bool) {
    let random = Random::from_seed(seed);
    let (segment_bytes, value_bytes) = if is_large { (5 << 20, 150_000) } else { (1_500, 60) };
    let settings = LogSettings { compact: seed.is_multiple_of(2), ..indexed(segment_bytes) };
    let cache_bytes = [0, 2_000, 1 << 20][random.range(0..3) as usize];
    let mut machine = Machine::start(&SimDisk::new(seed), settings, cache_bytes).await;
    let mut outdated = BTreeMap::new();
    for step in 0..if is_large { 50 } else { 150 } {
        let action = random.range(0..24);
        let bounds = machine.log.bounds();
        let epoch = machine.epoch();
        eprintln!("seed {seed}, step {step}: action {action} at {bounds:?} in epoch {epoch}");
        match action {
            0..=7 => (0..4).for_each(|_| machine.write_at_random(&random, value_bytes)),
            8..=11 => machine.end_transaction(random.range(0..2) == 0),
            12..=14 => machine.commit().await,
            15 => pause(random.range(1..200)).await,
            16 => machine.truncate(&random).await,
            17 | 18 => machine.damage_index(&random),
            19 => {
                let restore = |stopped: &Machine| {
                    outdated
                        .iter()
                        .for_each(|(path, old): (&PathBuf, _)| stopped.overwrite(path, old));
                };
                machine = machine.restart(random.range(0..2) == 0, restore).await;
            }
            20 => outdated = machine.files(".keyindex"),
            21 => machine.move_to(DIRECTORIES[random.range(0..2) as usize]).await,
            22 => {
                let stable = machine.last_stable().get() as u64;
                machine.log.advance_log_start(Offset(random.range(0..stable / 3 + 1) as i64));
            }
            _ => {
                let key_index = random.range(0..4) > 0;
                machine
                    .log
                    .reconfigure(LogSettings { key_index, ..(*machine.log.settings()).clone() });
            }
        }
        if step % 5 == 4 {
            machine.check(&random, &format!("seed {seed}, step {step}")).await;
        }
    }
}

#[test]
fn a_look_up_agrees_with_a_full_scan() {
    for seed in 0..cases::count(24) {
        simulate(live(seed.into(), false));
    }
}

#[test]
fn a_look_up_agrees_with_a_full_scan_of_segments_with_several_runs() {
    for seed in 0..cases::count(3) {
        simulate(live(seed.into(), true));
    }
}

/// A log of 11 MB, with a closed and an active segment that have both grown by several runs. Each of
/// its 11,000 records has a key of its own.
async fn filled(settings: LogSettings) -> Machine {
    let machine = Machine::start(&SimDisk::new(1), settings, 1 << 20).await;
    fill(&machine, 0..1_100).await;
    machine
}

/// Writes batches of 10 kB, each with the next ten keys.
async fn fill(machine: &Machine, batches: std::ops::Range<u64>) {
    for batch in batches {
        let records = Vec::from_iter((0..10).map(|n| (10 * batch + n, Some(vec![7; 1_000]))));
        machine.write(None, Compression::None, &records);
        if batch % 50 == 49 {
            machine.commit().await;
            pause(10).await;
        }
    }
}

impl Machine {
    /// The bytes that a second look-up of each of some keys reads, at most.
    async fn most_read(&self) -> u64 {
        let mut most = 0;
        for number in [0, 3_333, 7_777, 10_999, 11_000] {
            self.look_up(key(number), false, 10, u64::MAX).await;
            let (history, read) = self.look_up(key(number), false, 10, u64::MAX).await;
            let offsets = Vec::from_iter(history.iter().map(|record| record.0.get() as u64));
            assert_eq!(offsets, Vec::from_iter(Some(number).filter(|number| *number < 11_000)));
            most = most.max(read);
        }
        most
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_spares_the_scan_holds_no_key_and_is_made_anew() {
    let mut machine = filled(indexed(6 << 20)).await;
    assert!(machine.most_read().await < 30_000);
    let files = machine.files(".keyindex");
    assert_eq!(files.len(), 2);
    assert!(files.values().map(Bytes::len).sum::<usize>() < 12 * 11_000);
    assert!(files.values().all(|file| !file.windows(7).any(|part| part == b"student")));
    let (closed, content) = files.first_key_value().unwrap();
    let runs = |file: &Bytes| file.windows(4).filter(|part| part == b"MKI1").count();
    assert_eq!(
        Vec::from_iter(files.values().map(runs)),
        [1, 2],
        "a closed segment's runs are merged"
    );

    let changes = machine.sim.changes();
    machine.most_read().await;
    assert_eq!(machine.sim.changes(), changes, "a look-up writes nothing");
    machine = machine.restart(true, |_| {}).await;
    pause(100).await;
    assert_eq!(machine.files(".keyindex"), files, "a start keeps intact indexes");

    let zeroed = [&content[..48], &vec![0; content.len() - 48]].concat().into();
    for damaged in [zeroed, Bytes::new(), files.values().last().unwrap().clone()] {
        machine = machine.restart(true, |stopped| stopped.overwrite(closed, &damaged)).await;
        machine.most_read().await;
        pause(100).await;
        assert_eq!(machine.files(".keyindex"), files);
        assert!(machine.most_read().await < 30_000);
    }
    machine.move_to(DIRECTORIES[1]).await;
    pause(100).await;
    assert_eq!(machine.files(".keyindex").len(), 2);
    assert!(machine.most_read().await < 30_000);
}

#[tokio::test(start_paused = true)]
async fn the_files_come_and_go_with_the_setting_and_with_their_segments() {
    let plain = LogSettings { key_index: false, ..indexed(6 << 20) };
    let machine = filled(plain.clone()).await;
    assert!(machine.most_read().await > 11_000_000);
    assert!(machine.files(".keyindex").is_empty());
    for (settings, files) in [(indexed(6 << 20), 2), (plain, 0), (indexed(6 << 20), 2)] {
        machine.log.reconfigure(settings);
        pause(100).await;
        assert_eq!(machine.files(".keyindex").len(), files);
    }
    machine.log.advance_log_start(Offset(9_000));
    pause(1_000).await;
    assert_eq!(machine.files(".keyindex").len(), 1);
    machine.log.restart_at(Offset(20_000)).await.unwrap();
    pause(100).await;
    assert!(machine.files(".keyindex").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_damaged_batch_is_an_error_and_never_a_missing_key() {
    for key_index in [false, true] {
        let machine = filled(LogSettings { key_index, ..indexed(6 << 20) }).await;
        let (path, content) = machine.files(".log").pop_first().unwrap();
        let at = content.windows(12).position(|part| part == b"student-3333").unwrap();
        let flip = |stopped: &Machine| stopped.sim.flip_bit(&path, at as u64).unwrap();
        let machine = machine.restart(true, flip).await;
        let search = KeySearch::new(key(3_333), false, Offset(0)..Offset(11_000), 1);
        let searches = vec![LogSearch { log: machine.log.clone(), search, failure: None }];
        let done = look_up(&machine.host.tasks, searches, &mut LookUpBudget::default()).await;
        assert!(
            matches!(done[0].failure, Some(ReadError::Damaged { .. })),
            "{:?}",
            done[0].failure
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_on_an_encrypted_disk_is_encrypted_and_outlives_starts() {
    let machine = Machine::start(&SimDisk::new(1), indexed(6 << 20), 1 << 20).await;
    let switch_on = |stopped: &Machine| {
        let master = master(Random::from_seed(7));
        DirectoryKeys::create(&*stopped.sim.mount(), Path::new(DIRECTORIES[0]), &master).unwrap();
    };
    let mut machine = machine.restart(true, switch_on).await;
    // A start closes the active segment. Its index then lacks a run, and takes no append.
    for (batches, clean) in [(0..300, true), (300..600, false), (600..1_100, true)] {
        fill(&machine, batches).await;
        machine = machine.restart(clean, |_| {}).await;
    }
    // These look-ups notice what the power cut has left of an index.
    machine.most_read().await;
    pause(100).await;
    assert!(machine.most_read().await < 30_000);
    let files = machine.files(".keyindex");
    assert!(files.len() >= 3, "{:?}", files.keys());
    assert!(files.values().all(|file| !file.windows(4).any(|part| part == b"MKI1")));
}

#[tokio::test(start_paused = true)]
async fn a_look_up_counts_what_it_decompresses_and_pauses_at_its_limit() {
    const BATCH_BYTES: u64 = 8 << 20;
    for key_index in [false, true] {
        let settings = LogSettings { key_index, ..indexed(6 << 20) };
        let machine = Machine::start(&SimDisk::new(1), settings, 1 << 20).await;
        for number in 0..10 {
            let large = (0, Some(vec![0; BATCH_BYTES as usize]));
            machine.write(None, Compression::Zstd, &[large, (1 + number % 2, None)]);
        }
        machine.commit().await;
        for forward in [false, true] {
            let search = KeySearch::new(key(1), forward, Offset(0)..Offset(20), 100);
            let searches = vec![LogSearch { log: machine.log.clone(), search, failure: None }];
            let mut budget = LookUpBudget { read_bytes: 1 << 20, ..LookUpBudget::default() };
            let search = look_up(&machine.host.tasks, searches, &mut budget).await.remove(0).search;
            assert!(!search.offsets.is_empty() && search.read_bytes >= BATCH_BYTES, "{search:?}");
            let (history, _) = machine.look_up(key(1), forward, 100, 1 << 20).await;
            let offsets = Vec::from_iter(history.iter().map(|record| record.0.get()));
            assert_eq!(offsets, [1, 5, 9, 13, 17]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn searches_for_different_keys_share_a_call() {
    let machine = filled(indexed(6 << 20)).await;
    let [one, other] = [key(3_333), key(7_777)];
    let searches = [one.clone(), one, other].map(|key| {
        let search = KeySearch::new(key, false, Offset(0)..Offset(11_000), 1);
        LogSearch { log: machine.log.clone(), search, failure: None }
    });
    let done = look_up(&machine.host.tasks, searches.into(), &mut LookUpBudget::default()).await;
    let found = Vec::from_iter(done.iter().map(|one| one.search.found[0].offset.get()));
    assert_eq!(found, [3_333, 3_333, 7_777]);
}
