//! A log with a tier: local retention, what an upload reads, and a restart at the tier's end.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_model::{
    LeaderEpoch, Offset, Planted, ProducerEpoch, ProducerId, Sequence, Tier, TierId,
};
use millrace_protocol::batch::{BatchBuilder, BatchOptions};
use millrace_storage::{History, Joined, Log, LogSettings, Marker, MarkerSource};
use tokio::time::sleep;

use crate::contradictions::remove_all;
use crate::dormant::{A_WHILE, Machine, id, put_to_sleep, settings};
use crate::support::*;

/// Settings with a local retention, and a tier of these offsets.
fn tiered(retention_ms: i64, start: i64, end: i64) -> LogSettings {
    let tier = Tier { start: Offset(start), end: Offset(end), ..Tier::new(TierId::default()) };
    LogSettings { retention_ms, tier: Some(Arc::new(tier)), ..settings() }
}

/// Appends one record of a transaction.
fn put(log: &Log, producer: i64, sequence: i32) {
    let producer = ProducerId(producer);
    let epoch = ProducerEpoch(0);
    log.join(Joined { producer, epoch, started: None, coordinator_epoch: 0, new_client: true })
        .unwrap();
    let mut batch = BatchBuilder::new(BatchOptions { transactional: true, ..Default::default() });
    batch.number(producer, epoch, Sequence(sequence));
    batch.push(NOW, None, Some(b"value"), &[]);
    append_as_leader(log, batch.build().unwrap(), LeaderEpoch(0), NOW).unwrap();
}

fn abort(log: &Log, producer: i64) {
    let producer = ProducerId(producer);
    let epoch = ProducerEpoch(0);
    let source = MarkerSource::Tool;
    let marker = Marker { producer, epoch, coordinator_epoch: 0, commit: false, source };
    log.append_marker(marker, LeaderEpoch(0)).unwrap();
}

/// Producer 7 has a transaction from offset 0 to 3, and producer 8 one from 2 to 4. Both abort. The
/// second segment begins at 2.
async fn with_transactions(machine: &Machine) -> Arc<Log> {
    let log = machine.wake(0).await.unwrap();
    put(&log, 7, 0);
    put(&log, 7, 1);
    assert!(log.close_active_segment() && !log.close_active_segment());
    put(&log, 8, 0);
    abort(&log, 7);
    abort(&log, 8);
    log.make_durable().await.unwrap();
    log.note_high_watermark(Offset(5));
    log
}

async fn history_at(log: &Log, end: i64) -> Arc<History> {
    let snapshot = log.producer_snapshot_at(Offset(end)).await.unwrap();
    Arc::new(History::new(&snapshot, LeaderEpoch(0)).unwrap())
}

#[test]
fn local_retention_deletes_only_whole_segments_that_the_tier_has() {
    simulate(async {
        let machine = Machine::new().await;
        let log = machine.write(0, 12).await;
        let second = log.segments_from(Offset::ZERO)[1].base;
        for (end, local_start) in [(0, Offset::ZERO), (second.0 + 3, second), (36, Offset(36))] {
            log.reconfigure(tiered(1, 0, end));
            sleep(A_WHILE).await;
            assert_eq!(log.bounds().log_start, local_start);
        }
        assert_eq!(append(&log, Batch::default()).log_start, Offset::ZERO);
    });
}

#[test]
fn trimming_before_the_commit_can_be_planted() {
    let trims = async {
        let machine = Machine::new().await;
        let log = machine.write(0, 12).await;
        log.reconfigure(tiered(1, 0, 0));
        sleep(A_WHILE).await;
        assert_eq!(log.bounds().log_start, Offset(36));
    };
    Planted::during(Some(Planted::TrimsBeforeCommit), || simulate(trims));
}

#[test]
fn an_idle_segment_is_closed_after_the_local_retention_or_its_own_time() {
    for limits in [tiered(3_000, 0, 0), LogSettings { segment_ms: 3_000, ..tiered(-1, 0, 0) }] {
        simulate(async {
            let machine = Machine::new().await;
            let log = machine.write(0, 1).await;
            log.reconfigure(limits);
            sleep(Duration::from_secs(2)).await;
            assert_eq!(log.closed_end(), Offset::ZERO);
            sleep(Duration::from_secs(2)).await;
            assert_eq!((log.closed_end(), log.bounds().log_start), (Offset(3), Offset::ZERO));
        });
    }
}

