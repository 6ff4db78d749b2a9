//! A drain is refused, interrupted, continued without its command and its controller, and taken back under load. Then a dead broker is
//! drained, and comes back with an empty disk. (R13, R20)

use std::time::Duration;

use millrace_testkit::admin::NewTopic;
use millrace_testkit::process::Signal;
use millrace_testkit::{Cluster, NodeId, Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};
use serde_json::{Value, json};

use crate::cluster_balances_itself::wait_for_job;

const MINUTE: Duration = Duration::from_secs(60);

/// At this rate no move ends.
const ENDLESS: &str = "broker drain 4 --yes --throttle 1";

/// A throttle of the operator, which has to outlast the drain.
const OWN_RATE: &str = "leader.replication.throttled.rate=900000000";

#[test]
fn broker_drained() {
    // The rebalance must not depend on how full the disk of this machine is.
    let options =
        Options::three().nodes(5).controllers(3).with("millrace.balancer.disk.percent", "100");
    let mut cluster = Cluster::format(&options);
    for (id, rack) in (1..).zip(["a", "b", "a", "c", "c"]) {
        cluster.node_mut(id).set_property("broker.rack", rack);
    }
    cluster.start_all();
    // The readers would have it placed by chance.
    succeed(&cluster, "topics --create --topic __consumer_offsets --replica-assignment 3");
    let mut workload = Workload::default().on(&[1, 2, 4]);
    workload.pace.per_second = 300;
    let mut run = Run::on("broker drained", cluster, &workload);
    let cluster = &mut run.cluster;
    let first = workload.assignment(&[]);
    succeed(cluster, &format!("configs --broker 1 --alter --add-config {OWN_RATE}"));
    fail(cluster, "broker drain 9 --yes", "no broker 9");
    fail(cluster, "broker drain 3 4 5 --yes", "too few brokers");
    fail(cluster, "broker drain 4", "Nothing was moved");
    fail(cluster, "rebalance --undo --yes", "no rollback plan");

    interrupted(cluster);
    wait_at_rest(cluster, |replicas| replicas == first);
    let mut drain = cluster.start_tool(ENDLESS);
    drain.wait_output("Moved 0 of 6 partitions", MINUTE);
    drain.signal(Signal::HUP);
    drain.wait(MINUTE).expect("the command ends with its terminal");
    let controller = cluster.controller();
    cluster.kill(controller);
    cluster.restart(controller);
    assert_eq!(wait_for_job(cluster, "drain of broker 4", "running")["throttle"], 1);
    succeed(cluster, "broker drain 4 --yes --batch 2 --throttle 1G --stop-timeout 0");
    // Broker 3 is as empty as broker 5, but in the rack of broker 1.
    wait_at_rest(cluster, |all| {
        all.iter().all(|replicas| replicas.contains(&5) && replicas.len() == 3)
    });
    cluster.wait_in_sync(TOPIC, MINUTE);
    succeed(cluster, "broker drain 4 --undo --yes");
    wait_at_rest(cluster, |replicas| replicas == first);

    dead_and_replaced(cluster);
    run.finish().expect_sound();
}

fn interrupted(cluster: &Cluster) {
    let mut drain = cluster.start_tool(ENDLESS);
    drain.wait_output("Moved 0 of 6 partitions", MINUTE);
    assert_eq!(throttles(cluster), [OWN_RATE], "a job edits no setting");
    fail(cluster, ENDLESS, "Another command is using");
    fail(cluster, "rebalance --yes", "The drain of broker 4 is running");
    fail(cluster, "cluster unregister --id 4", "still has 6 replica(s)");
    fail(cluster, "topics --create --topic new --replica-assignment 4", "cordoned");
    let topic = NewTopic {
        name: "new",
        assignment: Vec::new(),
        partitions: 8,
        replication: 2,
        configs: Vec::new(),
    };
    cluster.admin().create_topic(&topic).expect("a topic");
    cluster.wait_partitions("new", "no replica on broker 4", MINUTE, |partitions| {
        partitions.len() == 8 && partitions.iter().all(|partition| !partition.replicas.contains(&4))
    });
    assert!(cluster.admin().reassign("new", &[(0, Some(vec![1, 4]))]).is_err());
    drain.signal(Signal::INT);
    assert_eq!(
        drain.wait(MINUTE).and_then(|status| status.code()),
        Some(130),
        "{}",
        drain.output()
    );
}

