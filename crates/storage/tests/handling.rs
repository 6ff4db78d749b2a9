//! What operators ordinarily do with files costs no record and no new copy, and a start destroys no evidence.

use std::time::Duration;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_model::{BrokerEpoch, ErasedKeys, ErasureEnd, LeaderEpoch, Offset, Uuid};
use millrace_protocol::hash::{erasure_digest, key_fingerprint};
use millrace_storage::{ErasureNumbers, ErasureRule, ErasureStage};

use crate::replica::Step::*;
use crate::replica::*;
use crate::support::*;

/// Three segments, at the offsets 0, 4 and 8, with two batches each.
const THREE_SEGMENTS: [Step; 6] = [Append, Append, Roll, NewEpoch, Roll, Append];
/// What may happen to those segments later.
const SEQUELS: [&[Step]; 7] = [
    &[],
    &[Append, Roll, Gap],
    &[MoveStart, Append],
    &[Compact],
    &[Roll, Compact, Roll, Compact],
    &[Truncate, Truncate, Truncate, NewEpoch],
    &[Reset, Append],
];
const STOPS: [Stop; 3] = [Stop::Clean, Stop::Asleep, Stop::Kill];

/// A log with three segments and a sequel.
struct Stopped {
    /// A copy of the running store from before the sequel.
    earlier: Files,
    files: Files,
    view: View,
}

async fn stopped(sequel: &[Step], stop: Stop) -> Stopped {
    let mut replica = Replica::after(Writer::Own, 1, &THREE_SEGMENTS).await;
    replica.take_all(&[Checkpoint]).await;
    let earlier = files_of(&replica.sim);
    replica.take_all(sequel).await;
    let view = replica.view().await;
    Stopped { earlier, view, files: replica.stop(stop).await }
}

/// The log is the same after `handle`, also after a further start. A clean stop still counts if `keeps_seal`.
fn check_handling(keeps_seal: bool, handle: fn(&Stopped) -> Files) {
    for (sequel, stop) in SEQUELS.into_iter().flat_map(|sequel| STOPS.map(|stop| (sequel, stop))) {
        simulate(async {
            let case = format!("{sequel:?}, {stop:?}");
            let stopped = stopped(sequel, stop).await;
            let mut replica = Replica::with(&handle(&stopped)).await;
            let report = &replica.report;
            assert!(report.is_sealed || stop == Stop::Kill || !keeps_seal, "{case}: {report:?}");
            assert_eq!(replica.scrubbed_view().await, stopped.view, "{case}");
            assert_eq!(replica.store.failed_partitions(), [], "{case}");
            replica.take_all(&[Restart]).await;
            assert!(replica.report.is_sealed, "{case}: {:?}", replica.report);
            assert_eq!(replica.view().await, stopped.view, "{case}");
        });
    }
}

#[test]
fn a_copy_needs_only_the_names_and_bytes_of_the_files() {
    check_handling(true, |stopped| stopped.files.clone());
}

#[test]
fn hidden_files_may_be_lost() {
    check_handling(true, |stopped| only(&stopped.files, |path| !path.contains("/.")));
}

#[test]
fn a_job_may_remove_deleted_and_empty_files() {
    check_handling(true, |stopped| only(&stopped.files, |path| !path.ends_with(".deleted")));
    check_handling(true, |stopped| only(&stopped.files, |path| !stopped.files[path].is_empty()));
}

#[test]
fn a_second_pass_of_a_copy_need_not_delete() {
    check_handling(true, |stopped| laid_over(&stopped.earlier, &stopped.files));
}

#[test]
fn a_folder_may_move_to_the_other_directory() {
    check_handling(true, |stopped| renamed(&stopped.files, FOLDER, "/more/t-0/"));
}

#[test]
fn a_moved_folder_keeps_its_log_start_without_its_row() {
    check_handling(false, |stopped| {
        renamed(&only(&stopped.files, |path| path != TABLE), FOLDER, "/more/t-0/")
    });
}

#[test]
fn a_copy_of_a_folder_under_another_name_does_not_replace_it() {
    for name in ["/data/a.t-0/", "/data/z.t-0/"] {
        simulate(async {
            let Stopped { earlier, files, view } = stopped(&[Append], Stop::Clean).await;
            let copy = renamed(&only(&earlier, |path| path.starts_with(FOLDER)), FOLDER, name);
            let replica = Replica::with(&laid_over(&files, &copy)).await;
            assert_eq!(replica.log().await.unwrap().topic().as_str(), "t");
            assert_eq!(replica.view().await, view, "{name}");
        });
    }
}

