//! What the commands share: the chosen topics, their patience, and the switch of a topic's role.

use std::time::Duration;

use millrace_client::admin::MAX_TOPICS_PER_REQUEST;
use millrace_client::admin::configs::ConfigKind;
use millrace_command_support::mirror_notes::State;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_host::{Backoff, Clock};
use millrace_model::MirrorOf;
use serde::Serialize;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::limits::{POLLING, TELL_EVERY};
use crate::mirror::{Mirror, Offer, Survey, Topic, partitions_of};
use crate::verify::verify;

/// Which topics a command works on, and how long it tries.
pub struct Order {
    topics: Vec<(String, TopicFilter)>,
    limit: Option<Duration>,
    pub(super) tell: fn(&str),
}

/// Where a partition has ceased to follow its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cut {
    /// The topic's name here.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// The offset behind the source's records.
    pub cut: i64,
    /// The offset of the first own record.
    pub next_offset: i64,
    /// The offsets that the source was last known to have behind the cut.
    pub not_copied: i64,
    /// The partition has all that the source had at this time, if any is known.
    pub complete_until_ms: Option<i64>,
}

/// The time of a command.
pub struct Patience<'a> {
    order: &'a Order,
    clock: Clock,
    began: Instant,
    told: Instant,
    backoff: Backoff,
}

impl Order {
    /// An order for the topics here whose names match one of the expressions, or for all without one. A
    /// command gives up after `limit`, and calls `tell` with lines for the operator.
    ///
    /// # Errors
    /// If an expression is malformed.
    pub fn new(topics: &[String], limit: Option<Duration>, tell: fn(&str)) -> Result<Order> {
        let filters = topics.iter().map(|text| match TopicFilter::new(text) {
            Ok(filter) => Ok((text.clone(), filter)),
            Err(_) => Err(Error::refusal(format!(
                "--topic '{text}' is no regular expression; '.*' stands for all topics"
            ))),
        });
        Ok(Order { topics: filters.collect::<Result<_>>()?, limit, tell })
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|(_, filter)| filter.matches(name))
    }

    pub(super) fn patience(&self, mirror: &Mirror) -> Patience<'_> {
        let clock = mirror.host().clock.clone();
        Patience { order: self, began: clock.now(), told: clock.now(), clock, backoff: POLLING }
    }

    /// Looks at the chosen topics here, also those that the file no longer chooses.
    pub(super) async fn survey(&self, mirror: &Mirror) -> Result<Survey> {
        mirror.survey_of(&|name| self.has(name)).await
    }

    /// Refuses an expression that matches none of the topics.
    pub(super) fn check(&self, mirror: &Mirror, topics: &[Topic]) -> Result<()> {
        let name = &mirror.settings.name;
        match self
            .topics
            .iter()
            .find(|(_, filter)| !topics.iter().any(|topic| filter.matches(&topic.name)))
        {
            Some((text, _)) => Err(Error::refusal(format!(
                "--topic '{text}' matches no topic of mirror {name}; the file's name is \
                 the mirror's, and `millrace mirror describe` lists its topics"
            ))),
            None if topics.is_empty() => Err(Error::refusal(format!(
                "mirror {name} has no topic; `millrace mirror check` says why"
            ))),
            None => Ok(()),
        }
    }

    /// The chosen topics, once all exist here with all their partitions.
    pub(super) async fn complete_topics(
        &self,
        mirror: &Mirror,
        offer: &Offer,
    ) -> Result<Vec<Topic>> {
        let topics = complete_among(mirror, offer, &|name| self.has(name)).await?;
        self.check(mirror, &topics)?;
        Ok(topics)
    }
}

impl Patience<'_> {
    /// Pauses before the next attempt, or gives the error back if that is final or the time is over.
    pub async fn after(&mut self, error: Error) -> Result<()> {
        let now = self.clock.now();
        if !error.is_temporary {
            return Err(error);
        }
        if let Some(limit) = self.order.limit.filter(|limit| now - self.began >= *limit) {
            return Err(error.advise(&format!(
                "gave up after {} ms, and the command can be repeated",
                limit.as_millis()
            )));
        }
        if now >= self.told + TELL_EVERY {
            (self.order.tell)(&format!("Waiting: {error}"));
            self.told = now;
        }
        self.backoff.pause().await;
        Ok(())
    }

    /// Repeats an attempt until it succeeds.
    pub async fn insist<T, F: Future<Output = Result<T>>>(
        &mut self,
        attempt: impl Fn() -> F,
    ) -> Result<T> {
        loop {
            match Box::pin(attempt()).await {
                Ok(done) => return Ok(done),
                Err(error) => self.after(error).await?,
            }
        }
    }
}

