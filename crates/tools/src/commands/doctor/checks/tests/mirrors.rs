//! What doctor says of mirrors and of the groups whose offsets they copy. `tests/console` runs a real mirror.

use millrace_command_support::mirror_notes::{
    Finding, GroupStatus, Level, Risk, State, TopicStatus,
};
use millrace_protocol::report::BudgetReport;

use super::{broker, check, findings_after, inherit};
use crate::commands::doctor::facts::{Facts, Lag, Mirror, keys};

const IDLE: (&str, &str) = ("Warning group-behind", "start its consumers");
const AT_SOURCE: (&str, &str) =
    ("Note group-behind", "mirror old copies old records that are still unread by group g");

/// Adds the running mirror `old`, which has a topic.
fn mirror(facts: &mut Facts) -> &mut Mirror {
    let running = Mirror { has_topics: true, has_process: true, ..Mirror::default() };
    facts.mirrors.entry("old".into()).or_insert(running)
}

fn note_group(facts: &mut Facts, id: &str, age_ms: Option<i64>) {
    let status = GroupStatus { group: id.into(), has_moved: false, is_behind: false, age_ms };
    mirror(facts).groups.insert(id.into(), status);
}

fn noted(facts: &mut Facts) -> &mut GroupStatus {
    mirror(facts).groups.get_mut("g").unwrap()
}

/// Adds a group without members that has old unread records in the topic `t`.
fn add_idle_group(facts: &mut Facts, id: &str) {
    let group = facts.groups.entry(id.into()).or_default();
    group.state = "Empty".into();
    group.lags.insert(("t".into(), 0), Lag { deleted: 0, unread: 50, overdue: 50 });
}

fn mark_as_mirror(facts: &mut Facts) {
    inherit(facts, keys::MIRROR_OF, "old:source:AAAAAAAAAAAAAAAAAAAAAQ");
}

#[test]
fn a_group_is_left_alone_while_a_mirror_copies_its_offsets() {
    for (has_topics, has_process, has_moved, is_behind, expected) in [
        (true, true, false, false, AT_SOURCE),
        (true, false, false, false, AT_SOURCE),
        (false, true, false, false, AT_SOURCE),
        (false, false, false, false, IDLE),
        (true, true, true, false, IDLE),
        (true, true, true, true, AT_SOURCE),
        (false, true, true, true, IDLE),
    ] {
        check(expected.0, expected.1, |facts| {
            add_idle_group(facts, "g");
            note_group(facts, "g", None);
            noted(facts).has_moved = has_moved;
            noted(facts).is_behind = is_behind;
            mirror(facts).has_topics = has_topics;
            mirror(facts).has_process = has_process;
        });
    }
}

#[test]
fn a_group_of_this_cluster_is_found_also_if_it_reads_a_mirror() {
    check(IDLE.0, IDLE.1, |facts| {
        mark_as_mirror(facts);
        add_idle_group(facts, "g");
        note_group(facts, "other", None);
    });
    check("Warning group-behind", "find the members", |facts| {
        mark_as_mirror(facts);
        add_idle_group(facts, "g");
        facts.groups.get_mut("g").unwrap().state = "Stable".into();
    });
}

#[test]
fn a_group_is_left_alone_if_notes_or_settings_cannot_be_read() {
    check(IDLE.0, IDLE.1, |facts| add_idle_group(facts, "g"));
    check(AT_SOURCE.0, AT_SOURCE.1, |facts| {
        add_idle_group(facts, "g");
        mark_as_mirror(facts);
    });
    check(AT_SOURCE.0, AT_SOURCE.1, |facts| {
        add_idle_group(facts, "g");
        note_group(facts, "g", None);
        mirror(facts).has_topics = false;
        mirror(facts).has_process = false;
        facts.topics.clear();
    });
}

#[test]
fn copied_groups_do_not_count_as_abandoned() {
    let fill = |facts: &mut Facts| {
        let name = "coordinators".into();
        broker(facts, 2).budgets.push(BudgetReport {
            name,
            counts_files: true,
            used: 9,
            limit: 10,
        });
        for id in ["job-1", "job-2", "job-3"] {
            facts.groups.entry(id.into()).or_default().state = "Empty".into();
        }
    };
    check("Warning budget", "no longer used; 3 begin", fill);
    check(
        "Warning budget",
        "except groups whose committed offsets a mirror copies; 2 begin",
        |facts| {
            fill(facts);
            note_group(facts, "job-1", None);
        },
    );
}

#[test]
fn old_copied_offsets_are_found_unless_the_group_has_moved_for_good() {
    const FOUND: &str = "Warning mirror";
    for (expected, words, has_moved, is_behind, age_ms) in [
        ("", "", false, true, Some(300_000)),
        ("", "", false, false, None),
        (FOUND, "has copied for group g are 5 min old", false, true, Some(300_001)),
        (FOUND, "has copied for group g are 10 min old", false, false, Some(600_000)),
        ("", "", true, false, Some(600_000)),
        ("", "", true, true, Some(300_000)),
        (FOUND, "no longer copies the committed offsets of group g", true, true, Some(600_000)),
    ] {
        check(expected, words, |facts| {
            note_group(facts, "g", age_ms);
            noted(facts).has_moved = has_moved;
            noted(facts).is_behind = is_behind;
        });
    }
    check(FOUND, "groups b, a are up to 15 min old", |facts| {
        note_group(facts, "a", Some(600_000));
        note_group(facts, "b", Some(900_000));
        note_group(facts, "c", Some(0));
    });
}

#[test]
fn old_offsets_of_a_finished_or_unattended_mirror_are_no_finding() {
    check("", "", |facts| {
        note_group(facts, "g", Some(600_000));
        mirror(facts).has_topics = false;
    });
    check("Warning mirror", "no process of mirror old", |facts| {
        note_group(facts, "g", Some(600_000));
        mirror(facts).has_process = false;
        let status =
            TopicStatus { mirror: "old".into(), state: State::Unattended, ..Default::default() };
        facts.mirror_topics.insert("t".into(), status);
    });
}

#[test]
fn a_risk_is_found_if_it_blocks_a_promotion() {
    for (level, expected, words) in [
        (Level::Obstacle, "Warning mirror", "less safe than its source in topics a, b"),
        (Level::Pending, "", ""),
    ] {
        check(expected, words, |facts| {
            let finding = Finding { level, problem: "too few".into(), remedy: "add some".into() };
            let risk = |topic: &str| Risk { topic: topic.into(), finding: finding.clone() };
            mirror(facts).risks = vec![risk("a"), risk("b")];
        });
    }
}

#[test]
fn no_advice_deletes_a_stopped_or_stale_topic() {
    let findings = findings_after(|facts| {
        let mirror = "old".into();
        let status =
            TopicStatus { mirror, state: State::Stopped, is_stale: true, ..Default::default() };
        facts.mirror_topics.insert("t".into(), status);
    });
    assert_eq!(findings.len(), 2, "{findings:#?}");
    for finding in findings {
        let steps = format!("{:?}", finding.steps);
        assert!(steps.contains("mirror describe") && !steps.contains("delete"), "{steps}");
    }
}