#[test]
fn a_dormant_log_wakes_only_when_its_tier_gives_it_work() {
    simulate(async {
        let machine = Machine::new().await;
        let store = &machine.store;
        let wanted_after = async |seconds| {
            sleep(Duration::from_secs(seconds)).await;
            machine.take_wanted()
        };
        let log = machine.write(0, 1).await;
        log.reconfigure(tiered(3_000, 0, 0));
        put_to_sleep(store, &log).await.unwrap();
        assert!(!store.dormant(id(0)).unwrap().has_backlog);
        assert_eq!(wanted_after(2).await, []);
        assert_eq!(wanted_after(2).await, [id(0)], "to close its segment");

        let log = store.create(id(0), &topic("t"), tiered(3_000, 0, 0)).await.unwrap();
        sleep(A_WHILE).await;
        put_to_sleep(store, &log).await.unwrap();
        assert!(store.dormant(id(0)).unwrap().has_backlog);
        machine.take_wanted();
        assert_eq!(wanted_after(5).await, [], "its old segment is not uploaded");
        store.reconfigure_dormant(id(0), &tiered(3_000, 0, 3));
        assert_eq!(wanted_after(1).await, [id(0)], "to delete what is uploaded");

        machine.write_and_sleep(1, 1).await;
        store.reconfigure_dormant(id(1), &tiered(-1, 0, 3));
        assert!(!wanted_after(1).await.contains(&id(1)));
        store.reconfigure_dormant(id(1), &tiered(-1, 2, 3));
        assert!(wanted_after(1).await.contains(&id(1)), "to follow the start");
    });
}

#[test]
fn an_upload_learns_sizes_epochs_and_aborted_transactions_of_any_range() {
    simulate(async {
        let machine = Machine::new().await;
        with_transactions(&machine).await;
        let machine = machine.restart(|_| {}).await;
        let log = machine.wake(0).await.unwrap();
        let segments = log.segments_from(Offset(1));
        let places = Vec::from_iter(segments.iter().map(|one| (one.base.0, one.end.0, one.closed)));
        assert_eq!(places, [(0, 2, true), (2, 5, false)]);
        for from in 0..=5 {
            let rest = read_all(&log, &machine.host, Offset(from), Offset(5), 1000).await;
            assert_eq!(log.bytes_from(Offset(from)).await.unwrap(), rest.len() as u64);
        }
        for (from, to, producers) in [(0, 2, &[7][..]), (1, 3, &[7, 8]), (4, 5, &[8])] {
            let aborted = log.aborted_between(Offset(from), Offset(to)).await.unwrap();
            assert_eq!(Vec::from_iter(aborted.iter().map(|one| one.producer.0)), producers);
        }
        append_as_leader(&log, Batch::default().bytes(), LeaderEpoch(4), NOW).unwrap();
        let first = (LeaderEpoch(0), Offset(1));
        assert_eq!(log.epochs_between(Offset(1), Offset(5)), [first]);
        assert_eq!(log.epochs_between(Offset(1), Offset(8)), [first, (LeaderEpoch(4), Offset(5))]);
    });
}

#[test]
fn a_segment_that_ends_in_a_gap_is_uploaded_with_the_next() {
    const FAR: i64 = 5_000_000_000;
    simulate(async {
        let machine = Machine::new().await;
        let log = machine.write(0, 1).await;
        let places = || {
            let segments = log.segments_from(Offset::ZERO);
            Vec::from_iter(segments.iter().map(|one| (one.base.0, one.end.0, one.closed)))
        };
        log.append_as_follower(Offset(3), Batch::default().stored(FAR, 9)).unwrap();
        assert_eq!(log.closed_end(), Offset(FAR));
        assert_eq!(places(), [(0, FAR + 3, false)]);
        assert!(log.close_active_segment());
        assert_eq!(places(), [(0, FAR + 3, true), (FAR + 3, FAR + 3, false)]);
        assert_eq!(log.segments_from(Offset::ZERO)[0].bytes, log.size_bytes());
    });
}

#[test]
fn a_restarted_log_has_the_producers_and_open_transactions_of_its_history() {
    for (end, producers, first_open) in
        [(1, 1, Some(0)), (2, 1, Some(0)), (4, 2, Some(2)), (5, 2, None)]
    {
        simulate(async {
            let machine = Machine::new().await;
            let history = history_at(&*with_transactions(&machine).await, end).await;
            machine.wake(1).await.unwrap().restart_after(Offset(end), history).await.unwrap();
            let check = |log: Arc<Log>| {
                assert_eq!((log.bounds().log_start.0, log.bounds().log_end.0), (end, end));
                assert_eq!(log.producers().len(), producers);
                assert_eq!(log.first_unstable(), first_open.map(Offset));
            };
            check(machine.wake(1).await.unwrap());
            check(machine.crash().await.wake(1).await.unwrap());
        });
    }
}

