//! A share group among the groups of the console.

use serde_json::json;

use super::{CHANGES, start};
use crate::commands::queues::ALONE;

#[tokio::test]
async fn a_queue_shows_its_unfinished_records_and_can_be_reset() {
    let (node, browser) = start(&format!("{CHANGES}\n{ALONE}"));
    node.expect(
        "export MILLRACE_BOOTSTRAP_SERVER=$SERVER; millrace queue create jobs && \
         seq 3 | millrace produce jobs && millrace verifiable-share-consumer --topic jobs \
         --group-id jobs --max-messages 3 --acknowledgement-mode sync \
         --ack-pattern release,accept,accept",
    );
    // The first record was released, and holds the start offset back.
    assert_eq!(browser.column("groups", "lag").await, json!(["1"]));
    let group = browser.get("group?group=jobs").await;
    let shown =
        json!([group["type"], group["state"], group["lag"], group["items"][0]["committed"]]);
    assert_eq!(shown, json!(["share", "Empty", "1", "0"]));
    assert!(group["operations"].is_array(), "{group}");

    let items = &browser.get("groups/reset-preview?group=jobs&to=earliest").await["items"];
    browser.post("groups/reset", json!({"group": "jobs", "items": items})).await;
    assert_eq!(browser.column("groups", "lag").await, json!(["3"]));
    browser.post("groups/delete", json!({"group": "jobs"})).await;
    assert_eq!(browser.column("groups", "group").await, json!([]));
}
