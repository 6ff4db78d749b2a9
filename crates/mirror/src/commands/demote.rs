//! `demote`: topics that exist here become mirrors (MIRROR-17).

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use millrace_client::admin::producers::TransactionFilter;
use millrace_command_support::mirror_notes::{Notes, PartitionNote};
use millrace_model::topic_names::{REGISTRY_MARK, SCHEMAS};
use millrace_model::{MirrorOf, TopicId, set_of};

use super::check::check_clusters;
use super::order::{self, Order};
use super::{retention, swap};
use crate::core::positions::GroupNote;
use crate::error::{Error, Obstacles, Result};
use crate::groups::{Groups, has_members};
use crate::journal::{Changes, RIGHTS_ENDED, TopicNote};
use crate::limits::NAMES_IN_A_SENTENCE;
use crate::manager::access;
use crate::mirror::{Mirror, Offer, Survey, Topic, all, available, partitions_of};
use crate::opposite;
use crate::side::{Bound, for_each, value_of};
use crate::verify::{Logs, verify};
use crate::wording::listed;

/// The states of a transaction that will still write markers.
const UNFINISHED: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// What a demotion will do.
struct Choice {
    offer: Offer,
    topics: Vec<Topic>,
    /// The names of the topics that are copied from their beginning.
    absent: Vec<String>,
    /// The partitions that were compared with the source.
    logs: Vec<Logs>,
    warnings: Vec<String>,
}

/// Makes the chosen topics that both clusters have mirrors, and returns their names. If the source copies
/// them from here, its mirror must be ready for a promotion. Nor may the source keep less than this
/// cluster. `--force` skips both checks.
///
/// # Errors
/// If there are obstacles, or if the order's time is over.
pub fn demote<'a>(mirror: &'a Mirror, order: &'a Order) -> BoxFuture<'a, Result<Vec<String>>> {
    Box::pin(async move {
        let mut patience = order.patience(mirror);
        patience.insist(|| check_clusters(mirror)).await?;
        let Choice { offer, topics, absent, logs, warnings } =
            patience.insist(|| prepare(mirror, order)).await?;
        // The groups and ACLs of these topics follow the source from now on.
        let handed = Vec::from_iter(topics.iter().filter(|topic| !topic.note.is_resumed).cloned());
        let hands_over = !absent.is_empty() || !handed.is_empty();
        patience.insist(|| check_groups(mirror, &handed)).await?;
        if !order.is_forced {
            Box::pin(swap::rehearse(mirror, order, &offer, &topics)).await?;
        }
        warnings.iter().for_each(|sentence| order.warn(sentence));
        let topics = patience.insist(|| retention::protect(mirror, &topics)).await?;
        patience.insist(|| note_topics(mirror, &topics, &absent, &logs)).await?;
        if hands_over && mirror.settings.copies_rights() {
            patience.insist(|| note_rights(mirror, order, &topics)).await?;
        }
        patience.insist(|| order::switch(mirror, &topics, true)).await?;
        patience.insist(|| check_transactions(mirror, &topics)).await?;
        if hands_over {
            patience.insist(|| note_positions(mirror, &handed, &absent)).await?;
        }
        Ok(topics.into_iter().map(|topic| topic.name).chain(absent).collect())
    })
}

/// Chooses the topics, and refuses with all obstacles. It changes nothing.
async fn prepare(mirror: &Mirror, order: &Order) -> Result<Choice> {
    let offer = mirror.offer().await?;
    mirror.here.client.forget_topics();
    let survey = order.survey(mirror).await?;
    let mut warnings = one_sided(mirror, order, &survey, &offer);
    let mut obstacles = Obstacles::default();
    let (mut topics, absent) = choose(mirror, order, &survey, &offer, &mut obstacles).await;
    let taken_over = Box::pin(find_takeovers(mirror, &mut topics)).await?;
    let resumed = Vec::from_iter(topics.iter().filter(|topic| topic.note.is_resumed));
    if !resumed.is_empty() {
        warnings.push(format!(
            "this undoes the promotion of {}; groups that have moved keep their offsets, and ACLs \
             and quotas stay as they are",
            listed(resumed.iter().map(|topic| &topic.name))
        ));
    }
    obstacles.take(check_registry(mirror, &topics).await)?;
    let logs = check_histories(mirror, &taken_over, &topics, &mut obstacles).await?;
    for loss in retention::losses(mirror, &topics).await? {
        if order.is_forced {
            warnings.push(format!("--force overrides this: {loss}"));
        } else {
            obstacles.add(format!("{loss}; change it, or use --force"));
        }
    }
    obstacles.check()?;
    if absent.is_empty() && order.check(mirror, &topics).is_err() {
        return Err(Error::refusal(
            "a --topic matches no ordinary topic that exists in both clusters and that the \
             mirror's file selects; check the option and the file",
        ));
    }
    Ok(Choice { offer, topics, absent, logs, warnings })
}

