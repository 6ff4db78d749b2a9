//! The groups that have committed lately, so that the charts of a console visit no idle group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_rpc::proto::activity::Limits;
use tokio::time::Instant;

/// The time of each active group's last commit. It stays empty until a console sets its limits.
#[derive(Default)]
pub struct RecentCommits {
    limits: Limits,
    groups: BTreeMap<String, Instant>,
    /// When the limits last kept a group out.
    refused_at: Option<Instant>,
}

impl RecentCommits {
    /// Remembers a commit, if there is room for its group.
    pub fn note(&mut self, group: &str, now: Instant) {
        if let Some(at) = self.groups.get_mut(group) {
            *at = now;
        } else if self.groups.len() < self.limits.groups as usize
            && group.len() <= self.limits.group_name_bytes as usize
        {
            self.groups.insert(group.to_owned(), now);
        } else if self.limits.groups > 0 {
            self.refused_at = Some(now);
        }
    }

    /// The active groups, and whether there are more. `limits` hold from now on.
    pub fn active(&mut self, limits: Limits, now: Instant) -> (BTreeSet<String>, bool) {
        let is_recent = |at: Instant| now - at < Duration::from_millis(limits.active_ms.into());
        self.limits = limits;
        self.groups.retain(|_, at| is_recent(*at));
        (self.groups.keys().cloned().collect(), self.refused_at.is_some_and(is_recent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_remembered_only_for_a_console_and_within_its_limits() {
        let limits = Limits { groups: 2, group_name_bytes: 3, active_ms: 10, ..Limits::default() };
        let mut commits = RecentCommits::default();
        let start = Instant::now();
        commits.note("a", start);
        assert_eq!(commits.active(limits, start), ([].into(), false));
        for group in ["long", "b", "c", "d"] {
            commits.note(group, start);
        }
        assert_eq!(commits.active(limits, start), (["b".into(), "c".into()].into(), true));
        let later = start + Duration::from_millis(10);
        commits.note("c", later);
        assert_eq!(commits.active(limits, later), (["c".into()].into(), false));
    }
}
