//! What only one process does, once a round: topics and their settings, replicas, positions, log starts, the
//! settings of share groups, ACLs, quotas and risks. A step that fails holds up no other.

pub mod access;
mod agreement;
mod positions;
mod replicas;
pub mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use millrace_command_support::mirror_notes::{
    Notes, PARTITIONS, PROBLEMS, PartitionNote, RISKS_ASSESSED,
};
use millrace_host::{Mutex, log_limited};
use millrace_model::map_of;
use tokio::sync::Notify;

use self::agreement::Agreement;
use self::topics::Defaults;
use crate::error::{Error, Result};
use crate::journal::{Changes, LEFT_OUT, STATED_FACTOR, TopicNote};
use crate::limits::NOTED_LEFT_OUT;
use crate::mirror::{Mirror, Offer, Survey, Topic, all, available, check_source, partitions_of};
use crate::risks::erasures::OwnComparisons;
use crate::side::Bound;
use crate::{queues, risks};

/// The manager's part of the metrics.
#[derive(Default)]
pub struct Report {
    pub stranded: BTreeMap<String, i64>,
    /// When this cluster last had the progress of each group at the source.
    pub group_times_ms: BTreeMap<String, i64>,
    pub failed_rounds: u64,
}

/// The manager's work in one process.
pub struct Manager {
    mirror: Arc<Mirror>,
    /// Notified when topics or partitions were added.
    changed: Arc<Notify>,
    rounds: AtomicUsize,
    agreement: Mutex<Agreement>,
    /// This cluster's default replication factor, once it is known.
    default_factor: Mutex<Option<usize>>,
    pub report: Mutex<Report>,
}

impl Manager {
    pub fn new(mirror: Arc<Mirror>, changed: Arc<Notify>) -> Manager {
        Manager {
            mirror,
            changed,
            rounds: AtomicUsize::new(0),
            agreement: Mutex::default(),
            default_factor: Mutex::default(),
            report: Mutex::default(),
        }
    }

