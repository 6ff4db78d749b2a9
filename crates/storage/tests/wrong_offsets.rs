//! No checksum covers the base offset of a batch. A read of a single batch must still not return it at
//! other offsets, nor skip it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::Host;
use millrace_host::disk::OpenMode;
use millrace_host::disk::sim::SimDisk;
use millrace_model::{BrokerEpoch, Offset};
use millrace_storage::{Log, LogSettings, ReadError, Store};

use crate::support::*;

/// Records of each batch, and batches of each segment.
const RECORDS: i64 = 3;
const IN_SEGMENT: usize = 4;
/// The base offsets of a log without gaps, and of a compacted one.
const DENSE: [i64; 9] = [0, 3, 6, 9, 12, 15, 18, 21, 24];
const COMPACTED: [i64; 9] = [0, 10, 13, 16, 30, 33, 40, 50, 53];

fn stored(base: i64) -> Bytes {
    Batch { seed: base as u8, timestamp: NOW.0, ..Batch::default() }.stored(base, 1)
}

struct Machine {
    bases: &'static [i64],
    sim: SimDisk,
    host: Host,
    store: Store,
    log: Arc<Log>,
}

impl Machine {
    /// A log of these batches, of which none is in memory.
    async fn with(bases: &'static [i64], index_interval_bytes: u64) -> Machine {
        let settings = LogSettings {
            segment_bytes: (IN_SEGMENT * stored(0).len()) as u64,
            index_interval_bytes,
            retention_ms: -1,
            compact: bases == COMPACTED,
            ..LogSettings::default()
        };
        let sim = SimDisk::new(1);
        let open = async || {
            let (host, _) = host_with_clock(&sim, 1);
            let mut options = options(Path::new("/data"), host.clone(), Arc::new(Told::default()));
            options.default_settings = settings.clone();
            options.scrub_bytes_per_second = 0;
            (host, Store::open(options).await.unwrap().0)
        };
        let (_, store) = open().await;
        let log = store.create(partition(1, 0), &topic("t"), settings.clone()).await.unwrap();
        for base in bases {
            log.append_as_follower(log.bounds().log_end, stored(*base)).unwrap();
        }
        log.make_durable().await.unwrap();
        store.close(BrokerEpoch(1)).await.unwrap();
        sim.kill();
        let (host, store) = open().await;
        let log = store.log(partition(1, 0)).unwrap();
        Machine { bases, sim, host, store, log }
    }

    /// Writes another base offset into the batch at this place of the log.
    fn shift(&self, place: usize, by: i64) {
        let names = self.host.disk.list(Path::new("/data/t-0")).unwrap().into_iter();
        let mut names =
            Vec::from_iter(names.map(|entry| entry.name).filter(|name| name.ends_with(".log")));
        names.sort();
        let path = PathBuf::from("/data/t-0").join(&names[place / IN_SEGMENT]);
        let file = self.host.disk.open(&path, OpenMode::ReadWrite).unwrap();
        let base = Bytes::copy_from_slice(&(self.bases[place] + by).to_be_bytes());
        file.write_at(&[base], (place % IN_SEGMENT * stored(0).len()) as u64).unwrap();
    }

    async fn read_one(&self, from: i64) -> Result<Vec<u8>, ReadError> {
        let end = self.log.bounds().log_end;
        let plan = self.log.read(Offset(from), stored(0).len(), end, true)?;
        Ok(plan.load_verified(&self.host.tasks).await?.concat())
    }

    /// The read returns the batch that holds or follows `from`. It may report damage instead only for
    /// the `suspects` and the gaps beside them.
    async fn expect_truth(&self, from: i64, suspects: &[usize], what: &str) {
        let place = self.bases.iter().position(|base| base + RECORDS > from).unwrap();
        let before = self.bases.iter().rposition(|base| *base <= from).unwrap();
        match self.read_one(from).await {
            Ok(read) => assert!(read == stored(self.bases[place]), "{what}, read from {from}"),
            Err(ReadError::Damaged { .. })
                if suspects.contains(&place) || suspects.contains(&before) => {}
            Err(error) => panic!("{what}, read from {from}: {error}"),
        }
    }

    async fn stop(self) {
        self.store.close(BrokerEpoch(1)).await.unwrap();
    }
}

