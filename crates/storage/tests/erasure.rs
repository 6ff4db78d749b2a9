//! Keys are erased from a log's answers and files, and nothing else is: after power cuts, beside
//! transactions and moves, and when a leader sends the records again.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Host;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{OpenMode, read_file};
use millrace_model::{
    BrokerEpoch, DirectoryId, ErasedKeys, ErasureEnd, LeaderEpoch, Offset, ProducerEpoch,
    ProducerId, Sequence, Uuid,
};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, ControlType, RecordSet, batches};
use millrace_protocol::compression::Compression;
use millrace_protocol::hash::{erasure_digest, key_fingerprint};
use millrace_storage::{
    ErasureRule, ErasureStage, Joined, Log, LogDirectory, LogSettings, Marker, MarkerSource,
    StorageError, Store, StrayReason,
};

use crate::support::*;

const ORDER: Uuid = Uuid([3; 16]);
const KEY: &[u8] = b"x";
/// The value of the records that are to be erased.
const SECRET: &[u8] = b"a secret";

struct Machine {
    sim: SimDisk,
    host: Host,
    told: Arc<Told>,
    store: Store,
    log: Arc<Log>,
}

impl Machine {
    async fn start(sim: &SimDisk) -> Machine {
        let host = sim_host(sim, 1);
        let told = Arc::new(Told::default());
        let mut options = options(Path::new("/a"), host.clone(), told.clone());
        let id = DirectoryId(Uuid([8; 16]));
        options.directories.push(LogDirectory { path: "/b".into(), id });
        let settings = LogSettings { segment_bytes: 400, ..LogSettings::default() };
        options.default_settings = settings.clone();
        let (store, report) = reopen(&options).await;
        assert!(report.failed.is_empty(), "{report:?}");
        let log = store.create(partition(1, 0), &topic("t"), settings).await.unwrap();
        Machine { sim: sim.clone(), host, told, store, log }
    }

    /// Appends a batch for each word, with a record for each letter. `x` has the secret, and `X` is
    /// the same key with another value.
    async fn write(&self, words: &str, options: BatchOptions) {
        for word in words.split(' ') {
            let mut batch = BatchBuilder::new(options);
            if options.transactional {
                let known = self.log.producers().first().map_or(-1, |info| info.last_sequence.0);
                batch.number(ProducerId(1), ProducerEpoch(0), Sequence(known + 1));
            }
            for letter in word.bytes() {
                let value = if letter == b'x' { SECRET } else { b"harmless" };
                batch.push(NOW, Some(&[letter.to_ascii_lowercase()]), Some(value), &[]);
            }
            let epoch = self.log.last_epoch().max(LeaderEpoch(0));
            append_as_leader(&self.log, batch.build().unwrap(), epoch, NOW).unwrap();
        }
        self.log.make_durable().await.unwrap();
        self.log.note_high_watermark(self.log.bounds().log_end);
    }

    async fn plain(&self, words: &str) {
        self.write(words, BatchOptions::default()).await;
    }

    async fn transaction(&self, words: &str, commit: Option<bool>) {
        let producer = ProducerId(1);
        let epoch = ProducerEpoch(0);
        let joined =
            Joined { producer, epoch, started: None, coordinator_epoch: 0, new_client: true };
        self.log.join(joined).unwrap();
        self.write(words, BatchOptions { transactional: true, ..BatchOptions::default() }).await;
        if let Some(commit) = commit {
            let source = MarkerSource::Tool;
            let marker = Marker { producer, epoch, coordinator_epoch: 0, commit, source };
            self.log.append_marker(marker, LeaderEpoch(0)).unwrap();
        }
    }

    fn rule(&self, key: &[u8], end: i64) -> ErasureRule {
        let id = self.log.id();
        let digests = [erasure_digest(ORDER, key)].into();
        let keys = ErasedKeys { digests, fingerprints: [key_fingerprint(id.topic.0, key)].into() };
        let end = ErasureEnd { epoch: LeaderEpoch(0), offset: Offset(end) };
        ErasureRule { order: ORDER, number: 1, keys, end }
    }

