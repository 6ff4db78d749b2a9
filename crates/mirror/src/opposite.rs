//! Reads the notes of an *opposite* mirror: one at the source that copies, or has copied, from this cluster
//! (MIRROR-17). Notes that this client may not read count as absent.

use std::collections::BTreeSet;

use millrace_client::ClientError;
use millrace_command_support::mirror_notes::{Notes, TOPIC_PREFIX};
use millrace_model::{ErrorCode, MirrorOf, TopicId};
use millrace_protocol::messages::call_registry_request::CallRegistryRequest;

use crate::error::Result;
use crate::journal::{ACLS, Changes, QUOTAS, TOPICS, TopicNote};
use crate::mirror::{Mirror, Offer, Topic};
use crate::side::{LedPartition, value_of};

/// The keys of the ACLs and quotas that opposite mirrors had copied before their promotion or failover.
pub async fn copied_rights(mirror: &Mirror) -> Result<BTreeSet<String>> {
    let own = mirror.here.look_up(&[]).await?;
    let mut keys = BTreeSet::new();
    for name in names(mirror).await? {
        let Some(notes) = notes_at_source(mirror, &name).await? else { continue };
        let mut noted = notes.keys(TOPICS).filter_map(|key| notes.get::<TopicNote>(key));
        if noted.any(|note| {
            !note.cuts.is_empty()
                && MirrorOf::parse(&note.origin).is_some_and(|origin| origin.cluster == own)
        }) {
            keys.extend(notes.keys(ACLS).chain(notes.keys(QUOTAS)).map(str::to_owned));
        }
    }
    Ok(keys)
}

/// The adopted topics that the source still follows. It has older positions than they have.
pub async fn handing_over(
    mirror: &Mirror,
    topics: &[Topic],
    offer: &Offer,
) -> Result<BTreeSet<TopicId>> {
    let mut open = Vec::from_iter(topics.iter().filter(|topic| topic.note.is_swapping));
    open.retain(|topic| offer.origin_of(topic).is_some());
    if open.is_empty() {
        return Ok(BTreeSet::new());
    }
    let names = Vec::from_iter(open.iter().map(|topic| topic.source_name.clone()));
    let settings = mirror.source.settings(&names, &[MirrorOf::SETTING], None).await?;
    let is_followed = |topic: &&Topic| {
        settings.get(&topic.source_name).is_none_or(|entries| {
            let origin = value_of(entries, MirrorOf::SETTING).and_then(MirrorOf::parse);
            origin.is_some_and(|origin| origin.topic == topic.id)
        })
    };
    let (followed, done): (Vec<&Topic>, Vec<&Topic>) = open.into_iter().partition(is_followed);
    end_handing_over(mirror, &done).await?;
    Ok(followed.iter().map(|topic| topic.id).collect())
}

/// Lets the positions of these topics follow, also if the source becomes their mirror again.
pub async fn end_handing_over(mirror: &Mirror, topics: &[&Topic]) -> Result<()> {
    if !topics.iter().any(|topic| topic.note.is_swapping) {
        return Ok(());
    }
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        for topic in topics {
            let key = TopicNote::key(&topic.name);
            if let Some(note) = notes.get::<TopicNote>(&key).filter(|note| *note == topic.note) {
                changes.put(key, &TopicNote { is_swapping: false, ..note });
            }
        }
    };
    mirror.journal.update(&mut decide).await
}

/// Where the records end that the partition `there` has copied from the one `here`, if it is promoted.
pub async fn cut(
    mirror: &Mirror,
    there: &LedPartition,
    here: &LedPartition,
) -> Result<Option<i64>> {
    for name in names(mirror).await? {
        let notes = notes_at_source(mirror, &name).await?;
        if let Some(note) =
            notes.and_then(|all| all.get::<TopicNote>(&TopicNote::key(&there.topic)))
            && note.id == there.id.0.to_string()
            && MirrorOf::parse(&note.origin).is_some_and(|origin| origin.topic == here.id)
        {
            return Ok(note.cuts.get(there.index as usize).copied());
        }
    }
    Ok(None)
}

/// The notes of a mirror at the source, if this client may read them.
pub async fn notes_at_source(mirror: &Mirror, name: &str) -> Result<Option<Notes>> {
    let source = &mirror.source;
    // Mirrors came in the same release as this request. In Kafka, any writer could have made such a topic.
    let can_mirror = async {
        match source.client.version_of::<CallRegistryRequest>().await {
            Err(ClientError::NeedsMillrace { .. }) => Ok(false),
            version => version.map(|_| true),
        }
    };
    if !source.ask("ask for the versions of requests", can_mirror).await? {
        return Ok(None);
    }
    let mut notes = Notes::new(name);
    let doing = format!("read {TOPIC_PREFIX}{name}");
    let read = source.ask(&doing, notes.catch_up(&source.client)).await;
    match read {
        Ok(()) => Ok(Some(notes)),
        Err(error) if error.code == Some(ErrorCode::TopicAuthorizationFailed) => Ok(None),
        Err(error) => {
            source.client.forget_topics();
            Err(error)
        }
    }
}

/// The names of the source's mirrors.
async fn names(mirror: &Mirror) -> Result<Vec<String>> {
    let source = &mirror.source;
    let has_notes = |name: &str, _: bool| name.starts_with(TOPIC_PREFIX);
    let listed =
        source.ask("list the topics", source.client.find_topics(TOPIC_PREFIX, &has_notes)).await?;
    Ok(listed.iter().map(|topic| topic.name[TOPIC_PREFIX.len()..].to_owned()).collect())
}