/// The backup copies the files in the order of their names, or in the opposite one. The log grows meanwhile.
#[test]
fn a_backup_of_a_running_store_serves_what_it_has() {
    for sequel in [&[Append, Checkpoint][..], &[NewEpoch, Roll, Append, Checkpoint], &[Roll, Roll]]
    {
        let Stopped { earlier, files, view } = simulate(stopped(sequel, Stop::Kill));
        for (turn, is_reversed) in files.keys().flat_map(|path| [(path, false), (path, true)]) {
            let is_early = |path: &str| (path < turn.as_str()) != is_reversed;
            let backup =
                laid_over(&only(&earlier, is_early), &only(&files, |path| !is_early(path)));
            simulate(async {
                let case = format!("{sequel:?}, at {turn}, reversed: {is_reversed}");
                let mut replica = Replica::with(&backup).await;
                let log = replica.log().await.unwrap();
                log.accept_unproven();
                log.accept_missing_records();
                let found = replica.view().await;
                let end =
                    if is_early(&segment(8)) { 12 } else { next_offset(&backup[&segment(8)]).0 };
                let early = view.records.iter().take_while(|record| record.offset < end);
                assert!(found.records.starts_with(&Vec::from_iter(early.copied())), "{case}");
                assert!(found.records.iter().all(|record| view.records.contains(record)), "{case}");
                replica.take_all(&[Append]).await;
                let appended = replica.view().await;
                assert_eq!(replica.crash().await.view().await.records, appended.records, "{case}");
            });
        }
    }
}

#[test]
fn a_start_changes_no_evidence_and_the_right_file_heals_the_log() {
    let is_evidence = |path: &str| path == MANIFEST || path.ends_with(".log");
    for stop in STOPS {
        let Stopped { files, view, .. } = simulate(stopped(&[Checkpoint], stop));
        let sibling = simulate(async {
            let replica = Replica::after(Writer::Sibling, 1, &THREE_SEGMENTS).await;
            renamed(&replica.stop(stop).await, "t-1", "t-0")
        });
        let mut faults = vec![(MANIFEST.to_owned(), None)];
        for path in [0, 4, 8].map(segment) {
            let one_batch = files[&path].slice(..files[&path].len() / 2);
            let contents = [None, Some(one_batch), Some(sibling[&path].clone())];
            faults.extend(contents.map(|content| (path.clone(), content)));
        }
        for (path, content) in faults {
            let case = format!("{stop:?}, {path} has {:?} bytes", content.as_ref().map(Bytes::len));
            let mut harmed = only(&files, |other| other != path);
            harmed.extend(content.map(|content| (path.clone(), content)));
            simulate(async {
                let mut replica = Replica::with(&harmed).await;
                for step in [Checkpoint, Restart, Kill] {
                    assert!(replica.view().await.flag.is_some(), "{case}, before {step:?}");
                    replica.take_all(&[step]).await;
                }
                let left = replica.stop(Stop::Clean).await;
                let mut evidence = only(&left, is_evidence);
                evidence.retain(|_, content| !content.is_empty());
                assert!(evidence == only(&harmed, is_evidence), "{case}: {:?}", evidence.keys());
                let healed = laid_over(&left, &only(&files, |other| other == path));
                assert_eq!(Replica::with(&healed).await.scrubbed_view().await, view, "{case}");
            });
        }
    }
}

#[test]
fn a_last_segment_that_is_put_back_after_its_loss_was_accepted_is_served_again() {
    simulate(async {
        let Stopped { mut files, view, .. } = stopped(&[Roll, Checkpoint], Stop::Clean).await;
        let last = files.keys().rfind(|path| path.ends_with(".log")).unwrap().clone();
        let content = files.remove(&last).unwrap();
        let replica = Replica::with(&files).await;
        let log = replica.log().await.unwrap();
        log.accept_unproven();
        log.accept_missing_records();
        let mut files = replica.stop(Stop::Clean).await;
        files.insert(last, content);
        let replica = Replica::with(&files).await;
        let log = replica.log().await.unwrap();
        assert!(log.is_unproven());
        log.accept_unproven();
        assert_eq!(replica.scrubbed_view().await, view);
    });
}

#[test]
fn an_order_to_accept_a_gap_acts_once() {
    let gap = segment(4).replace(".log", ".gap");
    for order in [gap, format!("{FOLDER}accept-loss")] {
        for stop in STOPS {
            simulate(async {
                let case = format!("{order}, {stop:?}");
                let Stopped { mut files, mut view, .. } = stopped(&[Roll, Checkpoint], stop).await;
                files.remove(&segment(4));
                files.insert(order.clone(), Bytes::new());
                let mut replica = Replica::with(&files).await;
                // Another replica may have the records, so the log is unproven until its owner accepts it.
                replica.log().await.unwrap().accept_unproven();
                replica.take_all(&[Checkpoint]).await;
                let replica = replica.crash().await;
                view.records.retain(|record| !(4..8).contains(&record.offset));
                assert_eq!(replica.scrubbed_view().await, view, "{case}");

                let mut files = replica.stop(stop).await;
                assert!(!files.contains_key(&order), "{case}");
                files.remove(&segment(8));
                let replica = Replica::with(&files).await;
                let log = replica.log().await.unwrap();
                log.accept_unproven();
                assert!(log.damaged_from().is_some(), "{case}");
            });
        }
    }
}