/// The old log is empty, ends before the tier, or goes beyond it with other records.
#[test]
fn no_power_cut_leaves_a_log_at_the_end_of_the_tier_without_its_history() {
    for (old_batches, changes) in [0, 1, 9].into_iter().flat_map(|n| (1..70).map(move |c| (n, c))) {
        simulate(async {
            let machine = Machine::on(SimDisk::new(changes), &["/data"]).await;
            let history = history_at(&*with_transactions(&machine).await, 4).await;
            let log = machine.write(1, old_batches).await;
            machine.sim.crash_after(changes);
            let is_done = log.restart_after(Offset(4), history).await.is_ok();
            let is_cut = machine.sim.crashes() > 0;
            assert!(is_done || is_cut);
            assert!(changes < 69 || !is_cut, "the cuts must cover the whole restart");
            machine.sim.crash_after(u64::MAX / 2);
            let machine = machine.crash().await;
            let log = machine.wake(1).await.unwrap();
            let bounds = log.bounds();
            if is_done || bounds.log_start > Offset::ZERO {
                assert_eq!((bounds.log_start, bounds.log_end), (Offset(4), Offset(4)));
                assert_eq!(log.first_unstable(), Some(Offset(2)), "cut after {changes}");
            } else {
                assert!(log.producers().is_empty(), "cut after {changes}");
            }
        });
    }
}

#[test]
fn no_power_cut_in_a_repeated_restart_loses_the_history() {
    for (old_batches, changes) in [0, 1].into_iter().flat_map(|n| (1..100).map(move |c| (n, c))) {
        simulate(async {
            let machine = Machine::on(SimDisk::new(changes), &["/data"]).await;
            let history = history_at(&*with_transactions(&machine).await, 4).await;
            machine.wake(1).await.unwrap().restart_after(Offset(4), history.clone()).await.unwrap();
            let log = machine.write(1, old_batches).await;
            machine.sim.crash_after(changes);
            let is_done = log.restart_after(Offset(4), history).await.is_ok();
            assert!(changes < 99 || is_done, "the cuts must cover the whole restart");
            machine.sim.crash_after(u64::MAX / 2);
            let machine = machine.crash().await;
            let log = machine.wake(1).await.unwrap();
            if is_done || log.bounds().log_end >= Offset(4) {
                assert_eq!(log.producers().len(), 2, "cut after {changes}");
            }
        });
    }
}

#[test]
fn local_retention_waits_for_the_snapshot_of_the_producers() {
    const NO_SPACE: i32 = 28;
    simulate(async {
        let machine = Machine::new().await;
        let log = with_transactions(&machine).await;
        let fault = DiskFault::permanent(DiskOperation::Write, ".snapshot");
        machine.sim.inject(DiskFault { errno: NO_SPACE, ..fault });
        log.reconfigure(tiered(1, 0, 5));
        sleep(A_WHILE).await;
        assert_eq!((log.closed_end(), log.bounds().log_start), (Offset(5), Offset(2)));

        machine.sim.heal();
        let machine = machine.crash().await;
        let log = machine.wake(0).await.unwrap();
        assert_eq!(log.producers().len(), 2);
        log.note_high_watermark(Offset(5));
        log.reconfigure(tiered(1, 0, 5));
        sleep(2 * A_WHILE).await;
        assert_eq!(log.bounds().log_start, Offset(5));
        let machine = machine.crash().await;
        assert_eq!(machine.wake(0).await.unwrap().producers().len(), 2);
    });
}

#[test]
fn local_retention_makes_a_damaged_snapshot_anew() {
    simulate(async {
        let machine = Machine::new().await;
        let log = machine.wake(0).await.unwrap();
        put(&log, 7, 0);
        abort(&log, 7);
        assert!(log.close_active_segment());
        machine.write(0, 1).await;
        let snapshot = Path::new("/data/t-0/00000000000000000002.snapshot");
        machine.sim.flip_bit(snapshot, 12).unwrap();
        log.reconfigure(tiered(1, 0, 2));
        sleep(A_WHILE).await;
        assert_eq!(log.bounds().log_start, Offset(2));
        let machine = machine.crash().await;
        assert_eq!(machine.wake(0).await.unwrap().producers().len(), 1);
    });
}

#[test]
fn local_retention_frees_a_disk_that_has_no_room_for_the_copy_of_the_snapshot() {
    simulate(async {
        let machine = Machine::new().await;
        let log = with_transactions(&machine).await;
        assert!(log.close_active_segment());
        sleep(3 * A_WHILE).await;
        machine.sim.set_capacity(machine.sim.used());
        log.reconfigure(tiered(1, 0, 5));
        sleep(3 * A_WHILE).await;
        assert_eq!(log.bounds().log_start, Offset(5));

        machine.sim.set_capacity(u64::MAX);
        let machine = machine.crash().await;
        assert_eq!(machine.wake(0).await.unwrap().producers().len(), 2);
    });
}

