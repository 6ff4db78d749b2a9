//! Copies the positions of groups, and then moves the log starts (MIRROR-7, MIRROR-13, MIRROR-14).

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{GroupListing, TopicPartition};
use millrace_command_support::mirror_notes::{GROUP_TIMES, GROUPS, GroupTimes, Notes, State};
use millrace_model::{Offset, Planted, set_of};

use super::agreement::Agreement;
use crate::core::positions::{GroupNote, Positions, differing};
use crate::error::{Error, Result};
use crate::groups::{self, Groups, Standing};
use crate::journal::Changes;
use crate::limits::{GROUPS_AT_ONCE, NOTED_GROUPS_BEHIND};
use crate::mirror::{Mirror, Offer, Survey, all, available, partitions_of};
use crate::side::{Bound, LedPartition, Offsets, for_each};

/// What is to happen to one group.
struct Step<'a> {
    group: &'a GroupListing,
    /// The note that the step was decided on.
    before: GroupNote,
    note: GroupNote,
    commit: Positions,
}

/// What one round may copy, and what came of it.
#[derive(Default)]
struct Round<'a> {
    /// The highest offset that a group may get in each partition whose offsets follow in this round.
    limits: Offsets,
    /// The topics whose offsets should follow, with or without a limit.
    following: BTreeSet<&'a str>,
    /// The partitions among the limits that are behind their source.
    lagging: BTreeSet<TopicPartition>,
    /// The log starts that may follow. One that a missing offset may lie before is taken out.
    starts: Offsets,
    /// The groups that stay behind their progress at the source.
    behind: BTreeSet<String>,
    outcomes: Vec<Result<()>>,
}

/// One round with a source that answers.
pub async fn follow(
    mirror: &Mirror,
    survey: &Survey,
    offer: &Offer,
    agreed: &Agreement,
) -> Result<()> {
    let began_ms = mirror.host().clock.wall().get();
    let places = available(mirror.places_here(&survey.topics));
    let (ends, _) = mirror.here.offsets(&places, Bound::HighWatermark).await;
    let following = survey.topics.iter().filter(|topic| topic.is_following());
    let following = set_of(following.map(|topic| topic.name.as_str()));
    let mut round = Round { following, ..Round::default() };
    let mut kept = Offsets::new();
    let notes = mirror.journal.known().await;
    for (topic, index) in partitions_of(&survey.topics) {
        let key = (topic.name.clone(), index);
        let note = notes.partition(topic.id, index).unwrap_or_default();
        // A source that comes back after a failover may have another history.
        if note.state == State::Stopped
            || topic.note.has_gap()
            || topic.note.is_returned
            || topic.note.is_swapping
            || offer.origin_of(topic).is_none()
        {
            continue;
        }
        let limit =
            if agreed.has(topic, index) { ends.get(&key).copied() } else { topic.cut(index) };
        let Some(limit) = limit else { continue };
        if topic.is_copied()
            && topic.deletes
            && !mirror.settings.has_own_retention()
            && note.source_start > 0
        {
            // This is from before the positions, and from a fetch of a log that agrees with ours.
            round.starts.insert(key.clone(), note.source_start.min(limit));
            kept.insert(key.clone(), *topic.note.kept_before.get(index as usize).unwrap_or(&0));
        }
        if topic.is_mirror && note.state != State::Following {
            round.lagging.insert(key.clone());
        }
        round.limits.insert(key, limit);
    }
    drop(notes);
    if Planted::StartBeforePositions.is_here() {
        move_starts(mirror, places.clone(), &round.starts, &kept).await?;
    }
    let groups = Groups::list(mirror, &survey.topics).await?;
    round.copy(mirror, &groups, Vec::from_iter(groups.there.values())).await?;
    if !round.following.is_empty() || !round.limits.is_empty() {
        note_times(mirror, began_ms, &round.behind).await?;
    }
    move_starts(mirror, places, &round.starts, &kept).await?;
    all(round.outcomes)?;
    forget(mirror, &groups).await
}

