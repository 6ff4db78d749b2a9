//! What the verbs print, as text or as JSON.

use std::collections::BTreeSet;

use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_model::Timestamp;
use serde_json::json;

use crate::commands::{Cut, Description, Outlook, Returned};

pub fn outlook(output: Output, found: &Outlook) {
    let Outlook { source, topics, partitions, groups, notes } = found;
    notes.iter().for_each(|note| output.line(note));
    let text = format!(
        "The mirror can copy {topics} topic(s) with {partitions} partition(s), \
         and {groups} group(s), from cluster {source}."
    );
    output.print(text, &json!(found));
}

pub fn description(output: Output, found: &Description) {
    let Description { mirror, processes, topics, groups, problems } = found;
    output.print(
        format!(
            "Mirror {mirror} has {} topic(s) and {processes} running process(es).",
            topics.len()
        ),
        &json!(found),
    );
    let rows = topics.iter().map(|row| {
        let copied = format!("{}%", row.copied_percent);
        vec![
            row.topic.clone(),
            row.state.to_owned(),
            row.partitions.to_string(),
            copied,
            row.lag_records.to_string(),
            row.lag_seconds.to_string(),
        ]
    });
    table(
        output,
        &["TOPIC", "STATE", "PARTITIONS", "COPIED", "LAG-RECORDS", "LAG-SECONDS"],
        rows.collect(),
    );
    let rows = groups.iter().map(|row| {
        vec![
            row.group.escape_debug().to_string(),
            row.state.to_owned(),
            row.lag_records.to_string(),
        ]
    });
    table(output, &["GROUP", "STATE", "LAG-RECORDS"], rows.collect());
    if !problems.is_empty() {
        output.line(format!("\n{}", problems.join("\n")));
    }
}

pub fn waited(output: Output, groups: &[String], other_topics: &BTreeSet<String>) {
    output.json(&json!({"groups": groups, "other_topics": other_topics}));
    if groups.is_empty() {
        output.line("The topics have caught up.");
    }
    for topic in other_topics {
        eprintln!(
            "WARN: the positions in topic {topic} were not waited for, since it is \
             no chosen topic of the mirror"
        );
    }
    groups.iter().for_each(|id| output.line(format!("Group {id} can start here.")));
}

pub fn promoted(output: Output, cuts: &[Cut]) {
    output.json(&json!({"partitions": cuts}));
    for run in cuts.chunk_by(|one, next| one.topic == next.topic) {
        output.line(format!("Topic {} is promoted, and takes records here.", run[0].topic));
    }
}

pub fn failed_over(output: Output, cuts: &[Cut]) {
    let text = "These partitions take records here. The source may have more records \
             than it was last known to have.";
    output.print(text, &json!({"partitions": cuts}));
    let rows = cuts.iter().map(|cut| {
        let until =
            cut.complete_until_ms.map_or_else(|| "-".to_owned(), |ms| Timestamp(ms).to_utc());
        vec![
            cut.topic.clone(),
            cut.partition.to_string(),
            cut.cut.to_string(),
            cut.next_offset.to_string(),
            cut.not_copied.to_string(),
            until,
        ]
    });
    table(
        output,
        &["TOPIC", "PARTITION", "CUT", "NEXT-OFFSET", "NOT-COPIED", "COMPLETE-UNTIL"],
        rows.collect(),
    );
    if cuts.iter().any(|cut| cut.complete_until_ms.is_none()) {
        output.line(
            "\nA partition without a time is not known to have finished its first copy, and \
             may lack records of any age.",
        );
    }
}

pub fn adopted(output: Output, topics: &[String]) {
    output.json(&json!({"topics": topics}));
    topics
        .iter()
        .for_each(|name| output.line(format!("Topic {name} is a mirror, and refuses producers.")));
}

pub fn reopened(output: Output, topics: &[String]) {
    output.json(&json!({"topics": topics}));
    topics.iter().for_each(|name| output.line(format!("Topic {name} takes records here again.")));
}

pub fn returned(output: Output, partitions: &[Returned], groups: &[String]) {
    let text = format!(
        "The source has the records that were written here, and the positions of {} group(s).",
        groups.len()
    );
    output.print(text, &json!({"partitions": partitions, "groups": groups}));
    let rows = partitions.iter().map(|row| {
        let offsets = row
            .changed_from
            .map_or_else(|| "the same".to_owned(), |from| format!("changed from {from} on"));
        vec![
            row.topic.clone(),
            row.partition.to_string(),
            row.records.to_string(),
            row.deleted_offsets.to_string(),
            offsets,
        ]
    });
    table(output, &["TOPIC", "PARTITION", "RECORDS", "DELETED-HERE", "OFFSETS"], rows.collect());
}

/// Prints an empty line and a table, if that has rows.
fn table(output: Output, header: &[&str], rows: Vec<Vec<String>>) {
    if rows.is_empty() {
        return;
    }
    let mut table = Table::new(header);
    rows.into_iter().for_each(|row| table.row(row));
    output.line("");
    table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
}
