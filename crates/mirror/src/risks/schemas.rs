//! Topics whose records have schema ids that mean something else in this cluster's registry (MIRROR-25).
//!
//! Records are read only if the registries disagree, and each only once: a note says how far a topic is checked.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_command_support::mirror_notes::{Level, Notes, Risk};
use millrace_command_support::schema_check::{SchemaCheck, read_registry};
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{TopicId, set_of};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::risk;
use crate::error::{Error, Result};
use crate::journal::{Changes, SCHEMA_CHECKS};
use crate::limits::SEARCHED_BYTES;
use crate::mirror::{Mirror, Offer, Topic, all};
use crate::side::{Bound, INSPECTOR, Side};

/// The kind of these risks in the notes.
pub const KIND: &str = "schemas";

const REMEDY: &str = "copy _schemas too, without a prefix, if this cluster has no registry yet, or \
                      import the source's schemas here with their ids. Otherwise all readers of \
                      the topic must keep using the source's registry";

/// The id and the end of a cluster's `_schemas`; `None` if the client sees no such topic.
type Version = Option<(String, i64)>;

/// What a command or a process remembers between two checks.
#[derive(Default)]
pub struct SchemaSearch {
    registries: Option<Registries>,
    progress: BTreeMap<TopicId, Progress>,
}

struct Registries {
    /// The versions at the source and here.
    versions: [Version; 2],
    /// A missing permission may have been granted by then.
    expires: Instant,
    check: SchemaCheck,
}

/// How far the records of a topic are known to be harmless.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Progress {
    /// The state of the registries for which that holds.
    basis: String,
    /// The first offset of each partition that is not checked, or that has a conflict.
    checked: Vec<i64>,
}

impl SchemaSearch {
    /// The risks of these mirrors. It reads records for about `limit`, and the next call continues there.
    pub async fn assess(
        &mut self,
        mirror: &Mirror,
        offer: &Offer,
        topics: &[Topic],
        limit: Duration,
    ) -> Result<Vec<Risk>> {
        if topics.is_empty() || is_registry_copied(mirror, offer).await? {
            return Ok(Vec::new());
        }
        let registries = Box::pin(Registries::renew(&mut self.registries, mirror)).await?;
        if !registries.check.needs_records() {
            return Ok(Vec::new());
        }
        let basis = registries.basis();
        let deadline = mirror.host().clock.now() + limit;
        let mut risks = Vec::new();
        for topic in topics {
            let progress = self.progress.entry(topic.id).or_default();
            let noted = mirror.journal.known().await.get(&key(topic.id)).unwrap_or_default();
            progress.catch_up(&noted, &basis, topic.partitions);
            let searching = search(mirror, &registries.check, topic, progress, deadline);
            match Box::pin(searching).await {
                Ok(None) => {}
                Ok(Some(conflict)) => {
                    risks.push(risk(&topic.name, Level::Obstacle, conflict, REMEDY));
                }
                Err(error) => {
                    let level = if error.is_temporary { Level::Pending } else { Level::Obstacle };
                    let problem = format!(
                        "the schema registries differ, and the schema ids of some records are \
                         not checked ({error})"
                    );
                    risks.push(risk(&topic.name, level, problem, REMEDY));
                }
            }
        }
        Ok(risks)
    }

    /// One round of a process: checks new records, and records the risks.
    pub async fn round(&mut self, mirror: &Mirror) -> Result<()> {
        let offer = mirror.offer().await?;
        let survey = mirror.survey().await?;
        let topics = super::assessable(&survey, &offer);
        let risks = self.assess(mirror, &offer, &topics, mirror.settings.times.idle_note).await?;
        super::note(mirror, &survey, &offer, KIND, risks).await?;
        self.save(mirror, &topics).await
    }

    /// Records how far these topics are checked, and forgets all others.
    async fn save(&mut self, mirror: &Mirror, topics: &[Topic]) -> Result<()> {
        let ids = set_of(topics.iter().map(|topic| topic.id));
        self.progress.retain(|id, _| ids.contains(id));
        let present = set_of(ids.into_iter().map(key));
        let mut decide = |notes: &Notes, changes: &mut Changes| {
            for (id, progress) in &self.progress {
                changes.put_if_changed(notes, &key(*id), progress);
            }
            let gone = notes.keys(SCHEMA_CHECKS).filter(|key| !present.contains(*key));
            gone.for_each(|key| changes.remove(key));
        };
        mirror.journal.update(&mut decide).await
    }
}

