//! Groups that fall behind, rebalance without end, or cannot write their dead letters.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use millrace_command_support::explanation::quoted;
use millrace_command_support::share_support::{DEAD_LETTER_LEVEL, FEATURE, GROUP_LEVEL};
use millrace_command_support::txn_diagnosis::span;
use millrace_protocol::report::RebalanceReport;

use super::mirrors;
use crate::commands::doctor::facts::{Facts, Group, Lag, Settings, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, partitions};
use crate::commands::queue::REDRIVE_SUFFIX;

/// Offsets that may stay unread in a partition: many clients do not commit past transaction markers.
const MARKER_ALLOWANCE: i64 = 10;

/// The start of the random names that a console consumer uses once.
const THROWAWAY_PREFIX: &str = "console-consumer-";

/// The restart of a member takes one rebalance to leave, and up to two to join (KIP-429).
const REBALANCES_PER_RESTART: i64 = 3;

/// Rebalances, beyond a restart of every member, that make a loop.
const LOOP_REBALANCES: i64 = 10;

/// Rebalances that go on for longer are no rolling restart, even in a large group.
const LONGEST_RESTART_MS: i64 = 60 * 60 * 1_000;

/// A loop is over after this long without a rebalance, plus twice its period.
const LOOP_END_MS: i64 = 60_000;

/// The state of a streams group whose topics do not fit its topology.
const NOT_READY: &str = "NotReady";

/// How long a streams group may be in that state, while its internal topics are created.
const NOT_READY_GRACE_MS: i64 = 10_000;

/// Finds groups with old unread records, the largest lag first.
pub fn behind(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut groups = Vec::from_iter(&facts.groups);
    // Rebalances explain a lag, and their finding names it.
    groups.retain(|(_, group)| group.state != NOT_READY && unrest(facts, group).is_none());
    groups.retain(|(name, group)| group.state != "Empty" || !name.starts_with(THROWAWAY_PREFIX));
    groups.retain(|(name, group)| group.kind != "share" || !name.ends_with(REDRIVE_SUFFIX));
    groups.sort_by_cached_key(|(_, group)| Reverse(sum(group, |lag| lag.unread)));
    let mut at_sources: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let findings = groups.into_iter().filter_map(|(id, group)| {
        let name = quoted(id);
        let lag = lateness(facts, group)?;
        if group.state == "Empty"
            && let Some(mirror) = mirrors::source_of_group(facts, id, group)
        {
            at_sources.entry(mirror).or_default().push(name);
            return None;
        }
        let command = |action| [commands.line(verb(group), &format!("{action} --group {name}"))];
        let mut finding = if group.state == "Empty" {
            Check::GroupBehind
                .warning(format!("group {name} has no members, and is {lag}"))
                .step("start its consumers, and watch the lag", command("--describe"))
                .step("if it is no longer used, delete it", command("--delete"))
        } else {
            let advice =
                "find the members that read these partitions; fix them, or add more members";
            let finding = Check::GroupBehind.warning(format!("group {name} is {lag}"));
            finding.step(advice, command("--describe"))
        };
        if group.lags.values().any(|lag| lag.deleted > MARKER_ALLOWANCE) {
            let deleted = sum(group, |lag| lag.deleted);
            finding.severity = Severity::critical_if(group.state != "Empty");
            finding
                .effects
                .push(format!("{deleted} records were deleted before the group read them"));
        }
        Some(finding)
    });
    let mut findings = Vec::from_iter(findings);
    for (mirror, groups) in &at_sources {
        findings.push(mirrors::groups_at_source(mirror, groups, commands));
    }
    findings
}

