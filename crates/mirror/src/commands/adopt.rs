//! `adopt`: topics that exist here become mirrors (MIRROR-17).

use futures::future::BoxFuture;
use millrace_client::admin::producers::TransactionFilter;
use millrace_command_support::mirror_notes::{Notes, PartitionNote};
use millrace_host::Mutex;
use millrace_model::topic_names::{REGISTRY_MARK, SCHEMAS};
use millrace_model::{MirrorOf, set_of};

use super::check::check_clusters;
use super::order::{self, Order};
use super::{retention, swap};
use crate::core::positions::GroupNote;
use crate::error::{Error, Result};
use crate::groups::{Groups, has_members};
use crate::journal::{Changes, RIGHTS_ENDED, TopicNote};
use crate::manager::access;
use crate::mirror::{Mirror, Topic, all, partitions_of};
use crate::opposite;
use crate::side::{for_each, value_of};
use crate::verify::{Logs, verify};

/// The states of a transaction that will still write markers.
const UNFINISHED: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// Makes the chosen topics that both clusters have mirrors, and returns their names. If the source copies
/// them from here, its mirror must be ready for a promotion. Nor may the source keep less than this
/// cluster. `is_forced` skips both checks.
///
/// # Errors
/// If a topic belongs to another mirror or has too many partitions, or if the order's time is over.
pub fn adopt<'a>(
    mirror: &'a Mirror,
    order: &'a Order,
    is_forced: bool,
) -> BoxFuture<'a, Result<Vec<String>>> {
    Box::pin(async move {
        let mut patience = order.patience(mirror);
        patience.insist(|| check_clusters(mirror)).await?;
        let (topics, absent) = patience.insist(|| choose(mirror, order)).await?;
        patience.insist(|| check_registry(mirror, &topics)).await?;
        let logs = patience.insist(|| check_histories(mirror, &topics)).await?;
        patience.insist(|| check_groups(mirror, &topics)).await?;
        let is_checked = !is_forced;
        if is_checked {
            let goals = Mutex::default();
            patience.insist(|| swap::check_ready(mirror, order, &topics, &goals)).await?;
            patience.insist(|| retention::check_adoption(mirror, &topics)).await?;
        } else if let Err(error) = Box::pin(retention::check_adoption(mirror, &topics)).await {
            (order.tell)(&format!("WARN: --force overrides this: {error}"));
        }
        let topics = patience.insist(|| retention::protect(mirror, &topics)).await?;
        patience.insist(|| note_topics(mirror, &topics, &absent, &logs)).await?;
        if mirror.settings.copies_rights() {
            patience.insist(|| note_rights(mirror, order, &topics)).await?;
        }
        patience.insist(|| order::switch(mirror, &topics, true)).await?;
        patience.insist(|| check_transactions(mirror, &topics)).await?;
        patience.insist(|| note_positions(mirror, &topics)).await?;
        Ok(topics.into_iter().map(|topic| topic.name).chain(absent).collect())
    })
}

/// The topics to adopt, and the names of those that are copied from their beginning.
async fn choose(mirror: &Mirror, order: &Order) -> Result<(Vec<Topic>, Vec<String>)> {
    let offer = mirror.offer().await?;
    mirror.here.client.forget_topics();
    let survey = order.survey(mirror).await?;
    let mut absent = Vec::from_iter(mirror.left_out(&survey, &offer).await.into_keys());
    absent.retain(|name| order.has(name) && !survey.others.contains_key(name));
    let missing = mirror.missing(&survey, &offer).await;
    let mut topics = survey.topics;
    topics.retain(|topic| topic.is_mirror);
    let mirrors = set_of(topics.iter().map(|topic| topic.name.clone()));
    // An adoption that was interrupted is finished, and other mirrors stay as they are.
    topics.retain(|topic| topic.note.is_adopted);
    for (source_name, there) in &offer.topics {
        let name = mirror.settings.name_here(source_name);
        let here = mirror.here.client.cached_topic(&name);
        let Some(here) = here.filter(|_| order.has(&name) && !mirrors.contains(&name)) else {
            continue;
        };
        if survey.others.get(&name).is_some_and(Option::is_some) {
            return Err(Error::refusal(format!(
                "topic {name} belongs to another mirror; promote it there first"
            )));
        }
        if here.partitions.len() > there.partitions.len() {
            return Err(Error::refusal(format!(
                "topic {name} has more partitions here than at the source; add them there first"
            )));
        }
        let origin = MirrorOf {
            name: mirror.settings.name.clone(),
            cluster: offer.cluster.clone(),
            topic: there.id,
        };
        topics.push(Topic {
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
                is_swapping: true,
                ..TopicNote::default()
            },
            origin,
        });
    }
    // The rights are adopted also if all topics are mirrors already, or were deleted after a failover.
    if topics.is_empty() && mirror.settings.copies_rights() {
        let names = missing.iter().map(|name| mirror.settings.name_here(name));
        absent.extend(names.filter(|name| order.has(name)).chain(mirrors));
    }
    if absent.is_empty() && order.check(mirror, &topics).is_err() {
        return Err(Error::refusal(
            "a --topic matches no ordinary topic that both clusters have and the \
             mirror's file chooses; check both",
        ));
    }
    Ok((topics, absent))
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
            "topic _schemas holds this cluster's schema registry; end that with `millrace \
             schemas adopt --undo` first, or leave the topic out",
        ));
    }
    Ok(())
}

/// Refuses a topic that would stop at once. A source that is a mirror itself may still lack records.
async fn check_histories(mirror: &Mirror, topics: &[Topic]) -> Result<Vec<Logs>> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_name.clone()));
    let following = mirror.source.mirrors_among(&names, None).await?;
    let mut partitions = partitions_of(topics);
    partitions.retain(|(topic, _)| !topic.is_mirror && !following.contains(&topic.source_name));
    let compared =
        all(for_each(&partitions, |(topic, index)| verify(mirror, topic, *index, None)).await)?;
    for logs in &compared {
        if let Some(why) = &logs.divergence {
            return Err(Error::refusal(format!(
                "{} is no copy of the source ({why}); leave the topic out, or save what \
                 you need of it and delete it here",
                logs.here
            )));
        }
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
                "group {id} reads the topics in this cluster; stop it, or leave it out of groups"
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
        changes.remove(RIGHTS_ENDED);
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
        (order.tell)(&format!(
            "WARN: {own} is only in this cluster, and stays; remove it if the source has revoked it"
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

/// Notes the positions in the topics as the mirror's own, so that the source's replace them.
async fn note_positions(mirror: &Mirror, topics: &[Topic]) -> Result<()> {
    let groups = Groups::list_here(mirror, topics).await?;
    let listed = Vec::from_iter(groups.here.values());
    let standings = all(for_each(&listed, |group| groups.standing(group, false)).await)?;
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        for (group, found) in
            listed.iter().zip(&standings).filter(|(_, found)| !found.here.is_empty())
        {
            let key = GroupNote::key(&group.id);
            let mut note: GroupNote = notes.get(&key).unwrap_or_default();
            note.is_moved = false;
            note.add(&found.here);
            changes.put(key, &note);
        }
        // A manager may have noted this again before the topics were mirrors.
        changes.remove(RIGHTS_ENDED);
    };
    mirror.journal.update(&mut decide).await
}
