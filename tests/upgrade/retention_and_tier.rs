//! Retention and uploads go on in a mixed cluster, whichever version leads the partition and the quorum.

use std::fs::{self, File};
use std::time::Duration;

use millrace_protocol::hash::partition_for_key;
use millrace_testkit::{Cluster, Options, System, wait};

use crate::versions::old_version;

const MINUTE: Duration = Duration::from_secs(60);
/// One partition for each broker to lead.
const ASSIGNMENT: &str = "--replica-assignment 1:2:3,2:3:1,3:1:2";

/// Writes a record to each partition, and waits until the logs of both topics begin behind the `count`th.
fn write_and_expire(cluster: &Cluster, count: u32) {
    cluster.wait_in_sync("aged", MINUTE);
    cluster.wait_in_sync("tiered", MINUTE);
    cluster
        .tool_output("leader-election --election-type preferred --all-topic-partitions")
        .expect("an election");
    let input = cluster.folder().join("input");
    let key_of = |partition| {
        let mut keys = (0..).map(|number: u32| number.to_string());
        keys.find(|key| partition_for_key(key.as_bytes(), 3) == partition).expect("a key")
    };
    let lines = (0..3).map(|partition| format!("{}\trecord\n", key_of(partition)));
    fs::write(&input, String::from_iter(lines)).expect("the input is written");
    for (topic, time) in [("aged", "earliest"), ("tiered", "earliest-local")] {
        let mut produce = cluster.tool(&format!("produce {topic} --property parse.key=true"));
        let ended = produce
            .stdin(File::open(&input).expect("the input opens"))
            .output()
            .expect("the command runs");
        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
        let expected = String::from_iter((0..3).map(|index| format!("{topic}:{index}:{count}\n")));
        wait::until("the records to leave the disks", MINUTE, || {
            let starts =
                cluster.tool_output(&format!("get-offsets --topic {topic} --time {time}"))?;
            if starts == expected { Ok(()) } else { Err(starts) }
        });
    }
    let read = format!("consume tiered --from-beginning --max-messages {}", 3 * count);
    assert_eq!(
        cluster.tool_output(&read).expect("the records").lines().count(),
        3 * count as usize
    );
}

#[test]
fn retention_and_uploads_go_on_in_a_mixed_cluster() {
    let store = tempfile::tempdir().unwrap();
    let mut options = Options::three()
        .with("remote.log.storage.system.enable", "true")
        .with("millrace.remote.url", &format!("file://{}", store.path().display()))
        .with("remote.log.manager.task.interval.ms", "100")
        .with("log.initial.task.delay.ms", "0")
        .with("log.retention.check.interval.ms", "100");
    let old = old_version();
    options.system = old.clone();
    let mut cluster = Cluster::start(&options);
    let tier = "--config remote.storage.enable=true --config local.retention.ms=1";
    cluster
        .tool_output(&format!("topics create aged {ASSIGNMENT} --config retention.ms=1"))
        .unwrap();
    cluster.tool_output(&format!("topics create tiered {ASSIGNMENT} {tier}")).unwrap();
    write_and_expire(&cluster, 1);
    let new = System::from_environment();
    // Restarts of the older brokers move the controller, so that both versions have that role in each mix.
    let steps = [(1, &new), (2, &old), (3, &old), (2, &new), (3, &old), (3, &new), (1, &old)];
    for ((id, system), count) in steps.into_iter().zip(2..) {
        cluster.stop(id);
        cluster.node_mut(id).set_system(system.clone());
        cluster.restart(id);
        write_and_expire(&cluster, count);
    }
}