/// Finds share groups whose dead-letter topic takes no dead letters.
pub fn dead_letters(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut brokers = facts.brokers.values();
    let prefix = brokers.find_map(|broker| broker.settings.get(keys::DEAD_LETTER_PREFIX));
    let prefix = prefix.unwrap_or_default();
    let enable = format!("{}=true", keys::TAKES_DEAD_LETTERS);
    let findings = facts.groups.iter().filter_map(|(name, group)| {
        let topic = group.dead_letter_topic.as_ref()?;
        let name = quoted(name);
        if facts.features.get(FEATURE) == Some(&GROUP_LEVEL) {
            let problem =
                format!("queue {name} drops its dead letters: {FEATURE} is {GROUP_LEVEL}");
            let upgrade = format!("upgrade --feature {FEATURE}={DEAD_LETTER_LEVEL}");
            let command = commands.line("features", &upgrade);
            return Some(Check::DeadLetters.warning(problem).step("raise the feature \
                level", [command]));
        }
        let shown = quoted(topic);
        let is_closed = |settings: &Settings| settings.is(keys::TAKES_DEAD_LETTERS, "false");
        let (why, advice, command) = if !topic.starts_with(prefix) || topic.starts_with("__") {
            let other = quoted(&format!("{}={prefix}NAME", keys::DEAD_LETTER_TOPIC));
            let change = format!("--alter --group {name} --add-config {other}");
            (
                "has a name that brokers refuse",
                "choose another topic",
                commands.line("configs", &change),
            )
        } else if facts.topics.get(topic).is_some_and(is_closed) {
            let command = commands.alter_topic(topic, &format!("--add-config {enable}"));
            ("is not enabled for dead letters", "enable it", command)
        } else if facts.topics.get(topic).is_some_and(is_compacted) {
            let command = commands.alter_topic(topic, "--add-config cleanup.policy=delete");
            ("is compacted, so it refuses dead letters without a key", "turn compaction \
                off", command)
        } else if facts.has_all_topics && !facts.partitions.contains_key(&(topic.clone(), 0)) {
            let create = format!("--create --topic {shown} --config {enable}");
            ("does not exist", "create it", commands.line("topics", &create))
        } else {
            return None;
        };
        let problem = format!("queue {name} cannot write dead letters: the topic {shown} {why}");
        let effect =
            "the failed records stay locked, and delivery from a partition stops when it reaches \
             its limit of locked records";
        Some(Check::DeadLetters.warning(problem).effect(effect).step(advice, [command]))
    });
    findings.collect()
}

fn is_compacted(settings: &Settings) -> bool {
    settings.get(keys::CLEANUP_POLICY).is_some_and(|policy| policy.contains("compact"))
}

/// Finds groups whose rebalance repeats or does not end.
pub fn rebalancing(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let findings = facts.groups.iter().filter_map(|(name, group)| {
        let name = quoted(name);
        if group.state == NOT_READY {
            return not_ready(facts, &name, group, commands);
        }
        let unrest = unrest(facts, group)?;
        let mut finding = Check::GroupRebalances.warning(format!("group {name} {unrest}"));
        finding.effects.extend(lateness(facts, group).map(|lag| format!("it is {lag}")));
        let advice = "find the member that crashes or polls too rarely; lower its \
                      max.poll.records, or raise its max.poll.interval.ms";
        let arguments = format!("--describe --members --verbose --group {name}");
        Some(finding.step(advice, [commands.line(verb(group), &arguments)]))
    });
    findings.collect()
}

/// A streams group without tasks. A new one is in that state until its internal topics are created.
fn not_ready(facts: &Facts, name: &str, group: &Group, commands: &Commands) -> Option<Finding> {
    if group.rebalances.as_ref().is_some_and(|report| report.since_last_ms < NOT_READY_GRACE_MS) {
        return None;
    }
    let problem = format!(
        "streams group {name} has no tasks: its topics are missing or do not match its topology"
    );
    let mut finding = Check::GroupRebalances.warning(problem);
    finding.effects.extend(lateness(facts, group).map(|lag| format!("it is {lag}")));
    let advice = "the application's log says which topic is missing, could not be created, or has \
                  the wrong number of partitions; compare that with the existing topics";
    Some(finding.step(advice, [commands.line("topics", "--describe")]))
}

/// The command that shows a group.
fn verb(group: &Group) -> &'static str {
    match &*group.kind {
        "streams" => "streams-groups",
        "share" => "share-groups",
        _ => "groups",
    }
}

fn unrest(facts: &Facts, group: &Group) -> Option<String> {
    let &RebalanceReport { count, since_first_ms, since_last_ms, most_members } =
        group.rebalances.as_ref()?;
    let count = i64::from(count);
    let length_ms = since_first_ms - since_last_ms;
    let restarted = if length_ms > LONGEST_RESTART_MS { 0 } else { i64::from(most_members) };
    if count >= LOOP_REBALANCES + REBALANCES_PER_RESTART * restarted
        && since_last_ms < LOOP_END_MS + 2 * length_ms / count
    {
        return Some(format!("has rebalanced {count} times in {}", span(since_first_ms)));
    }
    let is_stuck =
        !["Stable", "Empty"].contains(&&*group.state) && since_last_ms > facts.max_delay_ms;
    is_stuck.then(|| format!("has been in one rebalance for {}", span(since_last_ms)))
}

fn lateness(facts: &Facts, group: &Group) -> Option<String> {
    let late = group.lags.iter().filter(|(_, lag)| lag.overdue + lag.deleted > MARKER_ALLOWANCE);
    let late = Vec::from_iter(late.map(|(partition, _)| partition));
    let unread = sum(group, |lag| lag.unread + lag.deleted);
    let delay = span(facts.max_delay_ms);
    let place = partitions(&late);
    (!late.is_empty())
        .then(|| format!("{unread} records behind, with a delay of over {delay} in {place}"))
}

fn sum(group: &Group, part: fn(&Lag) -> i64) -> i64 {
    group.lags.values().map(part).sum()
}