    /// Does all steps once, and logs those that fail.
    pub fn round(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let outcomes = self.steps().await.unwrap_or_else(|error| vec![Err(error)]);
            self.report.lock().failed_rounds += u64::from(outcomes.iter().any(Result::is_err));
            let problems = Vec::from_iter(
                outcomes.into_iter().filter_map(|outcome| Some(outcome.err()?.to_string())),
            );
            for (number, problem) in problems.iter().enumerate() {
                log_limited!(warn, number, "the mirror will retry in the next round: {problem}");
            }
            let mut decide = |notes: &Notes, changes: &mut Changes| {
                changes.put_if_changed(notes, PROBLEMS, &problems);
            };
            // The log has the problems, and the next round notes them.
            let _ = self.mirror.journal.update(&mut decide).await;
            let now = self.mirror.host().clock.wall();
            let groups = self.mirror.journal.known().await.groups(now).into_iter();
            let times = groups.filter_map(|one| Some((one.group, now.get() - one.age_ms?)));
            self.report.lock().group_times_ms = times.collect();
        })
    }

    /// Forgets what it knows, since another process is the manager.
    pub fn resign(&self) {
        self.report.lock().stranded.clear();
        self.report.lock().group_times_ms.clear();
        *self.agreement.lock() = Agreement::default();
    }

    async fn steps(&self) -> Result<Vec<Result<()>>> {
        let mirror = &*self.mirror;
        let round = self.rounds.fetch_add(1, Ordering::Relaxed);
        let known = std::mem::take(&mut *self.agreement.lock());
        let survey = mirror.survey().await?;
        let offer = mirror.offer().await;
        let offer = match offer.and_then(|offer| check_source(&survey, &offer).map(|()| offer)) {
            Ok(offer) => offer,
            Err(error) => {
                return Ok(vec![Err(error), Box::pin(positions::renew(mirror, &survey)).await]);
            }
        };
        let has_rights = Box::pin(access::are_following(mirror, &survey, &offer)).await?;
        let agreed = Box::pin(known.renew(mirror, &survey, &offer)).await;
        let mut outcomes = vec![
            Box::pin(positions::follow(mirror, &survey, &offer, &agreed)).await,
            Box::pin(self.end_swaps(&survey, &offer)).await,
            Box::pin(topics::create(mirror, &survey, &offer, &self.changed)).await,
            Box::pin(topics::follow_settings(mirror, &survey, &agreed, round)).await,
            Box::pin(self.forget_deleted(&survey)).await,
        ];
        *self.agreement.lock() = agreed;
        Box::pin(self.report_stranded(&survey, &offer)).await;
        if has_rights {
            outcomes.push(Box::pin(access::follow_acls(mirror)).await);
            outcomes.push(Box::pin(access::follow_quotas(mirror)).await);
        }
        outcomes.push(Box::pin(self.add_replicas(&survey, &offer)).await);
        outcomes.push(Box::pin(self.follow_queues_and_note_risks(&survey, &offer)).await);
        outcomes.push(Box::pin(self.note_left_out(&survey, &offer)).await);
        Ok(outcomes)
    }

    async fn add_replicas(&self, survey: &Survey, offer: &Offer) -> Result<()> {
        let mirror = &*self.mirror;
        let known = *self.default_factor.lock();
        let default = if let Some(factor) = known {
            factor
        } else {
            let defaults = Defaults::read(mirror, &mirror.journal.unused_name()).await?;
            *self.default_factor.lock().insert(defaults.replication_factor.unwrap_or(1))
        };
        replicas::grow(mirror, survey, offer, default).await
    }

    /// Records each kind of risk on its own, so that a kind that cannot be judged keeps its last result (MIRROR-26).
    async fn follow_queues_and_note_risks(&self, survey: &Survey, offer: &Offer) -> Result<()> {
        let mirror = &*self.mirror;
        let topics = risks::assessable(survey, offer);
        let missing = mirror.missing(survey, offer).await;
        let of_queues = async {
            let mut queues = queues::read(mirror, &topics).await?;
            queues::follow(mirror, &mut queues).await?;
            risks::queues::assess(mirror, offer, &queues).await
        };
        let mut none = OwnComparisons::default();
        let assessed = [
            ("replicas", Ok(risks::replicas::assess(mirror, offer, &topics, &missing).await)),
            ("erasures", Box::pin(risks::erasures::assess(mirror, &topics, &mut none)).await),
            ("queues", Box::pin(of_queues).await),
        ];
        let mut outcomes = Vec::new();
        for (kind, found) in assessed {
            outcomes.push(async { risks::note(mirror, survey, offer, kind, found?).await }.await);
        }
        all(outcomes)?;
        let mut decide = |notes: &Notes, changes: &mut Changes| {
            changes.put_if_changed(
                notes,
                RISKS_ASSESSED,
                &(!topics.is_empty() || missing.is_empty()),
            );
            changes.put_if_changed(notes, STATED_FACTOR, &mirror.settings.replication_factor);
        };
        mirror.journal.update(&mut decide).await
    }

    /// Lets the demoted topics follow that the source has promoted (MIRROR-17).
    async fn end_swaps(&self, survey: &Survey, offer: &Offer) -> Result<()> {
        let mut ended = Vec::from_iter(&survey.topics);
        ended.retain(|topic| {
            topic.is_copied() && topic.note.is_swapping && !offer.may_follow(topic)
        });
        if ended.is_empty() {
            return Ok(());
        }
        let mut decide = |notes: &Notes, changes: &mut Changes| {
            for Topic { name, id, note, .. } in &ended {
                if notes.topic(name, *id).as_ref() == Some(note) {
                    changes.put(
                        TopicNote::key(name),
                        &TopicNote { is_swapping: false, ..note.clone() },
                    );
                }
            }
        };
        self.mirror.journal.update(&mut decide).await?;
        self.changed.notify_one();
        Ok(())
    }

    /// Notes the chosen topics that are not copied, for a failover. The first is an error of the round.
    async fn note_left_out(&self, survey: &Survey, offer: &Offer) -> Result<()> {
        let left_out = self.mirror.left_out(survey, offer).await;
        let left_out = left_out.into_iter().take(NOTED_LEFT_OUT);
        let left_out = map_of(left_out.map(|(name, finding)| (name, finding.to_string())));
        let mut decide = |notes: &Notes, changes: &mut Changes| {
            changes.put_if_changed(notes, LEFT_OUT, &left_out);
        };
        self.mirror.journal.update(&mut decide).await?;
        left_out.into_values().next().map_or(Ok(()), |why| Err(Error::refusal(why)))
    }

    async fn report_stranded(&self, survey: &Survey, offer: &Offer) {
        let mirror = &*self.mirror;
        let mut found = stranded(mirror, &survey.topics, offer).await;
        let back = Vec::from_iter(survey.topics.iter().filter(|topic| topic.note.is_back).cloned());
        let places = available(mirror.places_here(&back));
        let (ends, _) = mirror.here.offsets(&places, Bound::HighWatermark).await;
        for topic in &back {
            found.extend(topic.taken_since_return(&ends).map(|count| (topic.name.clone(), count)));
        }
        let mut report = self.report.lock();
        for one in &survey.topics {
            let topic = &one.name;
            let count = found.get(topic).unwrap_or(&0);
            if count > report.stranded.get(topic).unwrap_or(&0) {
                let sentence = one.stranding(*count);
                log_limited!(warn, topic, topic, "{sentence}");
            }
        }
        report.stranded = found;
    }

    /// Removes the notes of partitions whose topics were deleted here.
    async fn forget_deleted(&self, survey: &Survey) -> Result<()> {
        let Mirror { journal, here, .. } = &*self.mirror;
        let now = self.mirror.host().clock.wall().get();
        let is_among = |key: &str, ids: &BTreeSet<String>| {
            key.split('/').nth(1).is_some_and(|id| ids.contains(id))
        };
        let ids = survey.topics.iter().map(|topic| topic.note.id.clone()).collect();
        let notes = journal.known().await;
        let mut unused = Vec::from_iter(
            notes.keys(PARTITIONS).filter(|key| !is_among(key, &ids)).map(str::to_owned),
        );
        unused
            .retain(|key| notes.get::<PartitionNote>(key).is_none_or(|note| note.expires_ms < now));
        drop(notes);
        if unused.is_empty() {
            return Ok(());
        }
        // A topic that the file no longer chooses keeps its notes.
        let listed = here.ask("list the topics", here.client.find_topics("", &|_, _| true)).await?;
        let ids = listed.iter().map(|topic| topic.id.0.to_string()).collect();
        unused.retain(|key| !is_among(key, &ids));
        journal.update(&mut |_, changes| unused.iter().for_each(|key| changes.remove(key))).await
    }
}

