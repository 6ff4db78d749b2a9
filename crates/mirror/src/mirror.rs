//! One mirror: its two clusters, and the topics that it has in each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_client::admin::pages::has_user_records;
use millrace_client::{ClusterClient, NewTopic, TopicMetadata};
use millrace_command_support::mirror_notes::{Finding, Level};
use millrace_host::{Host, Mutex};
use millrace_model::mqtt_topics::RETAINED_PREFIX;
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{ErrorCode, MirrorOf, TopicId, map_of, set_of};
use millrace_protocol::batch::restored::MIRROR_ACKS;

use crate::error::{Error, Result};
use crate::journal::{Journal, TopicNote};
use crate::settings::{Settings, is_internal};
use crate::side::{Bound, LedPartition, Offsets, Side, value_of};

pub const POLICY: &str = "cleanup.policy";
pub const TOMBSTONES: &str = "delete.retention.ms";

/// A mirror, as its processes and commands see it.
pub struct Mirror {
    pub(crate) settings: Settings,
    pub(crate) source: Side,
    pub(crate) here: Side,
    pub(crate) journal: Journal,
}

/// A topic here that belongs to the mirror, or did until its promotion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub name: String,
    pub source_name: String,
    pub id: TopicId,
    pub partitions: i32,
    pub origin: MirrorOf,
    /// Whether it still has the setting.
    pub is_mirror: bool,
    /// Whether its `cleanup.policy` has `delete`.
    pub deletes: bool,
    /// Its `delete.retention.ms`, if it is compacted.
    pub tombstones_ms: Option<i64>,
    pub note: TopicNote,
}

/// The topics of this cluster.
#[derive(Default)]
pub struct Survey {
    pub topics: Vec<Topic>,
    /// The topics that do not belong to the mirror, each with the name of the mirror that it belongs to.
    pub others: BTreeMap<String, Option<String>>,
}

/// The topics of the source that the mirror's file chooses.
pub struct Offer {
    pub cluster: String,
    pub topics: BTreeMap<String, Arc<TopicMetadata>>,
    /// The chosen topics that are left out, since they would be copied in a circle.
    pub echoes: Vec<String>,
    /// The chosen topics that a mistaken part of `exclude` was probably meant for, each with that part.
    withheld: BTreeMap<String, String>,
    /// What the topics follow that are mirrors themselves.
    pub origins: BTreeMap<String, MirrorOf>,
    /// The topics that may be mirrors, since this client may not read their settings.
    unreadable: BTreeSet<String>,
}

impl Topic {
    /// Why a topic with these ids is not the one that was copied so far.
    pub fn replacement(&self, cluster: &str, id: TopicId) -> Option<String> {
        let MirrorOf { cluster: known, topic, .. } = &self.origin;
        if known != cluster {
            return Some(format!("the source is now cluster {cluster}, but was {known}"));
        }
        let is_other = *topic != id && !topic.0.is_zero() && !id.0.is_zero();
        is_other.then(|| "the source's topic was deleted and created again".to_owned())
    }

    /// Whether it is a mirror whose failover has not begun.
    pub fn is_copied(&self) -> bool {
        self.is_mirror && !self.note.has_gap()
    }

    /// Whether processes copy its records and offsets now. They do not during a swap.
    pub fn is_following(&self) -> bool {
        self.is_copied() && !self.note.is_swapping
    }

    /// How many offsets it has taken since its `return`, if its logs have these ends.
    pub fn taken_since_return(&self, ends: &Offsets) -> Option<i64> {
        let returned = &self.note.returned_ends;
        let counts = (0..self.partitions).filter_map(|index| {
            let end = ends.get(&(self.name.clone(), index))?;
            Some((end - returned.get(index as usize).unwrap_or(&0)).max(0))
        });
        (self.note.is_back && !returned.is_empty()).then(|| counts.sum())
    }

