//! Mirrors that have stopped, are stale, stay behind, have no process, or whose rounds fail.

use std::collections::BTreeMap;

use millrace_command_support::mirror_notes::State;

use crate::commands::doctor::facts::Facts;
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
    for (topic, status) in &facts.mirrors {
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
        match facts.mirrors[topics[0]].problem.as_str() {
            "" => finding,
            problem => finding.effect(&format!("{}, {problem}", topics[0])),
        }
    });
    let failing = facts.mirror_problems.iter().filter(|(_, problems)| !problems.is_empty());
    findings
        .chain(failing.map(|(mirror, problems)| failed_round(mirror, problems, commands)))
        .collect()
}

fn failed_round(mirror: &str, problems: &[String], commands: &Commands) -> Finding {
    let finding = Check::Mirror
        .warning(format!("mirror {mirror} cannot copy all topics, settings, positions or rights"));
    let line = commands.line("mirror describe", &format!("./{mirror}.properties"));
    let finding = problems.iter().fold(finding, |finding, problem| finding.effect(problem));
    finding.step("mend that; the mirror tries again by itself", [line])
}

fn finding(mirror: &str, trouble: Trouble, topics: &str, commands: &Commands) -> Finding {
    let line = |verb: &str| [commands.line(verb, &format!("./{mirror}.properties"))];
    match trouble {
        Trouble::Stopped => Check::Mirror
            .found(Severity::Critical, format!("mirror {mirror} has stopped in {topics}"))
            .effect("the source has another history, and this cluster may have the last copy of some records")
            .step("fail over to keep this copy, or delete the topic here to have it copied anew", line("mirror describe")),
        Trouble::Unattended => Check::Mirror
            .warning(format!("no process of mirror {mirror} copies {topics}"))
            .effect("new records of the source do not arrive, and producers are refused here")
            .step("start a process with the mirror's file", line("mirror run")),
        Trouble::Behind => Check::Mirror
            .warning(format!("mirror {mirror} is behind its source in {topics}"))
            .effect("a failover would lose the records that are not copied yet")
            .step("see its lag, and what it waits for", line("mirror describe")),
        Trouble::Stale => Check::Mirror
            .warning(format!("mirror {mirror} is stale in {topics}"))
            .effect("it was behind for longer than delete.retention.ms, and may keep keys that the source has deleted")
            .step("delete the topic here to have it copied anew", []),
    }
}
