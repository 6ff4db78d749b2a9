//! Leaders change on purpose under producers without idempotence, and no record is written twice.

use std::time::Duration;

use millrace_testkit::history::Violation;
use millrace_testkit::{Cluster, NodeId, Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn elections_moves_and_a_stop_double_no_record() {
    // Each record is a request of its own, so that some always wait. No request times out.
    let workload = Workload::default()
        .with_producer("enable.idempotence", "false")
        .with_producer("linger.ms", "0")
        .with_producer("socket.timeout.ms", "60000");
    // On a busy machine, a short session could expire, and that is no planned change.
    let mut run = Run::start("planned changes", &Options::three().default_times(), &workload);
    let partitions: Vec<i32> = (0..workload.partitions).collect();
    // A follower leaves and returns; the leader leaves and returns.
    for replicas in [&[1, 2, 3][..], &[1, 2], &[1, 2, 3], &[2, 3], &[1, 2, 3]] {
        lead_with(&run.cluster, &partitions, replicas);
        run.wait_progress(MINUTE);
    }
    run.strike(1, Cluster::stop);
    run.wait_progress(MINUTE);
    run.cluster.restart(1);

    let mut outcome = run.finish();
    // As on Kafka, a retry may come after a later record.
    outcome.violations.retain(|violation| !matches!(violation, Violation::Reordered { .. }));
    outcome.expect_sound();
}

/// Moves the partitions to these replicas, and has the first of them lead.
fn lead_with(cluster: &Cluster, partitions: &[i32], replicas: &[NodeId]) {
    let moves: Vec<_> = partitions.iter().map(|index| (*index, Some(replicas.to_vec()))).collect();
    wait::until("the moves to begin", MINUTE, || cluster.admin().reassign(TOPIC, &moves));
    wait::until("the first replica to lead", MINUTE, || {
        cluster.admin().elect_preferred(TOPIC, partitions)?;
        let states = cluster.admin().partitions(TOPIC)?;
        let is_done = states.iter().all(|partition| {
            partition.leader == Some(replicas[0])
                && partition.replicas == replicas
                && partition.isr.len() == replicas.len()
        });
        if is_done { Ok(()) } else { Err(format!("{states:?}")) }
    });
}
