//! `promote`: mirrors become ordinary topics, once they have all that the source acknowledged (MIRROR-15).

use std::time::Duration;

use futures::future::BoxFuture;
use millrace_client::GroupListing;
use millrace_command_support::mirror_notes::Notes;
use millrace_model::Planted;
use tokio::time::Instant;

use super::order::{self, Cut, Order, behind};
use super::retention;
use crate::core::positions::differing;
use crate::error::{Error, Result};
use crate::groups::{Groups, has_members};
use crate::journal::{Changes, TopicNote};
use crate::limits::SETTINGS_PER_ROUND;
use crate::manager::topics::copy_settings;
use crate::mirror::{Mirror, Topic, all, partitions_of};
use crate::opposite;
use crate::side::{Bound, LedPartition, Offsets, for_each};

/// A promotion that waits.
struct Promotion<'a> {
    mirror: &'a Mirror,
    order: &'a Order,
    quiet: Duration,
    is_forced: bool,
    /// The source's leaders and log ends, and since when they are so.
    leaders: Vec<LedPartition>,
    ends: Vec<i64>,
    since: Instant,
    /// Whether the logs were compared since then.
    is_verified: bool,
}

/// Promotes topics once the source has been quiet for `quiet`. Stale ones need `is_forced`, as do those
/// that lack old records which the source keeps for ever.
///
/// # Errors
/// If a topic has stopped or is stale, or if the order's time is over.
pub fn promote<'a>(
    mirror: &'a Mirror,
    order: &'a Order,
    quiet: Duration,
    is_forced: bool,
) -> BoxFuture<'a, Result<Vec<Cut>>> {
    Box::pin(async move {
        let mut patience = order.patience(mirror);
        let since = mirror.host().clock.now();
        let mut promotion = Promotion {
            mirror,
            order,
            quiet,
            is_forced,
            leaders: Vec::new(),
            ends: Vec::new(),
            since,
            is_verified: false,
        };
        let topics = loop {
            match Box::pin(promotion.note_cuts()).await {
                Ok(topics) => break topics,
                Err(error) => patience.after(error).await?,
            }
        };
        let mut patience = order.patience(mirror);
        patience.insist(|| order::switch(mirror, &topics, false)).await?;
        Ok(order::cuts(mirror, &topics).await)
    })
}

