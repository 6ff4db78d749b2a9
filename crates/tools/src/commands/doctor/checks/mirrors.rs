//! Mirrors that have stopped, are stale, stay behind, have no process, whose rounds fail, or that are less
//! safe than their source, and groups whose copied offsets are old.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use millrace_command_support::explanation::quoted;
use millrace_command_support::mirror_notes::{Level, Risk, State};
use millrace_command_support::txn_diagnosis::span;
use millrace_model::MirrorOf;

use crate::commands::doctor::facts::{Facts, Group, Mirror, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, named};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    Stopped,
    Unattended,
    Behind,
    Stale,
}

/// One finding for each mirror and kind of trouble.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut troubles: BTreeMap<(&str, Trouble), Vec<&str>> = BTreeMap::new();
    for (topic, status) in &facts.mirror_topics {
        let trouble = match status.state {
            State::Stopped => Some(Trouble::Stopped),
            State::Unattended => Some(Trouble::Unattended),
            _ => (status.lag_ms > facts.max_delay_ms).then_some(Trouble::Behind),
        };
        for trouble in trouble.into_iter().chain(status.is_stale.then_some(Trouble::Stale)) {
            troubles.entry((&status.mirror, trouble)).or_default().push(topic);
        }
    }
    let findings = troubles.into_iter().map(|((mirror, trouble), topics)| {
        let finding = finding(mirror, trouble, &named("topic", &topics), commands);
        match facts.mirror_topics[topics[0]].problem.as_str() {
            "" => finding,
            problem => finding.effect(&format!("{}, {problem}", topics[0])),
        }
    });
    let mut findings = Vec::from_iter(findings);
    for (name, mirror) in &facts.mirrors {
        if !mirror.problems.is_empty() {
            findings.push(failed_round(name, &mirror.problems, commands));
        }
        findings.extend(risks(name, mirror, commands));
        // Without a process all offsets grow old, and the finding for the topics names that cause.
        if mirror.has_topics && mirror.has_process {
            findings.extend(old_offsets(name, mirror, facts.max_delay_ms, commands));
        }
    }
    findings
}

/// The mirror at whose source a group may be running. Such a group must be neither started nor deleted here.
pub fn source_of_group(facts: &Facts, id: &str, group: &Group) -> Option<String> {
    let settings = || group.lags.keys().map(|(topic, _)| facts.topics.get(topic));
    let noting = facts.mirrors.iter().find(|(_, mirror)| {
        mirror.groups.get(id).is_some_and(|status| {
            // A topic whose settings could not be read may be a mirror.
            let has_topics = mirror.has_topics || settings().any(|found| found.is_none());
            if status.has_moved {
                status.is_behind && has_topics
            } else {
                has_topics || mirror.has_process
            }
        })
    });
    noting.map(|(name, _)| name.clone()).or_else(|| {
        // If a mirror's notes could not be read, each group that reads its topics may be a copy.
        let origins = settings().filter_map(|found| MirrorOf::parse(found?.get(keys::MIRROR_OF)?));
        origins.map(|origin| origin.name).find(|name| !facts.mirrors.contains_key(name))
    })
}

/// The note that replaces `group-behind` for groups without members that may run at a mirror's source.
pub fn groups_at_source(mirror: &str, groups: &[String], commands: &Commands) -> Finding {
    let groups = named("group", groups);
    let problem = format!("mirror {mirror} copies old records that are still unread by {groups}");
    Check::GroupBehind
        .found(Severity::Note, problem)
        .effect(
            "a group has no members here while it runs at the source; running it in both clusters \
             would process records twice",
        )
        .step("see where each group runs", describe(mirror, commands))
}

