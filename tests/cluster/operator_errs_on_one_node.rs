//! An operator's mistake on one node, in its properties or in a partition's folder, costs no record.

use std::fs;
use std::time::Duration;

use millrace_testkit::admin::{Admin, NewTopic};
use millrace_testkit::{Cluster, Options, replicas, wait};
use millrace_tests::load::send_one;

const MINUTE: Duration = Duration::from_secs(60);
const EARLIEST: i64 = -2;

fn options() -> Options {
    Options::three()
        .with("min.insync.replicas", "2")
        .with("log.roll.ms", "1")
        .with("log.initial.task.delay.ms", "0")
        .with("log.retention.check.interval.ms", "50")
}

/// Creates a topic that broker 3 leads.
fn create(cluster: &Cluster, name: &str, configs: Vec<(&str, &str)>) {
    let assignment = vec![vec![3, 1, 2]];
    let topic = NewTopic { name, assignment, partitions: -1, replication: -1, configs };
    cluster.admin().create_topic(&topic).expect("the topic is new");
    cluster.wait_in_sync(name, MINUTE);
}

/// Creates such a topic with three records in three segments.
fn fill(cluster: &Cluster, name: &str, configs: Vec<(&str, &str)>) {
    create(cluster, name, configs);
    for _ in 0..3 {
        send_one(&cluster.bootstrap(), name, 0, b"record", "all").expect("all replicas run");
    }
}

fn log_start(cluster: &Cluster, topic: &str) -> Option<i64> {
    let port = cluster.node(cluster.leader_of(topic, 0)).client_port();
    Admin::list_offset(port, topic, 0, EARLIEST).ok().map(|listed| listed.offset)
}

fn wait_for_log_start(cluster: &Cluster, topic: &str, expected: i64) {
    wait::until("the log start", MINUTE, || match log_start(cluster, topic) {
        Some(start) if start == expected => Ok(()),
        other => Err(format!("{topic} begins at {other:?}, not at {expected}")),
    });
}

#[test]
fn a_short_retention_holds_once_a_second_broker_has_it() {
    if !options().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::format(&options());
    cluster.node_mut(3).set_property("log.retention.ms", "1");
    cluster.start_all();
    fill(&cluster, "kept", Vec::new());
    fill(&cluster, "brief", vec![("retention.ms", "1")]);
    wait_for_log_start(&cluster, "brief", 3);
    wait_for_log_start(&cluster, "kept", 0);
    assert!(cluster.node(3).output().contains("log.retention.ms=1, which deletes more"));

    cluster.stop(2);
    cluster.node_mut(2).set_property("log.retention.ms", "1");
    cluster.restart(2);
    wait_for_log_start(&cluster, "kept", 3);
}

#[test]
fn a_leader_takes_no_record_that_the_others_would_compact_away() {
    if !options().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::format(&options().with("log.cleanup.policy", "compact"));
    cluster.node_mut(3).set_property("log.cleanup.policy", "delete");
    cluster.start_all();
    create(&cluster, "keyed", Vec::new());
    let input = cluster.folder().join("records");
    fs::write(&input, "only a value\n").expect("the folder exists");
    let mut produce = cluster.tool("produce keyed");
    let output =
        produce.stdin(fs::File::open(input).expect("it exists")).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("without key"), "{said}");
}

#[test]
fn a_gap_that_was_accepted_by_mistake_is_filled_from_another_replica() {
    if !options().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options());
    fill(&cluster, "whole", Vec::new());
    cluster.stop(3);
    let folder = cluster.node(3).partition("whole-0");
    fs::remove_file(folder.join(format!("{:020}.log", 1))).expect("the segment exists");
    fs::write(folder.join(format!("{:020}.gap", 1)), "").expect("the folder exists");
    cluster.restart(3);
    cluster.wait_in_sync("whole", MINUTE);
    wait::until("identical replicas", MINUTE, || {
        replicas::differences(&cluster, "whole").pop().map_or(Ok(()), Err)
    });
}
