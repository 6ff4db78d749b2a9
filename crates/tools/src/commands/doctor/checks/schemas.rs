//! The schema registry: whether it answers, has room, may have lost ids, or has ids of 0.4.0 that can harm.

use millrace_command_support::explanation::quoted;
use millrace_model::Timestamp;
use millrace_schemas::Code;
use serde_json::Value;

use crate::commands::doctor::facts::{Facts, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::Commands;

/// For so long an unclean election is reported: the default retention of the records that may have lost ids.
const LOSS_REPORTED_MS: i64 = 7 * 24 * 3_600_000;

/// From this use of its limit on, the registry is nearly full.
const NEARLY_FULL_PERCENT: u64 = 90;

/// The findings about the brokers' own registry.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let status = &facts.registry;
    let mut findings = Vec::new();
    if status["error_code"] == Code::NoLeader as u16 {
        let finding = Check::SchemaRegistry
            .found(Severity::Critical, "the schema registry does not answer".to_owned());
        findings.push(
            finding
                .effect("clients can use only the schemas that they or the brokers have cached")
                .step(
                    "check the log of the broker that leads the registry's topic",
                    [commands.line("topics", "--describe --topic _schemas")],
                ),
        );
    }
    let validated =
        facts.topics.iter().find(|(_, own)| keys::VALIDATION.iter().any(|key| own.is(key, "true")));
    if let Some((topic, _)) = validated.filter(|_| status["error_code"] == Code::Foreign as u16) {
        let problem = format!("{topic} has schema validation, but _schemas is not adopted");
        let finding = Check::SchemaRegistry.found(Severity::Critical, problem);
        findings.push(finding.effect("topics with schema validation refuse all records").step(
            "turn validation off, or stop the other registry and adopt its topic",
            [commands.line("schemas adopt", "")],
        ));
    }
    if let Some(time) = status["uncleanElection"]["timeMs"].as_i64()
        && facts.now.get().saturating_sub(time) < LOSS_REPORTED_MS
    {
        let problem = format!(
            "the schema registry may have lost schemas in an unclean election at {}",
            Timestamp(time).to_utc()
        );
        findings.push(
            Check::SchemaRegistry
                .warning(problem)
                .effect("consumers cannot read records with a lost id")
                .step(
                    "compare the subjects with your sources, and import each lost schema under its \
             old id; this warning disappears seven days after the election",
                    [commands.line("schemas list", "")],
                ),
        );
    }
    if let Some((bytes, limit)) = status["bytes"].as_u64().zip(status["maxBytes"].as_u64())
        && bytes >= limit / 100 * NEARLY_FULL_PERCENT
    {
        let problem = format!("the schema registry holds {bytes} of at most {limit} bytes");
        findings.push(
            Check::SchemaRegistry
                .warning(problem)
                .effect("a full registry refuses new schemas")
                .step(
                    "find unused subjects, and delete them permanently",
                    [commands.line("schemas list", "--deleted")],
                ),
        );
    }
    let conflicts = status["conflicts"].as_array().into_iter().flatten();
    findings.extend(conflicts.map(|conflict| conflict_finding(conflict, commands)));
    findings
}

/// The finding about a version that keeps the id which Millrace 0.4.0 gave it.
fn conflict_finding(conflict: &Value, commands: &Commands) -> Finding {
    let subject = conflict["subject"].as_str().unwrap_or_default();
    let version = &conflict["version"];
    let id = &conflict["id"];
    if let Some(message) = conflict["ambiguousMessage"].as_str() {
        let problem = format!(
            "clients disagree on the indexes of the messages nested in {message}, in version \
             {version} of the subject {subject} (id {id})"
        );
        let deletion = format!("{} --schema-version {version}", quoted(subject));
        return Check::SchemaIds
            .warning(problem)
            .effect("a record of such a nested message can be read as another message; records of top-level messages are not affected")
            .step(
                "if producers write these nested messages, declare them before the map fields \
                 in the .proto file, soft-delete this version, and let the producers register \
                 the new file. The old id keeps working. In a subject of keys, a new id moves \
                 keys to other partitions. Otherwise --ignore schema-ids hides this warning",
                [commands.line("schemas delete", &deletion)],
            );
    }
    let other = conflict["sameAs"]["subject"].as_str().unwrap_or_default();
    let problem = format!(
        "the same key schema has the id {id} in the subject {subject}, and the id {} in {other}",
        conflict["sameAs"]["id"]
    );
    Check::SchemaIds
        .warning(problem)
        .effect("equal keys go to different partitions of these topics, so a join of the topics misses records")
        .step(
            "if an application joins these topics, let it repartition both by the decoded key. Otherwise nothing is wrong, and --ignore schema-ids hides this warning",
            [],
        )
}
