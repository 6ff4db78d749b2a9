//! Committed records are set aside before they are cut, and stay until their time or room is up.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::read_file;
use millrace_host::disk::sim::SimDisk;
use millrace_host::encryption::DirectoryKeys;
use millrace_host::{Host, Random};
use millrace_model::limits::SET_ASIDE_FOR;
use millrace_model::{BrokerEpoch, LeaderEpoch, Offset, Timestamp};
use millrace_storage::{Coverage, Log, StorageError, Store, Stray, StrayReason};

use crate::contradictions::write;
use crate::dormant::{A_WHILE, Machine, id};
use crate::support::*;

/// The log has batches of three records up to this offset, in several segments.
const END: Offset = Offset(60);

fn strays(machine: &Machine) -> Vec<Stray> {
    machine.store.strays(100).1
}

/// The content of the segments in a folder.
fn batches_in(machine: &Machine, folder: &Path) -> Bytes {
    let folder = folder.to_str().unwrap();
    let segments = machine.names(folder).into_iter().filter(|name| name.ends_with(".log"));
    segments.flat_map(|name| machine.read(&format!("{folder}/{name}"))).collect()
}

async fn cut(log: &Log, to: Offset, reason: StrayReason) -> Result<(), StorageError> {
    log.set_aside(to, log.high_watermark_checkpoint(), reason).await?;
    log.truncate_to(to).await
}

async fn machine(seed: u64, encrypts: bool) -> Machine {
    let machine = Machine::on(SimDisk::new(seed), &["/data"]).await;
    if !encrypts {
        return machine;
    }
    let master = crate::encrypted::master(Random::from_seed(7));
    let create = |machine: &Machine| {
        DirectoryKeys::create(&*machine.sim.mount(), Path::new("/data"), &master).unwrap();
    };
    machine.restart(create).await
}

/// Cuts the power at each change of the disk in turn. The records are in the log or in one folder.
async fn check_power_cuts(from: Offset, restarts: bool, encrypts: bool) {
    for changes in 0.. {
        let machine = machine(changes, encrypts).await;
        let log = machine.write(0, 20).await;
        let dropped = read_all(&log, &machine.host, from, END, 1 << 20).await;
        let crashes = machine.sim.crashes();
        machine.sim.crash_after(changes);
        let change = async {
            log.set_aside(from, END, StrayReason::Cut).await?;
            if restarts { log.restart_at(from).await } else { log.truncate_to(from).await }
        };
        let is_done = change.await.is_ok() && machine.sim.crashes() == crashes;
        let machine = machine.crash().await;
        // A start that completes the cut sets the unlisted segments aside once more.
        let mut found = strays(&machine);
        found.retain(|one| one.label.as_ref().is_none_or(|label| label.reason == StrayReason::Cut));
        assert!(machine.names("/data").iter().all(|name| !name.ends_with("-delete")));
        if let [stray] = &found[..] {
            assert_eq!(batches_in(&machine, &stray.path), dropped, "{changes}");
            assert_eq!(stray.label.as_ref().unwrap().offsets, from..END);
            assert_eq!(stray.topic_id, Some(id(0).topic));
        } else {
            assert!(found.is_empty() && !is_done, "{changes}: {found:?}");
            let log = machine.wake(0).await.unwrap();
            assert_eq!(read_all(&log, &machine.host, from, END, 1 << 20).await, dropped);
        }
        if is_done {
            assert!(changes > 10, "{changes}");
            return;
        }
    }
}

#[test]
fn a_power_cut_at_any_step_leaves_the_records_in_the_log_or_aside() {
    simulate(async {
        for encrypts in [false, true] {
            check_power_cuts(Offset(0), false, encrypts).await;
            check_power_cuts(Offset(21), false, encrypts).await;
            check_power_cuts(Offset(21), true, encrypts).await;
        }
    });
}

#[test]
fn later_records_do_not_change_the_folder_and_whole_segments_are_not_copied() {
    simulate(async {
        let machine = Machine::new().await;
        let log = machine.write(0, 20).await;
        let dropped = read_all(&log, &machine.host, Offset(0), END, 1 << 20).await;
        let before = machine.sim.used();
        let stray = log.set_aside(Offset(0), END, StrayReason::Cut).await.unwrap().unwrap();
        assert!(machine.sim.used() - before < dropped.len() as u64 / 2);
        log.truncate_to(Offset(0)).await.unwrap();
        (0..30).for_each(|seed| _ = append(&log, Batch { seed, count: 2, ..Batch::default() }));
        log.make_durable().await.unwrap();
        assert_eq!(batches_in(&machine, &stray.path), dropped);
    });
}

