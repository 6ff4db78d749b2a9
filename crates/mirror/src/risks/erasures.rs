//! Topics that keep records which were erased at the source (MIRROR-24).

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_command_support::mirror_notes::{Level, Risk};
use millrace_model::TopicId;
use tokio::time::timeout;

use super::risk;
use crate::erasures::{ErasureNote, Marks, Verdict};
use crate::error::{Error, Result};
use crate::mirror::{Mirror, Topic};

const ERASE_HERE: &str = "erase the same keys in this cluster with `millrace erase`";

/// The comparisons that a command makes itself if no process has made them yet. The default makes none.
#[derive(Default)]
pub struct OwnComparisons {
    /// How long the command may still compare. Larger topics are left to a process.
    time_left: Duration,
    notes: BTreeMap<TopicId, ErasureNote>,
}

impl OwnComparisons {
    pub fn within(time_left: Duration) -> OwnComparisons {
        OwnComparisons { time_left, notes: BTreeMap::new() }
    }

    async fn verdict(&mut self, mirror: &Mirror, marks: &Marks, topic: &Topic) -> Result<Verdict> {
        let noted = ErasureNote::of(mirror, topic).await;
        for note in [Some(&noted), self.notes.get(&topic.id)].into_iter().flatten() {
            match marks.verdict(mirror, topic, note).await? {
                Verdict::Unknown => {}
                known => return Ok(known),
            }
        }
        if self.time_left.is_zero() {
            return Ok(Verdict::Unknown);
        }
        let clock = &mirror.host().clock;
        let began = clock.now();
        let comparing = Box::pin(marks.compare(mirror, topic, &noted));
        let compared = timeout(self.time_left, comparing).await;
        self.time_left = self.time_left.saturating_sub(clock.now() - began);
        let Ok(note) = compared else { return Ok(Verdict::Unknown) };
        let note = self.notes.entry(topic.id).insert_entry(note?).into_mut();
        marks.verdict(mirror, topic, note).await
    }
}

/// The risks of these mirrors.
pub async fn assess(
    mirror: &Mirror,
    topics: &[Topic],
    own: &mut OwnComparisons,
) -> Result<Vec<Risk>> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let marks = Marks::read(mirror).await?;
    let mut risks = Vec::new();
    for topic in topics {
        let Some(id) = marks.source_erasure(topic) else { continue };
        let erased = format!("keys were erased at the source, last by erasure {id}");
        let unsure = |why: &str| format!("{erased}, and the copy may still have them ({why})");
        let (level, problem) = match Box::pin(own.verdict(mirror, &marks, topic)).await {
            Ok(Verdict::Clean) => continue,
            Ok(Verdict::Keeps(index, offset)) => {
                let place = format!("offset {offset} of partition {index}");
                let problem = format!(
                    "{erased}, and the copy keeps records that are gone there, as at {place}"
                );
                (Level::Obstacle, problem)
            }
            Ok(Verdict::Open) => (Level::Pending, unsure("an erasure is not complete")),
            Ok(Verdict::Unknown) => (Level::Pending, unsure("the logs are not compared yet")),
            Err(error @ Error { is_temporary: true, .. }) => {
                (Level::Pending, unsure(&error.to_string()))
            }
            Err(error) => (Level::Obstacle, unsure(&error.to_string())),
        };
        risks.push(risk(&topic.name, level, problem, ERASE_HERE));
    }
    Ok(risks)
}