impl Registries {
    /// Reads both registries, unless they are `known` and unchanged.
    async fn renew<'a>(
        known: &'a mut Option<Registries>,
        mirror: &Mirror,
    ) -> Result<&'a Registries> {
        const DOING: &str = "read the schemas";
        let Mirror { source, here, settings, .. } = mirror;
        let now = mirror.host().clock.now();
        let versions = [version(source).await?, version(here).await?];
        if let Some(same) = known.take().filter(|old| old.versions == versions && now < old.expires)
        {
            return Ok(known.insert(same));
        }
        let theirs = source.ask(DOING, read_registry(&source.client)).await?;
        let ours = here.ask(DOING, read_registry(&here.client)).await?;
        let check = SchemaCheck::new(theirs.unwrap_or_default(), ours);
        Ok(known.insert(Registries { versions, expires: now + settings.times.renewal, check }))
    }

    /// A record that agrees with the source's registry stays harmless when either registry grows. Without the source's
    /// schemas, each new schema here may claim an id of a checked record.
    fn basis(&self) -> String {
        let [theirs, ours] = &self.versions;
        let id = |version: &Version| version.as_ref().map(|(id, _)| id.clone()).unwrap_or_default();
        let end = ours.as_ref().filter(|_| theirs.is_none()).map_or(0, |(_, end)| *end);
        format!("{}/{}/{end}", id(theirs), id(ours))
    }
}

impl Progress {
    /// Takes over what a process has checked, and starts again if the registries have another basis.
    fn catch_up(&mut self, noted: &Progress, basis: &str, partitions: i32) {
        if self.basis != basis {
            *self = Progress { basis: basis.to_owned(), checked: Vec::new() };
        }
        self.checked.resize(partitions as usize, 0);
        if noted.basis == basis {
            for (own, noted) in self.checked.iter_mut().zip(&noted.checked) {
                *own = (*own).max(*noted);
            }
        }
    }
}

/// The first conflict in the records that are not checked yet.
async fn search(
    mirror: &Mirror,
    check: &SchemaCheck,
    topic: &Topic,
    progress: &mut Progress,
    deadline: Instant,
) -> Result<Option<String>> {
    let here = &mirror.here;
    let places = all(mirror.places_here(std::slice::from_ref(topic)))?;
    let starts = here.all_offsets(&places, Bound::Start).await?;
    let ends = here.all_offsets(&places, Bound::HighWatermark).await?;
    let mut check = check.topic(&topic.source_name, &topic.name);
    let mut is_complete = true;
    for (index, (place, next)) in places.iter().zip(&mut progress.checked).enumerate() {
        *next = starts[index].max(*next);
        // Each partition gets one fetch also after the deadline, so that a known conflict is always found again.
        while *next < ends[index] {
            let fetched = here.read(place, *next, INSPECTOR, SEARCHED_BYTES).await?;
            if let Some(conflict) = check.find_in_batches(&fetched.batches) {
                return Ok(Some(conflict.to_string()));
            }
            *next = fetched.end()?.max(*next + 1);
            if mirror.host().clock.now() >= deadline {
                break;
            }
        }
        is_complete &= *next >= ends[index];
    }
    if is_complete { Ok(None) } else { Err(Error::not_yet("the check is in progress")) }
}

/// Whether this cluster's `_schemas` is, or will be, the mirror of the source's. It may lag, but cannot differ.
async fn is_registry_copied(mirror: &Mirror, offer: &Offer) -> Result<bool> {
    if !mirror.settings.prefix.is_empty() || !offer.topics.contains_key(SCHEMAS) {
        return Ok(false);
    }
    let survey = mirror.survey_of(&|name| name == SCHEMAS).await?;
    Ok(survey.others.is_empty() && survey.topics.iter().all(|topic| topic.is_mirror))
}

/// Unlike a request that names the topic, a listing puts no denial in an audit log.
async fn version(side: &Side) -> Result<Version> {
    let listing = side.client.find_topics(SCHEMAS, &|name, _| name == SCHEMAS);
    if side.ask("list the topics", listing).await?.is_empty() {
        return Ok(None);
    }
    let place = side.place(SCHEMAS, 0)?;
    Ok(Some((place.id.0.to_string(), side.offset(&place, Bound::HighWatermark).await?)))
}

fn key(topic: TopicId) -> String {
    format!("{SCHEMA_CHECKS}{}", topic.0)
}