/// Keeps the copied positions from expiring while the source does not answer.
pub async fn renew(mirror: &Mirror, survey: &Survey) -> Result<()> {
    let groups = Groups::list_here(mirror, &survey.topics).await?;
    let mut round = Round::default();
    round.copy(mirror, &groups, Vec::from_iter(groups.here.values())).await?;
    all(round.outcomes).map(drop)
}

impl Round<'_> {
    /// Copies the positions of groups.
    async fn copy(
        &mut self,
        mirror: &Mirror,
        groups: &Groups<'_>,
        listed: Vec<&GroupListing>,
    ) -> Result<()> {
        for some in listed.chunks(GROUPS_AT_ONCE) {
            let mut steps = Vec::new();
            let standings = for_each(some, |group| groups.standing(group, false)).await;
            for (group, standing) in some.iter().zip(standings) {
                match standing {
                    Ok(standing) => {
                        if self.stays_behind(&standing) {
                            self.behind.insert(group.id.clone());
                        }
                        steps.extend(decide(mirror, group, standing, &self.limits));
                    }
                    Err(error) => {
                        self.starts.clear();
                        self.fail(group, error);
                    }
                }
            }
            if !steps.is_empty() {
                self.store(mirror, steps).await?;
            }
        }
        Ok(())
    }

    /// Whether a group will lack some of its progress at the source, even if its commit succeeds.
    fn stays_behind(&self, standing: &Standing) -> bool {
        if standing.is_hidden {
            return standing.note != GroupNote::default() && !standing.is_moved();
        }
        standing.there.iter().any(|(key, at)| {
            let reached = standing.here.get(key).map_or(0, |own| own.offset);
            let is_following = self.following.contains(key.0.as_str());
            let reachable = match self.limits.get(key) {
                Some(limit) if standing.is_moved() => at.offset.min(*limit),
                // The commit stops at the end of the copy. That counts only if the copy itself is behind.
                Some(limit) => return at.offset > *limit && self.lagging.contains(key),
                None if is_following => at.offset,
                None => return false,
            };
            reached < reachable || (is_following && standing.note.has_gone_on(key, at.offset))
        })
    }

    /// Notes the steps, and then commits those whose notes no other process has changed.
    async fn store(&mut self, mirror: &Mirror, mut steps: Vec<Step<'_>>) -> Result<()> {
        let mut overtaken = Vec::new();
        let mut note_all = |notes: &Notes, changes: &mut Changes| {
            overtaken.extend(steps.extract_if(.., |step| {
                notes.get::<GroupNote>(&GroupNote::key(&step.group.id)).unwrap_or_default()
                    != step.before
            }));
            steps.iter().for_each(|step| changes.put(GroupNote::key(&step.group.id), &step.note));
        };
        mirror.journal.update(&mut note_all).await?;
        for step in overtaken {
            self.starts.clear();
            self.fail(step.group, Error::not_yet("another process is also copying offsets"));
        }
        for step in steps.iter().filter(|step| step.note.is_moved != step.before.is_moved) {
            let group = &step.group.id;
            if step.note.is_moved {
                tracing::info!(
                    ?group,
                    "the group runs here, so its offsets are no longer copied from the source"
                );
            } else {
                tracing::info!(?group, "the offsets of the group are copied from the source again");
            }
        }
        let commits =
            for_each(&steps, |step| groups::commit(&mirror.here, step.group, &step.commit)).await;
        for (step, outcome) in steps.iter().zip(commits) {
            if let Err(error) = outcome {
                self.starts.retain(|key, _| !step.commit.contains_key(key));
                self.fail(step.group, error);
            }
        }
        Ok(())
    }

    fn fail(&mut self, group: &GroupListing, error: Error) {
        self.behind.insert(group.id.clone());
        self.outcomes.push(Err(error));
    }
}

