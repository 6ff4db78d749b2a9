//! Folders with records that brokers have set aside.

use millrace_command_support::explanation::quoted;
use millrace_model::BrokerId;
use millrace_protocol::report::StrayReport;

use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, counted};

const HOUR_MS: i64 = 3_600_000;

/// One finding for each folder that a broker names, and one for those that it only counts.
pub fn check(facts: &Facts, _: &Commands) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (id, broker) in &facts.brokers {
        let report = &broker.set_aside;
        findings.extend(report.folders.iter().map(|folder| describe(facts, *id, folder)));
        if let more @ 1.. = (report.count as usize).saturating_sub(report.folders.len()) {
            let problem = format!("broker {id} has set aside {}", counted(more, "more folder"));
            let advice =
                "in the broker's log directories, list the directories whose names end in -stray";
            findings.push(Check::SetAside.found(Severity::Note, problem).step(advice, []));
        }
    }
    findings
}

fn describe(facts: &Facts, id: BrokerId, folder: &StrayReport) -> Finding {
    let (severity, why, advice) = explain(&folder.reason);
    let StrayReport { path, topic, partition, from, to, .. } = folder;
    let records =
        if from < to { format!("offsets {from} to {}", to - 1) } else { "a log".to_owned() };
    let problem =
        format!("broker {id} has set aside {records} of partition {topic}-{partition}: {why}");
    let fate = if folder.expires_ms < 0 {
        format!("{path} stays until you remove it")
    } else {
        let hours = folder.expires_ms.saturating_sub(facts.now.get()).max(0) / HOUR_MS;
        let left = counted(usize::try_from(hours).unwrap_or(0), "hour");
        format!("the broker removes {path} in {left}, or sooner if the disk needs the space")
    };
    let encrypts = facts.brokers.get(&id).is_some_and(|broker| broker.keys.is_some());
    let keys = if encrypts { " --config server.properties" } else { "" };
    let read = format!(
        "for file in {}/*.log; do millrace dump-log{keys} --print-data-log --files \"$file\"; done",
        quoted(path)
    );
    Check::SetAside.found(severity, problem).effect(&fate).step(advice, [read])
}

/// The severity, the cause and the advice for a reason of [`StrayReport`].
fn explain(reason: &str) -> (Severity, &'static str, &'static str) {
    const RESCUE: &str = "on the broker's machine, read the records, and produce the ones that you \
                          need again; then remove the directory";
    const READ: &str = "nothing, unless records are missing; to read the records, run this on the \
                        broker's machine";
    match reason {
        "cut" => (
            Severity::Warning,
            "the records were committed, but the leader does not have them",
            RESCUE,
        ),
        "diverged" => (
            Severity::Warning,
            "the log existed in two directories, and the copy in use may not have these records",
            RESCUE,
        ),
        "duplicate" => (
            Severity::Note,
            "the log existed in two directories, and the copy in use continues this one",
            READ,
        ),
        "repaired" => (Severity::Note, "a repair replaced this copy", READ),
        "unerased" => (
            Severity::Warning,
            "the partition may lack records of this copy, which may still have erased keys",
            "if the partition lacks records, produce those again that are not erased; then remove \
             the directory; to read the records, run this on the broker's machine",
        ),
        "doubtful" => (
            Severity::Note,
            "the cluster continued without this node, and may have acknowledged some of these \
             records",
            READ,
        ),
        "torn" => (
            Severity::Warning,
            "the records were committed, and the broker could not read the log past that point at \
             startup",
            "if another replica had the records, just remove the directory; otherwise, on the \
             broker's machine, read the records and produce the ones that you need again",
        ),
        "unmarked" => (
            Severity::Note,
            "the broker could not confirm that this last segment belongs to the log",
            READ,
        ),
        "reassigned" => (Severity::Note, "the partition has moved to other brokers", READ),
        _ => (
            Severity::Note,
            "the cluster metadata has no replica for this directory, and it may be the only copy",
            "if the topic was deleted on purpose, remove the directory; otherwise follow \"Records \
             that are set aside\" in the manual; to read the records, run this on the broker's \
             machine",
        ),
    }
}