/// Sentences on the chosen topics that only one cluster has. The other one may have deleted them on purpose.
fn one_sided(mirror: &Mirror, order: &Order, survey: &Survey, offer: &Offer) -> Vec<String> {
    let (only_here, only_there) = mirror.one_sided(survey, offer, &|name| order.has(name));
    let here = only_here.chunks(NAMES_IN_A_SENTENCE).map(|names| {
        format!(
            "only this cluster has {}. Such a topic is not demoted, and a later swap back copies it to \
             the source; if the source has deleted it on purpose, add it to exclude in both files",
            listed(names)
        )
    });
    let there = only_there.chunks(NAMES_IN_A_SENTENCE).map(|names| {
        format!(
            "only the source has {}. Such a topic is copied here from its beginning; if it was deleted \
             here on purpose, add it to exclude",
            listed(names)
        )
    });
    here.chain(there).collect()
}

/// The topics to demote, and the names of those that are copied from their beginning.
async fn choose(
    mirror: &Mirror,
    order: &Order,
    survey: &Survey,
    offer: &Offer,
    obstacles: &mut Obstacles,
) -> (Vec<Topic>, Vec<String>) {
    let mut absent = Vec::from_iter(mirror.left_out(survey, offer).await.into_keys());
    absent.retain(|name| order.has(name) && !survey.others.contains_key(name));
    let missing = mirror.missing(survey, offer).await;
    let mut topics = survey.topics.clone();
    topics.retain(|topic| topic.is_mirror);
    let mirrors = set_of(topics.iter().map(|topic| topic.name.clone()));
    // A demotion that was interrupted is finished, and other mirrors stay as they are.
    topics.retain(|topic| topic.note.is_adopted);
    for (source_name, there) in &offer.topics {
        let name = mirror.settings.name_here(source_name);
        let here = mirror.here.client.cached_topic(&name);
        let Some(here) = here.filter(|_| order.has(&name) && !mirrors.contains(&name)) else {
            continue;
        };
        if survey.others.get(&name).is_some_and(Option::is_some) {
            obstacles
                .add(format!("topic {name} belongs to another mirror; promote it there first"));
            continue;
        }
        if here.partitions.len() > there.partitions.len() {
            obstacles.add(format!(
                "topic {name} has more partitions here than at the source; add them there first"
            ));
            continue;
        }
        let origin = MirrorOf {
            name: mirror.settings.name.clone(),
            cluster: offer.cluster.clone(),
            topic: there.id,
        };
        let mut topic = Topic {
            name,
            source_name: source_name.clone(),
            id: here.id,
            partitions: here.partitions.len() as i32,
            is_mirror: false,
            deletes: false,
            tombstones_ms: None,
            note: TopicNote {
                id: here.id.0.to_string(),
                origin: origin.to_string(),
                is_adopted: true,
                ..TopicNote::default()
            },
            origin,
        };
        topic.note.is_swapping = offer.follows(&topic);
        if offer.may_follow(&topic) && !topic.note.is_swapping {
            let permission = format!("DescribeConfigs on topic {source_name}");
            obstacles.add(mirror.source.lacks(&permission).to_string());
        }
        topics.push(topic);
    }
    // ACLs and quotas are to follow also if all topics are mirrors already, or were deleted after a failover.
    if topics.is_empty() && mirror.settings.copies_rights() {
        let names = missing.iter().map(|name| mirror.settings.name_here(name));
        absent.extend(names.filter(|name| order.has(name)).chain(mirrors));
    }
    (topics, absent)
}

