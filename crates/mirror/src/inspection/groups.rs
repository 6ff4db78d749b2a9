//! Findings on groups: offsets that are not copied, groups that would skip records, and groups that run in both
//! clusters (MIRROR-14).

use std::collections::BTreeSet;

use millrace_client::GroupListing;
use millrace_command_support::mirror_notes::{GROUP_TIMES, GroupRow, GroupTimes, Level};

use super::{Goal, Inspected, Inspection};
use crate::core::positions::differing;
use crate::error::Result;
use crate::groups::{Groups, Standing, has_members};
use crate::mirror::Mirror;
use crate::side::{Offsets, for_each};
use crate::wording::listed;

/// One group of the source.
struct Group<'a> {
    listing: &'a GroupListing,
    standing: Standing,
    /// Whether it has members at the source, or has committed there since the last look.
    is_running: bool,
}

impl Inspection<'_> {
    /// The topics that the goal's groups read in either cluster; `None` for the other goals.
    pub(super) async fn topics_of_groups(
        &mut self,
        found: &mut Inspected,
    ) -> Result<Option<BTreeSet<String>>> {
        let Goal::Groups(ids) = self.goal else { return Ok(None) };
        let groups = Groups::list(self.mirror, &found.survey.topics).await?;
        let mut read = BTreeSet::new();
        for id in ids {
            let Some(listing) = groups.there.get(id) else {
                let (problem, remedy) = if self.mirror.settings.has_group(id) {
                    (
                        "the source shows no group",
                        "check the name, and the Describe permission on that group",
                    )
                } else {
                    (
                        "the mirror does not copy group",
                        "check the groups and prefix settings in the mirror's file",
                    )
                };
                found.add(Level::Obstacle, format!("{problem} {id}"), remedy);
                continue;
            };
            let Standing { there, here, other_topics, .. } =
                groups.standing(listing, false).await?;
            read.extend(there.keys().chain(here.keys()).map(|(topic, _)| topic.clone()));
            read.extend(other_topics);
            self.group_offsets.insert(id.clone(), there);
        }
        Ok(Some(read))
    }

    /// Adds a row and the findings of each group that has offsets in the topics.
    pub(super) async fn inspect_groups(&mut self, found: &mut Inspected) -> Result<()> {
        let mirror = self.mirror;
        let groups = Groups::list(mirror, &found.survey.topics).await?;
        let mut listings = Vec::from_iter(groups.there.values());
        if let Goal::Groups(ids) = self.goal {
            listings.retain(|listing| ids.contains(&listing.id));
        }
        let this = &*self;
        let read = for_each(&listings, |listing| this.read_group(&groups, listing)).await;
        let times: GroupTimes = mirror.journal.known().await.get(GROUP_TIMES).unwrap_or_default();
        let limits = found.offset_limits();
        let is_early = matches!(self.goal, Goal::Promotion(_)) && found.has(Level::Pending);
        let mut hidden = Vec::new();
        for outcome in read {
            let Some(mut group) = found.take(outcome) else { continue };
            let is_committing = self.watch_commits(&group, is_early);
            group.is_running |= is_committing;
            let id = &group.listing.id;
            if group.standing.is_hidden {
                hidden.push(id);
                continue;
            }
            let is_current =
                differing(&group.standing.there, &group.standing.here, &limits).is_empty();
            if let Goal::Groups(_) = self.goal {
                inspect_start(found, &group, is_current);
            } else {
                self.inspect_following(found, &group, times.behind.contains_key(id));
            }
            self.inspect_skips(found, &group);
            if !group.standing.there.is_empty() {
                let row = group.row(&limits, is_current, mirror, &times);
                inspect_two_places(found, &group, row.lag_records);
                found.readiness.groups.push(row);
            }
        }
        if !hidden.is_empty() {
            found.add(
                self.level_of_group_trouble(),
                format!(
                    "the mirror's user at the source lacks Describe on these groups, so their offsets \
                     are not copied: {}",
                    listed(hidden)
                ),
                "grant it if they read the mirror's topics, or else add them to groups.exclude",
            );
        }
        Ok(())
    }

    async fn read_group<'a>(
        &self,
        groups: &Groups<'_>,
        listing: &'a GroupListing,
    ) -> Result<Group<'a>> {
        let has_members = has_members(&self.mirror.source, listing).await?;
        // The final offsets of a stopped group may still be in an open transaction.
        let is_final = !has_members && !matches!(self.goal, Goal::Following | Goal::CaughtUp);
        let standing = groups.confirmed_standing(listing, is_final).await?;
        Ok(Group { listing, standing, is_running: has_members })
    }

    /// Whether a group without members commits. `is_early` is true within the quiet time of a promotion.
    fn watch_commits(&mut self, group: &Group<'_>, is_early: bool) -> bool {
        let id = &group.listing.id;
        let there = &group.standing.there;
        let before = self.group_offsets.remove(id).unwrap_or_default();
        if !is_early && self.goal != Goal::Following {
            self.group_offsets.insert(id.clone(), there.clone());
        }
        let has_changed =
            before.iter().any(|(key, at)| there.get(key).is_some_and(|now| now != at));
        let seen = self.commits_seen.entry(id.clone()).or_default();
        *seen += usize::from(has_changed && !group.is_running);
        match self.goal {
            // One commit may be the last of a job that stops, and a promotion waits for that one.
            Goal::Promotion(_) => *seen > 1,
            Goal::Rehearsal => *seen > 0,
            Goal::Following | Goal::CaughtUp | Goal::Groups(_) => has_changed,
        }
    }

    /// A trouble of one group stops that group's move, and no promotion.
    fn level_of_group_trouble(&self) -> Level {
        if matches!(self.goal, Goal::Groups(_)) { Level::Obstacle } else { Level::Warning }
    }

    /// A promotion waits for the offsets of stopped groups, since these may start here right after it. The other
    /// goals wait for a group that the manager's last round has left behind.
    fn inspect_following(&self, found: &mut Inspected, group: &Group<'_>, is_behind: bool) {
        let Standing { there, here, .. } = &group.standing;
        let id = &group.listing.id;
        let is_promotion = matches!(self.goal, Goal::Promotion(_));
        // An offset beyond the end of the copy waits for the records, which have a finding of their own.
        let ends = Offsets::from_iter(there.iter().filter_map(|(key, at)| {
            let one = found.partition(key).filter(|one| is_promotion || at.offset <= one.end)?;
            Some((key.clone(), one.source_end))
        }));
        if group.standing.is_moved() || ends.is_empty() {
            return;
        }
        if is_promotion && group.is_running {
            let problem = format!(
                "group {id} still runs at the source, where it gets no new records of these topics"
            );
            found.add(Level::Warning, problem, "stop it, and run `wait --group`");
        } else if (is_promotion || is_behind) && !differing(there, here, &ends).is_empty() {
            found.add(Level::Pending, format!("the offsets of group {id} are not copied yet"), "");
        }
    }

    /// Names a group that would begin at another record here than at the source.
    fn inspect_skips(&self, found: &mut Inspected, group: &Group<'_>) {
        let Standing { there, here, .. } = &group.standing;
        let id = &group.listing.id;
        if there.is_empty() || group.standing.has_committed {
            return;
        }
        if let Some((topic, index)) = here.keys().find(|key| !there.contains_key(*key)) {
            found.add(
                self.level_of_group_trouble(),
                format!("group {id} has an offset in {topic}-{index} here, and none at the source"),
                "if the group still reads that topic, delete its offsets of the topic here with \
                 `millrace groups --delete-offsets`",
            );
        }
        let skipping = here.iter().find_map(|(key, at)| {
            let one = found.partition(key)?;
            (at.offset.max(one.source_start) < one.start)
                .then(|| format!("{} begins at offset {} here", one.here, one.start))
        });
        if let Some(beginning) = skipping {
            found.add(
                self.level_of_group_trouble(),
                format!("{beginning}, after the committed offset of group {id}"),
                "let the group read up to that offset at the source",
            );
        }
    }
}