fn dead_and_replaced(cluster: &mut Cluster) {
    cluster.kill(4);
    wait::until("broker 4 to be fenced", MINUTE, || {
        match cluster.tool_output("rebalance --dry-run") {
            Err(said) if said.contains("Broker 4 is down") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let printed = documents(cluster, "broker drain 4 --yes --throttle 1G");
    assert_eq!(printed[0]["brokers"][3]["before"]["replicas"], 6);
    assert_eq!(printed[1], json!({"changed": 6, "unregistered": [4]}));
    fail(cluster, "broker drain 4 --undo --yes", "start it first");

    cluster.restart_wiped(4);
    cluster.wait_known();
    let plan = &documents(cluster, "rebalance --yes")[0];
    let next = &documents(cluster, "rebalance --dry-run")[0];
    for place in 0..5 {
        let held = &next["brokers"][place]["before"]["replicas"];
        assert_eq!(*held, plan["brokers"][place]["after"]["replicas"]);
        assert!(held.as_u64() >= Some(3), "{next}");
    }
    succeed(cluster, "rebalance --undo --yes");
    wait_at_rest(cluster, |all| all.iter().all(|replicas| !replicas.contains(&4)));
}

/// Waits until all brokers show these replicas, and wants only the operator's throttle.
fn wait_at_rest(cluster: &Cluster, is_right: impl Fn(Vec<Vec<NodeId>>) -> bool) {
    cluster.wait_partitions(TOPIC, "the replicas", MINUTE, |partitions| {
        is_right(partitions.iter().map(|partition| partition.replicas.clone()).collect())
    });
    wait::until("the throttle to be gone", MINUTE, || match throttles(cluster) {
        left if left == [OWN_RATE] => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

fn throttles(cluster: &Cluster) -> Vec<String> {
    let describe = |kind| succeed(cluster, &format!("configs --describe --entity-type {kind}"));
    let all = ["brokers", "topics"].map(describe).concat();
    let settings = all.lines().filter_map(|line| line.split_whitespace().next());
    settings.filter(|setting| setting.contains("throttled")).map(str::to_owned).collect()
}

fn documents(cluster: &Cluster, line: &str) -> Vec<Value> {
    let printed = succeed(cluster, &format!("{line} -o json"));
    printed.lines().map(|line| serde_json::from_str(line).expect("only JSON")).collect()
}

fn succeed(cluster: &Cluster, line: &str) -> String {
    cluster.tool_output(line).unwrap_or_else(|said| panic!("{line}: {said}"))
}

fn fail(cluster: &Cluster, line: &str, expected: &str) {
    let said = cluster.tool_output(line).expect_err(line);
    assert!(said.contains(expected), "{line}: {said}");
}

#[test]
fn a_drain_that_needs_two_runs_is_undone_as_a_whole_with_its_former_cordon() {
    let folder = tempfile::tempdir().unwrap();
    let failing = folder.path().join("failing");
    let mut options = Options::three().controllers(1);
    options.more_data = [(3, vec![failing.clone()])].into();
    let mut cluster = Cluster::start(&options);
    let cordon = format!("cordoned.log.dirs={}", failing.display());
    succeed(&cluster, &format!("configs --alter --broker 3 --add-config {cordon}"));
    succeed(&cluster, "topics --create --topic alone --replica-assignment 3");
    succeed(&cluster, "topics --create --topic pair --replica-assignment 1:3,3:2");
    cluster.wait_in_sync("pair", MINUTE);
    cluster.wait_in_sync("alone", MINUTE);
    succeed(&cluster, "broker drain 3 --yes --stop-timeout 0");
    succeed(&cluster, "broker drain 3 --yes --undo");
    wait::until("the former cordon", MINUTE, || {
        let settings = succeed(&cluster, "configs --describe --broker 3");
        if settings.contains(&cordon) { Ok(()) } else { Err(settings) }
    });

    cluster.stop(3);
    fail(&cluster, "broker drain 3 --yes", "alone-0 has no leader to copy from");
    cluster.restart(3);
    cluster.wait_in_sync("alone", MINUTE);
    succeed(&cluster, "broker drain 3 --yes --stop-timeout 0");
    assert_eq!(documents(&cluster, "broker drain 3 --yes --undo")[1]["changed"], 3);
}