#[test]
fn a_repaired_log_covers_its_copy_only_with_records_of_the_same_epochs() {
    let cases: [(&[i32], Coverage); 7] = [
        (&[1, 3, 3], Coverage::All),
        (&[1, 3, 3, 4], Coverage::All),
        (&[1, 3], Coverage::Committed),
        (&[1, 3, 4], Coverage::Committed),
        (&[1], Coverage::LacksCommitted),
        (&[1, 4, 4], Coverage::LacksCommitted),
        (&[1, 1, 1], Coverage::LacksCommitted),
    ];
    for (epochs, coverage) in cases {
        simulate(async move {
            let machine = Machine::new().await;
            let log = write(&machine, &[1, 3]).await;
            log.append_as_follower(Offset(6), Batch::default().stored(6, 3)).unwrap();
            cut(&log, Offset(0), StrayReason::Repaired).await.unwrap();
            drop(log);
            let machine = machine.restart(|_| {}).await;
            let log = write(&machine, epochs).await;
            let [copy] = &machine.store.uncompared_strays()[..] else { panic!("{epochs:?}") };
            assert_eq!(log.coverage_of(copy), coverage, "{epochs:?}");
            machine.store.note_compared(copy, StrayReason::Cut).await;
            let machine = machine.crash().await;
            assert!(machine.store.uncompared_strays().is_empty() && strays(&machine)[0].is_loss());
        });
    }
}

#[test]
fn records_that_were_not_committed_are_not_kept() {
    simulate(async {
        let machine = Machine::new().await;
        let log = machine.write(0, 20).await;
        append(&log, Batch::default());
        cut(&log, END, StrayReason::Cut).await.unwrap();
        assert_eq!(strays(&machine), []);
    });
}

#[test]
fn a_full_disk_removes_spare_folders_first_and_never_one_without_a_label() {
    simulate(async {
        let machine = Machine::new().await;
        for index in 0..4 {
            machine.write(index, 20).await;
        }
        machine.store.rename_to_stray(id(0)).await.unwrap();
        for (index, reason) in [(1, StrayReason::Cut), (2, StrayReason::Repaired)] {
            cut(&machine.wake(index).await.unwrap(), Offset(0), reason).await.unwrap();
        }
        tokio::time::sleep(A_WHILE).await;
        let log = machine.wake(3).await.unwrap();
        let left = || Vec::from_iter(strays(&machine).iter().map(|stray| stray.index));
        machine.sim.set_capacity(machine.sim.used());
        log.set_aside(Offset(0), END, StrayReason::Cut).await.unwrap();
        assert_eq!(left(), [1, 3, 0]);

        machine.sim.set_capacity(1);
        let refused = log.set_aside(Offset(0), END, StrayReason::Cut).await;
        assert!(matches!(refused, Err(StorageError::NoSpace)), "{refused:?}");
        assert_eq!(left(), [0]);
        assert!(!log.is_offline());
        assert!(machine.names("/data").iter().all(|name| !name.ends_with("-delete")));
    });
}

#[test]
fn a_directory_that_is_short_of_space_removes_folders() {
    simulate(async {
        let sim = SimDisk::new(1);
        let mut options = options(Path::new("/data"), sim_host(&sim, 1), Default::default());
        options.reserve_bytes = Some(1000);
        let (store, _) = Store::open(options).await.unwrap();
        let log = store.create(id(0), &topic("t"), crate::dormant::settings()).await.unwrap();
        (0..20).for_each(|_| _ = append(&log, Batch::default()));
        log.make_durable().await.unwrap();
        log.note_high_watermark(END);
        cut(&log, Offset(0), StrayReason::Cut).await.unwrap();
        assert_eq!(store.strays(0).0, 1);
        sim.set_capacity(sim.used() + 500);
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(store.strays(0).0, 0);
        assert!(!log.lacks_space());
    });
}

#[test]
fn folders_expire_after_seven_days_unless_the_metadata_does_not_know_them() {
    simulate(async {
        let machine = Machine::new().await;
        for index in 0..3 {
            machine.write(index, 20).await;
        }
        cut(&machine.wake(0).await.unwrap(), Offset(3), StrayReason::Cut).await.unwrap();
        machine.store.rename_to_stray(id(1)).await.unwrap();
        machine.store.rename_to_stray(id(2)).await.unwrap();
        machine
            .store
            .expire_strays_of(StrayReason::Reassigned, |partition| partition == id(1))
            .await;
        machine.store.close(BrokerEpoch(1)).await.unwrap();
        let week_ms = SET_ASIDE_FOR.as_millis() as i64;
        for (later_ms, expected) in [(week_ms - 60_000, 3), (week_ms + 60_000, 1)] {
            machine.sim.kill();
            let clock = millrace_host::Clock::with_wall_clock(move || Timestamp(NOW.0 + later_ms));
            let host = Host { clock, ..sim_host(&machine.sim, 2) };
            let options = options(Path::new("/data"), host, Default::default());
            let (store, _) = Store::open(options).await.unwrap();
            tokio::time::sleep(Duration::from_secs(5)).await;
            let (count, left) = store.strays(100);
            assert_eq!(count, expected, "{left:?}");
            assert!(left.iter().any(|stray| stray.index == 2));
            store.close(BrokerEpoch(1)).await.unwrap();
        }
    });
}