impl Group<'_> {
    fn row(
        &self,
        limits: &Offsets,
        is_current: bool,
        mirror: &Mirror,
        times: &GroupTimes,
    ) -> GroupRow {
        let Standing { there, here, .. } = &self.standing;
        let state = match (self.standing.is_moved(), self.is_running) {
            (true, true) => "runs-in-both",
            (true, false) => "moved",
            (false, true) => "runs-at-source",
            (false, false) if is_current => "ready",
            (false, false) => "copying",
        };
        let lags = there.iter().map(|(key, at)| {
            let reached = at.offset.min(*limits.get(key).unwrap_or(&i64::MAX));
            (reached - here.get(key).map_or(0, |own| own.offset)).max(0)
        });
        let age_ms = times.age_ms(&self.listing.id, mirror.host().clock.wall());
        GroupRow {
            group: self.listing.id.clone(),
            state: state.to_owned(),
            lag_records: lags.fold(0, i64::saturating_add),
            offsets_age_seconds: age_ms.map(|ms| ms / 1_000),
        }
    }
}

/// Adds what keeps a group from starting here now.
fn inspect_start(found: &mut Inspected, group: &Group<'_>, is_current: bool) {
    let Standing { there, other_topics, .. } = &group.standing;
    let id = &group.listing.id;
    let has_failed_over = found.survey.topics.iter().any(|topic| topic.note.has_gap());
    found.other_topics.extend(other_topics.iter().cloned());
    if group.is_running {
        found.add(Level::Pending, format!("group {id} has members at the source"), "stop them");
    } else if there.is_empty() && other_topics.is_empty() {
        found.add(
            Level::Warning,
            format!("group {id} has no committed offsets at the source"),
            "for Kafka Connect, also wait for the group connect-NAME of each sink",
        );
    } else if there.is_empty() && !found.has(Level::Pending) {
        let problem = format!("group {id} has no committed offset in the mirror's topics");
        found.add(Level::Obstacle, problem, "add the group's topics to the mirror's file");
    } else if is_current {
    } else if group.standing.has_committed {
        found.add(
            Level::Obstacle,
            format!("group {id} has already run here, so its offsets are no longer copied"),
            "if that was only a test, delete the group here, and it gets the source's offsets again",
        );
    } else if has_failed_over {
        found.add(
            Level::Obstacle,
            "offsets are no longer copied after a failover",
            format!("group {id} can only continue from the offsets that it has here"),
        );
    } else {
        found.add(Level::Pending, format!("the offsets of group {id} are not copied yet"), "");
    }
}