    fn order(&self, key: &[u8], end: i64) -> Arc<AtomicU64> {
        self.store.begin_erasure([(self.log.id(), self.rule(key, end))], ErasureStage::Blocking)
    }

    /// Moves all records into a folder that is set aside.
    async fn set_aside(&self, reason: StrayReason) -> PathBuf {
        let end = self.log.bounds().log_end;
        let stray = self.log.set_aside(Offset::ZERO, end, reason).await.unwrap().unwrap();
        self.log.truncate_to(Offset::ZERO).await.unwrap();
        stray.path
    }

    /// The keys of the records in the segments of a folder, which must be intact.
    fn keys_in(&self, folder: &Path) -> String {
        let disk = self.sim.mount();
        let mut keys = String::new();
        for entry in disk.list(folder).unwrap().iter().filter(|entry| entry.name.ends_with(".log"))
        {
            let stored = read_file(&*disk, &folder.join(&entry.name), 1 << 20).unwrap();
            let mut rest = &stored[..];
            for batch in batches(&stored).map(Result::unwrap) {
                batch.check().unwrap();
                let bytes;
                (bytes, rest) = rest.split_at(batch.header().unwrap().size);
                let records = RecordSet::of_batch(bytes, 1 << 20).unwrap();
                keys.extend(
                    records.iter().map(|record| char::from(record.unwrap().key.unwrap()[0])),
                );
            }
        }
        keys
    }

    async fn stored(&self) -> Bytes {
        let bounds = self.log.bounds();
        read_all(&self.log, &self.host, bounds.log_start, bounds.log_end, 300).await
    }

    /// The key at each offset: `.` where there is no record, and `|` for a marker.
    async fn keys(&self) -> String {
        let mut keys = vec![b'.'; self.log.bounds().log_end.get() as usize];
        let stored = self.stored().await;
        let mut rest = &stored[..];
        for header in batches(&stored).map(|batch| batch.unwrap().header().unwrap()) {
            let (batch, more) = rest.split_at(header.size);
            rest = more;
            for record in RecordSet::of_batch(batch, 1 << 20).unwrap().iter().map(Result::unwrap) {
                let key = if header.is_control() { b'|' } else { record.key.unwrap()[0] };
                keys[record.offset.get() as usize] = key;
            }
        }
        String::from_utf8(keys).unwrap()
    }

    /// The files that hold the secret.
    fn leaks(&self) -> Vec<PathBuf> {
        self.files_with(SECRET)
    }

    fn files_with(&self, bytes: &[u8]) -> Vec<PathBuf> {
        let disk = self.sim.mount();
        let mut folders = vec![PathBuf::from("/a"), PathBuf::from("/b")];
        let mut found = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in disk.list(&folder).unwrap() {
                let path = folder.join(entry.name);
                if entry.is_directory {
                    folders.push(path);
                    continue;
                }
                let file = disk.open(&path, OpenMode::Read).unwrap();
                let mut content = vec![0; file.len().unwrap() as usize];
                file.read_at(&mut content, 0).unwrap();
                found.extend(content.windows(bytes.len()).any(|at| at == bytes).then_some(path));
            }
        }
        found
    }

    #[track_caller]
    fn expect_sound(&self) {
        assert_eq!(self.leaks(), Vec::<PathBuf>::new());
        assert_eq!((self.log.damaged_from(), self.told.damaged.lock().unwrap().len()), (None, 0));
    }
}

const WRITTEN: &str = "ab x axb xx cd ef gh ij kl mn op qr xs tx x";
const ERASED: &str = "ab.a.b..cdefghijklmnopqr.st..";

