//! Old records that only one cluster has. Before the other one takes over, they may be the last copy (MIRROR-19).

use std::collections::BTreeMap;

use crate::core::topic_settings::{self, RETENTION};
use crate::error::{Error, Result};
use crate::mirror::{Mirror, Topic, all, partitions_of};
use crate::side::Bound;

/// Streams deletes the records of these topics once it has read them, in place of a retention.
const REPARTITION: &str = "-repartition";

/// The offsets of the source's topic that lie before the log starts here.
pub struct Surplus {
    /// The fact in words.
    pub sentence: String,
    /// Whether no retention would delete them. With one, the borders of segments explain a small surplus.
    pub is_lasting: bool,
}

/// What only the source has of each topic that retention applies to.
pub async fn only_at_source(mirror: &Mirror, topics: &[Topic]) -> Result<Vec<Surplus>> {
    let [ours, theirs] = starts(mirror, topics).await?;
    let mut counts = BTreeMap::<String, i64>::new();
    for (((topic, _), ours), theirs) in partitions_of(topics).into_iter().zip(ours).zip(theirs) {
        if theirs < ours && !topic.name.ends_with(REPARTITION) {
            *counts.entry(topic.source_name.clone()).or_default() += ours - theirs;
        }
    }
    let names = Vec::from_iter(counts.keys().cloned());
    let settings = mirror.source.settings(&names, &RETENTION, None).await?;
    let found = counts.into_iter().filter_map(|(name, count)| {
        let is_lasting = topic_settings::is_unlimited(settings.get(&name)?)?;
        let sentence = format!("the oldest {count} offsets of {name} are only at the source");
        Some(Surplus { sentence, is_lasting })
    });
    Ok(found.collect())
}

/// Refuses topics that would lose records here by the settings of a mirror.
pub async fn check_adoption(mirror: &Mirror, topics: &[Topic]) -> Result<()> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_name.clone()));
    let theirs = mirror.source.settings(&names, &RETENTION, None).await?;
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let ours = mirror.here.settings(&names, &RETENTION, None).await?;
    let overrides = &mirror.settings.overrides;
    for Topic { name, source_name, .. } in topics.iter().filter(|topic| !topic.is_mirror) {
        let Some((theirs, ours)) = theirs.get(source_name).zip(ours.get(name)) else { continue };
        let Some(key) = topic_settings::keeps_less(theirs, overrides, ours) else { continue };
        let owner = if overrides.contains_key(key) { "file's topic." } else { "source's " };
        return Err(Error::refusal(format!(
            "the {owner}{key} would delete records of {name} that this cluster keeps; change \
             it, or give --force"
        )));
    }
    Ok(())
}

/// The topics that are to be adopted, with the source's log starts in their notes.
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

/// The log starts here and at the source. Ours follow, so they are read first.
async fn starts(mirror: &Mirror, topics: &[Topic]) -> Result<[Vec<i64>; 2]> {
    let ours = mirror.here.all_offsets(&all(mirror.places_here(topics))?, Bound::Start).await?;
    Ok([ours, mirror.source.all_offsets(&all(mirror.places_there(topics))?, Bound::Start).await?])
}
