//! What `/metrics` counts, what idle partitions add to it, and whether its pages say the same.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::{Duration, Instant};

use millrace_model::ErrorCode;
use millrace_protocol::messages::alter_policy_request::{AlterPolicyRequest, WantedRule};
use millrace_protocol::messages::alter_policy_response::AlterPolicyResponse;
use millrace_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use millrace_protocol::messages::delete_topics_response::DeleteTopicsResponse;
use millrace_protocol::messages::fetch_request::FetchRequest;
use millrace_protocol::messages::fetch_response::FetchResponse;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;

use crate::configs::alter;
use crate::consumer_groups::http_get;
use crate::fetching::{fetch, produce_to};
use crate::groups::{ALONE, commit, commit_of, find};
use crate::share_groups::worker::{GROUP, SHARE_ALONE, Worker};
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;
use crate::{quotas, records};

const CATALOG: &str = include_str!("../../data-path/src/telemetry/metrics/catalog.tsv");

pub const HTTP: &str = "millrace.http.listener=127.0.0.1:0\n";

/// A page of the reference. It is not included, so that a change of it compiles nothing.
fn reference(name: &str) -> String {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference");
    std::fs::read_to_string(format!("{folder}/{name}")).unwrap()
}

/// A broker alone has no follower. `tests/deploy/monitoring.py` sees this metric.
const OF_FOLLOWERS: &str = "partition_follower_lag_records";

