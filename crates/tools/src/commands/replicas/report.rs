//! Puts the findings of a comparison into text and JSON.

use millrace_command_support::output::Output;
use serde_json::{Value, json};

use super::examine::Examined;
use super::findings::Findings;
use super::offsets::Offsets;
use crate::admin::partition_name;

/// Prints a line for each finding, or one document. Prints nothing if all replicas are whole.
pub fn print(examined: &Examined, output: Output) {
    let lines = lines(examined);
    if !lines.is_empty() {
        let name = partition_name(&examined.name);
        lines.iter().for_each(|line| output.line(format!("{name}: {line}.")));
        output.json(&document(examined));
    }
}

fn lines(Examined { compared, unread, findings, .. }: &Examined) -> Vec<String> {
    let unread =
        unread.iter().map(|(broker, why)| format!("broker {broker} is not compared: {why}"));
    let mut lines = Vec::from_iter(unread);
    let Some(Findings { replicas, differing, gone, .. }) = findings else { return lines };
    let mut say = |subject: &str, offsets: &Offsets, what: &str, remark: &str| {
        if !offsets.is_empty() {
            let count = offsets.count();
            lines.push(format!("{subject} {count} {what} within offsets {offsets}{remark}"));
        }
    };
    for (broker, found) in compared.iter().zip(replicas) {
        let lacks = format!("broker {broker} lacks");
        say(&lacks, &found.lacking, "acknowledged record(s)", "");
        say(&lacks, &found.tombstones, "tombstone(s)", ", and still has the deleted keys");
        say(&lacks, &found.markers, "marker(s)", ", and has records of their transactions");
        let doubt = " that others lack; either their keys were deleted, or the others lost them";
        say(&format!("broker {broker} has"), &found.disputed, "old record(s)", doubt);
    }
    say("the replicas differ in", differing, "record(s)", "");
    let advice = "; only a backup has them, unless the topic was compacted (see --once-compacted)";
    say("all compared replicas lack", gone, "record(s)", advice);
    lines
}

fn document(Examined { name: (topic, index), compared, unread, findings }: &Examined) -> Value {
    let findings = findings.clone().unwrap_or_default();
    let replicas = compared.iter().zip(&findings.replicas).map(|(broker, found)| {
        json!({
            "broker": broker.get(), "lacking": found.lacking.json(),
            "lacking_tombstones": found.tombstones.json(), "lacking_markers": found.markers.json(),
            "disputed": found.disputed.json(),
        })
    });
    let unread = unread.iter().map(|(broker, why)| json!({"broker": broker.get(), "reason": why}));
    json!({
        "event": "finding", "topic": topic, "partition": index,
        "replicas": Vec::from_iter(replicas), "not_compared": Vec::from_iter(unread),
        "differing": findings.differing.json(), "on_no_replica": findings.gone.json(),
    })
}