/// One finding for the groups that follow the source too late, and one for those that no longer follow.
fn old_offsets(
    name: &str,
    mirror: &Mirror,
    max_delay_ms: i64,
    commands: &Commands,
) -> Vec<Finding> {
    let findings = [false, true].into_iter().filter_map(|has_moved| {
        let mut old = Vec::from_iter(mirror.groups.values().filter(|status| {
            status.has_moved == has_moved
                && (status.is_behind || !has_moved)
                && status.age_ms > Some(max_delay_ms)
        }));
        old.sort_by_key(|status| Reverse(status.age_ms));
        let age = span(old.first()?.age_ms?);
        let age = if old.len() > 1 { format!("up to {age}") } else { age };
        let groups = named("group", old.iter().map(|status| quoted(&status.group)));
        let finding = if has_moved {
            Check::Mirror
                .warning(format!("mirror {name} no longer copies the committed offsets of {groups}, which are {age} old"))
                .effect("once a group has run in this cluster, its offsets are no longer copied, \
                         but the group has continued at the source")
                .effect("after a failover, its consumers would repeat or skip records")
                .step("see where each group runs, and keep its consumers in one cluster", describe(name, commands))
        } else {
            Check::Mirror
                .warning(format!("the committed offsets that mirror {name} has copied for {groups} are {age} old"))
                .effect("after a failover, consumers would process the records of that period \
                         again")
                .step("see what the mirror is waiting for", describe(name, commands))
        };
        Some(finding)
    });
    findings.collect()
}

/// One finding for each risk that makes `promote` refuse.
fn risks(name: &str, mirror: &Mirror, commands: &Commands) -> Vec<Finding> {
    let mut grouped = Risk::grouped(&mirror.risks);
    grouped.retain(|risk, _| risk.level == Level::Obstacle);
    let findings = grouped.into_iter().map(|(risk, topics)| {
        let topics = named("topic", &topics);
        Check::Mirror
            .warning(format!("mirror {name} is less safe than its source in {topics}"))
            .effect(&risk.problem)
            .effect("a promotion needs --force, and a failover would accept this risk")
            .step(&risk.remedy, describe(name, commands))
    });
    findings.collect()
}

fn failed_round(mirror: &str, problems: &[String], commands: &Commands) -> Finding {
    let finding = Check::Mirror.warning(format!(
        "mirror {mirror} cannot copy all topics, settings, committed offsets or permissions"
    ));
    let finding = problems.iter().fold(finding, |finding, problem| finding.effect(problem));
    finding.step("fix the cause; the mirror retries automatically", describe(mirror, commands))
}

fn finding(mirror: &str, trouble: Trouble, topics: &str, commands: &Commands) -> Finding {
    match trouble {
        Trouble::Stopped => Check::Mirror
            .found(Severity::Critical, format!("mirror {mirror} has stopped in {topics}"))
            .effect(
                "the log of the source has diverged, and this cluster may have the last copy of \
                some records",
            )
            .step("see the reason, and the safe remedy for each topic", describe(mirror, commands)),
        Trouble::Unattended => Check::Mirror
            .warning(format!("no process of mirror {mirror} is copying {topics}"))
            .effect("new records from the source are not copied, and these topics refuse producers")
            .step(
                "start a mirror process with the mirror's properties file",
                [commands.line("mirror run", &file_of(mirror))],
            ),
        Trouble::Behind => Check::Mirror
            .warning(format!("mirror {mirror} is behind its source in {topics}"))
            .effect("a failover would lose the records that are not copied yet")
            .step("see the mirror's lag, and what it is waiting for", describe(mirror, commands)),
        Trouble::Stale => Check::Mirror
            .warning(format!("mirror {mirror} is stale in {topics}"))
            .effect(
                "the mirror lagged for longer than delete.retention.ms, so the topics may keep \
                 keys that the source has deleted",
            )
            .step("see the safe remedy for each topic", describe(mirror, commands)),
    }
}

fn describe(mirror: &str, commands: &Commands) -> [String; 1] {
    [commands.line("mirror describe", &file_of(mirror))]
}

/// The usual name of a mirror's file.
fn file_of(mirror: &str) -> String {
    format!("./{mirror}.properties")
}