/// The wanted topics, once all exist here with all their partitions. Refuses one that never will.
pub async fn complete_among(
    mirror: &Mirror,
    offer: &Offer,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<Topic>> {
    let survey = mirror.survey_of(is_wanted).await?;
    crate::manager::check_source(&survey, offer)?;
    if let Some((_, why)) =
        mirror.left_out(&survey, offer).await.into_iter().find(|(name, _)| is_wanted(name))
    {
        return Err(Error::refusal(why));
    }
    let mut missing = mirror.missing(&survey, offer).await;
    missing.retain(|name| is_wanted(&mirror.settings.name_here(name)));
    for topic in survey.topics.iter().filter(|topic| topic.is_mirror) {
        let name = &topic.name;
        if let Some(why) = offer.replacement_of(topic) {
            return Err(diverged(name, &why));
        }
        let is_chosen = mirror.settings.has_topic(&topic.source_name);
        if is_chosen
            && offer
                .topics
                .get(&topic.source_name)
                .is_none_or(|origin| origin.partitions.len() < topic.partitions as usize)
        {
            return Err(Error::refusal(format!(
                "the source lacks topic {name} or some of its partitions; add the \
                 partitions there, delete the topic here, or keep it with `millrace \
                 mirror failover`"
            )));
        }
        let count = offer.origin_of(topic).map_or(0, |origin| origin.partitions.len() as i32);
        missing.extend((count > topic.partitions).then(|| topic.source_name.clone()));
    }
    if let Some(name) = missing.first() {
        return Err(behind(
            mirror,
            format!("topic {name} is not created here yet, or lacks partitions"),
        )
        .await);
    }
    Ok(survey.topics)
}

/// A reason to wait that only a process of the mirror ends.
pub async fn behind(mirror: &Mirror, what: String) -> Error {
    let error = Error::not_yet(what);
    let notes = mirror.journal.known().await;
    if notes.processes(mirror.journal.read_at()) == 0 {
        return error.advise("no process of the mirror runs, so start `millrace mirror run`");
    }
    match notes.problems(mirror.journal.read_at()).first() {
        Some(problem) => error.advise(&format!("the mirror says: {problem}")),
        None => error,
    }
}

/// Refuses a mirror that will never catch up.
pub async fn check_not_stopped(mirror: &Mirror, topics: &[Topic]) -> Result<()> {
    let notes = mirror.journal.known().await;
    for topic in topics.iter().filter(|topic| topic.is_mirror) {
        let name = &topic.name;
        let status = notes.status(topic.id, mirror.journal.read_at());
        if topic.note.has_gap() {
            return Err(Error::refusal(format!(
                "a failover of {name} has begun; finish it with `millrace mirror failover`"
            )));
        }
        if status.state == State::Stopped {
            return Err(diverged(name, &status.problem));
        }
    }
    Ok(())
}

/// Refuses a partition whose source has another history, also before a process has noticed.
pub async fn check_history(mirror: &Mirror, topic: &Topic, index: i32) -> Result<()> {
    let note = mirror.journal.known().await.partition(topic.id, index).unwrap_or_default();
    match verify(mirror, topic, index, note.source_epoch).await?.divergence {
        Some(why) => Err(diverged(&topic.name, &format!("partition {index}: {why}"))),
        None => Ok(()),
    }
}

/// The refusal for a topic whose source has another history.
pub fn diverged(topic: &str, why: &str) -> Error {
    Error::refusal(format!(
        "{topic} cannot follow its source ({why}); fail over to keep this copy, \
         or delete the topic here to have it copied anew"
    ))
}

/// Gives topics the setting of a mirror, or removes it. Succeeds once all brokers know.
pub async fn switch(mirror: &Mirror, topics: &[Topic], is_mirror: bool) -> Result<()> {
    let here = &mirror.here;
    for some in topics.chunks(MAX_TOPICS_PER_REQUEST) {
        let changes = Vec::from_iter(some.iter().map(|topic| {
            (
                topic.name.as_str(),
                vec![(MirrorOf::SETTING, is_mirror.then_some(topic.note.origin.as_str()))],
            )
        }));
        let done = here.client.try_alter_topic_configs(&changes).await;
        for (name, change) in &changes {
            if !done.contains(*name) {
                let doing = format!("change the settings of {name}");
                here.ask(&doing, here.client.alter_configs(ConfigKind::Topic, name, change))
                    .await?;
            }
        }
    }
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    here.look_up(&[]).await?;
    for node in here.client.nodes() {
        if here.mirrors_among(&names, Some(&node)).await?.len()
            != if is_mirror { names.len() } else { 0 }
        {
            return Err(Error::not_yet(format!("broker {} does not know the change yet", node.id)));
        }
    }
    Ok(())
}

/// The noted cuts of topics.
pub async fn cuts(mirror: &Mirror, topics: &[Topic]) -> Vec<Cut> {
    let notes = mirror.journal.known().await;
    let cuts = partitions_of(topics).into_iter().filter_map(|(topic, partition)| {
        let note = notes.partition(topic.id, partition).unwrap_or_default();
        let cut = *topic.note.cuts.get(partition as usize)?;
        // The log may have reached the source's end since the last note.
        let is_complete = note.was_caught_up || (note.caught_up_ms > 0 && cut >= note.source_end);
        Some(Cut {
            topic: topic.name.clone(),
            partition,
            cut,
            next_offset: topic.note.gap_ends.get(partition as usize).copied().unwrap_or(cut),
            not_copied: (note.source_end - cut).max(0),
            complete_until_ms: is_complete.then_some(note.caught_up_ms),
        })
    });
    cuts.collect()
}