/// Returns the topics that the source has promoted or failed over later than this cluster did. Marks those whose
/// last promotion was here, and is now taken back.
async fn find_takeovers(mirror: &Mirror, topics: &mut [Topic]) -> Result<BTreeSet<TopicId>> {
    let opposite = opposite::all_notes(mirror).await?;
    let places = available(mirror.places_here(topics));
    let (ends, error) = mirror.here.offsets(&places, Bound::End).await;
    error.map_or(Ok(()), Err)?;
    let notes = mirror.journal.known().await;
    let mut taken_over = BTreeSet::new();
    for topic in topics.iter_mut().filter(|topic| !topic.is_mirror && !topic.note.is_swapping) {
        let own = notes.topic(&topic.name, topic.id).unwrap_or_default();
        let theirs = opposite::note_of(&opposite, &topic.source_name, topic.origin.topic, topic.id);
        if theirs.is_some_and(|theirs| !theirs.is_returned && theirs.cut_ms > own.cut_ms) {
            taken_over.insert(topic.id);
        } else {
            // A source that has records from after our promotion has followed us, even if its notes are hidden.
            let mut cuts = (0..).zip(&own.cuts);
            let is_unwritten = !own.cuts.is_empty()
                && cuts.all(|(index, cut)| ends.get(&(topic.name.clone(), index)) == Some(cut));
            topic.note.is_resumed =
                !own.is_returned && (is_unwritten || (own.is_resumed && own.cuts.is_empty()));
        }
    }
    Ok(taken_over)
}

/// The controller would refuse the registry's topic only after the others are closed to producers.
async fn check_registry(mirror: &Mirror, topics: &[Topic]) -> Result<()> {
    if !topics.iter().any(|topic| topic.name == SCHEMAS) {
        return Ok(());
    }
    let names = [SCHEMAS.to_owned()];
    let settings = mirror.here.settings(&names, &[REGISTRY_MARK], None).await?;
    let mark = settings.get(SCHEMAS).and_then(|entries| value_of(entries, REGISTRY_MARK));
    if mark.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(Error::refusal(
            "topic _schemas holds this cluster's schema registry; stop the registry with `millrace \
             schemas adopt --undo` first, or leave the topic out with --exclude",
        ));
    }
    Ok(())
}

/// Refuses the topics that would stop at once. In a swap the source is our mirror, and may still lack records.
async fn check_histories(
    mirror: &Mirror,
    taken_over: &BTreeSet<TopicId>,
    topics: &[Topic],
    obstacles: &mut Obstacles,
) -> Result<Vec<Logs>> {
    let mut partitions = partitions_of(topics);
    partitions.retain(|(topic, _)| !topic.is_mirror && !topic.note.is_swapping);
    let compared =
        all(for_each(&partitions, |(topic, index)| verify(mirror, topic, *index, None)).await)?;
    for of_topic in compared.chunk_by(|one, next| one.here.id == next.here.id) {
        let mut diverged =
            of_topic.iter().filter_map(|logs| Some((logs, logs.divergence.as_ref()?)));
        let Some((Logs { here, .. }, why)) = diverged.next() else { continue };
        // Only a later promotion or failover at the source proves that the topic here is out of use (MIRROR-21).
        let remedy = if taken_over.contains(&here.id) {
            "the source has taken over, but does not have the last records of this topic. Save the \
             records that you need and delete the topic here, so that the mirror copies it again; \
             or leave it out with --exclude"
        } else {
            "this cluster has records that the source lacks, and may be the active cluster. Check \
             that the file has the right direction, or leave the topic out with --exclude"
        };
        obstacles.add(format!("{here} is not a copy of the source ({why}); {remedy}"));
    }
    Ok(compared)
}

