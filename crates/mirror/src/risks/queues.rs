//! Share groups that would behave differently here: without their settings, without a place for dead letters, or
//! from another first record (MIRROR-23).

use millrace_command_support::mirror_notes::{Level, Risk};
use millrace_command_support::share_support::{
    self, DEAD_LETTER_LEVEL, DEAD_LETTER_TOPIC, FEATURE,
};

use super::risk;
use crate::core::topic_settings::TAKES_DEAD_LETTERS;
use crate::error::Result;
use crate::mirror::{Mirror, Offer, all};
use crate::queues::{Queue, QueueSettings};
use crate::side::{Bound, for_each, value_of};

const OFFSET_RESET: &str = "share.auto.offset.reset";

/// A risk of all topics of a group: its level, what follows the group's name, and the remedy.
type Trouble = (Level, String, String);

/// The risks of the topics that these groups read.
pub async fn assess(mirror: &Mirror, offer: &Offer, queues: &[Queue]) -> Result<Vec<Risk>> {
    let assessed = for_each(queues, |queue| assess_one(mirror, offer, queue)).await;
    Ok(all(assessed)?.concat())
}

async fn assess_one(mirror: &Mirror, offer: &Offer, queue: &Queue) -> Result<Vec<Risk>> {
    let mut troubles = Vec::from_iter(uncopied_settings(mirror, queue).await?);
    let mut resets_to_earliest = false;
    if let Ok(settings) = &queue.settings {
        troubles.extend(lost_dead_letters(mirror, offer, settings).await?);
        let reset = settings.wanted.get(OFFSET_RESET);
        resets_to_earliest = reset.is_some_and(|to| to.trim().eq_ignore_ascii_case("earliest"));
    }
    let mut risks = Vec::new();
    for topic in &queue.topics {
        let start =
            if resets_to_earliest { None } else { unknown_start(mirror, queue, topic).await? };
        for (level, problem, remedy) in troubles.iter().chain(&start) {
            let problem = format!("share group {} {problem}", queue.id.escape_debug());
            risks.push(risk(topic, *level, problem, remedy));
        }
    }
    Ok(risks)
}

async fn uncopied_settings(mirror: &Mirror, queue: &Queue) -> Result<Option<Trouble>> {
    let outcome = match &queue.settings {
        Ok(settings) if settings.changes.is_empty() => return Ok(None),
        Ok(settings) => settings.validate(&mirror.here, &queue.id).await,
        Err(error) => Err(error.clone()),
    };
    match outcome {
        Ok(()) => {
            let problem = "does not have the source's settings here yet".to_owned();
            Ok(Some((Level::Pending, problem, String::new())))
        }
        Err(error) if error.is_temporary => Err(error),
        Err(error) => {
            let problem = "does not get the source's settings, such as its dead-letter topic";
            Ok(Some((Level::Obstacle, problem.to_owned(), error.to_string())))
        }
    }
}

async fn lost_dead_letters(
    mirror: &Mirror,
    offer: &Offer,
    settings: &QueueSettings,
) -> Result<Option<Trouble>> {
    let here = &mirror.here;
    let name = settings.wanted.get(DEAD_LETTER_TOPIC).map_or("", |name| name.trim());
    if name.is_empty() {
        return Ok(None);
    }
    if here.ask("read the features", share_support::level(&here.client)).await? < DEAD_LETTER_LEVEL
    {
        let problem = "has a dead-letter topic, but this cluster would discard its dead letters";
        let remedy =
            format!("run `millrace features upgrade --feature {FEATURE}={DEAD_LETTER_LEVEL}`");
        return Ok(Some((Level::Obstacle, problem.to_owned(), remedy)));
    }
    if offer.topics.contains_key(name) {
        return Ok(None);
    }
    here.look_up(&[name]).await?;
    if here.client.cached_topic(name).is_some() {
        let ours = here.settings(&[name.to_owned()], &[TAKES_DEAD_LETTERS], None).await?;
        let value = ours.get(name).and_then(|entries| value_of(entries, TAKES_DEAD_LETTERS));
        if value.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Ok(None);
        }
    }
    let problem = format!("has the dead-letter topic {}, which is not copied", name.escape_debug());
    let remedy = format!(
        "add that topic to topics in the mirror's file, or create it here with \
         {TAKES_DEAD_LETTERS}=true"
    );
    Ok(Some((Level::Obstacle, problem, remedy)))
}

/// Without any start offset, the mirror cannot tell which records the group has skipped. A group that has a start
/// offset in some partitions usually lacks it only in those that were added later, where it skips nothing.
async fn unknown_start(mirror: &Mirror, queue: &Queue, topic: &str) -> Result<Option<Trouble>> {
    let source = &mirror.source;
    let unstarted = queue.unstarted.iter().filter(|(name, _)| name == topic);
    let places = all(unstarted.map(|(name, index)| source.place(name, *index)).collect())?;
    let starts = source.all_offsets(&places, Bound::Start).await?;
    let ends = source.all_offsets(&places, Bound::HighWatermark).await?;
    let records: i64 = ends.iter().zip(starts).map(|(end, start)| end - start).sum();
    if records == 0 {
        return Ok(None);
    }
    let partitions = mirror.here.client.cached_topic(topic).map_or(0, |ours| ours.partitions.len());
    let (level, which) = if places.len() < partitions {
        (Level::Warning, "some partitions")
    } else {
        (Level::Obstacle, "any partition")
    };
    let problem = format!(
        "has no start offset at the source in {which}, so it starts at the first record here, and \
         gets up to {records} records that it may have skipped at the source"
    );
    let remedy = format!(
        "stop the group and choose its start at the source with `millrace share-groups \
         --reset-offsets`, or give it {OFFSET_RESET}=earliest there"
    );
    Ok(Some((level, problem, remedy)))
}