fn set_numbers(replica: &Replica, required: u32, newest: u32) {
    let numbers = ErasureNumbers { required, partitions: 1, newest };
    replica.store.set_erasure_numbers(BTreeMap::from([(replica.id().topic, numbers)]));
}

/// Takes the log through the first erasure of its topic, for a key that it has or lacks.
async fn erase(replica: &Replica, key: u32) {
    let id = replica.id();
    let order = Uuid([3; 16]);
    let key = key.to_be_bytes();
    let digests = [erasure_digest(order, &key)].into();
    let keys = ErasedKeys { digests, fingerprints: [key_fingerprint(id.topic.0, &key)].into() };
    let end = ErasureEnd { epoch: LeaderEpoch(100), offset: Offset(100) };
    set_numbers(replica, 0, 1);
    let rule = ErasureRule { order, keys, end, number: 1 };
    replica.store.begin_erasure([(id, rule)], ErasureStage::Blocking);
    replica.store.erase(&replica.log().await.unwrap()).await.unwrap();
    replica.store.end_erasure(order);
}

/// The flag of the log in `files`, at a start after the first erasure is complete.
async fn flag_after_erasure(files: &Files) -> Option<&'static str> {
    let replica = Replica::with(files).await;
    set_numbers(&replica, 1, 1);
    let unerased = replica.store.find_unerased().await;
    let flag = replica.view().await.flag;
    assert!(flag.is_some() || unerased == BTreeSet::new(), "a sound log is named");
    flag
}

#[test]
fn a_copy_from_before_an_erasure_is_unproven() {
    for (key, stop) in [1, 99].into_iter().flat_map(|key| STOPS.map(|stop| (key, stop))) {
        simulate(async {
            let case = format!("key {key}, {stop:?}");
            let older = stopped(&[], stop).await.files;
            let replica = Replica::with(&older).await;
            erase(&replica, key).await;
            let files = replica.stop(stop).await;
            assert_eq!(flag_after_erasure(&files).await, None, "{case}");
            for copy in [with_folder_of(&files, &older), laid_over(&files, &older), older] {
                assert_eq!(flag_after_erasure(&copy).await, Some("unproven"), "{case}");
            }
        });
    }
}

#[test]
fn a_new_or_emptied_log_has_missed_no_erasure() {
    let emptying: [(&[Step], &[Step]); 4] = [
        (&[], &[]),
        (&[], &[Append]),
        (&[Append, Checkpoint], &[Reset, Append]),
        (&[Append, Checkpoint], &[Truncate, Append]),
    ];
    // The order is complete, or still open.
    for ((before, after), required) in emptying.into_iter().flat_map(|each| [(each, 1), (each, 0)])
    {
        for stop in STOPS {
            simulate(async {
                let mut replica = Replica::after(Writer::Own, 1, before).await;
                set_numbers(&replica, required, 1);
                replica.store.find_unerased().await;
                replica.take_all(after).await;
                let flag = flag_after_erasure(&replica.stop(stop).await).await;
                assert_eq!(flag, None, "{before:?}, {after:?}, {required}, {stop:?}");
            });
        }
    }
}

/// A search repeats its step if a segment was replaced, and would never end if a closed folder looked like that.
#[test]
fn a_search_in_a_closed_store_ends() {
    simulate(async {
        let mut replica = Replica::with(&Files::new()).await;
        replica.take_all(&[Append, Roll, Checkpoint, Restart]).await;
        let log = replica.log().await.unwrap();
        replica.store.close(BrokerEpoch(1)).await.unwrap();
        assert!(log.max_timestamp().await.is_err());
    });
}

#[test]
fn ordinary_work_takes_few_syncs() {
    simulate(async {
        let mut replica = Replica::with(&Files::new()).await;
        let mut syncs = Vec::new();
        let mut before = replica.sim.syncs();
        let mut count = |what: &'static str, replica: &Replica| {
            let now = replica.sim.syncs();
            syncs.push((what, now - std::mem::replace(&mut before, now)));
        };
        replica.log().await.unwrap();
        count("creation", &replica);
        for (what, step) in
            [("first", Append), ("next", Append), ("epoch", NewEpoch), ("roll", Roll)]
        {
            replica.take_all(&[step]).await;
            count(what, &replica);
        }
        replica.sleep().await.unwrap();
        count("sleep", &replica);
        tokio::time::sleep(Duration::from_secs(10)).await;
        count("new table", &replica);
        replica.log().await.unwrap();
        count("wake", &replica);
        let expected = [
            ("creation", 0),
            ("first", 4),
            ("next", 1),
            ("epoch", 2),
            ("roll", 3),
            ("sleep", 9),
            ("new table", 3),
            ("wake", 1),
        ];
        assert_eq!(syncs, expected);
    });
}
