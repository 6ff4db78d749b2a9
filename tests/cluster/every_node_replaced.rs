//! Under load, the three controllers are replaced one by one by new nodes. Each old node is drained as
//! a broker, stopped and unregistered. Then one more broker joins and gets its share. (R21)

use std::time::Duration;

use millrace_testkit::{Cluster, NodeId, Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn every_node_replaced() {
    // The rebalance must not depend on how full the disk of this machine is.
    let options = Options::three()
        .nodes(7)
        .controllers(6)
        .spare(4)
        .with("offsets.topic.num.partitions", "2")
        .with("millrace.balancer.disk.percent", "100");
    let mut run = Run::start("every node replaced", &options, &Workload::default().on(&[1, 2, 3]));
    run.cluster.wait_in_sync("__consumer_offsets", MINUTE);
    // The gap counts on all partitions, from here to the end.
    run.strike_all(|cluster| eventually(cluster, "features upgrade --feature kraft.version=1"));
    let mut old = vec![1, 2, 3];
    for new in 4..=6 {
        // The active controller goes whenever it is an old one.
        let active = run.cluster.controller();
        let leaving = old.remove(old.iter().position(|id| *id == active).unwrap_or(0));
        replace(&mut run.cluster, leaving, new);
        run.wait_progress(MINUTE);
    }
    run.cluster.join(7);
    run.cluster.tool_output("rebalance --yes --throttle 20M").expect("a rebalance");
    wait::until("even brokers", MINUTE, || {
        let admin = run.cluster.admin();
        let all = [admin.partitions(TOPIC)?, admin.partitions("__consumer_offsets")?].concat();
        let is_even = (4..=7).all(|id| {
            let held = all.iter().filter(|partition| partition.replicas.contains(&id)).count();
            (held, all.iter().filter(|partition| partition.replicas[0] == id).count()) == (6, 2)
        });
        if is_even { Ok(()) } else { Err(format!("{all:?}")) }
    });
    let quorum = wait::until("a quorum", MINUTE, || run.cluster.admin().quorum());
    assert_eq!(Vec::from_iter(quorum.voters.iter().map(|voter| voter.node)), [4, 5, 6]);
    let listed = run.cluster.tool_output("cluster list-endpoints --include-fenced-brokers");
    assert_eq!(listed.expect("a list").matches("broker").count(), 4);
    run.finish().expect_sound().expect_gap_below(Duration::from_secs(1));
}

fn replace(cluster: &mut Cluster, old: NodeId, new: NodeId) {
    cluster.join(new);
    eventually(cluster, &format!("quorum add-controller --controller-id {new}"));
    eventually(cluster, &format!("quorum remove-controller --controller-id {old}"));
    let mut drain = cluster.start_tool(&format!("broker drain {old} --yes --throttle 20M"));
    drain.wait_output("stop it now", MINUTE);
    cluster.stop(old);
    drain.wait_output("is no longer registered", MINUTE);
    assert!(drain.wait(MINUTE).is_some_and(|status| status.success()), "{}", drain.output());
}

/// Controllers register and catch up a moment after their start.
fn eventually(cluster: &Cluster, line: &str) {
    wait::until(line, MINUTE, || cluster.tool_output(line));
}