    /// The sentence on so many records that the cluster of its applications lacks.
    pub fn stranding(&self, count: i64) -> String {
        let place = if self.note.is_back {
            "here, written after the return; move its producers to the source"
        } else {
            "at the source, written after the promotion; move its producers here"
        };
        format!("{count} records are stranded {place}")
    }

    /// Where the source's records end in a partition that is no longer copied.
    pub fn cut(&self, index: i32) -> Option<i64> {
        self.note.cuts.get(index as usize).copied().filter(|_| !self.is_copied())
    }
}

impl Offer {
    /// Whether the source's topic of this name is a mirror of the topic with this id here.
    pub fn is_mirror_of(&self, source_name: &str, id: TopicId) -> bool {
        self.origins.get(source_name).is_some_and(|origin| origin.topic == id)
    }

    /// Whether the source's topic is a mirror of `topic`.
    pub fn follows(&self, topic: &Topic) -> bool {
        self.is_mirror_of(&topic.source_name, topic.id)
    }

    /// Like [`Offer::follows`], and also true if the source does not tell.
    pub fn may_follow(&self, topic: &Topic) -> bool {
        self.follows(topic) || self.unreadable.contains(&topic.source_name)
    }

    /// Why the source's topic of that name is not the one that `topic` follows.
    pub fn replacement_of(&self, topic: &Topic) -> Option<String> {
        topic.replacement(&self.cluster, self.topics.get(&topic.source_name)?.id)
    }

    /// The topic that `topic` follows, unless it is gone or was replaced.
    pub fn origin_of(&self, topic: &Topic) -> Option<&TopicMetadata> {
        let found = self.topics.get(&topic.source_name)?;
        topic.replacement(&self.cluster, found.id).is_none().then_some(&**found)
    }
}

impl Mirror {
    /// A mirror of `source` in the cluster `here`. Nothing is connected yet.
    pub fn new(settings: Settings, source: ClusterClient, here: ClusterClient) -> Arc<Mirror> {
        let here = Side::new(here, "in this cluster");
        let journal = Journal::new(&settings.name, &here);
        Arc::new(Mirror { settings, source: Side::new(source, "at the source"), here, journal })
    }

    /// The source's mirror of this cluster, which has this name. Only its inspection may be used, and that goes by
    /// this mirror's choice of topics and groups, and by the `replication.factor` of the other file.
    pub(crate) fn opposite(&self, name: &str, replication_factor: Option<i16>) -> Arc<Mirror> {
        let mut settings = self.settings.clone();
        settings.replication_factor = replication_factor;
        name.clone_into(&mut settings.name);
        Mirror::new(settings, self.here.client.clone(), self.source.client.clone())
    }

    pub(crate) fn host(&self) -> &Host {
        self.here.client.host()
    }

    /// Looks at the topics here whose names at the source the file chooses.
    pub(crate) async fn survey(&self) -> Result<Survey> {
        self.survey_of(&|name| self.settings.has_topic(&name[self.settings.prefix.len()..])).await
    }

