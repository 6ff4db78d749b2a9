//! A swap of two clusters. Between `adopt` here and the promotion of the opposite mirror at the source, neither
//! takes records (MIRROR-17).

use std::collections::BTreeMap;

use millrace_command_support::mirror_notes::{Notes, State};
use millrace_host::Mutex;
use millrace_model::{MirrorOf, TopicId, map_of, set_of};

use super::order::{self, Order};
use crate::error::{Error, Result};
use crate::journal::RIGHTS_ENDED;
use crate::mirror::{Mirror, Topic, all};
use crate::opposite::notes_at_source;
use crate::side::{Bound, Offsets, value_of};

/// A topic of the source that is a mirror of this cluster.
struct Follower {
    id: TopicId,
    partitions: i32,
    origin: MirrorOf,
}

/// Followers by their names at the source.
type Followers = BTreeMap<String, Follower>;

/// Checks that the opposite mirror could be promoted, while the topics here still take records. `goals` keeps
/// their ends at the first call.
pub async fn check_ready(
    mirror: &Mirror,
    order: &Order,
    topics: &[Topic],
    goals: &Mutex<Offsets>,
) -> Result<()> {
    let mut followers = followers(mirror, order).await?;
    let open = topics.iter().filter(|topic| !topic.is_mirror && is_followed(topic, &followers));
    let open = Vec::from_iter(open.cloned());
    let names = set_of(open.iter().map(|topic| followers[&topic.source_name].origin.name.clone()));
    followers.retain(|_, follower| names.contains(&follower.origin.name));
    let counts = map_of(topics.iter().map(|topic| (topic.id, topic.partitions)));
    for (name, follower) in &followers {
        if counts.get(&follower.origin.topic).is_none_or(|count| *count < follower.partitions) {
            return Err(Error::refusal(format!(
                "the source's mirror {} could not promote {name}, since this cluster lacks \
                 that topic or some of its partitions; delete it there, or fail it over",
                follower.origin.name
            )));
        }
    }
    let mut unread = Vec::new();
    for name in &names {
        if let Some(notes) = notes_at_source(mirror, name).await? {
            check_notes(mirror, name, &notes, &followers)?;
        } else {
            unread.push(name);
        }
    }
    check_caught_up(mirror, &open, goals).await?;
    for name in unread {
        (order.tell)(&format!(
            "WARN: the state of the source's mirror {name} was not checked, which needs Read on \
             its topic _mirror-{name}"
        ));
    }
    Ok(())
}

/// Lets adopted topics take records again, as long as the opposite mirror is not promoted. Returns their names.
pub async fn undo(mirror: &Mirror, order: &Order) -> Result<Vec<String>> {
    let mut patience = order.patience(mirror);
    let (topics, open) = patience.insist(|| choose_adopted(mirror, order)).await?;
    if !topics.is_empty() {
        patience.insist(|| end_rights(mirror)).await?;
    }
    patience.insist(|| order::switch(mirror, &topics, false)).await?;
    let followers = patience.insist(|| followers(mirror, order)).await?;
    if let Some(topic) = topics.iter().find(|topic| !is_followed(topic, &followers)) {
        return Err(Error::refusal(format!(
            "topic {} was promoted at the source meanwhile, so both clusters take records; \
             adopt it again",
            topic.name
        )));
    }
    Ok(topics.into_iter().map(|topic| topic.name).chain(open).collect())
}

/// The rights of a cluster that stays in use are its own.
async fn end_rights(mirror: &Mirror) -> Result<()> {
    mirror.journal.update(&mut |_, changes| changes.put(RIGHTS_ENDED.to_owned(), &true)).await
}

/// The chosen topics that are closed by an adoption, and the names of those that are open again.
async fn choose_adopted(mirror: &Mirror, order: &Order) -> Result<(Vec<Topic>, Vec<String>)> {
    let followers = followers(mirror, order).await?;
    let mut survey = order.survey(mirror).await?;
    survey.topics.retain(|topic| topic.is_copied() && topic.note.is_adopted);
    if let Some(topic) = survey.topics.iter().find(|topic| !is_followed(topic, &followers)) {
        return Err(Error::refusal(format!(
            "topic {} takes records at the source, so its adoption cannot be undone; \
             finish the swap, and then swap back",
            topic.name
        )));
    }
    let mut open = Vec::from_iter(followers.keys().map(|name| mirror.settings.name_here(name)));
    open.retain(|name| survey.others.get(name) == Some(&None));
    if open.is_empty() && survey.topics.is_empty() {
        return Err(Error::refusal(
            "--topic matches no adopted topic; give the file and the topics of the adoption",
        ));
    }
    Ok((survey.topics, open))
}

async fn followers(mirror: &Mirror, order: &Order) -> Result<Followers> {
    let own = mirror.here.look_up(&[]).await?;
    let mut offer = mirror.offer().await?;
    offer.topics.retain(|name, _| order.has(&mirror.settings.name_here(name)));
    let names = Vec::from_iter(offer.topics.keys().cloned());
    let settings = mirror.source.settings(&names, &[MirrorOf::SETTING], None).await?;
    let found = offer.topics.into_iter().filter_map(|(name, topic)| {
        let origin = MirrorOf::parse(value_of(settings.get(&name)?, MirrorOf::SETTING)?)?;
        let follower = Follower { id: topic.id, partitions: topic.partitions.len() as i32, origin };
        (follower.origin.cluster == own).then_some((name, follower))
    });
    Ok(found.collect())
}

fn is_followed(topic: &Topic, followers: &Followers) -> bool {
    followers.get(&topic.source_name).is_some_and(|follower| follower.origin.topic == topic.id)
}

fn check_notes(mirror: &Mirror, name: &str, notes: &Notes, followers: &Followers) -> Result<()> {
    let now = mirror.host().clock.wall();
    for (topic, follower) in followers.iter().filter(|(_, follower)| follower.origin.name == name) {
        let status = notes.status(follower.id, now);
        if status.state == State::Stopped || status.is_stale {
            let state = if status.is_stale { "stale" } else { "stopped" };
            return Err(Error::refusal(format!(
                "the source's mirror {name} could not promote {topic}, which is {state}; \
                 delete the topic there to have it copied anew"
            )));
        }
        if status.state == State::Unattended {
            return Err(Error::not_yet(format!(
                "no process of the source's mirror {name} copies {topic}; start `millrace \
                 mirror run` with its file"
            )));
        }
    }
    match notes.problems(now).first() {
        Some(problem) => Err(Error::not_yet(format!("the source's mirror {name} says: {problem}"))),
        None => Ok(()),
    }
}

async fn check_caught_up(mirror: &Mirror, topics: &[Topic], goals: &Mutex<Offsets>) -> Result<()> {
    let Mirror { source, here, .. } = mirror;
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
    here.look_up(&names).await?;
    let places = all(mirror.places_here(topics))?;
    let ends = here.all_offsets(&places, Bound::LastStable).await?;
    let copied =
        source.all_offsets(&all(mirror.places_there(topics))?, Bound::HighWatermark).await?;
    let mut lag = 0;
    for ((place, end), copied) in places.iter().zip(ends).zip(copied) {
        lag += (*goals.lock().entry(place.key()).or_insert(end) - copied).max(0);
    }
    if lag > 0 {
        return Err(Error::not_yet(format!("the source's mirror is {lag} records behind")));
    }
    Ok(())
}