/// How many offsets the source has behind the cut of each promoted topic (MIRROR-15).
pub async fn stranded(mirror: &Mirror, topics: &[Topic], offer: &Offer) -> BTreeMap<String, i64> {
    let mut promoted = Vec::from_iter(topics.iter().filter(|topic| !topic.is_mirror).cloned());
    promoted
        .retain(|topic| !topic.note.is_returned && offer.topics.contains_key(&topic.source_name));
    for topic in &mut promoted {
        topic.partitions = offer.topics[&topic.source_name].partitions.len() as i32;
        // A forgotten producer may have made the topic anew.
        if offer.origin_of(topic).is_none() {
            topic.note.cuts.clear();
        }
    }
    // After a swap, the source's later records are copies of ours.
    promoted.retain(|topic| !offer.origins.contains_key(&topic.source_name));
    let places = available(mirror.places_there(&promoted));
    let (ends, _) = mirror.source.offsets(&places, Bound::HighWatermark).await;
    let mut counts = BTreeMap::new();
    for (topic, index) in partitions_of(&promoted) {
        if let Some(end) = ends.get(&(topic.source_name.clone(), index)) {
            *counts.entry(topic.name.clone()).or_default() +=
                (end - topic.cut(index).unwrap_or(0)).max(0);
        }
    }
    counts
}
