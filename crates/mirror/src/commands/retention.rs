//! Old records that only this cluster has. A demotion must not delete them, since they may be the last copy
//! (MIRROR-19).

use crate::core::topic_settings::{self, RETENTION};
use crate::error::Result;
use crate::mirror::{Mirror, Topic, all};
use crate::side::Bound;

/// A sentence on each topic that would lose records here by the settings of a mirror.
pub async fn losses(mirror: &Mirror, topics: &[Topic]) -> Result<Vec<String>> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_name.clone()));
    let theirs = mirror.source.settings(&names, &RETENTION, None).await?;
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let ours = mirror.here.settings(&names, &RETENTION, None).await?;
    let overrides = &mirror.settings.overrides;
    let losses = topics.iter().filter(|topic| !topic.is_mirror).filter_map(|topic| {
        let name = &topic.name;
        let key = topic_settings::keeps_less(
            theirs.get(&topic.source_name)?,
            overrides,
            ours.get(name)?,
        )?;
        let owner = if overrides.contains_key(key) { "file's topic." } else { "source's " };
        Some(format!("the {owner}{key} would delete records of {name} that this cluster keeps"))
    });
    Ok(losses.collect())
}

/// The topics that are to be demoted, with the source's log starts in their notes.
pub async fn protect(mirror: &Mirror, topics: &[Topic]) -> Result<Vec<Topic>> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_name.as_str()));
    mirror.source.look_up(&names).await?;
    let there = all(mirror.places_there(topics))?;
    let mut starts = mirror.source.all_offsets(&there, Bound::Start).await?.into_iter();
    let mut topics = topics.to_vec();
    for topic in &mut topics {
        let own = Vec::from_iter(starts.by_ref().take(topic.partitions as usize));
        if !topic.is_mirror {
            topic.note.kept_before = own;
        }
    }
    Ok(topics)
}