impl Promotion<'_> {
    /// Notes the cuts if all conditions hold. Returns the chosen topics, also those that were promoted before.
    async fn note_cuts(&mut self) -> Result<Vec<Topic>> {
        let mirror = self.mirror;
        let offer = mirror
            .offer()
            .await
            .map_err(|error| error.advise("without a source, use `millrace mirror failover`"))?;
        let chosen = self.order.complete_topics(mirror, &offer).await?;
        let (mut topics, promoted): (Vec<_>, Vec<_>) =
            chosen.into_iter().partition(|topic| topic.is_mirror);
        order::check_not_stopped(mirror, &topics).await?;
        self.watch_source(&topics).await?;
        let ends = self.check_copy(&topics).await?;
        self.check_quiet()?;
        // No manager may have run between an earlier swap and this one.
        Box::pin(opposite::end_handing_over(mirror, &Vec::from_iter(&topics))).await?;
        let groups = Groups::list(mirror, &topics).await?;
        let listed = Vec::from_iter(groups.there.values());
        let left_behind =
            all(for_each(&listed, |group| check_group(mirror, &groups, group, &ends)).await)?;
        let warnings = Box::pin(self.prepare_topics(&topics)).await?;
        mirror.source.confirm(&self.leaders).await?;
        self.watch_source(&topics).await?;
        self.check_quiet()?;
        for topic in &mut topics {
            topic.note.is_swapping = false;
            topic.note.cut_ms = mirror.host().clock.wall().get();
            topic.note.cuts =
                (0..topic.partitions).map(|index| ends[&(topic.name.clone(), index)]).collect();
        }
        let mut is_overtaken = false;
        let mut decide = |notes: &Notes, changes: &mut Changes| {
            let noted = |topic: &Topic| {
                notes
                    .get::<TopicNote>(&TopicNote::key(&topic.name))
                    .filter(|note| note.id == topic.note.id)
            };
            is_overtaken = topics.iter().filter_map(noted).any(|note| note.has_gap());
            if !is_overtaken {
                topics
                    .iter()
                    .for_each(|topic| changes.put(TopicNote::key(&topic.name), &topic.note));
            }
        };
        mirror.journal.update(&mut decide).await?;
        if is_overtaken {
            return Err(Error::not_yet("a failover has begun"));
        }
        warnings.iter().for_each(|sentence| (self.order.tell)(&format!("WARN: {sentence}")));
        for id in left_behind.into_iter().flatten() {
            (self.order.tell)(&format!(
                "WARN: group {id} still runs at the source, where it gets no new \
                 records of these topics"
            ));
        }
        Ok([promoted, topics].concat())
    }

    /// Copies the settings a last time. Returns sentences on old records that only the source has.
    async fn prepare_topics(&self, topics: &[Topic]) -> Result<Vec<String>> {
        let lacking = retention::only_at_source(self.mirror, topics).await?;
        let is_meant = self.is_forced || self.mirror.settings.has_own_retention();
        if let Some(found) = lacking.iter().find(|found| found.is_lasting && !is_meant) {
            return Err(Error::refusal(&found.sentence)
                .advise("delete the topic here to have it copied anew, or give --force"));
        }
        for some in topics.chunks(SETTINGS_PER_ROUND) {
            copy_settings(self.mirror, Vec::from_iter(some)).await?;
        }
        Ok(lacking.into_iter().map(|found| found.sentence).collect())
    }

    async fn watch_source(&mut self, topics: &[Topic]) -> Result<()> {
        let leaders = all(self.mirror.places_there(topics))?;
        let mut bound = Bound::End;
        if Planted::PromotedByHighWatermark.is_here() {
            bound = Bound::HighWatermark;
        }
        let ends = self.mirror.source.all_offsets(&leaders, bound).await?;
        if ends != self.ends || leaders != self.leaders {
            self.since = self.mirror.host().clock.now();
            self.is_verified = false;
        }
        self.leaders = leaders;
        self.ends = ends;
        Ok(())
    }

    fn check_quiet(&self) -> Result<()> {
        let quiet = self.mirror.host().clock.now() - self.since;
        if self.ends.is_empty() || (self.is_verified && quiet >= self.quiet) {
            return Ok(());
        }
        Err(Error::not_yet(format!(
            "the source has been quiet for {} of {} ms; its producers must have stopped",
            quiet.as_millis(),
            self.quiet.as_millis()
        )))
    }

    /// Checks that the logs here equal the source's, and returns their ends.
    async fn check_copy(&mut self, topics: &[Topic]) -> Result<Offsets> {
        let mirror = self.mirror;
        let places = all(mirror.places_here(topics))?;
        let ends = mirror.here.all_offsets(&places, Bound::HighWatermark).await?;
        let partitions = partitions_of(topics);
        if let Some(at) = (0..ends.len()).find(|at| ends[*at] != self.ends[*at]) {
            self.check_history(partitions[at].0, partitions[at].1).await?;
            let what = format!(
                "{} ends at offset {} here and at {} at the source, whose producers and \
                 transactions must end",
                places[at], ends[at], self.ends[at]
            );
            return Err(behind(mirror, what).await);
        }
        if !self.is_verified {
            // A partition is noted as stale before its records are appended.
            drop(mirror.journal.read().await?);
            let this = &*self;
            all(for_each(&partitions, |(topic, index)| this.check_history(topic, *index)).await)?;
            self.is_verified = true;
        }
        Ok(places.iter().map(LedPartition::key).zip(ends).collect())
    }

    async fn check_history(&self, topic: &Topic, index: i32) -> Result<()> {
        let name = &topic.name;
        let note = self.mirror.journal.known().await.partition(topic.id, index).unwrap_or_default();
        if note.is_stale && !self.is_forced {
            return Err(Error::refusal(format!(
                "{name}-{index} is stale, and may keep keys that the source has \
                 deleted; delete the topic here to have it copied anew, or give --force"
            )));
        }
        order::check_history(self.mirror, topic, index).await
    }
}

/// Checks that a group which has stopped at the source has its positions here. Returns the id of one that still
/// reads the topics there.
async fn check_group(
    mirror: &Mirror,
    groups: &Groups<'_>,
    group: &GroupListing,
    ends: &Offsets,
) -> Result<Option<String>> {
    let is_running = has_members(&mirror.source, group).await?;
    let found = groups.confirmed_standing(group, !is_running).await?;
    if is_running || found.is_moved || differing(&found.there, &found.here, ends).is_empty() {
        return Ok((is_running && !found.there.is_empty()).then(|| group.id.clone()));
    }
    Err(behind(mirror, format!("the positions of group {} are not copied yet", group.id)).await)
}