    /// Looks at the topics here whose names are wanted, and at their notes.
    pub(crate) fn survey_of<'a>(
        &'a self,
        is_wanted: &'a (dyn Fn(&str) -> bool + Sync),
    ) -> BoxFuture<'a, Result<Survey>> {
        Box::pin(async move {
            let Settings { prefix, name, .. } = &self.settings;
            let choice = |name: &str, _: bool| !is_internal(name) && is_wanted(name);
            let listed = self
                .here
                .ask("list the topics", self.here.client.find_topics(prefix, &choice))
                .await?;
            let names = Vec::from_iter(listed.iter().map(|topic| topic.name.clone()));
            let settings =
                self.here.settings(&names, &[MirrorOf::SETTING, POLICY, TOMBSTONES], None).await?;
            // A cut is noted before the setting goes, so the notes are read last.
            let notes = self.journal.read().await?;
            let mut survey = Survey::default();
            for topic in listed {
                let value = |key| value_of(settings.get(&topic.name)?, key);
                let id = topic.id.0.to_string();
                let note = notes.topic(&topic.name, topic.id).unwrap_or_default();
                let former = (!note.cuts.is_empty()).then_some(note.origin.as_str());
                let origin = value(MirrorOf::SETTING).or(former).and_then(MirrorOf::parse);
                let (Some(origin), Some(policy)) =
                    (origin.filter(|origin| origin.name == *name), value(POLICY))
                else {
                    let other = value(MirrorOf::SETTING).and_then(MirrorOf::parse);
                    survey.others.insert(topic.name.clone(), other.map(|other| other.name));
                    continue;
                };
                survey.topics.push(Topic {
                    name: topic.name.clone(),
                    source_name: topic.name[prefix.len()..].to_owned(),
                    id: topic.id,
                    partitions: topic.partitions.len() as i32,
                    is_mirror: value(MirrorOf::SETTING).is_some(),
                    deletes: policy.contains("delete"),
                    tombstones_ms: value(TOMBSTONES)
                        .and_then(|ms| ms.parse().ok())
                        .filter(|_| policy.contains("compact")),
                    note: TopicNote { id, origin: origin.to_string(), ..note },
                    origin,
                });
            }
            Ok(survey)
        })
    }

    /// Looks at the source.
    pub(crate) async fn offer(&self) -> Result<Offer> {
        let cluster = self.source.look_up(&[]).await?;
        let prefix = self.settings.topics.as_ref().map_or("", |topics| topics.prefix());
        let mistakes = Mutex::new(self.settings.doubtful_exclusions());
        let choice = |name: &str, is_internal: bool| {
            mistakes.lock().retain(|part| !part.filter.matches(name));
            has_user_records(name, is_internal) && self.settings.has_topic(name)
        };
        let mut prefixes = vec![prefix.to_owned()];
        if !RETAINED_PREFIX.starts_with(prefix) && self.source.has_mirrors().await? {
            prefixes.push(format!("{RETAINED_PREFIX}{prefix}"));
        }
        let mut listed = Vec::new();
        for prefix in &prefixes {
            let listing = self.source.client.find_topics(prefix, &choice);
            listed.extend(self.source.ask("list the topics", listing).await?);
        }
        let withheld = map_of(listed.iter().filter_map(|topic| {
            let mistakes = mistakes.lock();
            let part = mistakes.iter().find(|part| part.may_mean(&topic.name))?;
            Some((topic.name.clone(), part.text.clone()))
        }));
        let mut offer = Offer {
            cluster,
            withheld,
            topics: listed.into_iter().map(|topic| (topic.name.clone(), topic)).collect(),
            echoes: Vec::new(),
            origins: BTreeMap::new(),
            unreadable: BTreeSet::new(),
        };
        if self.source.has_mirrors().await? {
            let names = Vec::from_iter(offer.topics.keys().cloned());
            let settings = self.source.settings(&names, &[MirrorOf::SETTING], None).await?;
            offer.unreadable.extend(names.into_iter().filter(|name| !settings.contains_key(name)));
            offer.origins.extend(settings.into_iter().filter_map(|(name, entries)| {
                Some((name, MirrorOf::parse(value_of(&entries, MirrorOf::SETTING)?)?))
            }));
        }
        if !self.settings.prefix.is_empty() {
            Box::pin(self.drop_echoes(&mut offer)).await?;
        }
        Ok(offer)
    }

    /// Leaves out the source's mirrors that come from this cluster, or have passed this mirror before. Mirrors
    /// with prefixes in a circle would otherwise make topics without end.
    async fn drop_echoes(&self, offer: &mut Offer) -> Result<()> {
        let own = self.here.look_up(&[]).await?;
        for (name, origin) in &offer.origins {
            // Clusters from one image may share their id.
            let is_own = origin.cluster == own && own != offer.cluster;
            if is_own || name.contains(&self.settings.prefix) {
                offer.topics.remove(name);
                offer.echoes.push(name.clone());
            }
        }
        Ok(())
    }

    /// The names at the source of the topics that are still to be created here (MIRROR-11).
    pub(crate) async fn missing(&self, survey: &Survey, offer: &Offer) -> Vec<String> {
        let notes = self.journal.known().await;
        let present =
            set_of(survey.topics.iter().map(|topic| &topic.name).chain(survey.others.keys()));
        let missing = offer.topics.keys().filter(|name| {
            let name = self.settings.name_here(name);
            let was_promoted = |note: TopicNote| !note.cuts.is_empty() && !note.is_back;
            !present.contains(&name) && !notes.get(&TopicNote::key(&name)).is_some_and(was_promoted)
        });
        missing.filter(|name| !offer.withheld.contains_key(*name)).cloned().collect()
    }

    /// The topics that the file chooses and that will not be copied, by their names here.
    pub(crate) async fn left_out(
        &self,
        survey: &Survey,
        offer: &Offer,
    ) -> BTreeMap<String, Finding> {
        let missing = self.missing(survey, offer).await;
        let copied = set_of(survey.topics.iter().map(|topic| &topic.source_name).chain(&missing));
        let mut left = BTreeMap::new();
        for source_name in offer.topics.keys().filter(|name| !copied.contains(name)) {
            let name = self.settings.name_here(source_name);
            let (why, remedy) = match survey.others.get(&name) {
                Some(Some(other)) => (
                    format!("it belongs to the mirror {other}"),
                    format!("set name={other} if this is that mirror's file, or add it to exclude"),
                ),
                Some(None) => {
                    let (why, remedy) = self.why_occupied(offer, source_name, &name).await;
                    (why.to_owned(), remedy.to_owned())
                }
                None if offer.withheld.contains_key(source_name) => (
                    format!("'{}' in the file's exclude may mean it", offer.withheld[source_name]),
                    "correct exclude".to_owned(),
                ),
                None => (
                    "it was promoted and then deleted here".to_owned(),
                    "add it to exclude, or copy it again with `millrace mirror demote`".to_owned(),
                ),
            };
            let problem = format!("{name} is not copied, because {why}");
            left.insert(name, Finding { level: Level::Obstacle, problem, remedy });
        }
        left
    }

    /// The cause and the remedy for a name that an ordinary topic has here. That topic may be in use, so its
    /// deletion is advised only if it has never had a record (MIRROR-21).
    async fn why_occupied(
        &self,
        offer: &Offer,
        source_name: &str,
        name: &str,
    ) -> (&'static str, &'static str) {
        let here = self.here.client.cached_topic(name);
        if here.as_ref().is_some_and(|here| offer.is_mirror_of(source_name, here.id)) {
            return (
                "it accepts writes here, and the source's topic is its mirror",
                "this file has the wrong direction, so use the other site's file, or swap the sites \
                 with `millrace mirror demote`",
            );
        }
        if name == SCHEMAS {
            return (
                "this cluster has its own schema registry, in which the same ids mean other \
                 schemas",
                "add it to exclude, and keep the source's registry for the readers of copied records; \
                 the manual's page on schemas says how to import its schemas",
            );
        }
        let indexes = 0..here.map_or(1, |here| here.partitions.len() as i32);
        let places = all(indexes.map(|index| self.here.place(name, index)).collect());
        let is_empty = match places {
            Ok(places) => {
                let ends = self.here.all_offsets(&places, Bound::End).await;
                ends.is_ok_and(|ends| ends.iter().all(|end| *end == 0))
            }
            Err(_) => false,
        };
        if is_empty {
            return (
                "this cluster has an empty topic of that name, which a client may have created",
                "stop that client and delete the empty topic here, or add it to exclude",
            );
        }
        (
            "this cluster has an ordinary topic of that name, with records",
            "add it to exclude; if it is an earlier copy that should be mirrored again, run \
             `millrace mirror demote`",
        )
    }

    /// The names here of the chosen topics that only this cluster has, and of those that only the source has.
    pub(crate) fn one_sided(
        &self,
        survey: &Survey,
        offer: &Offer,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> (Vec<String>, Vec<String>) {
        let ours = survey.topics.iter().map(|topic| &topic.name).chain(survey.others.keys());
        let ours = set_of(ours.cloned());
        let theirs = set_of(offer.topics.keys().map(|name| self.settings.name_here(name)));
        let only_here = ours
            .difference(&theirs)
            .filter(|name| self.settings.has_topic(&name[self.settings.prefix.len()..]));
        let only_there = theirs.difference(&ours).filter(|name| is_wanted(name));
        (only_here.cloned().collect(), only_there.cloned().collect())
    }

    /// The setting of a mirror of this topic of the source.
    pub(crate) fn origin(&self, offer: &Offer, topic: &TopicMetadata) -> String {
        MirrorOf {
            name: self.settings.name.clone(),
            cluster: offer.cluster.clone(),
            topic: topic.id,
        }
        .to_string()
    }

    /// The partitions of topics here, as last looked up.
    pub(crate) fn places_here(&self, topics: &[Topic]) -> Vec<Result<LedPartition>> {
        partitions_of(topics)
            .into_iter()
            .map(|(topic, index)| self.here.place(&topic.name, index))
            .collect()
    }

    /// The same partitions at the source.
    pub(crate) fn places_there(&self, topics: &[Topic]) -> Vec<Result<LedPartition>> {
        partitions_of(topics)
            .into_iter()
            .map(|(topic, index)| self.source.place(&topic.source_name, index))
            .collect()
    }

    /// Creates a topic here, unless another process has just done so. Returns whether this call has created it.
    pub(crate) async fn create(&self, new: &NewTopic) -> Result<bool> {
        let doing = format!("create topic {}", new.name);
        match self.here.ask(&doing, self.here.client.create_topic(new)).await {
            Err(error) if error.code == Some(ErrorCode::TopicAlreadyExists) => Ok(false),
            created => created.map(|()| true),
        }
    }

    /// Creates the topic of the notes, if it is missing.
    pub(crate) async fn open_journal(&self) -> Result<()> {
        if self.journal.exists().await? {
            Ok(())
        } else {
            self.create(&self.journal.new_topic(&self.settings)).await.map(drop)
        }
    }

    /// Checks that each live broker here guards mirrors and lets this client append (MIRROR-3). It names a
    /// topic that cannot exist.
    pub(crate) async fn probe_brokers(&self) -> Result<()> {
        self.here.look_up(&[]).await?;
        let id = TopicId(self.host().random.uuid());
        for leader in self.here.client.nodes() {
            let nowhere = LedPartition { topic: String::new(), index: 0, id, leader, epoch: -1 };
            let Err(error) = self.here.append(&nowhere, MIRROR_ACKS, &[]).await else { continue };
            match error.code {
                Some(ErrorCode::UnknownTopicId) => {}
                Some(ErrorCode::ClusterAuthorizationFailed) => {
                    return Err(self.here.lacks("Alter on the cluster"));
                }
                _ => return Err(error),
            }
        }
        Ok(())
    }
}

/// Each partition of these topics, in order.
pub fn partitions_of(topics: &[Topic]) -> Vec<(&Topic, i32)> {
    topics.iter().flat_map(|topic| (0..topic.partitions).map(move |index| (topic, index))).collect()
}

/// All values, or the first error.
pub fn all<T>(results: Vec<Result<T>>) -> Result<Vec<T>> {
    results.into_iter().collect()
}

/// The values, without the errors.
pub fn available<T>(results: Vec<Result<T>>) -> Vec<T> {
    results.into_iter().flatten().collect()
}

/// Refuses a source that is not the cluster which the topics were copied from.
pub fn check_source(survey: &Survey, offer: &Offer) -> Result<()> {
    let Some(topic) = survey.topics.iter().find(|topic| topic.origin.cluster != offer.cluster)
    else {
        return Ok(());
    };
    Err(Error::refusal(format!(
        "the source is cluster {}, but topic {} was copied from cluster {}; correct \
         source.bootstrap.servers, or use a different mirror name for a different source",
        offer.cluster, topic.name, topic.origin.cluster
    )))
}
