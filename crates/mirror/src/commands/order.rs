//! What the commands share: the chosen topics, their patience, and the switch of a topic's role.

use std::fmt;
use std::time::Duration;

use millrace_client::admin::MAX_TOPICS_PER_REQUEST;
use millrace_client::admin::configs::ConfigKind;
use millrace_command_support::mirror_notes::Level;
use millrace_command_support::topic_filter::{TopicFilter, covers};
use millrace_host::{Backoff, Clock};
use millrace_model::MirrorOf;
use serde::Serialize;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::inspection::{Inspected, Inspection};
use crate::limits::{POLLING, TELL_EVERY};
use crate::mirror::{Mirror, Survey, Topic, partitions_of};

/// Which topics a command works on, and how long it tries.
pub struct Order {
    topics: Vec<(String, TopicFilter)>,
    excluded: Vec<(String, TopicFilter)>,
    limit: Option<Duration>,
    /// Whether the operator accepts the losses that `--force` stands for.
    pub(crate) is_forced: bool,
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
        let topics = filters("--topic", topics)?;
        Ok(Order { topics, excluded: Vec::new(), limit, is_forced: false, tell })
    }

    /// Leaves out the topics that match one of these expressions.
    pub(crate) fn exclude(&mut self, topics: &[String]) -> Result<()> {
        self.excluded = filters("--exclude", topics)?;
        Ok(())
    }

    /// Refuses an `--exclude` that matches no topic, since the command would then change the topic that was meant.
    /// Topics that only the source has count if `asks_source`.
    pub(crate) async fn check_exclusions(&self, mirror: &Mirror, asks_source: bool) -> Result<()> {
        let Mirror { source, here, settings, .. } = mirror;
        if self.excluded.is_empty() {
            return Ok(());
        }
        let mut names = here.ask("list the topics", here.client.list_topics()).await?;
        if asks_source {
            let theirs = source.ask("list the topics", source.client.list_topics()).await?;
            names.extend(theirs.into_iter().map(|(name, mark)| (settings.name_here(&name), mark)));
        }
        let mut unmatched = self.excluded.iter();
        match unmatched.find(|(_, filter)| !names.iter().any(|(name, _)| filter.matches(name))) {
            Some((text, _)) => Err(Error::refusal(format!(
                "--exclude '{text}' matches no topic; correct or remove it"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        let matches = |all: &[(String, TopicFilter)]| {
            covers(name, |name| all.iter().any(|(_, one)| one.matches(name)))
        };
        (self.topics.is_empty() || matches(&self.topics)) && !matches(&self.excluded)
    }

    pub(super) fn warn(&self, sentence: impl fmt::Display) {
        (self.tell)(&format!("WARN: {sentence}"));
    }

    pub(super) fn tell_warnings(&self, found: &Inspected) {
        found.findings(Level::Warning).for_each(|finding| self.warn(finding));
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
                "--topic '{text}' matches no topic of mirror {name}; the mirror is named after its \
                 file, and `millrace mirror describe` lists its topics"
            ))),
            None if topics.is_empty() => Err(Error::refusal(format!(
                "mirror {name} has no topic; `millrace mirror check` shows why"
            ))),
            None => Ok(()),
        }
    }

    /// Like [`Order::check`], for the topics that are promoted or can be.
    pub(super) fn check_chosen(&self, mirror: &Mirror, found: &Inspected) -> Result<()> {
        let promoted = found.survey.topics.iter().filter(|topic| !topic.is_mirror);
        let checked = self.check(mirror, &Vec::from_iter(promoted.chain(&found.mirrors).cloned()));
        checked.inspect_err(|_| self.tell_warnings(found))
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
                "gave up after {} ms; you can run the command again",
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

    /// Looks until the inspection's goal is reached. After a slow look it pauses as long, to spare the source.
    pub async fn until_ready(&mut self, inspection: &mut Inspection<'_>) -> Result<Inspected> {
        loop {
            let began = self.clock.now();
            let looked = Box::pin(inspection.look()).await;
            match looked.and_then(|found| found.verdict().map(|()| found)) {
                Ok(found) => return Ok(found),
                Err(error) => self.after(error).await?,
            }
            if self.order.limit.is_none() && began > self.began + TELL_EVERY {
                tokio::time::sleep((self.clock.now() - began).min(TELL_EVERY)).await;
            }
        }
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

fn filters(option: &str, expressions: &[String]) -> Result<Vec<(String, TopicFilter)>> {
    let filters = expressions.iter().map(|text| match TopicFilter::new(text) {
        Ok(filter) => Ok((text.clone(), filter)),
        Err(_) => Err(Error::refusal(format!(
            "{option} '{text}' is not a valid regular expression; use '.*' for all topics"
        ))),
    });
    filters.collect()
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
            return Err(Error::not_yet(format!(
                "broker {} has not applied the change yet",
                node.id
            )));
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