#[tokio::test(start_paused = true)]
async fn only_the_key_below_the_end_goes() {
    let machine = Machine::start(&SimDisk::new(1)).await;
    machine.plain(WRITTEN).await;
    let removed = machine.order(KEY, 29);
    machine.plain("X").await;
    let expected = format!("{ERASED}x");
    assert!(machine.log.awaits_erasure() && !machine.leaks().is_empty());
    assert_eq!(machine.keys().await, expected, "reads do not wait for the files");

    machine.store.erase(&machine.log).await.unwrap();
    assert!(!machine.log.awaits_erasure() && !machine.store.must_erase(machine.log.id(), ORDER));
    assert_eq!(removed.load(Ordering::Relaxed), 7);
    machine.store.end_erasure(ORDER);
    assert_eq!(machine.keys().await, expected);
    machine.expect_sound();

    machine.store.close(BrokerEpoch(1)).await.unwrap();
    machine.sim.kill();
    let machine = Machine::start(&machine.sim).await;
    assert_eq!(machine.keys().await, expected);
    machine.expect_sound();
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_at_any_moment_loses_no_other_record() {
    for changes in 1.. {
        let sim = SimDisk::new(changes);
        let machine = Machine::start(&sim).await;
        machine.plain(WRITTEN).await;
        machine.order(KEY, 29);
        sim.crash_after(changes);
        let is_done = machine.store.erase(&machine.log).await.is_ok();
        let was_cut = sim.crashes() > 0;
        sim.crash_after(u64::MAX);
        sim.crash();
        drop(machine);
        let machine = Machine::start(&sim).await;
        if !is_done {
            machine.order(KEY, 29);
            machine.store.erase(&machine.log).await.unwrap();
            machine.store.end_erasure(ORDER);
        }
        assert_eq!(machine.keys().await, ERASED, "cut after {changes} changes");
        machine.expect_sound();
        if !was_cut {
            return assert!(is_done && changes > 20);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn producers_and_transactions_survive_also_where_their_batches_are_emptied() {
    let mut machine = Machine::start(&SimDisk::new(1)).await;
    machine.transaction("x a b c d e x", Some(false)).await;
    machine.transaction("f x", Some(true)).await;
    machine.transaction("x", None).await;
    let producers = machine.log.producers();
    // The key of a marker is no key of a user.
    machine.order(&ControlType::Abort.key(), 12);
    machine.order(KEY, 12);
    machine.store.erase(&machine.log).await.unwrap();
    machine.store.end_erasure(ORDER);
    for _ in 0..2 {
        assert_eq!(machine.keys().await, ".abcde.|f.|.");
        assert_eq!(machine.log.producers(), producers);
        machine.log.note_high_watermark(Offset(12));
        assert_eq!(machine.log.first_unstable(), Some(Offset(11)));
        let plan = machine.log.read(Offset(1), 1, Offset(11), true).unwrap();
        let (_, aborted) = machine.log.load_with_aborted(plan).await.unwrap();
        assert_eq!(Vec::from_iter(aborted.iter().map(|one| (one.first.0, one.last.0))), [(0, 7)]);
        machine.expect_sound();
        machine.sim.crash();
        machine = Machine::start(&machine.sim).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_erased_log_takes_no_such_record_from_a_leader() {
    let machine = Machine::start(&SimDisk::new(1)).await;
    machine
        .write("ax", BatchOptions { compression: Compression::Zstd, ..Default::default() })
        .await;
    machine.plain("x bx").await;
    let unerased = machine.stored().await;
    machine.order(KEY, 5);
    machine.store.erase(&machine.log).await.unwrap();
    machine.log.truncate_to(Offset::ZERO).await.unwrap();
    machine.log.append_as_follower(Offset::ZERO, unerased).unwrap();
    machine.log.make_durable().await.unwrap();
    assert_eq!(machine.keys().await, "a..b.");
    machine.expect_sound();
}

#[tokio::test(start_paused = true)]
async fn the_epoch_decides_before_the_offset() {
    let machine = Machine::start(&SimDisk::new(1)).await;
    machine.plain("ax").await;
    // An unclean election has cut the log far below the end of the order.
    machine.log.start_epoch(LeaderEpoch(1));
    machine.plain("X").await;
    machine.order(KEY, 100);
    machine.store.erase(&machine.log).await.unwrap();
    assert_eq!(machine.keys().await, "a.x");
    machine.expect_sound();
}

#[tokio::test(start_paused = true)]
async fn deleted_segments_and_folders_and_the_copy_of_a_move_go_too() {
    let machine = Machine::start(&SimDisk::new(1)).await;
    let store = &machine.store;
    let id = machine.log.id();
    machine.plain(WRITTEN).await;
    store.rename_to_stray(id).await.unwrap();
    let former = partition(2, 0);
    let settings = (*machine.log.settings()).clone();
    store.create(former, &topic("t"), settings.clone()).await.unwrap();
    store.rename_to_stray(former).await.unwrap();
    let log = store.create(id, &topic("t"), settings).await.unwrap();
    let machine = Machine { log, ..machine };
    let store = &machine.store;
    machine.plain(WRITTEN).await;
    machine.log.advance_log_start(Offset(25));
    let other = if machine.log.directory_id() == DirectoryId(Uuid([8; 16])) { "/a" } else { "/b" };
    store.set_move_rate(Some(1));
    store.move_log(id, Path::new(other)).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let leaks = format!("{:?}", machine.leaks());
    assert!([".deleted", "-stray", "-future"].iter().all(|kind| leaks.contains(kind)), "{leaks}");

    machine.order(KEY, 29);
    store.erase(&machine.log).await.unwrap();
    while let Err(error) = store.remove_copies(vec![(id.topic, topic("t"))], |_, _, _| false).await
    {
        assert!(matches!(error, StorageError::Busy), "{error}");
    }
    machine.expect_sound();
    let names = ["/a", "/b"].map(|path| machine.sim.mount().list(Path::new(path)).unwrap());
    let strays = names.iter().flatten().filter(|entry| entry.name.ends_with("-stray"));
    assert_eq!(strays.count(), 1, "that of the former topic stays");
    store.set_move_rate(None);
    while !store.futures().is_empty() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(machine.sim.mount().exists(&Path::new(other).join("t-0")));
    machine.expect_sound();
}

#[tokio::test(start_paused = true)]
async fn damage_is_reported_and_keeps_the_order_open_but_not_the_replica_closed() {
    let machine = Machine::start(&SimDisk::new(1)).await;
    machine.plain(WRITTEN).await;
    let first = ["/a", "/b"].map(|path| Path::new(path).join("t-0/00000000000000000000.log"));
    let first = first.into_iter().find(|path| machine.sim.mount().exists(path)).unwrap();
    machine.sim.flip_bit(&first, 70).unwrap();
    machine.order(KEY, 29);
    let error = machine.store.erase(&machine.log).await.unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
    assert_eq!(machine.log.damaged_from(), Some(Offset::ZERO));
    assert_eq!(machine.leaks(), [first]);
    assert!(!machine.log.awaits_erasure() && machine.store.must_erase(machine.log.id(), ORDER));
}

#[tokio::test(start_paused = true)]
async fn a_log_without_the_key_gets_only_an_edit_of_its_manifest() {
    let machine = Machine::start(&SimDisk::new(1)).await;
    machine.plain(WRITTEN).await;
    let disk = machine.sim.mount();
    let folders = ["/a/t-0", "/b/t-0"].map(Path::new);
    let folder = folders.into_iter().find(|folder| disk.exists(folder)).unwrap();
    let files = || {
        let names = disk.list(folder).unwrap().into_iter().map(|entry| entry.name);
        let read = |name: &str| read_file(&*disk, &folder.join(name), u64::MAX).unwrap();
        Vec::from_iter(names.map(|name| (read(&name), name)))
    };
    let before = files();
    machine.order(b"z", 29);
    machine.store.erase(&machine.log).await.unwrap();
    let after = files();
    let changed = after.iter().filter(|file| !before.contains(file)).map(|(_, name)| name);
    assert_eq!(Vec::from_iter(changed), ["manifest"]);
    assert_eq!(after.len(), before.len());
}

#[tokio::test(start_paused = true)]
async fn no_key_index_keeps_the_hash_of_an_erased_key() {
    let machine = Machine::start(&SimDisk::new(1)).await;
    let settings = LogSettings { key_index: true, ..(*machine.log.settings()).clone() };
    machine.log.reconfigure(settings);
    let indexes_with = |key: &[u8]| {
        let fingerprint = key_fingerprint(machine.log.id().topic.0, key);
        machine.files_with(&fingerprint.to_be_bytes()[..4]).len()
    };
    machine.plain(WRITTEN).await;
    // The paused clock moves only once the indexer is idle.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(indexes_with(KEY) > 0);

    machine.order(KEY, 29);
    machine.store.erase(&machine.log).await.unwrap();
    assert_eq!(indexes_with(KEY), 0);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(indexes_with(KEY), 0);
    assert!(indexes_with(b"a") > 0, "the index is made anew");
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_is_set_aside_loses_only_the_erased_key_wherever_the_power_fails() {
    let others = WRITTEN.replace([' ', 'x', 'X'], "");
    for is_whole_log in [false, true] {
        for changes in 0.. {
            let machine = Machine::start(&SimDisk::new(changes)).await;
            machine.plain(WRITTEN).await;
            let id = machine.log.id();
            if is_whole_log {
                machine.store.rename_to_stray(id).await.unwrap();
            } else {
                machine.set_aside(StrayReason::Cut).await;
            }
            let topics = vec![(id.topic, topic("t"))];
            let kept = machine.store.remove_copies(topics, |_, _, _| true).await.unwrap();
            let [(_, folder)] = &kept[..] else { panic!("{kept:?}") };
            // The log has been cut, so the order ends before the records of the folder.
            let rule = machine.rule(KEY, 0);
            let removed = AtomicU64::new(0);
            let crashes = machine.sim.crashes();
            machine.sim.crash_after(changes);
            let erased = machine.store.erase_stray(folder, rule.clone(), &removed).await;
            let is_done = erased.is_ok() && machine.sim.crashes() == crashes;
            machine.sim.crash();
            let machine = Machine::start(&machine.sim).await;
            if !is_done {
                machine.store.erase_stray(folder, rule, &removed).await.unwrap();
            }
            assert_eq!(machine.keys_in(folder), others, "{changes}");
            assert!(machine.leaks().iter().all(|path| !path.starts_with(folder)), "{changes}");
            let strays = machine.store.strays(9).1;
            let stray = strays.iter().find(|stray| stray.path == *folder).unwrap();
            assert_eq!((stray.topic_id, stray.erasure), (Some(id.topic), Some(1)));
            if is_done {
                assert!(changes > 10, "{changes}");
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_folder_is_waited_for_only_if_it_may_be_the_only_copy() {
    for reason in [StrayReason::Cut, StrayReason::Doubtful] {
        let machine = Machine::start(&SimDisk::new(1)).await;
        machine.plain("a x bx").await;
        let folder = machine.set_aside(reason).await;
        let disk = machine.sim.mount();
        let segment = folder.join("00000000000000000000.log");
        let stored = read_file(&*disk, &segment, 1 << 20).unwrap();
        let second = batches(&stored).next().unwrap().unwrap().header().unwrap().size as u64;
        // This changes the length of the second batch.
        let file = disk.open(&segment, OpenMode::ReadWrite).unwrap();
        file.write_at(&[Bytes::from_static(&[0x7f])], second + 9).unwrap();

        let rule = machine.rule(KEY, 0);
        let removed = AtomicU64::new(0);
        let erased = machine.store.erase_stray(&folder, rule.clone(), &removed).await;
        if reason == StrayReason::Cut {
            assert!(erased.unwrap_err().to_string().contains("remove the directory"));
            assert_eq!(read_file(&*disk, &segment, 1 << 20).unwrap().len(), stored.len());
            disk.remove_directory(&folder).unwrap();
            machine.store.erase_stray(&folder, rule, &removed).await.unwrap();
        } else {
            erased.unwrap();
            assert_eq!(machine.keys_in(&folder), "ab");
            assert!(machine.leaks().iter().all(|path| !path.starts_with(&folder)));
        }
    }
}
