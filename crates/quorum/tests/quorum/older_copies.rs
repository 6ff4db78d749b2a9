//! The counters reveal a voter that starts from an older copy, and accuse no other voter.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use millrace_host::disk::RealDisk;
use millrace_model::Timestamp;
use millrace_quorum::Survivor;

use crate::cluster::{COUNTERS, Cluster, logged, passed_in_own_process, trace, until};
use crate::wrong_voter::{Files, files, folder, put_back, wait_repaired};

/// Its counters rise quickly, and its voters wait only briefly for a silent one.
fn started(voters: usize, all: usize) -> Cluster {
    trace();
    let mut cluster = Cluster::new(voters, all);
    cluster.timing.counter_interval = Duration::from_millis(20);
    cluster.timing.start_wait = Duration::from_millis(100);
    cluster.start_all();
    expect_progress(&cluster, "early");
    cluster
}

fn expect_progress(cluster: &Cluster, name: &str) {
    cluster.confirm(name, "1");
    cluster.wait_for_setting(name, "1");
}

/// Waits until each running voter has stored a higher counter of each other one.
fn let_counters_spread(cluster: &Cluster) {
    for node in cluster.running().chain(cluster.running()) {
        let mut seen = BTreeSet::new();
        until("rounds of the counters", || {
            seen.extend(fs::read(folder(cluster, node.id).join(COUNTERS)).ok());
            (seen.len() > 3).then_some(())
        });
    }
}

fn aged_copy(cluster: &Cluster, id: i32) -> Files {
    let copy = files(&folder(cluster, id));
    let_counters_spread(cluster);
    copy
}

/// Only voter 2 has the setting "late". Voter 1 is an older copy, and runs with voter 3.
fn older_copy_without_the_newest_voter() -> Cluster {
    let mut cluster = started(3, 3);
    let old = aged_copy(&cluster, 1);
    cluster.kill(3);
    expect_progress(&cluster, "late");
    cluster.kill(1);
    cluster.kill(2);
    put_back(&folder(&cluster, 1), &old);
    cluster.start(1).unwrap();
    cluster.start(3).unwrap();
    cluster
}

/// All voters are killed, and all but `absent` must go on.
fn expect_return_without(cluster: &mut Cluster, absent: i32) {
    let_counters_spread(cluster);
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).filter(|id| *id != absent).for_each(|id| cluster.start(id).unwrap());
    expect_progress(cluster, &format!("without-{absent}"));
    cluster.start(absent).unwrap();
    expect_progress(cluster, &format!("with-{absent}"));
}

#[test]
fn an_older_copy_waits_for_the_silent_voter_and_is_not_accused_after_it_has_caught_up() {
    if passed_in_own_process() {
        return;
    }
    let mut cluster = older_copy_without_the_newest_voter();
    // A restart does not end the wait.
    std::thread::sleep(10 * cluster.timing.counter_interval);
    cluster.kill(1);
    cluster.start(1).unwrap();
    until("the voter to say whom it waits for", || {
        assert!(cluster.running().all(|node| !node.quorum.is_active()));
        logged(&["from an older copy", "until controllers [2] respond"]).pop()
    });
    cluster.start(2).unwrap();
    cluster.wait_for_setting("late", "1");
    expect_return_without(&mut cluster, 2);
}

#[test]
fn a_new_disk_in_the_silent_voter_ends_the_wait() {
    let mut cluster = older_copy_without_the_newest_voter();
    cluster.wipe(2);
    cluster.start(2).unwrap();
    expect_progress(&cluster, "after");
}

#[test]
fn a_recovery_ends_the_wait() {
    let mut cluster = older_copy_without_the_newest_voter();
    cluster.kill(1);
    cluster.kill(3);
    let survivor = Survivor::read(&RealDisk, &cluster.folder(3)).unwrap();
    survivor.recover(&RealDisk, Timestamp(1)).unwrap();
    cluster.start(3).unwrap();
    expect_progress(&cluster, "alone");
    cluster.start(1).unwrap();
    expect_progress(&cluster, "after");
    wait_repaired(&cluster, 1);
}

#[test]
fn any_two_voters_go_on_after_all_were_killed() {
    let mut cluster = started(3, 3);
    (1..=3).for_each(|absent| expect_return_without(&mut cluster, absent));
}

#[test]
fn copies_of_different_ages_elect_the_newest() {
    let mut cluster = started(3, 3);
    let copies = [1, 2, 3].map(|id| {
        expect_progress(&cluster, &format!("before-copy-{id}"));
        let_counters_spread(&cluster);
        cluster.kill(id);
        let copy = files(&folder(&cluster, id));
        cluster.start(id).unwrap();
        copy
    });
    (1..=3).for_each(|id| cluster.kill(id));
    (1..).zip(&copies).for_each(|(id, copy)| put_back(&folder(&cluster, id), copy));
    cluster.start_all();
    cluster.wait_for_setting("before-copy-3", "1");
    expect_progress(&cluster, "after");
}

#[test]
fn an_older_copy_among_five_voters_rejoins_while_one_is_silent() {
    let mut cluster = started(5, 5);
    let old = aged_copy(&cluster, 1);
    cluster.kill(5);
    cluster.kill(1);
    put_back(&folder(&cluster, 1), &old);
    cluster.start(1).unwrap();
    expect_progress(&cluster, "after");
}

#[test]
fn an_only_voter_and_a_broker_keep_no_counters() {
    let cluster = started(1, 2);
    std::thread::sleep(10 * cluster.timing.counter_interval);
    assert!((1..=2).all(|id| !folder(&cluster, id).join(COUNTERS).exists()));
}
