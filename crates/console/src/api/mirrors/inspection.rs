//! What a mirror's process has found in its last inspection: the obstacles to a promotion, and the
//! states of groups.

use std::collections::BTreeMap;

use millrace_command_support::mirror_notes::{GroupStatus, Notes, READINESS, Readiness};
use millrace_model::Timestamp;
use serde_json::{Value, json};

use super::seconds;
use crate::api::long;
use crate::limits::MAX_INSPECTION_AGE;

/// A group whose offsets a mirror copies.
#[derive(Debug, PartialEq)]
pub struct Group {
    pub group: String,
    state: String,
    lag_records: Option<i64>,
    offsets_age_seconds: Option<i64>,
}

/// The last inspection, if there was one.
pub fn describe(notes: &Notes, now: Timestamp) -> Option<Value> {
    let readiness: Readiness = notes.get(READINESS)?;
    Some(json!({
        "age_seconds": age_seconds(&readiness, now),
        "is_outdated": is_outdated(&readiness, notes.processes(now), now),
        "is_partial": readiness.is_partial,
        "findings": readiness.findings,
        "busy_topics": readiness.busy_topics,
    }))
}

/// The groups of a mirror, by id.
pub fn groups(notes: &Notes, now: Timestamp) -> Vec<Group> {
    let readiness: Option<Readiness> = notes.get(READINESS);
    let current = readiness.filter(|readiness| !is_outdated(readiness, notes.processes(now), now));
    merge(notes.groups(now), current, now)
}

/// Takes states and lags from a current inspection. The groups' own notes tell only whether a group
/// has moved, but have the newer age.
fn merge(noted: Vec<GroupStatus>, current: Option<Readiness>, now: Timestamp) -> Vec<Group> {
    let mut groups = BTreeMap::new();
    for status in noted {
        let has_moved_for_good = status.has_moved && !status.is_behind;
        let group = Group {
            group: status.group.clone(),
            state: if status.has_moved { "moved" } else { "unknown" }.to_owned(),
            lag_records: None,
            offsets_age_seconds: status.age_ms.filter(|_| !has_moved_for_good).map(seconds),
        };
        groups.insert(status.group, group);
    }
    if let Some(readiness) = current {
        let elapsed = age_seconds(&readiness, now);
        for row in readiness.groups {
            let inspected_age = row.offsets_age_seconds.map(|age| age.saturating_add(elapsed));
            let group = Group {
                group: row.group.clone(),
                lag_records: (row.state != "unknown").then_some(row.lag_records),
                state: row.state,
                offsets_age_seconds: groups
                    .get(&row.group)
                    .map_or(inspected_age, |noted| noted.offsets_age_seconds),
            };
            groups.insert(row.group, group);
        }
    }
    groups.into_values().collect()
}

fn is_outdated(readiness: &Readiness, processes: usize, now: Timestamp) -> bool {
    processes == 0 || age_seconds(readiness, now).unsigned_abs() > MAX_INSPECTION_AGE.as_secs()
}

fn age_seconds(readiness: &Readiness, now: Timestamp) -> i64 {
    seconds(now.get().saturating_sub(readiness.inspected_ms).max(0))
}

impl Group {
    /// The group as a row of a list.
    pub fn to_json(&self) -> Value {
        json!({
            "group": self.group,
            "state": self.state,
            "lag_records": long(self.lag_records),
            "offsets_age_seconds": self.offsets_age_seconds,
        })
    }
}

#[cfg(test)]
mod tests {
    use millrace_command_support::mirror_notes::GroupRow;

    use super::*;

    fn noted(group: &str, has_moved: bool, is_behind: bool) -> GroupStatus {
        GroupStatus { group: group.into(), has_moved, is_behind, age_ms: Some(7000) }
    }

    fn shown(group: &str, state: &str, lag_records: Option<i64>, age: Option<i64>) -> Group {
        Group { group: group.into(), state: state.into(), lag_records, offsets_age_seconds: age }
    }

    #[test]
    fn an_inspection_is_outdated_by_age_or_without_a_process() {
        let readiness = Readiness::default();
        assert!(!is_outdated(&readiness, 1, Timestamp(240_000)));
        assert!(is_outdated(&readiness, 1, Timestamp(241_000)));
        assert!(is_outdated(&readiness, 0, Timestamp(0)));
    }

    #[test]
    fn without_an_inspection_no_group_is_ready() {
        let groups =
            vec![noted("a", false, false), noted("b", true, false), noted("c", true, true)];
        let expected = [
            shown("a", "unknown", None, Some(7)),
            shown("b", "moved", None, None),
            shown("c", "moved", None, Some(7)),
        ];
        assert_eq!(merge(groups, None, Timestamp(0)), expected);
    }

    #[test]
    fn an_inspection_adds_states_and_lags() {
        let row = |group: &str, state: &str| GroupRow {
            group: group.into(),
            state: state.into(),
            lag_records: 3,
            offsets_age_seconds: Some(1),
        };
        let groups = vec![row("a", "ready"), row("b", "copying"), row("c", "unknown")];
        let readiness = Readiness { groups, ..Readiness::default() };
        let expected = [
            shown("a", "ready", Some(3), Some(7)),
            shown("b", "copying", Some(3), Some(11)),
            shown("c", "unknown", None, Some(11)),
            shown("d", "unknown", None, Some(7)),
        ];
        let groups = vec![noted("a", false, false), noted("d", false, false)];
        assert_eq!(merge(groups, Some(readiness), Timestamp(10_000)), expected);
    }
}
