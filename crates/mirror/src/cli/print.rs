//! What the verbs print, as text or as JSON.

use std::collections::BTreeSet;

use millrace_command_support::failure::Failure;
use millrace_command_support::mirror_notes::{Finding, GroupRow, GroupStatus, Level, Readiness};
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_model::Timestamp;
use serde_json::json;

use crate::commands::{Cut, Description, FailedOver, Outlook, Return};
use crate::wording::listed;

/// The cell of a figure that is unknown or does not apply.
const NONE: &str = "-";

pub fn outlook(output: Output, found: &Outlook) -> Result<(), Failure> {
    let Outlook { source, topics, partitions, groups, inventory, .. } = found;
    let text = format!(
        "The mirror copies {topics} topic(s) with {partitions} partition(s), \
         and {groups} group(s), from cluster {source}.\n"
    );
    output.print(text, &json!(found));
    for (subject, sentence) in &inventory.lines {
        output.line(format!("{:<13}{sentence}", format!("{subject}:")));
    }
    findings(output, &found.findings);
    match found.findings.iter().filter(|finding| finding.level == Level::Obstacle).count() {
        0 => Ok(()),
        count => Err(Failure::new(format!("the check has found {count} obstacle(s)"))),
    }
}

pub fn dry_run(output: Output, found: &Readiness) -> Result<(), Failure> {
    let count = found.findings.iter().filter(|finding| finding.level != Level::Warning).count();
    let mut running = Vec::from_iter(&found.groups);
    running.retain(|row| row.state.starts_with("runs-"));
    let mut document = json!(found);
    document["is_ready"] = json!(count == 0);
    output.print("This is a dry run, which changes nothing.", &document);
    let busy = found.busy_topics.iter();
    let busy = busy.map(|row| vec![row.topic.clone(), row.last_record_seconds.to_string()]);
    if !found.busy_topics.is_empty() {
        output.line(
            "\nThese topics still receive records at the source. Stop their producers first:",
        );
    }
    table(output, &["TOPIC", "LAST-RECORD-SECONDS"], busy.collect());
    if !running.is_empty() {
        output.line("\nThese groups still run at the source, where they will get no new records:");
    }
    group_table(output, running);
    findings(output, &found.findings);
    if count > 0 {
        return Err(Failure::new(format!(
            "the promotion is not ready: see {count} finding(s) above"
        )));
    }
    output.line("\nNo obstacle was found. `promote` will succeed once the producers have stopped.");
    Ok(())
}

pub fn description(output: Output, found: &Description) {
    let Description { mirror, processes, topics, readiness, .. } = found;
    output.print(
        format!(
            "Mirror {mirror} has {} topic(s) and {processes} running process(es).",
            topics.len()
        ),
        &json!(found),
    );
    let rows = topics.iter().map(|row| {
        let is_copied = ["copying", "following", "waiting"].contains(&row.status);
        let figure = |text: String| if is_copied { text } else { NONE.to_owned() };
        vec![
            row.topic.clone(),
            row.status.to_owned(),
            row.partitions.to_string(),
            figure(format!("{}%", row.copied_percent)),
            figure(row.lag_records.to_string()),
            figure(row.lag_seconds.to_string()),
            cell(row.last_record_seconds),
        ]
    });
    let header = [
        "TOPIC",
        "STATE",
        "PARTITIONS",
        "COPIED",
        "LAG-RECORDS",
        "LAG-SECONDS",
        "LAST-RECORD-SECONDS",
    ];
    table(output, &header, rows.collect());
    group_table(output, &readiness.groups);
    findings(output, &readiness.findings);
}

pub fn waited(output: Output, groups: &[String], other_topics: &BTreeSet<String>) {
    output.json(&json!({"groups": groups, "other_topics": other_topics}));
    if groups.is_empty() {
        output.line("The topics have caught up.");
    }
    for topic in other_topics {
        eprintln!(
            "WARN: did not wait for the offsets in topic {topic}, because the mirror does not copy \
             that topic"
        );
    }
    groups.iter().for_each(|id| output.line(format!("Group {id} can start here.")));
}

pub fn promoted(output: Output, cuts: &[Cut]) {
    output.json(&json!({"partitions": cuts}));
    for run in cuts.chunk_by(|one, next| one.topic == next.topic) {
        output.line(format!("Topic {} is promoted, and accepts writes here.", run[0].topic));
    }
}

pub fn failed_over(output: Output, done: &FailedOver, groups: &[GroupStatus]) {
    let FailedOver { cuts, risks } = done;
    let text = "These partitions accept writes here. The source may have more records than the \
                mirror last saw.";
    output.print(text, &json!({"partitions": cuts, "groups": groups, "risks": risks}));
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
            "\nA partition with no time shown may not have finished its first copy, so it may be \
             missing records of any age.",
        );
    }
    let rows = groups.iter().map(|one| {
        let state = if one.has_moved { "moved" } else { "copied" };
        let age = cell(one.age_ms.map(|ms| ms / 1_000));
        vec![one.group.escape_debug().to_string(), state.to_owned(), age]
    });
    table(output, &["GROUP", "STATE", "OFFSETS-AGE-SECONDS"], rows.collect());
    let mut stuck = Vec::from_iter(groups);
    stuck.retain(|one| one.is_behind);
    if !stuck.is_empty() {
        eprintln!(
            "WARN: the offsets of these groups were no longer being copied from the source, so the \
             groups may repeat or skip records; check their offsets before you start them here: {}",
            listed(stuck.iter().map(|one| &one.group))
        );
    }
}

pub fn demoted(output: Output, topics: &[String]) {
    output.json(&json!({"topics": topics}));
    topics
        .iter()
        .for_each(|name| output.line(format!("Topic {name} is a mirror, and refuses producers.")));
}

pub fn reopened(output: Output, topics: &[String]) {
    output.json(&json!({"topics": topics}));
    topics.iter().for_each(|name| output.line(format!("Topic {name} accepts writes here again.")));
}

pub fn returned(output: Output, found: &Return) {
    let Return { partitions, groups, only_here, only_at_source } = found;
    let text = format!(
        "The source has the records that were written to these {} partition(s), and the offsets of {} \
         group(s).",
        partitions.len(),
        groups.len()
    );
    output.print(text, &json!(found));
    for topic in only_here {
        eprintln!(
            "WARN: only this cluster has topic {topic}, so its records were not returned; create it at \
             the source, and copy the records that you need with a consumer and a producer"
        );
    }
    for topic in only_at_source {
        eprintln!("WARN: only the source has topic {topic}, which stays as it is");
    }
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

fn group_table<'a>(output: Output, groups: impl IntoIterator<Item = &'a GroupRow>) {
    let rows = groups.into_iter().map(|row| {
        vec![
            row.group.escape_debug().to_string(),
            row.state.clone(),
            cell((row.state != "unknown").then_some(row.lag_records)),
            cell(row.offsets_age_seconds),
        ]
    });
    table(output, &["GROUP", "STATE", "LAG-RECORDS", "OFFSETS-AGE-SECONDS"], rows.collect());
}

fn findings(output: Output, all: &[Finding]) {
    if !all.is_empty() {
        output.line("");
    }
    all.iter().for_each(|finding| output.line(format!("{:?}: {finding}", finding.level)));
}

fn cell(figure: Option<i64>) -> String {
    figure.map_or_else(|| NONE.to_owned(), |figure| figure.to_string())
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
