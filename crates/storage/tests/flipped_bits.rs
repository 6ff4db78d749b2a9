//! A disk flips a bit in a file beside the batches: an index, a snapshot, the table, the
//! manifest. Whichever bit it is, no acknowledged record is lost, misread or appended twice. The
//! file is made anew, or the start names it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{OpenMode, read_file};
use millrace_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, Timestamp};
use millrace_storage::{Log, LogSettings, MetaProperties, Store};

use crate::dormant::{Machine, TABLE, commit, id};
use crate::seal::{put_back, save};
use crate::support::*;

const RECORDS: i64 = 3;
const BATCHES: i64 = 14;
const END: i64 = BATCHES * RECORDS;
/// Records before this one were deleted.
const START: i64 = 16;

fn settings() -> LogSettings {
    LogSettings {
        segment_bytes: 4 * batch(0).bytes().len() as u64,
        index_interval_bytes: 1,
        retention_ms: -1,
        ..LogSettings::default()
    }
}

fn batch(n: i64) -> Batch {
    Batch {
        seed: n as u8,
        timestamp: 1_000 + 10 * n,
        producer: (7 + n % 2, 0, (n / 2 * RECORDS) as i32),
        ..Batch::default()
    }
}

fn epoch_of(n: i64) -> i32 {
    [1, 3, 4][(n as usize / 6).min(2)]
}

fn stored(n: i64) -> Bytes {
    batch(n).stored(n * RECORDS, epoch_of(n))
}

async fn open(sim: &SimDisk) -> Store {
    let mut options = options(Path::new("/data"), sim_host(sim, 1), Arc::new(Told::default()));
    options.default_settings = settings();
    options.recovery_checkpoint_interval = Duration::from_secs(1);
    Store::open(options).await.unwrap().0
}

/// A disk with a log of several segments, epochs and producers, of which the beginning was deleted.
async fn disk(clean: bool) -> SimDisk {
    let sim = SimDisk::new(1);
    let store = open(&sim).await;
    let log = store.create(partition(1, 0), &topic("t"), settings()).await.unwrap();
    for n in 0..BATCHES {
        let epoch = LeaderEpoch(epoch_of(n));
        append_as_leader(&log, batch(n).bytes(), epoch, Timestamp(2_000)).unwrap();
    }
    log.make_durable().await.unwrap();
    log.note_high_watermark(Offset(END));
    log.advance_log_start(Offset(START));
    tokio::time::sleep(Duration::from_secs(70)).await;
    if clean {
        store.close(BrokerEpoch(1)).await.unwrap();
    }
    sim.synced_copy()
}

fn flip(sim: &SimDisk, path: &Path, bit: u64) {
    let disk = sim.mount();
    let content = read_file(disk.as_ref(), path, u64::MAX).unwrap();
    let Some(byte) = content.get((bit / 8) as usize) else { return };
    let flipped = Bytes::from(vec![byte ^ (1 << (bit % 8))]);
    let file = disk.open(path, OpenMode::ReadWrite).unwrap();
    file.write_at(&[flipped], bit / 8).unwrap();
}

fn files(sim: &SimDisk, suffix: &str) -> Vec<PathBuf> {
    let disk = sim.mount();
    let mut found = Vec::new();
    for folder in ["/data", "/data/t-0"].map(Path::new) {
        let entries = disk.list(folder).unwrap();
        let wanted = entries.iter().filter(|entry| entry.name.ends_with(suffix));
        found.extend(wanted.map(|entry| folder.join(&entry.name)));
    }
    found
}

/// Checks that the log has all acknowledged records, once and unchanged.
async fn check(sim: &SimDisk, context: &str) {
    let store = open(sim).await;
    let host = sim_host(sim, 1);
    let log = store.log(partition(1, 0)).unwrap_or_else(|| panic!("{context}: not opened"));
    let bounds = log.bounds();
    assert_eq!(bounds.log_start, Offset(START), "{context}");
    assert_eq!(bounds.log_end, Offset(END), "{context}");
    assert_eq!(log.missing_records_end(), None, "{context}");
    let first = START / RECORDS;
    let expected: Vec<u8> = (first..BATCHES).flat_map(|n| stored(n).to_vec()).collect();
    let all = async |log: &Log| read_all(log, &host, Offset(START), Offset(END), 1).await;
    assert!(all(&log).await == expected, "{context}");
    for n in (first..BATCHES).rev() {
        let plan = log.read(Offset(RECORDS * n + 2), 1, Offset(END), true).unwrap();
        let read = plan.load_verified(&host.tasks).await;
        assert_eq!(read.unwrap_or_default(), [stored(n)], "{context}: batch {n}");
        let time = Timestamp(1_000 + 10 * n + 2);
        let found = log.offset_for_timestamp(time).await.unwrap();
        assert_eq!(found.unwrap().0, Offset(RECORDS * n + 2), "{context}: {time}");
        assert_eq!(log.epoch_at(Offset(RECORDS * n + 2)), LeaderEpoch(epoch_of(n)), "{context}");
    }
    let newest = log.max_timestamp().await.unwrap().unwrap();
    assert_eq!(newest.0, Offset(END - 1), "{context}");
    for n in BATCHES - 6..BATCHES {
        let again = append_as_leader(&log, batch(n).bytes(), LeaderEpoch(4), Timestamp(2_000));
        let again = again.unwrap_or_else(|error| panic!("{context}: batch {n}: {error}"));
        assert!(again.duplicate && again.first == Offset(n * RECORDS), "{context}: batch {n}");
    }
    // A follower truncates its log and continues.
    for cut in [BATCHES - 1, BATCHES - 5] {
        log.truncate_to(Offset(cut * RECORDS)).await.unwrap();
        assert_eq!(log.bounds().log_end, Offset(cut * RECORDS), "{context}");
        for n in cut..BATCHES {
            log.append_as_follower(Offset(RECORDS * n), stored(n)).unwrap();
        }
        log.make_durable().await.unwrap();
        assert!(all(&log).await == expected, "{context}, cut at batch {cut}");
    }
    assert!(!log.is_offline(), "{context}");
}

