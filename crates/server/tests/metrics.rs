//! The page about metrics says what a broker serves.

use std::fmt::Write;

use millrace_model::ErrorCode;

use crate::consumer_groups::http_get;
use crate::groups::{ALONE, commit, commit_of, find};
use crate::support::node::TestNode;
use crate::topics::create;

const PAGE: &str = include_str!("../../../docs/metrics.md");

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
        let (total, meaning) =
            (if kind == "counter" { "_total" } else { "" }, &meaning[..meaning.len() - 1]);
        writeln!(table, "| `{name}{total}` | {kind} | {} | {meaning} |", labels.join(", "))
            .unwrap();
    }
    table
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_is_explained() {
    let properties = format!("{ALONE}millrace.http.listener=127.0.0.1:0\nmax.connections=10\n");
    let node = TestNode::start(&properties).await;
    let mut wire = node.connect().await;
    let id = create(&mut wire, "t", 1).await;
    find(&mut wire, "g").await;
    let request = commit_of("g", "t", id, &[(0, 0)]);
    assert_eq!(commit(&mut wire, 9, &request).await, [ErrorCode::None]);
    // Some metrics are served only once they have a value.
    let metrics = &node.broker.node().metrics;
    metrics.client_throttled("produce", std::time::Duration::ZERO);
    metrics.tls_stores_checked("PLAINTEXT", false, Some(1));
    let _too_many = futures::future::join_all((0..10).map(|_| node.connect())).await;
    let port = node.broker.http_port().unwrap();
    let served = loop {
        let text = http_get(port, "/metrics").await;
        if text.contains("millrace_connections_refused") {
            break table(&text);
        }
    };
    assert!(PAGE.contains(&served), "docs/metrics.md must have this table:\n{served}");
}