/// Names a group that has run here and has gone on at the source. `lag` is how far the source is ahead.
fn inspect_two_places(found: &mut Inspected, group: &Group<'_>, lag: i64) {
    let Standing { there, here, note, .. } = &group.standing;
    let mut changed = Vec::from_iter(there);
    changed.retain(|(key, at)| found.partition(key).is_some() && note.has_gone_on(key, at.offset));
    if !group.standing.is_moved() || (!group.is_running && lag == 0 && changed.is_empty()) {
        return;
    }
    let leads =
        changed.iter().filter_map(|(key, at)| Some((here.get(*key)?.offset - at.offset).max(0)));
    let effect = match leads.fold(0, i64::saturating_add) {
        0 => String::new(),
        lead => format!(", and would skip {lead} offsets if it continued here"),
    };
    let remedy = if group.standing.has_committed {
        "stop the group in one of the two clusters. If it should run at the source, delete the \
         group here, so that its offsets are copied again"
    } else {
        "stop the group in one of the two clusters. It has committed nothing here, so its offsets \
         are copied again once it has no members here"
    };
    let problem = format!(
        "group {:?} has run here, so its offsets are no longer copied, but it has continued at the \
         source{effect}",
        group.listing.id
    );
    found.add(Level::Warning, problem, remedy);
}