#[test]
fn a_deleted_topic_an_erasure_and_an_operator_remove_folders() {
    simulate(async {
        let machine = Machine::new().await;
        let log = machine.write(0, 20).await;
        let is_gone = || {
            let on_disk = machine.names("/data").iter().any(|name| name.ends_with("-stray"));
            !on_disk && strays(&machine).is_empty()
        };
        cut(&log, Offset(30), StrayReason::Cut).await.unwrap();
        machine.store.remove_strays_of([partition(2, 0).topic].into()).await;
        assert!(!is_gone());
        machine.store.remove_strays_of([id(0).topic].into()).await;
        assert!(is_gone());

        // Of the folders that have missed an erasure, only a spare one goes.
        cut(&log, Offset(24), StrayReason::Cut).await.unwrap();
        cut(&log, Offset(21), StrayReason::Doubtful).await.unwrap();
        machine
            .store
            .remove_copies(vec![(id(0).topic, topic("t"))], |_, _, _| false)
            .await
            .unwrap();
        let [kept] = &strays(&machine)[..] else { panic!("{:?}", strays(&machine)) };
        let label = kept.label.as_ref().unwrap();
        assert_eq!((label.reason, label.offsets.start), (StrayReason::Unerased, Offset(24)));
        machine.store.remove_stray(kept).await;
        assert!(is_gone());

        cut(&log, Offset(9), StrayReason::Cut).await.unwrap();
        machine.host.disk.remove_directory(&strays(&machine)[0].path).unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(is_gone());
    });
}

/// Each of two directories gets a log while the other is away: `batches` in `epoch`. Returns the end
/// of the log that a start with both uses, and why the other is set aside.
async fn choice(logs: [(i32, usize); 2]) -> (i64, StrayReason) {
    let sim = SimDisk::new(1);
    let alone: [&'static [&'static str]; 2] = [&["/one"], &["/two"]];
    for (paths, (epoch, batches)) in alone.into_iter().zip(logs) {
        let machine = Machine::on(sim.clone(), paths).await;
        let log = machine.wake(0).await.unwrap();
        log.start_epoch(LeaderEpoch(epoch));
        for _ in 0..batches {
            append_as_leader(&log, Batch::default().bytes(), LeaderEpoch(epoch), NOW).unwrap();
        }
        machine.store.close(BrokerEpoch(1)).await.unwrap();
        sim.kill();
    }
    let machine = Machine::on(sim, &["/one", "/two"]).await;
    let [stray] = &strays(&machine)[..] else { panic!("one copy is set aside") };
    let reason = stray.label.as_ref().unwrap().reason;
    assert_eq!(stray.expires().is_none(), reason == StrayReason::Diverged);
    (machine.wake(0).await.unwrap().bounds().log_end.0, reason)
}

#[test]
fn of_two_copies_the_loser_expires_only_if_the_winner_has_its_records() {
    simulate(async {
        assert_eq!(choice([(0, 20), (0, 2)]).await, (60, StrayReason::Duplicate));
        assert_eq!(choice([(0, 20), (2, 0)]).await, (60, StrayReason::Duplicate));
        assert_eq!(choice([(0, 20), (2, 2)]).await, (6, StrayReason::Diverged));
        assert_eq!(choice([(0, 2), (2, 20)]).await, (60, StrayReason::Diverged));
    });
}

#[test]
fn records_that_are_set_aside_stay_encrypted() {
    simulate(async {
        for encrypts in [false, true] {
            let machine = machine(1, encrypts).await;
            let log = machine.write(0, 20).await;
            cut(&log, Offset(21), StrayReason::Cut).await.unwrap();
            let folder = strays(&machine).remove(0).path;
            let mut names = machine.names(folder.to_str().unwrap());
            names.retain(|name| name.ends_with(".log"));
            assert!(!names.is_empty());
            for path in names.iter().map(|name| folder.join(name)) {
                let plain = machine.read(path.to_str().unwrap());
                let stored = read_file(&*machine.sim.mount(), &path, u64::MAX).unwrap();
                let is_readable = stored.windows(32).any(|bytes| plain.starts_with(bytes));
                assert_eq!(is_readable, !encrypts && !plain.is_empty(), "{path:?}");
            }
        }
    });
}
