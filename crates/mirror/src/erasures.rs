//! Finds out whether a mirror keeps records that were erased at its source (MIRROR-24).
//!
//! No cluster tells which keys an erasure had. So after each erasure at the source, both logs are read once, in search
//! of a record that only this cluster has.

mod search;

use millrace_command_support::erasure_marks::{self, id_of, is_open};
use millrace_command_support::mirror_notes::Notes;
use millrace_model::{TopicId, set_of};
use serde::{Deserialize, Serialize};

use self::search::Suspicion;
use crate::error::Result;
use crate::journal::{Changes, ERASURES};
use crate::mirror::{Mirror, Topic, all};

/// The latest erasures of the topics of both clusters.
#[derive(Default)]
pub struct Marks {
    there: erasure_marks::Marks,
    here: erasure_marks::Marks,
}

/// The result of the last comparison of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ErasureNote {
    /// The topic's mark at the source before the comparison.
    source_mark: Option<String>,
    /// Its mark here before the comparison.
    own_mark: Option<String>,
    /// Its mark here when it last kept no erased record.
    own_mark_when_clean: Option<String>,
    /// The partition and offset of the first record that only this cluster has.
    kept: Option<(i32, i64)>,
}

/// What is known about a topic and the source's erasures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It has no record that the source has erased.
    Clean,
    /// It has such a record in this partition, at this offset.
    Keeps(i32, i64),
    /// An erasure is not complete in one of the clusters.
    Open,
    /// The logs must be compared.
    Unknown,
}

impl ErasureNote {
    pub fn key(topic: TopicId) -> String {
        format!("{ERASURES}{}", topic.0)
    }

    /// The note of a topic; the default if the topic was never compared.
    pub async fn of(mirror: &Mirror, topic: &Topic) -> ErasureNote {
        mirror.journal.known().await.get(&ErasureNote::key(topic.id)).unwrap_or_default()
    }
}

impl Marks {
    /// Asks both clusters.
    pub async fn read(mirror: &Mirror) -> Result<Marks> {
        const DOING: &str = "list the erasures";
        let Mirror { source, here, settings, .. } = mirror;
        let mut marks = Marks::default();
        if source.has_mirrors().await? {
            marks.there = source.ask(DOING, erasure_marks::latest(&source.client)).await?;
            marks.there.retain(|name, _| settings.has_topic(name));
        }
        if !marks.there.is_empty() {
            marks.here = here.ask(DOING, erasure_marks::latest(&here.client)).await?;
        }
        Ok(marks)
    }

    /// The id of the topic's latest erasure at the source.
    pub fn source_erasure(&self, topic: &Topic) -> Option<&str> {
        self.there.get(&topic.source_name).map(|mark| id_of(mark))
    }

    /// Whether the note still tells something about the topic.
    pub async fn verdict(
        &self,
        mirror: &Mirror,
        topic: &Topic,
        note: &ErasureNote,
    ) -> Result<Verdict> {
        let Some(theirs) = self.there.get(&topic.source_name) else { return Ok(Verdict::Clean) };
        let ours = self.here.get(&topic.name);
        let is_compared = !erasure_marks::is_outdated(note.source_mark.as_ref(), Some(theirs));
        Ok(match note.kept {
            None if is_compared => Verdict::Clean,
            // An open erasure hides records that come back if it is cancelled.
            _ if is_open(theirs) || ours.is_some_and(|mark| is_open(mark)) => Verdict::Open,
            // Retention or compaction may have removed the record since.
            Some((index, offset))
                if is_compared
                    && ours == note.own_mark.as_ref()
                    && search::has_record(mirror, topic, index, offset).await? =>
            {
                Verdict::Keeps(index, offset)
            }
            _ => Verdict::Unknown,
        })
    }

    /// Compares the logs of a topic whose verdict is unknown. `before` is its last note.
    pub async fn compare(
        &self,
        mirror: &Mirror,
        topic: &Topic,
        before: &ErasureNote,
    ) -> Result<ErasureNote> {
        let clean = self.clean_note(&topic.source_name, &topic.name);
        let has_erased_here = clean.own_mark != before.own_mark_when_clean;
        let suspicion = if has_erased_here { Suspicion::Proven } else { Suspicion::Possible };
        for index in 0..topic.partitions {
            if let Some(offset) = search::first_erased(mirror, topic, index, suspicion).await? {
                let own_mark_when_clean = before.own_mark_when_clean.clone();
                return Ok(ErasureNote {
                    kept: Some((index, offset)),
                    own_mark_when_clean,
                    ..clean
                });
            }
        }
        Ok(clean)
    }

    /// Records that a mirror which was created after these marks were read needs no comparison.
    pub async fn note_new_topic(&self, mirror: &Mirror, source_name: &str) -> Result<()> {
        if !self.there.contains_key(source_name) {
            return Ok(());
        }
        let Mirror { here, journal, settings, .. } = mirror;
        let name = settings.name_here(source_name);
        let created = here.client.wait_topic_ready(&name, false);
        let id = here.ask(&format!("look up the new topic {name}"), created).await?.id;
        let note = self.clean_note(source_name, &name);
        journal.update(&mut |_, changes| changes.put(ErasureNote::key(id), &note)).await
    }

    fn clean_note(&self, source_name: &str, name: &str) -> ErasureNote {
        let own_mark = self.here.get(name).cloned();
        ErasureNote {
            source_mark: self.there.get(source_name).cloned(),
            own_mark_when_clean: own_mark.clone(),
            own_mark,
            kept: None,
        }
    }
}

/// Compares each topic that needs it, and records the results. A topic that fails holds up no other.
pub async fn compare_all(mirror: &Mirror) -> Result<()> {
    let marks = Marks::read(mirror).await?;
    if marks.there.is_empty() {
        return Ok(());
    }
    let survey = mirror.survey().await?;
    let mut outcomes = Vec::new();
    for topic in survey.topics.iter().filter(|topic| topic.is_following()) {
        outcomes.push(Box::pin(compare_and_note(mirror, &marks, topic)).await);
    }
    let present = set_of(survey.topics.iter().map(|topic| ErasureNote::key(topic.id)));
    let noted = set_of(mirror.journal.known().await.keys(ERASURES).map(str::to_owned));
    if !noted.is_subset(&present) {
        // A note may belong to a topic that is newer than the survey, so the survey is repeated.
        let topics = mirror.survey().await?.topics;
        let present = set_of(topics.iter().map(|topic| ErasureNote::key(topic.id)));
        let mut forget = |_: &Notes, changes: &mut Changes| {
            noted.difference(&present).for_each(|key| changes.remove(key));
        };
        outcomes.push(mirror.journal.update(&mut forget).await);
    }
    all(outcomes).map(drop)
}

async fn compare_and_note(mirror: &Mirror, marks: &Marks, topic: &Topic) -> Result<()> {
    let before = ErasureNote::of(mirror, topic).await;
    if marks.verdict(mirror, topic, &before).await? != Verdict::Unknown {
        return Ok(());
    }
    let note = marks.compare(mirror, topic, &before).await?;
    if let Some((partition, offset)) = note.kept {
        tracing::warn!(
            topic = topic.name,
            partition,
            offset,
            "the copy keeps records that were erased at the source; erase the same keys here"
        );
    }
    mirror.journal.update(&mut |_, changes| changes.put(ErasureNote::key(topic.id), &note)).await
}
