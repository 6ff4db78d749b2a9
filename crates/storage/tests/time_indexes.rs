//! A wrong time index makes no search skip a record, and a right one saves reading the segment.

use std::sync::Arc;

use millrace_model::{LeaderEpoch, Offset, Timestamp};
use millrace_storage::{Log, LogSettings};

use crate::contradictions::remove_all;
use crate::dormant::{A_WHILE, Machine, commit, settings};
use crate::samples::{disk_with, last_state};
use crate::seal::{Saved, put_back, save};
use crate::support::*;

const FOLDER: &str = "/data/t-0";
const BATCHES: i64 = 12;
/// The timestamp of the second batch, in a log whose other batches are in order.
const LATE: i64 = 900_000;

/// Values that make a segment with, and one without a checksum file.
const VALUE_BYTES: [usize; 2] = [50_000, 100];

async fn open(machine: &Machine, index: i32) -> Arc<Log> {
    let settings = LogSettings { segment_bytes: 1 << 20, index_interval_bytes: 1, ..settings() };
    let log = machine.wake(index).await.unwrap();
    log.reconfigure(settings);
    log
}

fn time_of(offset: i64) -> i64 {
    1_000 * (offset + 1)
}

fn add(log: &Log, timestamp: i64, value_bytes: usize) {
    let end = log.bounds().log_end;
    let batch = Batch { count: 1, value_bytes, timestamp, ..Batch::default() };
    log.append_as_follower(end, batch.stored(end.get(), 1)).unwrap();
}

async fn write(log: &Log, second: i64, value_bytes: usize) {
    for offset in 0..BATCHES {
        add(log, if offset == 1 { second } else { time_of(offset) }, value_bytes);
    }
    commit(log).await;
}

async fn close_segment(log: &Log) {
    add(log, 1, 1 << 20);
    commit(log).await;
}

async fn search(log: &Log, timestamp: i64) -> Option<i64> {
    let found = log.offset_for_timestamp(Timestamp(timestamp)).await.unwrap();
    found.map(|(offset, ..)| offset.get())
}

/// Log 0 has a late second batch. The files of log 1, which has none, are returned under the names of log 0.
async fn twins(value_bytes: usize, is_closed: bool) -> (Machine, Saved) {
    let machine = Machine::new().await;
    for (index, second) in [(0, LATE), (1, time_of(1))] {
        let log = open(&machine, index).await;
        write(&log, second, value_bytes).await;
        if is_closed {
            close_segment(&log).await;
        }
    }
    let machine = machine.restart(|_| {}).await;
    let moved = |(path, content): (String, _)| (path.replace("t-1", "t-0"), content);
    let foreign = save(&machine, "/data/t-1").into_iter().map(moved).collect();
    (machine, foreign)
}

#[test]
fn the_time_index_of_another_partition_hides_no_record() {
    let faults: [fn(&Machine, &Saved); 4] = [
        |_, _| {},
        |machine, foreign| put_back(machine, foreign, ".timecrc"),
        |machine, _| remove_all(machine, FOLDER, ".timecrc"),
        |machine, _| {
            [".timecrc", "manifest"].iter().for_each(|part| remove_all(machine, FOLDER, part))
        },
    ];
    for (case, fault) in faults.into_iter().enumerate() {
        for (value_bytes, is_closed) in
            VALUE_BYTES.into_iter().flat_map(|bytes| [(bytes, true), (bytes, false)])
        {
            simulate(async move {
                let (machine, foreign) = twins(value_bytes, is_closed).await;
                let harm = |machine: &Machine| {
                    put_back(machine, &foreign, ".timeindex");
                    fault(machine, &foreign);
                };
                let mut machine = machine.restart(harm).await;
                // What one run writes must not vouch for the wrong index in the next.
                for run in 0..3 {
                    let log = open(&machine, 0).await;
                    for timestamp in [LATE, time_of(9)].into_iter().filter(|_| run > 0) {
                        let case = format!(
                            "fault {case}, {value_bytes} bytes, closed: {is_closed}, run {run}"
                        );
                        assert_eq!(search(&log, timestamp).await, Some(1), "{case}");
                    }
                    add(&log, time_of(20 + run), value_bytes);
                    commit(&log).await;
                    machine = machine.restart(|_| {}).await;
                }
            });
        }
    }
}

