//! The run of `millrace bench scale` with 20,000 topics, and the commands beside it. It asserts counts
//! and memory, not times. `tests/run figures scale` measures the same run at any size.

use std::fs;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use millrace_testkit::resources::anonymous_bytes;
use millrace_testkit::{Cluster, Options};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(120);
const TOPICS: u64 = 20_000;
const WINDOW: u64 = 1_000;

/// The bench writes the window twice, moves it by a tenth between, and writes 200 more in a failover.
const WRITTEN_TOPICS: u64 = WINDOW + WINDOW / 10 + 200;

/// The memory of a broker: at rest, for each partition, and for each replica in use.
const BASE_BYTES: u64 = 100 << 20;
const PARTITION_BYTES: u64 = 1 << 10;
const AWAKE_BYTES: u64 = 4 << 10;

#[test]
fn topic_for_each_device() {
    let mut cluster = Cluster::start(&Options::three().default_times());
    let created = results(&run(&cluster, &bench("create,in-sync")));
    assert_eq!([&created[0]["topics"], &created[1]["topics"]], [TOPICS; 2]);
    let mut excesses = over_budget(&cluster, "after the creation", 0);
    commands_see_all_topics(&cluster);
    excesses.extend(over_budget(&cluster, "after the commands", 0));

    let mut writing = cluster.start_tool(&bench("write,failover,in-sync,read"));
    writing.wait_output("\"probe\"", LIMIT);
    let controller = cluster.controller();
    cluster.kill(controller);
    writing.wait_output("\"failover\"", LIMIT);
    cluster.restart(controller);
    let status = writing.wait(LIMIT);
    assert!(status.is_some_and(|status| status.success()), "{}", writing.output());
    let [write, _, failover, in_sync, read] = &results(&writing.output())[..] else {
        panic!("five results: {}", writing.output());
    };
    assert_eq!([&failover["topics"], &in_sync["topics"]], [TOPICS; 2]);
    assert_eq!(write["records"], 2 * WINDOW);
    assert!(read["records"].as_u64() >= Some(2 * WINDOW + 300), "{read}");
    excesses.extend(over_budget(&cluster, "after the failover", WRITTEN_TOPICS));

    run(&cluster, "topics --delete --topic device-000.*");
    assert_eq!(results(&run(&cluster, &bench("delete")))[0]["topics"], TOPICS - 10_000);
    assert!(excesses.is_empty(), "{excesses:#?}");
}

fn bench(steps: &str) -> String {
    let records = 2 * WINDOW;
    format!(
        "bench scale --topics {TOPICS} --prefix device- --replication-factor 3 --window {WINDOW} \
         --records {records} --throughput -1 --steps {steps} --output json"
    )
}

fn run(cluster: &Cluster, line: &str) -> String {
    cluster.tool_output(line).unwrap_or_else(|printed| panic!("millrace {line}: {printed}"))
}

fn results(printed: &str) -> Vec<Value> {
    printed.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// None of these reads a record, so none may give a replica a directory.
fn commands_see_all_topics(cluster: &Cluster) {
    let all = cluster.admin().ask(&MetadataRequest::default().with_topics(None), 12);
    assert_eq!(all.expect("an answer in pieces").topics.len() as u64, TOPICS);
    for (line, text, count) in [
        ("topics --list", "device-", TOPICS),
        ("topics --list --topic device-00123.*", "device-", 100),
        ("topics --describe", "\tPartition: 0", TOPICS),
        ("get-offsets", ":0:0\n", TOPICS),
        ("log-dirs --describe --broker-list 1", "device-", TOPICS),
        ("log-dirs --describe --topic-list device-0012345", "device-", 3),
    ] {
        assert_eq!(run(cluster, line).matches(text).count() as u64, count, "{line}");
    }
    // Doctor may warn of the test machine's disk.
    let verdict = cluster.tool_output("doctor").unwrap_or_else(|printed| printed);
    assert!(verdict.contains(&format!("{TOPICS} partitions")), "{verdict}");
    run(cluster, "rebalance --dry-run");
}

/// What the brokers use beyond their budgets, if `written` topics have records.
fn over_budget(cluster: &Cluster, when: &str, written: u64) -> Vec<String> {
    let mut excesses = Vec::new();
    for id in cluster.ids() {
        let node = cluster.node(id);
        let bytes = anonymous_bytes(node.pid());
        if bytes > BASE_BYTES + TOPICS * PARTITION_BYTES + written * AWAKE_BYTES {
            excesses.push(format!("{when}, broker {id} has {} MiB", bytes >> 20));
        }
        let entries = fs::read_dir(node.data()).expect("a log directory").flatten();
        let logs =
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("device-"));
        let count = logs.count() as u64;
        if count > written {
            excesses.push(format!("{when}, broker {id} has directories of {count} replicas"));
        }
    }
    excesses
}
