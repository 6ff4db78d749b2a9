//! The run of `millrace bench scale` with thousands of topics, and the commands beside it. It asserts counts
//! and memory, not times. `tests/run figures scale` measures the same run at any size.

use std::fs;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use millrace_testkit::resources::anonymous_bytes;
use millrace_testkit::{Cluster, Options, cases, wait};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(120);
const WINDOW: u64 = 500;

/// The bench writes the window twice, moves it by a tenth between, and writes 200 more in a failover.
const WRITTEN_TOPICS: u64 = WINDOW + WINDOW / 10 + 200;

/// What a broker may add to its memory at the start: for any work, for each partition, and for each
/// replica in use.
const WORK_BYTES: u64 = 32 << 20;
const PARTITION_BYTES: u64 = 1 << 10;
const AWAKE_BYTES: u64 = 4 << 10;

/// `MILLRACE_TEST_SCALE` raises their number, for an optimized build.
fn topic_count() -> u64 {
    cases::count(2_500).min(20_000).into()
}

#[test]
fn topic_for_each_device() {
    let topics = topic_count();
    let mut cluster = Cluster::start(&Options::three().default_times());
    let memory = |id| anonymous_bytes(cluster.node(id).pid());
    let empty_bytes = cluster.ids().into_iter().map(memory).max().expect("three brokers");
    let created = results(&run(&cluster, &bench("create,in-sync")));
    assert_eq!([&created[0]["topics"], &created[1]["topics"]], [topics; 2]);
    // The bench has asked one broker, and the commands may ask any.
    cluster.wait_in_sync(&format!("device-{:07}", topics - 1), LIMIT);
    within_budget(&cluster, "after the creation", empty_bytes, 0);
    commands_see_all_topics(&cluster);
    within_budget(&cluster, "after the commands", empty_bytes, 0);

    // One consumer follows all topics through the failover.
    let records = 2 * WINDOW + 300;
    let consume = format!(
        "consume --include device-.* --from-beginning --max-messages {records} \
         --formatter-property print.value=false --formatter-property print.offset=true"
    );
    let mut reading = cluster.start_tool(&consume);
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
    assert_eq!([&failover["topics"], &in_sync["topics"]], [topics; 2]);
    assert_eq!(write["records"], 2 * WINDOW);
    assert!(read["records"].as_u64() >= Some(records), "{read}");
    assert!(reading.wait(LIMIT).is_some_and(|status| status.success()), "{}", reading.output());
    assert_eq!(reading.output().matches("Offset:").count() as u64, records);
    within_budget(&cluster, "after the failover", empty_bytes, WRITTEN_TOPICS);

    let in_group = run(&cluster, &format!("{consume} --group devices"));
    assert_eq!(in_group.matches("Offset:").count() as u64, records);

    run(&cluster, "topics --delete --topic device-0000.*");
    assert_eq!(results(&run(&cluster, &bench("delete")))[0]["topics"], topics - 1_000);
}

fn bench(steps: &str) -> String {
    let topics = topic_count();
    let records = 2 * WINDOW;
    format!(
        "bench scale --topics {topics} --prefix device- --replication-factor 3 --window {WINDOW} \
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
    let topics = topic_count();
    let all = cluster.admin().ask(&MetadataRequest::default().with_topics(None), 12);
    assert_eq!(all.expect("an answer in pieces").topics.len() as u64, topics);
    for (line, text, count) in [
        ("topics --list", "device-", topics),
        ("topics --list --topic device-00023.*", "device-", 100),
        ("topics --describe", "\tPartition: 0", topics),
        ("get-offsets", ":0:0\n", topics),
        ("log-dirs --describe --broker-list 1", "device-", topics),
        ("log-dirs --describe --topic-list device-0002345", "device-", 3),
    ] {
        assert_eq!(run(cluster, line).matches(text).count() as u64, count, "{line}");
    }
    // Doctor may warn of the test machine's disk.
    let verdict = cluster.tool_output("doctor").unwrap_or_else(|printed| printed);
    assert!(verdict.contains(&format!("{topics} partitions")), "{verdict}");
    run(cluster, "rebalance --dry-run");
}

/// Checks the memory and the directories of the brokers, if `written` topics have records.
fn within_budget(cluster: &Cluster, when: &str, empty_bytes: u64, written: u64) {
    let topics = topic_count();
    let budget = empty_bytes + WORK_BYTES + topics * PARTITION_BYTES + written * AWAKE_BYTES;
    for id in cluster.ids() {
        let node = cluster.node(id);
        // The allocator returns freed memory a little later.
        let what = format!("broker {id} to have at most {} MiB {when}", budget >> 20);
        wait::until(&what, LIMIT, || match anonymous_bytes(node.pid()) {
            bytes if bytes <= budget => Ok(()),
            bytes => Err(format!("{} MiB", bytes >> 20)),
        });
        let entries = fs::read_dir(node.data()).expect("a log directory").flatten();
        let logs =
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("device-"));
        let count = logs.count() as u64;
        assert!(count <= written, "{when}, broker {id} has directories of {count} replicas");
    }
}