#[test]
fn a_time_index_that_is_replaced_while_the_log_is_open_hides_no_record() {
    simulate(async {
        let (machine, foreign) = twins(VALUE_BYTES[0], true).await;
        let log = open(&machine, 0).await;
        assert_eq!(search(&log, time_of(9)).await, Some(1));
        put_back(&machine, &foreign, ".timeindex");
        assert_eq!(search(&log, time_of(9)).await, Some(1));
    });
}

#[test]
fn retention_keeps_a_record_that_the_index_of_another_partition_leaves_out() {
    simulate(async {
        let (machine, foreign) = twins(VALUE_BYTES[0], true).await;
        let harm = |machine: &Machine| {
            put_back(machine, &foreign, ".timeindex");
            remove_all(machine, FOLDER, ".timecrc");
        };
        let machine = machine.restart(harm).await;
        let log = open(&machine, 0).await;
        let retention_ms = NOW.0 - LATE / 2;
        log.reconfigure(LogSettings { retention_ms, is_replicated: true, ..settings() });
        tokio::time::sleep(A_WHILE).await;
        assert_eq!(log.bounds().log_start, Offset::ZERO);
    });
}

/// Makes a search fail if it reads the third batch.
fn damage_third_batch(machine: &Machine) {
    let mut files = save(machine, FOLDER);
    files.retain(|(path, _)| path.ends_with("00.log"));
    files[0].1[VALUE_BYTES[0] * 5 / 2] ^= 1;
    put_back(machine, &files, "");
}

#[test]
fn a_search_reads_no_early_batch_after_a_stop_a_crash_a_roll_or_a_truncation() {
    for case in 0..16 {
        let [crashes, truncates, rolls, was_small] = [1, 2, 4, 8].map(|bit| case & bit != 0);
        simulate(async move {
            let mut machine = Machine::new().await;
            for offset in 0..BATCHES {
                let log = open(&machine, 0).await;
                add(
                    &log,
                    time_of(offset),
                    if was_small && offset == 0 { 10 } else { VALUE_BYTES[0] },
                );
                commit(&log).await;
                machine =
                    if crashes { machine.crash().await } else { machine.restart(|_| {}).await };
            }
            let log = open(&machine, 0).await;
            if rolls {
                close_segment(&log).await;
            }
            if truncates {
                log.truncate_to(Offset(BATCHES - 1)).await.unwrap();
            }
            let machine = machine.restart(|_| {}).await;
            let log = open(&machine, 0).await;
            damage_third_batch(&machine);
            let found = log.offset_for_timestamp(Timestamp(time_of(9))).await.unwrap();
            assert_eq!(found, Some((Offset(9), Timestamp(time_of(9)), LeaderEpoch(1))));
            assert_eq!(log.damaged_from(), None, "case {case}");
        });
    }
}

#[test]
fn the_large_time_index_of_an_older_release_is_believed_but_for_one_wrong_entry() {
    simulate(async {
        let mut files = last_state(include_str!("data/format-19-time-index.tsv"));
        files.retain(|name, _| !name.ends_with(".timecrc") && !name.ends_with(".snapshot"));
        // The batches are in order, but the last one has the timestamp of offset 8. So that entry can name it.
        let index = files.get_mut("t-0/00000000000000000000.timeindex").unwrap();
        let entry = index.as_chunks_mut::<12>().0.iter_mut().find(|entry| entry[11] == 8);
        entry.unwrap()[11] = BATCHES as u8;
        let machine = Machine::on(disk_with(&files, 1), &["/data"]).await.restart(|_| {}).await;
        let log = open(&machine, 0).await;
        damage_third_batch(&machine);
        assert_eq!(search(&log, time_of(9)).await, Some(9));
        assert_eq!(log.damaged_from(), None);
    });
}