/// A group that ran on in both clusters would count as moved, and never follow.
async fn check_groups(mirror: &Mirror, topics: &[Topic]) -> Result<()> {
    let groups = Groups::list(mirror, topics).await?;
    for (id, group) in &groups.here {
        if groups.there.contains_key(id)
            && has_members(&mirror.here, group).await?
            && !groups.standing(group, false).await?.here.is_empty()
        {
            return Err(Error::not_yet(format!(
                "group {id} reads the topics in this cluster; stop it, or remove it from the \
                 groups setting"
            )));
        }
    }
    Ok(())
}

/// Replaces what is noted from an earlier time as a mirror.
async fn note_topics(
    mirror: &Mirror,
    topics: &[Topic],
    absent: &[String],
    logs: &[Logs],
) -> Result<()> {
    mirror.open_journal().await?;
    let mut decide = |_: &Notes, changes: &mut Changes| {
        for name in absent.iter().filter(|name| mirror.here.client.cached_topic(name).is_none()) {
            changes.remove(&TopicNote::key(name));
        }
        for topic in topics.iter().filter(|topic| !topic.is_mirror) {
            (0..topic.partitions)
                .for_each(|index| changes.remove(&PartitionNote::key(topic.id, index)));
            changes.put(TopicNote::key(&topic.name), &topic.note);
        }
        // A failover before the first fetch must leave its gap behind the source's offsets too.
        for Logs { here, end, source_end, .. } in logs {
            let note = PartitionNote { end: *end, source_end: *source_end, ..Default::default() };
            changes.put(PartitionNote::key(here.id, here.index), &note);
        }
    };
    mirror.journal.update(&mut decide).await
}

/// Lets the rights follow that the source has or has had, and names the others.
async fn note_rights(mirror: &Mirror, order: &Order, topics: &[Topic]) -> Result<()> {
    let copied = opposite::copied_rights(mirror).await?;
    if topics.is_empty() && copied.is_empty() {
        return Ok(());
    }
    for own in access::adopt(mirror, &copied).await? {
        order.warn(format_args!(
            "{own} is only in this cluster, and stays; remove it if the source has revoked it"
        ));
    }
    Ok(())
}

/// Checks that no transaction will write a marker to the topics.
async fn check_transactions(mirror: &Mirror, topics: &[Topic]) -> Result<()> {
    const DOING: &str = "list the transactions";
    let here = &mirror.here;
    let filter = TransactionFilter {
        state_filters: UNFINISHED.map(str::to_owned).into(),
        ..Default::default()
    };
    let (listed, is_complete) = here.ask(DOING, here.client.list_all_transactions(&filter)).await?;
    is_complete.map_err(|error| here.failed(DOING, &error))?;
    for (id, (broker, _)) in listed {
        for found in here.ask(DOING, here.client.describe_transactions_at(broker, vec![id])).await?
        {
            if let Some((name, _)) = found
                .partitions
                .iter()
                .find(|(name, _)| topics.iter().any(|topic| topic.name == *name))
            {
                return Err(Error::not_yet(format!(
                    "the transaction of {} still includes topic {name}",
                    found.id
                )));
            }
        }
    }
    Ok(())
}

/// Notes the positions in the topics as the mirror's own, so that the source's replace them. The groups of the
/// `absent` topics follow again too.
async fn note_positions(mirror: &Mirror, topics: &[Topic], absent: &[String]) -> Result<()> {
    let mut absent = set_of(absent.iter().map(String::as_str));
    absent.retain(|name| mirror.here.client.cached_topic(name).is_none());
    let groups = Groups::list_here(mirror, topics).await?;
    let listed = Vec::from_iter(groups.here.values());
    let standings = all(for_each(&listed, |group| groups.standing(group, false)).await)?;
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        for (group, found) in listed.iter().zip(&standings) {
            let key = GroupNote::key(&group.id);
            let mut note: GroupNote = notes.get(&key).unwrap_or_default();
            if found.here.is_empty() && !note.has_topic_among(|name| absent.contains(name)) {
                continue;
            }
            note.is_moved = false;
            note.has_committed = false;
            note.add(&found.here);
            changes.put(key, &note);
        }
        // ACLs and quotas follow again. A manager cannot end them any more, since the topics are mirrors by now.
        changes.remove(RIGHTS_ENDED);
    };
    mirror.journal.update(&mut decide).await
}
