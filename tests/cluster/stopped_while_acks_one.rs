//! Each broker in turn is stopped with SIGTERM under acks=1, and no acknowledged record is lost.

use std::time::Duration;

use millrace_testkit::{Cluster, Options};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn stopped_while_acks_one() {
    // With many partitions the former leader needs some milliseconds to learn of its successor.
    let workload = Workload { partitions: 200, ..Workload::default() }
        .with_producer("enable.idempotence", "false")
        .with_producer("linger.ms", "0")
        .with_producer("acks", "1");
    // On a busy machine, a short session could expire, which may lose records with acks=1.
    let mut run = Run::start("stopped, acks=1", &Options::three().default_times(), &workload);
    for id in run.cluster.ids() {
        run.strike(id, Cluster::stop);
        run.wait_progress(MINUTE);
        run.cluster.restart(id);
        run.cluster.wait_in_sync(TOPIC, MINUTE);
    }
    run.finish().not_idempotent().expect_sound();
}
