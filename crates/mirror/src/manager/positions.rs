//! Copies the positions of groups, and then moves the log starts (MIRROR-7, MIRROR-13, MIRROR-14).

use millrace_client::GroupListing;
use millrace_command_support::mirror_notes::{Notes, State};
use millrace_model::{Offset, Planted, set_of};

use super::agreement::Agreement;
use crate::core::positions::{GROUPS, GroupNote, Positions, differing};
use crate::error::{Error, Result};
use crate::groups::{self, Groups, Standing};
use crate::journal::Changes;
use crate::limits::GROUPS_AT_ONCE;
use crate::mirror::{Mirror, Offer, Survey, all, available, partitions_of};
use crate::opposite;
use crate::side::{Bound, LedPartition, Offsets, for_each};

/// What is to happen to one group.
struct Step<'a> {
    group: &'a GroupListing,
    /// The note that the step was decided on.
    before: GroupNote,
    note: GroupNote,
    commit: Positions,
}

/// One round with a source that answers.
pub async fn follow(
    mirror: &Mirror,
    survey: &Survey,
    offer: &Offer,
    agreed: &Agreement,
) -> Result<()> {
    let handing_over = Box::pin(opposite::handing_over(mirror, &survey.topics, offer)).await?;
    let places = available(mirror.places_here(&survey.topics));
    let (ends, _) = mirror.here.offsets(&places, Bound::HighWatermark).await;
    let mut limits = Offsets::new();
    // These are from before the positions, and from fetches of a log that agrees with ours.
    let mut starts = Offsets::new();
    let mut kept = Offsets::new();
    let notes = mirror.journal.known().await;
    for (topic, index) in partitions_of(&survey.topics) {
        let key = (topic.name.clone(), index);
        let note = notes.partition(topic.id, index).unwrap_or_default();
        // A source that comes back after a failover may have another history.
        if note.state == State::Stopped
            || topic.note.has_gap()
            || topic.note.is_returned
            || handing_over.contains(&topic.id)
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
            starts.insert(key.clone(), note.source_start.min(limit));
            kept.insert(key.clone(), *topic.note.kept_before.get(index as usize).unwrap_or(&0));
        }
        limits.insert(key, limit);
    }
    drop(notes);
    if Planted::StartBeforePositions.is_here() {
        move_starts(mirror, places.clone(), &starts, &kept).await?;
    }
    let groups = Groups::list(mirror, &survey.topics).await?;
    let outcomes =
        copy(mirror, &groups, Vec::from_iter(groups.there.values()), &limits, &mut starts).await?;
    move_starts(mirror, places, &starts, &kept).await?;
    all(outcomes)?;
    forget(mirror, &groups).await
}

/// Keeps the copied positions from expiring while the source does not answer.
pub async fn renew(mirror: &Mirror, survey: &Survey) -> Result<()> {
    let groups = Groups::list_here(mirror, &survey.topics).await?;
    let listed = Vec::from_iter(groups.here.values());
    all(copy(mirror, &groups, listed, &Offsets::new(), &mut Offsets::new()).await?).map(drop)
}

/// Copies the positions of groups. A log start that a missing position may lie before is taken out of `starts`.
async fn copy(
    mirror: &Mirror,
    groups: &Groups<'_>,
    listed: Vec<&GroupListing>,
    limits: &Offsets,
    starts: &mut Offsets,
) -> Result<Vec<Result<()>>> {
    let mut outcomes = Vec::new();
    for some in listed.chunks(GROUPS_AT_ONCE) {
        let mut steps = Vec::new();
        let standings = for_each(some, |group| groups.standing(group, false)).await;
        if standings.iter().any(Result::is_err) {
            starts.clear();
        }
        for (group, standing) in some.iter().zip(standings) {
            outcomes.push(
                standing.map(|standing| steps.extend(decide(mirror, group, standing, limits))),
            );
        }
        if steps.is_empty() {
            continue;
        }
        let count = steps.len();
        let mut note_all = |notes: &Notes, changes: &mut Changes| {
            steps.retain(|step| {
                notes.get::<GroupNote>(&GroupNote::key(&step.group.id)).unwrap_or_default()
                    == step.before
            });
            steps.iter().for_each(|step| changes.put(GroupNote::key(&step.group.id), &step.note));
        };
        mirror.journal.update(&mut note_all).await?;
        if steps.len() < count {
            starts.clear();
            outcomes.push(Err(Error::not_yet("another process copies positions too")));
        }
        for step in steps.iter().filter(|step| step.note.is_moved) {
            tracing::info!(group = ?step.group.id, "the group has moved here, and its positions no longer follow the source");
        }
        let commits =
            for_each(&steps, |step| groups::commit(&mirror.here, step.group, &step.commit)).await;
        for (step, _) in steps.iter().zip(&commits).filter(|(_, outcome)| outcome.is_err()) {
            starts.retain(|key, _| !step.commit.contains_key(key));
        }
        outcomes.extend(commits);
    }
    Ok(outcomes)
}

fn decide<'a>(
    mirror: &Mirror,
    group: &'a GroupListing,
    standing: Standing,
    limits: &Offsets,
) -> Option<Step<'a>> {
    let Standing { there, here, note: before, is_moved, .. } = standing;
    if there.is_empty() && before == GroupNote::default() {
        return None;
    }
    let now = mirror.host().clock.wall();
    let mut note = before.clone();
    note.is_moved = is_moved;
    let mut commit = Positions::new();
    if !is_moved {
        if note.renew_ms <= now.get() && !group.is_share() {
            note.renew_ms = now.after(mirror.settings.times.renewal).get();
            commit.clone_from(&here);
        }
        commit.extend(differing(&there, &here, limits));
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