/// Scrapes until the page has a line for each of `lines`, which lack `millrace_` and have `'` for
/// `"`. A line without a value stands for any.
pub async fn expect(node: &TestNode, lines: &str) -> String {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let text = http_get(node.broker.http_port().unwrap(), "/metrics").await;
        let missing = lines.lines().map(str::trim).find(|line| {
            let end = if line.contains(' ') { "\n" } else { "" };
            !text.contains(&format!("\nmillrace_{}{end}", line.replace('\'', "\"")))
        });
        let Some(missing) = missing else { return text };
        assert!(Instant::now() < deadline, "{text}\nlacks {missing}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Sends five bytes to each of two partitions that do not exist.
async fn produce_in_vain(wire: &mut Wire) {
    let to = |index| PartitionProduceData { index, records: Some(b"12345"), ..Default::default() };
    let partition_data = vec![to(8), to(9)];
    let topic_data = vec![TopicProduceData { name: "t", partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: 1, topic_data, ..Default::default() };
    let _: ProduceResponse = wire.ask(9, &request).await;
}

/// A table of the metrics in `text`, which is in Prometheus' format.
fn table(text: &str) -> String {
    let mut table = "| metric | type | labels | meaning |\n|---|---|---|---|\n".to_owned();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let Some((name, meaning)) = line.strip_prefix("# HELP ").and_then(|l| l.split_once(' '))
        else {
            continue;
        };
        let mut kind = "";
        while let Some(comment) = lines.next_if(|line| line.starts_with('#')) {
            let declared = comment.strip_prefix("# TYPE ").and_then(|l| l.split_once(' '));
            kind = declared.map_or(kind, |(_, kind)| kind);
        }
        let labels = lines.peek().and_then(|line| line.split_once('{')?.1.split_once('}'));
        let labels = labels.into_iter().flat_map(|(labels, _)| labels.split("\","));
        let labels = labels.filter_map(|label| label.split_once('=').map(|(name, _)| name));
        let labels: Vec<&str> = labels.filter(|name| *name != "le").collect();
        let meaning = &meaning[..meaning.len() - 1];
        writeln!(table, "| `{name}` | {kind} | {} | {meaning} |", labels.join(", ")).unwrap();
    }
    table
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_is_explained_and_every_bean_names_one_that_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let more = format!("remote.log.storage.system.enable=true\nmillrace.remote.url={url}\n");
    let properties = format!("{ALONE}{SHARE_ALONE}{HTTP}{more}max.connections=10\n");
    let node = TestNode::start(&properties).await;
    // Some metrics are served only once they have a value.
    quotas::set(&node, &[("user", None)], "producer_byte_rate", 1e9).await;
    let mut wire = node.connect().await;
    let id = create(&mut wire, "t", 1).await;
    find(&mut wire, "g").await;
    let request = commit_of("g", "t", id, &[(0, 0)]);
    assert_eq!(commit(&mut wire, 9, &request).await, [ErrorCode::None]);
    produce_to(&mut wire, 0, 1).await;
    produce_in_vain(&mut wire).await;
    find(&mut wire, GROUP).await;
    Worker { wire: node.connect().await, member: "m", session_epoch: 0, topic: id }
        .assignment(1)
        .await;
    let metrics = &node.broker.node().metrics;
    metrics.client_throttled("produce", Duration::ZERO);
    metrics.tls_stores_checked("PLAINTEXT", false, Some(1));
    metrics.gateways.read_by(Box::new(|| vec![Default::default()]));
    let names = CATALOG.lines().skip(1).filter_map(|row| row.split('\t').next());
    let policy = AlterPolicyRequest {
        name: "all".into(),
        rules: Some(vec![WantedRule { name: "prefix".into(), ..Default::default() }]),
        ..Default::default()
    };
    let set: AlterPolicyResponse = wire.ask(0, &policy).await;
    assert_eq!(set.error_code, 0);
    let names = Vec::from_iter(names.filter(|name| *name != OF_FOLLOWERS));
    let served = table(&expect(&node, &names.join("\n")).await);
    let manual = reference("metrics.md");
    let documented = manual.split_inclusive('\n').filter(|line| !line.contains(OF_FOLLOWERS));
    assert!(
        String::from_iter(documented).ends_with(&served),
        "docs/reference/metrics.md needs:\n{served}"
    );

    let _too_many = futures::future::join_all((0..11).map(|_| node.connect())).await;
    let none_refused = "connections_refused_total{listener=\"PLAINTEXT\"} 0";
    while expect(&node, "connections_refused").await.contains(none_refused) {}

    let manual = reference("metrics.md");
    let beans = reference("jmx.md");
    let rows = Vec::from_iter(beans.lines().filter(|line| line.starts_with("| `")));
    assert_eq!(rows.len(), 134);
    for row in rows {
        let words = row.split(|c: char| !c.is_alphanumeric() && c != '_');
        let mut named = words.filter(|word| word.starts_with("millrace_")).peekable();
        let has_reason = row.contains("| None. ") || row.contains("| Not measured");
        assert!(named.peek().is_some() || has_reason, "{row}");
        assert!(named.all(|name| manual.contains(&format!("| `{name}` |"))), "{row}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traffic_errors_and_waiting_requests_are_counted() {
    let node = TestNode::start(HTTP).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 2).await;
    let first = produce_to(&mut wire, 0, 100).await;
    let both = first + produce_to(&mut wire, 1, 200).await;
    produce_in_vain(&mut wire).await;
    let _: FetchResponse = wire.ask(12, &fetch(1)).await;
    let _: FetchResponse = wire.ask(12, &FetchRequest { max_wait_ms: 1, ..fetch(9_999) }).await;
    wire.send(11, &fetch(9_999)).await;
    let twice = 2 * first;
    let counted = format!(
        "topic_produced_bytes_total{{topic='t'}} {both}
        topic_produced_records_total{{topic='t'}} 2
        topic_fetched_bytes_total{{topic='t'}} {twice}
        fetched_bytes_total {twice}
        fetched_partitions_total 2
        expired_fetches_total 1
        refused_bytes_total{{error='UNKNOWN_TOPIC_OR_PARTITION'}} 10
        request_errors_total{{api='Produce',error='UNKNOWN_TOPIC_OR_PARTITION'}} 2
        requests_begun_total{{api='Fetch',version='11'}} 1
        requests_total{{api='Fetch'}} 2
        requests_waiting{{api='Fetch'}} 1
        partition_size_bytes{{topic='t',partition='0'}} {first}
        broker_state 3"
    );
    expect(&node, &counted).await;
    drop(wire);
    expect(&node, "requests_waiting{api='Fetch'} 0").await;
    let limit = [("millrace.metrics.partitions", 0, Some("1"))];
    alter(&mut node.connect().await, false, &[(4, "", &limit)]).await;
    let text = expect(&node, "left_out{of='partitions'} 1").await;
    assert_eq!(text.matches("millrace_partition_size_bytes{").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sizes_follow_appends_restarts_and_deletions() {
    let node = TestNode::start(&format!("{HTTP}log.segment.bytes=1048576\n")).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    let sizes = |n| format!("log_bytes {n}\ntopic_size_bytes{{topic='t'}} {n}");
    let batch = produce_to(&mut wire, 0, 600_000).await;
    expect(&node, &sizes(batch)).await;
    let node = node.restart().await;
    let text = expect(&node, &sizes(batch)).await;
    assert!(!text.contains("millrace_partition_"), "the partition is idle");
    let mut wire = node.connect().await;
    produce_to(&mut wire, 0, 600_000).await;
    expect(&node, &(sizes(2 * batch) + "\nlog_segments 2")).await;
    assert_eq!(records::delete(&mut wire, 2, "t", 1).await, (0, 1));
    expect(&node, &sizes(batch)).await;
    let topic_names = vec!["t".into()];
    let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
    let _: DeleteTopicsResponse = wire.ask(5, &request).await;
    let text = expect(&node, "log_bytes 0\nlog_segments 0\nat_min_isr_partitions 0").await;
    assert!(!text.contains("topic=\"t\""), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_topics_and_partitions_add_no_series() {
    let node = TestNode::start(&format!("{HTTP}millrace.replica.idle.ms=-1\n")).await;
    let mut wire = node.connect().await;
    let series = async |partitions| {
        let counts = format!("log_segments {partitions}\nat_min_isr_partitions {partitions}");
        let text = expect(&node, &(counts + "\nlog_sync_seconds\nuncleanable_replicas")).await;
        let samples = text.lines().filter(|line| line.starts_with("millrace_"));
        BTreeSet::from_iter(samples.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()))
    };
    create(&mut wire, "t", 10).await;
    let few = series(10).await;
    for number in 0..10 {
        create(&mut wire, &format!("idle-{number}"), 20).await;
    }
    assert_eq!(series(210).await.symmetric_difference(&few).next(), None);
}
