//! The findings as text and as JSON.

use millrace_command_support::explanation::{paragraph, say};
use millrace_model::set_of;
use serde_json::{Value, json};

use super::facts::{Broker, Facts, keys};
use super::finding::{Advice, Check, Finding, Severity};
use super::wording::{counted, named};
use crate::admin::join;

/// The most findings of one check, and commands of one step, that the text shows. JSON has all.
pub const MAX_SHOWN: usize = 5;

const NO_PROBLEM: &str = "no problem found";

/// Prints the findings, what was not checked, and a summary. `ignored` counts the critical findings
/// that the user has left out.
pub fn text(facts: &Facts, findings: &[Finding], ignored: usize) {
    for alike in findings.chunk_by(|a, b| (a.severity, a.check) == (b.severity, b.check)) {
        alike.iter().take(MAX_SHOWN).for_each(print_finding);
        if let more @ 1.. = alike.len().saturating_sub(MAX_SHOWN) {
            say("", format!("and {more} more of [{}]; -o json prints all", alike[0].check.name()));
            paragraph();
        }
    }
    for (reason, subjects) in &facts.unchecked {
        say("Not checked", format!("{}: {reason}", join(subjects, ", ")));
    }
    if !facts.probe.passed.is_empty() {
        say(
            "Probe",
            format!("wrote and read a record at {}", named("broker", &facts.probe.passed)),
        );
    }
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
    let verdict = match (count(Severity::Critical), count(Severity::Warning)) {
        (0, 0) if ignored > 0 => format!("{} ignored", counted(ignored, "critical finding")),
        (0, 0) if !facts.unchecked.is_empty() => {
            "no verdict, because some checks could not run".to_owned()
        }
        (0, 0) if findings.iter().any(|note| note.check == Check::WrongAddress) => {
            format!("{NO_PROBLEM} through this listener")
        }
        (0, 0) => NO_PROBLEM.to_owned(),
        (critical, warnings) => format!("{critical} critical, {}", counted(warnings, "warning")),
    };
    let seen = [
        counted(facts.brokers.len(), "broker"),
        counted(facts.partitions.len(), "partition"),
        counted(facts.groups.len(), "group"),
    ];
    let mut result = format!("{verdict} in cluster {} ({})", facts.cluster_id, seen.join(", "));
    let untried = untried(facts);
    if verdict.starts_with(NO_PROBLEM) && !untried.is_empty() {
        result += &format!("; not tried: {}", untried.join(", "));
    }
    say("Result", result);
}

/// The ways in which clients could fail although doctor has found nothing.
fn untried(facts: &Facts) -> Vec<String> {
    let mut untried = Vec::new();
    if facts.probe.passed.is_empty() {
        untried.push("a write (--probe)".to_owned());
    }
    let listeners = facts.brokers.values().flat_map(|broker| &broker.listeners);
    let of_clients = listeners.filter(|(_, listener)| !listener.is_inter_broker);
    let names = set_of(of_clients.map(|(name, _)| name));
    if !names.is_empty() {
        untried.push(format!("requests through {}", named("listener", names)));
    }
    let has_gateway = |broker: &Broker| {
        keys::GATEWAY_LISTENERS.iter().any(|key| broker.settings.get(key).is_some())
    };
    if facts.brokers.values().any(has_gateway) {
        untried.push("the gateways".to_owned());
    }
    untried
}

/// The findings and what was not checked, as one JSON document.
pub fn document(facts: &Facts, findings: &[Finding], status: &str) -> Value {
    let step = |step: &Advice| json!({"advice": step.advice, "commands": step.commands});
    let findings = findings.iter().map(|finding| {
        json!({
            "severity": label(finding.severity).to_lowercase(),
            "check": finding.check.name(),
            "problem": finding.problem,
            "effects": finding.effects,
            "steps": Value::from_iter(finding.steps.iter().map(step)),
        })
    });
    let unchecked = facts.unchecked.iter().map(|(why, what)| json!({"what": what, "why": why}));
    let mut document = json!({
        "clusterId": facts.cluster_id,
        "status": status,
        "findings": Value::from_iter(findings),
        "unchecked": Value::from_iter(unchecked),
        "notTried": untried(facts),
    });
    if !facts.probe.passed.is_empty() {
        document["probed"] = facts.probe.passed.iter().map(|id| id.get()).collect();
    }
    document
}

fn print_finding(finding: &Finding) {
    say(label(finding.severity), format!("{} [{}]", finding.problem, finding.check.name()));
    finding.effects.iter().for_each(|effect| say("  Effect", effect));
    for Advice { advice, commands } in &finding.steps {
        say("  To do", format!("{advice}{}", if commands.is_empty() { "" } else { ":" }));
        commands.iter().take(MAX_SHOWN).for_each(|command| say("", format!("  {command}")));
        if let more @ 1.. = commands.len().saturating_sub(MAX_SHOWN) {
            say("", format!("  # and {more} more; -o json prints all"));
        }
    }
    paragraph();
}

fn label(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "CRITICAL",
        Severity::Warning => "WARNING",
        Severity::Note => "NOTE",
    }
}