/// Flips every `step`-th bit, in all files of a kind at once.
fn check_flips(suffix: &'static str, step: usize) {
    for clean in [true, false] {
        simulate(async move {
            let sim = disk(clean).await;
            let files = files(&sim, suffix);
            let sizes = files
                .iter()
                .map(|file| read_file(sim.mount().as_ref(), file, u64::MAX).unwrap().len() as u64);
            let bits = 8 * sizes.max().unwrap();
            assert!(bits > 0, "{suffix}");
            for bit in (0..bits).step_by(step) {
                let damaged = sim.synced_copy();
                files.iter().for_each(|file| flip(&damaged, file, bit));
                check(&damaged, &format!("{suffix}, bit {bit}, clean: {clean}")).await;
            }
        });
    }
}

#[test]
fn offset_indexes_with_a_flipped_bit_hide_no_record() {
    check_flips(".index", 1);
}

#[test]
fn time_indexes_with_a_flipped_bit_hide_no_record() {
    check_flips(".timeindex", 1);
}

#[test]
fn producer_snapshots_with_a_flipped_bit_lead_to_no_duplicate() {
    check_flips(".snapshot", 11);
}

#[test]
fn a_table_with_a_flipped_bit_loses_no_record() {
    check_flips("millrace.replicas", 5);
}

/// An older copy of a folder may have a tail that was never committed.
#[test]
fn the_high_watermark_of_other_records_commits_nothing() {
    simulate(async {
        let file = Path::new(TABLE);
        let current = read_file(disk(false).await.mount().as_ref(), file, u64::MAX).unwrap();
        for (epoch, committed) in [(3, START), (epoch_of(BATCHES - 1), END), (5, START)] {
            let sim = SimDisk::new(1);
            let store = open(&sim).await;
            let log = store.create(partition(1, 0), &topic("t"), settings()).await.unwrap();
            for n in 0..=BATCHES {
                append_as_leader(&log, batch(n).bytes(), LeaderEpoch(epoch), Timestamp(2_000))
                    .unwrap();
            }
            log.make_durable().await.unwrap();
            let old = sim.synced_copy();
            millrace_host::disk::replace_file(old.mount().as_ref(), file, current.clone().into())
                .unwrap();
            let store = open(&old).await;
            let log = store.log(partition(1, 0)).unwrap();
            assert_eq!(log.high_watermark_checkpoint(), Offset(committed), "epoch {epoch}");
            assert_eq!(log.missing_records_end().is_some(), committed == START);
        }
    });
}

#[test]
fn a_log_stays_short_after_a_move_to_another_directory() {
    simulate(async {
        let write_in_epoch = async |epoch| {
            let machine = Machine::on(SimDisk::new(1), &["/data", "/more"]).await;
            let log = machine.wake(0).await.unwrap();
            log.append_as_follower(Offset::ZERO, batch(0).stored(0, epoch)).unwrap();
            commit(&log).await;
            machine.restart(|_| {}).await
        };
        let current = save(&write_in_epoch(2).await, "/data");
        let fault = |old: &Machine| put_back(old, &current, TABLE);
        let machine = write_in_epoch(1).await.restart(fault).await;
        assert!(machine.wake(0).await.unwrap().missing_records_end().is_some());
        machine.store.move_log(id(0), Path::new("/more")).unwrap();
        while !machine.store.futures().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let machine = machine.restart(|_| {}).await;
        assert!(!machine.names("/more/t-0").is_empty());
        assert!(machine.wake(0).await.unwrap().missing_records_end().is_some());
    });
}

/// The row names the partition and its log start, and the segments have all else.
#[test]
fn a_manifest_with_a_flipped_bit_loses_no_record() {
    check_flips("manifest", 37);
}

#[test]
fn a_directory_identity_with_a_flipped_bit_is_named_by_the_start() {
    let sim = SimDisk::new(1);
    let disk = sim.mount();
    let directory = Path::new("/data");
    disk.create_directories(directory).unwrap();
    let identity = MetaProperties {
        cluster_id: "AAAAAAAAAAAAAAAAAAAAAQ".to_owned(),
        node_id: BrokerId(12),
        directory_id: Some("UaIiCcqORN-zyPdgk9HZHQ".parse().unwrap()),
        is_encrypted: false,
    };
    identity.write(disk.as_ref(), directory).unwrap();
    let file = directory.join("meta.properties");
    let size = read_file(disk.as_ref(), &file, u64::MAX).unwrap().len() as u64;
    for bit in 0..8 * size {
        flip(&sim, &file, bit);
        match MetaProperties::read(disk.as_ref(), directory) {
            Ok(read) => assert_eq!(read.as_ref(), Some(&identity), "bit {bit}"),
            Err(error) => assert!(error.to_string().contains("meta.properties"), "{error}"),
        }
        flip(&sim, &file, bit);
    }
}
