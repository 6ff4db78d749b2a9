//! A topic of many partitions is created, loses a leader, moves and is deleted: no log has a line for
//! each partition. The logs are JSON, and their levels change while the nodes run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, NodeId, Options, wait};
use serde_json::Value;

const MINUTE: Duration = Duration::from_secs(60);
const TOPIC: &str = "wide";
const PARTITIONS: i32 = 200;

#[test]
fn events_are_logged_once() {
    let began = Instant::now();
    let mut cluster = Cluster::start(&Options::three().with("millrace.log.format", "json"));
    let assignment = vec![vec![3, 2]; PARTITIONS as usize];
    let topic = NewTopic {
        name: TOPIC,
        assignment,
        partitions: PARTITIONS,
        replication: 2,
        configs: Vec::new(),
    };
    cluster.admin().create_topic(&topic).expect("a topic");
    wait_line(&cluster, 3, |line| line["added"] == PARTITIONS && line["topics"] == TOPIC);
    let write = "producer-perf-test --topic wide --num-records 1000 --record-size 100 \
                 --throughput -1 --producer-props batch.size=100";
    cluster.tool_output(write).expect("records");

    let mut logs = vec![lines(&cluster, 3)];
    cluster.kill(3);
    wait_line(&cluster, 2, |line| line["began_leading"] == PARTITIONS);
    let moves = Vec::from_iter((0..PARTITIONS).map(|index| (index, Some(vec![1, 2]))));
    wait::until("the moves to begin", MINUTE, || cluster.admin().reassign(TOPIC, &moves));
    cluster.wait_in_sync(TOPIC, MINUTE);
    // The logs that it finds belong to other brokers now.
    cluster.restart(3);
    wait_line(&cluster, 3, |line| line["level"] == "WARN" && line["more_partitions"].is_u64());
    cluster.admin().delete_topic(TOPIC).expect("a deletion");
    wait_line(&cluster, 2, |line| line["removed"] == PARTITIONS);

    logs.extend(cluster.ids().into_iter().map(|id| lines(&cluster, id)));
    for log in logs {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for line in &log {
            assert_ne!(line["level"], "DEBUG");
            *counts.entry(line["message"].as_str().unwrap_or_default()).or_default() += 1;
        }
        // A change that takes its time has a line each second.
        assert!(
            counts.values().all(|count| *count < 10 + began.elapsed().as_secs()),
            "{counts:#?}"
        );
        assert!(counts.len() < 40, "{counts:#?}");
    }
    levels_change(&mut cluster);
}

fn levels_change(cluster: &mut Cluster) {
    let alter = "configs --broker-logger 1 --alter --add-config root=ERROR,millrace_rpc=DEBUG";
    cluster.tool_output(alter).expect("new levels");
    cluster.kill(2);
    cluster.kill(3);
    wait_line(cluster, 1, |line| line["level"] == "DEBUG");
    // This needs no controller. The line about the first change is below the root's level.
    let alter = "configs --broker-logger 1 --alter --add-config root=WARN";
    cluster.tool_output(alter).expect("a new level");
    cluster.tool_output(alter).expect("the same level");
    assert_eq!(cluster.node(1).output().matches("log level of root to WARN").count(), 1);
    for line in lines(cluster, 1).iter().filter(|line| line["level"] == "DEBUG") {
        assert!(
            line["target"].as_str().is_some_and(|target| target.starts_with("millrace_rpc")),
            "{line}"
        );
    }
}

fn wait_line(cluster: &Cluster, id: NodeId, is_wanted: impl Fn(&Value) -> bool) {
    wait::until("a line in the log", MINUTE, || {
        lines(cluster, id)
            .iter()
            .any(&is_wanted)
            .then_some(())
            .ok_or_else(|| cluster.node(id).output())
    });
}

fn lines(cluster: &Cluster, id: NodeId) -> Vec<Value> {
    let log = cluster.node(id).output();
    let whole = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    whole.map(|line| serde_json::from_str(line).expect(line)).collect()
}
