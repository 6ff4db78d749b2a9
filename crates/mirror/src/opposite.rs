//! Reads the notes of an *opposite* mirror: one at the source that copies, or has copied, from this cluster
//! (MIRROR-17). Notes that this client may not read count as absent.

use std::collections::BTreeSet;

use millrace_command_support::mirror_notes::{Notes, TOPIC_PREFIX};
use millrace_model::{ErrorCode, MirrorOf, TopicId};

use crate::error::Result;
use crate::journal::{ACLS, QUOTAS, TOPICS, TopicNote};
use crate::mirror::Mirror;

/// The keys of the ACLs and quotas that opposite mirrors had copied before their promotion or failover.
pub async fn copied_rights(mirror: &Mirror) -> Result<BTreeSet<String>> {
    let own = mirror.here.look_up(&[]).await?;
    let mut keys = BTreeSet::new();
    for notes in all_notes(mirror).await? {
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

/// Among the notes of the source's mirrors, that of its topic `name` with the id `id`, if this topic was a mirror of
/// the one with the id `own` here.
pub fn note_of(all: &[Notes], name: &str, id: TopicId, own: TopicId) -> Option<TopicNote> {
    let mut noted = all.iter().filter_map(|notes| notes.topic(name, id));
    noted.find(|note| MirrorOf::parse(&note.origin).is_some_and(|origin| origin.topic == own))
}

/// The notes of a mirror at the source, if this client may read them.
pub async fn notes_at_source(mirror: &Mirror, name: &str) -> Result<Option<Notes>> {
    let source = &mirror.source;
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

/// The notes of all mirrors at the source. In Kafka, any writer could have made such topics, so they do not count.
pub async fn all_notes(mirror: &Mirror) -> Result<Vec<Notes>> {
    let source = &mirror.source;
    if !source.has_mirrors().await? {
        return Ok(Vec::new());
    }
    let has_notes = |name: &str, _: bool| name.starts_with(TOPIC_PREFIX);
    let listed =
        source.ask("list the topics", source.client.find_topics(TOPIC_PREFIX, &has_notes)).await?;
    let mut all = Vec::new();
    for topic in listed {
        all.extend(notes_at_source(mirror, &topic.name[TOPIC_PREFIX.len()..]).await?);
    }
    Ok(all)
}