/// Tries each first read after a batch was shifted: with and without entries in the index, and with and
/// without an earlier read that ended there.
async fn expect_truth(bases: &'static [i64], place: usize, by: i64, suspects: &[usize]) {
    let around = bases[place.saturating_sub(1)]..bases[place + 1] + RECORDS;
    for from in around {
        for (index_interval, goes_on) in [(1, false), (1, true), (4096, false)] {
            let machine = Machine::with(bases, index_interval).await;
            if goes_on && from > 0 {
                machine.read_one(from - 1).await.unwrap();
            }
            machine.shift(place, by);
            let what = format!("batch {place} is shifted by {by}, index interval {index_interval}");
            machine.expect_truth(from, suspects, &what).await;
            machine.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shifted_batch_is_found_by_a_read_of_it_alone() {
    for place in 1..DENSE.len() - 1 {
        for by in [-RECORDS, -1, 1, RECORDS] {
            expect_truth(&DENSE, place, by, &[place]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn among_gaps_a_batch_that_runs_into_another_is_found() {
    // Raised into the next batch. If a gap follows that one too, either may be the wrong one.
    expect_truth(&COMPACTED, 5, 8, &[5, 6]).await;
    expect_truth(&COMPACTED, 2, 2, &[2]).await;
    // Lowered into a batch that follows a gap, so that either may be the wrong one.
    expect_truth(&COMPACTED, 2, -2, &[1, 2]).await;
    expect_truth(&COMPACTED, 2, -7, &[1, 2]).await;
    // The last of its segment, lowered below its own offsets.
    expect_truth(&COMPACTED, 3, -8, &[3]).await;
}

#[tokio::test(start_paused = true)]
async fn among_gaps_a_batch_that_still_lies_between_its_neighbours_is_found() {
    for (place, by) in [(1, -1), (1, -7), (4, -4), (5, 1), (5, 4), (6, -2), (6, 4)] {
        expect_truth(&COMPACTED, place, by, &[place, place + 1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_scrub_and_compaction_find_a_batch_that_lies_between_its_neighbours() {
    for scrubs in [true, false] {
        let machine = Machine::with(&COMPACTED, 4096).await;
        machine.shift(6, 4);
        if scrubs {
            machine.store.set_scrub_rate(1 << 20);
        } else {
            machine.log.note_high_watermark(machine.log.bounds().log_end);
        }
        tokio::time::sleep(std::time::Duration::from_secs(120)).await;
        assert_eq!(machine.log.damaged_from(), Some(Offset(36)), "scrubs: {scrubs}");
        machine.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_repair_of_a_segment_that_ends_short_begins_before_a_batch_that_may_be_lowered() {
    let machine = Machine::with(&COMPACTED, 1).await;
    machine.shift(7, -1);
    assert!(matches!(machine.read_one(52).await, Err(ReadError::Damaged { .. })));
    assert_eq!(machine.log.damaged_from(), Some(Offset(43)));
    machine.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_start_finds_that_the_last_batch_was_raised() {
    for by in [1, RECORDS, 200] {
        for is_clean in [true, false] {
            let machine = Machine::with(&DENSE[..7], 1).await;
            machine.shift(6, by);
            let sim = machine.sim.clone();
            if is_clean {
                machine.stop().await;
            }
            sim.kill();
            let (host, _) = host_with_clock(&sim, 1);
            let options = options(Path::new("/data"), host, Arc::new(Told::default()));
            let (store, _) = Store::open(options).await.unwrap();
            let log = store.log(partition(1, 0)).unwrap();
            assert_eq!(log.bounds().log_end, Offset(18), "by {by}, clean: {is_clean}");
            assert_eq!(log.missing_records_end(), Some(Offset(21)), "by {by}, clean: {is_clean}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shifted_batch_before_the_log_start_does_not_pass_for_a_later_one() {
    for by in [-1, 1, RECORDS] {
        for index_interval in [1, 4096] {
            let machine = Machine::with(&DENSE, index_interval).await;
            machine.log.note_high_watermark(machine.log.bounds().log_end);
            machine.log.advance_log_start(Offset(DENSE[2]));
            machine.shift(1, by);
            machine.expect_truth(DENSE[2], &[], &format!("shifted by {by}")).await;
            assert_eq!(machine.log.damaged_from(), None, "deleted records need no repair");
            machine.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_raised_batch_is_not_returned_when_the_file_ends_behind_it() {
    let machine = Machine::with(&DENSE, 4096).await;
    machine.shift(0, 2);
    let path = Path::new("/data/t-0/00000000000000000000.log");
    let file = machine.host.disk.open(path, OpenMode::ReadWrite).unwrap();
    file.set_len(stored(0).len() as u64 + 20).unwrap();
    machine.expect_truth(0, &[0], "raised and cut").await;
    machine.stop().await;
}