#[test]
fn a_damaged_snapshot_at_the_local_start_is_read_from_its_copy() {
    for is_restarted in [false, true] {
        simulate(async move {
            let machine = Machine::new().await;
            let log = with_transactions(&machine).await;
            log.reconfigure(tiered(1, 0, 5));
            if is_restarted {
                log.restart_after(Offset(5), history_at(&log, 5).await).await.unwrap();
            }
            sleep(3 * A_WHILE).await;
            assert_eq!(log.bounds().log_start, Offset(5));
            let intact = log.producer_snapshot_at(Offset(5)).await.unwrap();

            let snapshot = Path::new("/data/t-0/00000000000000000005.snapshot");
            machine.sim.flip_bit(snapshot, 12).unwrap();
            assert_eq!(log.producer_snapshot_at(Offset(5)).await.unwrap(), intact);
            let machine = machine.crash().await;
            assert_eq!(machine.wake(0).await.unwrap().producers().len(), 2);

            let lose_snapshots = |machine: &Machine| {
                let files = crate::seal::save(machine, "/data/t-0");
                let snapshots = files.iter().filter(|(path, _)| path.ends_with(".snapshot"));
                snapshots.for_each(|(path, _)| crate::seal::remove(machine, path));
            };
            let machine = machine.restart(lose_snapshots).await;
            let log = machine.wake(0).await.unwrap();
            assert_eq!(log.producers().len(), 2);
            assert_eq!(log.producer_snapshot_at(Offset(5)).await.unwrap(), intact);

            // The start has mended the snapshot.
            machine.sim.flip_bit(Path::new("/data/t-0/producers.copy"), 20).unwrap();
            let machine = machine.crash().await;
            assert_eq!(machine.wake(0).await.unwrap().producers().len(), 2);
        });
    }
}

#[test]
fn a_replica_that_has_lost_the_producers_of_its_tier_is_copied_anew() {
    for end in [2, 5] {
        let open = async |machine: &Machine, tier_start| {
            let log = machine.wake(0).await.unwrap();
            log.reconfigure(LogSettings { is_replicated: true, ..tiered(-1, tier_start, end) });
            log
        };
        simulate(async {
            let machine = Machine::new().await;
            let log = with_transactions(&machine).await;
            let history = history_at(&log, end).await;
            log.reconfigure(tiered(1, 0, end));
            sleep(3 * A_WHILE).await;
            assert_eq!(log.bounds().log_start, Offset(end));
            let mut machine = machine.restart(|_| {}).await;
            assert_eq!(open(&machine, 0).await.damaged_from(), None);

            for lost in [&[".snapshot", "producers.copy"][..], &[]] {
                let lose = |machine: &Machine| {
                    lost.iter().for_each(|part| remove_all(machine, "/data/t-0", part))
                };
                machine = machine.restart(lose).await;
                assert_eq!(
                    open(&machine, end).await.damaged_from(),
                    None,
                    "those records are deleted"
                );
                let log = open(&machine, 0).await;
                assert!(log.lacks_tiered_producers(&log.settings()));
                assert_eq!(log.damaged_from(), Some(Offset(end)));
            }
            let log = open(&machine, 0).await;
            log.truncate_to(Offset(end)).await.unwrap();
            assert_eq!(log.bounds().log_end, Offset::ZERO, "the leader must send it to the tier");
            log.restart_after(Offset(end), history).await.unwrap();
            assert_eq!(log.damaged_from(), None);
            assert_eq!(open(&machine.crash().await, 0).await.damaged_from(), None);
        });
    }
}

#[test]
fn a_running_replica_uploads_no_snapshot_that_lacks_the_producers_of_its_tier() {
    simulate(async {
        let machine = Machine::new().await;
        let log = with_transactions(&machine).await;
        log.reconfigure(LogSettings { is_replicated: true, ..tiered(1, 0, 2) });
        sleep(3 * A_WHILE).await;
        assert_eq!(log.bounds().log_start, Offset(2));
        log.producer_snapshot_at(Offset(5)).await.unwrap();

        remove_all(&machine, "/data/t-0", ".snapshot");
        remove_all(&machine, "/data/t-0", "producers.copy");
        assert!(log.producer_snapshot_at(Offset(5)).await.is_err());
        assert_eq!(log.damaged_from(), Some(Offset(2)));
    });
}
