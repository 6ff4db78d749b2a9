//! `wait`: returns when topics have caught up, or when groups can start here (MIRROR-14).

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use millrace_host::Mutex;

use super::describe::percent;
use super::order::{self, Order, behind};
use crate::core::positions::differing;
use crate::error::{Error, Result};
use crate::groups::{Groups, Standing, has_members};
use crate::mirror::{Mirror, all, partitions_of};
use crate::side::{Bound, LedPartition, Offsets, for_each};

/// Waits until each of `groups` has stopped at the source and has its positions here. Without groups it waits
/// until the topics have all that the source had at the call. Returns the other topics that the groups
/// read, whose positions are not copied.
///
/// # Errors
/// If that can never happen, or the order's time is over.
pub fn wait<'a>(
    mirror: &'a Mirror,
    order: &'a Order,
    groups: &'a [String],
) -> BoxFuture<'a, Result<BTreeSet<String>>> {
    Box::pin(async move {
        let mut patience = order.patience(mirror);
        if groups.is_empty() {
            let goals = Mutex::default();
            patience.insist(|| check_topics(mirror, order, &goals)).await?;
        }
        let mut others = BTreeSet::new();
        for id in groups {
            others.extend(patience.insist(|| check_group(mirror, order, id)).await?);
        }
        Ok(others)
    })
}

async fn check_topics(mirror: &Mirror, order: &Order, goals: &Mutex<Offsets>) -> Result<()> {
    let mut topics = order.complete_topics(mirror, &mirror.offer().await?).await?;
    topics.retain(|topic| topic.is_mirror && mirror.settings.has_topic(&topic.source_name));
    order::check_not_stopped(mirror, &topics).await?;
    let there = all(mirror.places_there(&topics))?;
    let starts = mirror.source.all_offsets(&there, Bound::Start).await?;
    let stable = mirror.source.all_offsets(&there, Bound::LastStable).await?;
    let source_ends = mirror.source.all_offsets(&there, Bound::HighWatermark).await?;
    let ends =
        mirror.here.all_offsets(&all(mirror.places_here(&topics))?, Bound::HighWatermark).await?;
    let mut is_reached = true;
    let mut lag = 0;
    let mut total = 0;
    for (at, place) in there.iter().enumerate() {
        let goal = *goals.lock().entry(place.key()).or_insert(source_ends[at]);
        is_reached &= ends[at] >= goal;
        lag += (goal - ends[at].max(starts[at])).max(0);
        total += (goal - starts[at]).max(0);
    }
    if is_reached {
        let partitions = partitions_of(&topics);
        let compared =
            for_each(&partitions, |(topic, index)| order::check_history(mirror, topic, *index));
        return all(compared.await).map(drop);
    }
    let notes = mirror.journal.known().await;
    let statuses =
        Vec::from_iter(topics.iter().map(|topic| notes.status(topic.id, mirror.journal.read_at())));
    drop(notes);
    let seconds = statuses.iter().map(|status| status.lag_ms).max().unwrap_or(0) / 1_000;
    let mut what =
        format!("{} % copied, {lag} records and {seconds} s behind", percent(lag, total));
    if let Some((topic, status)) =
        topics.iter().zip(&statuses).find(|(_, status)| !status.problem.is_empty())
    {
        what += &format!(" ({}, {})", topic.name, status.problem);
    }
    if let Some(at) =
        (0..there.len()).find(|at| ends[*at] >= stable[*at] && stable[*at] < source_ends[*at])
    {
        what += &format!("; an open transaction at the source holds {} back", there[at]);
    }
    Err(behind(mirror, what).await)
}

async fn check_group(mirror: &Mirror, order: &Order, id: &str) -> Result<BTreeSet<String>> {
    if !mirror.settings.has_group(id) {
        return Err(Error::refusal(format!(
            "the mirror does not copy group {id}; see groups and prefix in its file"
        )));
    }
    let groups = Groups::list(mirror, &[]).await?;
    let Some(group) = groups.there.get(id) else {
        return Err(Error::refusal(format!(
            "the source shows no group {id}; check the name, and Describe on that group"
        )));
    };
    if has_members(&mirror.source, group).await? {
        return Err(Error::not_yet(format!("group {id} has members at the source; stop them")));
    }
    let mut read = groups.standing(group, false).await?.other_topics;
    // A position that is only here would make the group skip records.
    let mirrored = mirror.survey_of(&|name| order.has(name)).await?.topics;
    let here = Groups::list(mirror, &mirrored).await?.standing(group, false).await?.here;
    read.extend(here.into_keys().map(|(topic, _)| topic));
    let is_read = |name: &str| order.has(name) && read.contains(name);
    let mut topics = order::complete_among(mirror, &mirror.offer().await?, &is_read).await?;
    let found = Groups::list(mirror, &topics).await?.confirmed_standing(group, true).await?;
    topics.retain(|topic| found.there.keys().any(|(name, _)| *name == topic.name));
    if topics.is_empty() {
        return Err(Error::refusal(format!(
            "group {id} has no position in the mirror's topics; add its topics to the file"
        )));
    }
    order::check_not_stopped(mirror, &topics).await?;
    topics
        .iter_mut()
        .filter(|topic| !topic.is_mirror)
        .for_each(|topic| topic.partitions = topic.note.cuts.len() as i32);
    // A client may have committed an offset that the log never had.
    let there = all(mirror.places_there(&topics))?;
    let ends = mirror.source.all_offsets(&there, Bound::End).await?;
    let limits = Vec::from_iter(
        partitions_of(&topics)
            .into_iter()
            .zip(ends)
            .map(|((topic, index), end)| topic.cut(index).unwrap_or(end)),
    );
    let limits = Offsets::from_iter(there.iter().map(LedPartition::key).zip(limits));
    match differing(&found.there, &found.here, &limits).len() {
        0 => check_no_skip(mirror, id, &found).await.map(|()| found.other_topics),
        _ if found.is_moved => Err(Error::refusal(format!(
            "group {id} has already run here, so its positions no longer follow; to \
             take the source's, delete the group here"
        ))),
        _ if topics.iter().any(|topic| topic.note.has_gap()) => Err(Error::refusal(format!(
            "positions no longer follow after a failover; start group {id} here \
             with those that it has"
        ))),
        count => {
            Err(behind(mirror, format!("{count} positions of group {id} are not copied yet")).await)
        }
    }
}

/// Refuses a group that would begin later here than at the source.
async fn check_no_skip(mirror: &Mirror, id: &str, found: &Standing) -> Result<()> {
    let mut here = Vec::new();
    let mut there = Vec::new();
    for key @ (topic, index) in found.here.keys() {
        if !found.there.contains_key(key) {
            return Err(Error::refusal(format!(
                "group {id} has a position in {topic}-{index} here, and none at the \
                 source; delete the group here, and wait again"
            )));
        }
        here.push(mirror.here.place(topic, *index)?);
        there.push(mirror.source.place(topic, *index)?);
    }
    let starts = mirror.here.all_offsets(&here, Bound::Start).await?;
    let source_starts = mirror.source.all_offsets(&there, Bound::Start).await?;
    match found
        .here
        .values()
        .enumerate()
        .find(|(at, position)| position.offset.max(source_starts[*at]) < starts[*at])
    {
        Some((at, _)) => Err(Error::refusal(format!(
            "{} begins at offset {} here, behind the position of group {id}; let \
             the group read that far at the source",
            here[at], starts[at]
        ))),
        None => Ok(()),
    }
}