/// Notes that all groups but those `behind` have the progress that they had at the source at `began_ms`.
async fn note_times(mirror: &Mirror, began_ms: i64, behind: &BTreeSet<String>) -> Result<()> {
    if behind.len() > NOTED_GROUPS_BEHIND {
        return Ok(());
    }
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        let before: GroupTimes = notes.get(GROUP_TIMES).unwrap_or_default();
        let last_round_ms = if before.round_ms > 0 { before.round_ms } else { began_ms };
        let times =
            behind.iter().map(|id| (id.clone(), *before.behind.get(id).unwrap_or(&last_round_ms)));
        let times = GroupTimes { round_ms: began_ms, behind: BTreeMap::from_iter(times) };
        changes.put(GROUP_TIMES.to_owned(), &times);
    };
    mirror.journal.update(&mut decide).await
}

fn decide<'a>(
    mirror: &Mirror,
    group: &'a GroupListing,
    standing: Standing,
    limits: &Offsets,
) -> Option<Step<'a>> {
    let is_moved = standing.is_moved();
    let Standing { there, here, note: before, has_committed, .. } = standing;
    if there.is_empty() && before == GroupNote::default() {
        return None;
    }
    let now = mirror.host().clock.wall();
    let mut note = before.clone();
    note.is_moved = is_moved;
    note.has_committed = has_committed;
    if has_committed && !before.has_committed {
        note.add(&there);
    }
    let mut commit = Positions::new();
    if !is_moved {
        if note.renew_ms <= now.get() && !group.is_share() {
            note.renew_ms = now.after(mirror.settings.times.renewal).get();
            commit.clone_from(&here);
        }
        commit.extend(differing(&there, &here, limits));
        if group.is_share() {
            // The broker would start the group at the end of each other partition of these topics.
            let topics = set_of(commit.keys().map(|(topic, _)| topic.clone()));
            for key in
                there.keys().filter(|key| topics.contains(&key.0) && !here.contains_key(*key))
            {
                commit.entry(key.clone()).or_default();
            }
        }
        if commit.is_empty() && here.keys().all(|key| limits.contains_key(key)) {
            note.settle(&here);
        }
        // The present positions stay noted, however many commits fail.
        note.add(&here);
        note.add(&commit);
    }
    (note != before || !commit.is_empty()).then_some(Step { group, before, note, commit })
}

/// Deletes the records before the source's log starts, in logs that have none before `kept` (MIRROR-19).
async fn move_starts(
    mirror: &Mirror,
    mut places: Vec<LedPartition>,
    wanted: &Offsets,
    kept: &Offsets,
) -> Result<()> {
    let here = &mirror.here;
    places.retain(|place| wanted.contains_key(&place.key()));
    let (starts, _) = here.offsets(&places, Bound::Start).await;
    places.retain(|place| {
        let key = place.key();
        starts.get(&key).is_some_and(|start| (kept[&key]..wanted[&key]).contains(start))
    });
    let deletions = for_each(&places, |place| {
        let deleting =
            here.client.delete_records(&place.topic, place.index, Offset(wanted[&place.key()]));
        here.ask(&format!("move the log start of {place}"), deleting)
    });
    all(deletions.await).map(drop)
}

/// Removes the notes of groups that neither cluster has.
async fn forget(mirror: &Mirror, groups: &Groups<'_>) -> Result<()> {
    let now = mirror.host().clock.wall().get();
    let listed = set_of(groups.there.keys().chain(groups.here.keys()).map(String::as_str));
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        for key in notes.keys(GROUPS) {
            let id = &key[GROUPS.len()..];
            let is_old = || notes.get::<GroupNote>(key).is_none_or(|note| note.renew_ms < now);
            if !listed.contains(id) && mirror.settings.has_group(id) && is_old() {
                changes.remove(key);
            }
        }
    };
    mirror.journal.update(&mut decide).await
}
