//! `failover`: mirrors become ordinary topics without their source, behind a gap (MIRROR-16).

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use millrace_client::admin::MAX_PARTITIONS_PER_REQUEST;
use millrace_command_support::mirror_notes::{Finding, Notes};
use millrace_model::{Offset, Planted};
use millrace_protocol::batch::restored::{MAX_SPAN, MIRROR_ACKS, filler};

use super::describe::noted_risks;
use super::order::{self, Cut, Order};
use crate::core::convert::failover_marker;
use crate::error::Result;
use crate::journal::{Changes, LEFT_OUT, TopicNote};
use crate::limits::FAILOVER_GAP;
use crate::mirror::{Mirror, Topic, all};
use crate::side::{Bound, by_leader};

/// The result of a failover.
pub struct FailedOver {
    /// Where each partition has ceased to follow its source.
    pub cuts: Vec<Cut>,
    /// The ways in which the topics are less safe than their source was. None of them blocks a failover.
    pub risks: Vec<Finding>,
}

/// Fails topics over. It asks the source nothing, and needs no process of the mirror.
///
/// # Errors
/// If the order matches no topic, or its time is over.
pub fn failover<'a>(mirror: &'a Mirror, order: &'a Order) -> BoxFuture<'a, Result<FailedOver>> {
    Box::pin(async move {
        let topics = order.patience(mirror).insist(|| attempt(mirror, order)).await?;
        let risks = noted_risks(mirror, &topics).await;
        risks.iter().for_each(|risk| order.warn(risk));
        let left_out = mirror.journal.known().await.get::<BTreeMap<String, String>>(LEFT_OUT);
        for name in left_out.unwrap_or_default().keys().filter(|name| order.has(name)) {
            order.warn(format_args!(
                "topic {name} was not part of the mirror, so it does not have the source's records"
            ));
        }
        Ok(FailedOver { cuts: order::cuts(mirror, &topics).await, risks })
    })
}

/// A topic with a partition that has no leader holds up no other.
async fn attempt(mirror: &Mirror, order: &Order) -> Result<Vec<Topic>> {
    let mut chosen = order.survey(mirror).await?.topics;
    order.check(mirror, &chosen)?;
    let mut offline = None;
    chosen.retain(|topic| {
        all(mirror.places_here(std::slice::from_ref(topic)))
            .map_err(|error| offline = Some(error))
            .is_ok()
    });
    let topics = leave_gaps(mirror, chosen).await?;
    order::switch(mirror, &topics, false).await?;
    match offline {
        Some(error) => {
            Err(error.advise("the topics whose partitions all have a leader accept writes"))
        }
        None => Ok(topics),
    }
}

/// Notes the cuts and appends the gaps. If a process appends in between, the next attempt notes a later cut.
async fn leave_gaps(mirror: &Mirror, chosen: Vec<Topic>) -> Result<Vec<Topic>> {
    let (mut topics, done): (Vec<_>, Vec<_>) =
        chosen.into_iter().partition(|topic| topic.is_mirror);
    mirror.open_journal().await?;
    let places = all(mirror.places_here(&topics))?;
    let ends = mirror.here.all_offsets(&places, Bound::HighWatermark).await?;
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        let mut rest = &ends[..];
        for topic in &mut topics {
            note_gaps(
                topic,
                rest.split_off(..topic.partitions as usize).unwrap_or_default(),
                notes,
            );
            topic.note.cut_ms = mirror.host().clock.wall().get();
            changes.put(TopicNote::key(&topic.name), &topic.note);
        }
    };
    mirror.journal.update(&mut decide).await?;
    let gap_ends = Vec::from_iter(
        topics.iter().flat_map(|topic| &topic.note.gap_ends[..topic.partitions as usize]),
    );
    let mut gaps = Vec::new();
    for ((place, end), gap_end) in places.into_iter().zip(ends).zip(gap_ends) {
        if end < *gap_end {
            // Some clients stall at a last filler, and all pass a marker.
            let last = Offset(gap_end - 1);
            let mut batches = filler(Offset(end), last);
            batches.extend_from_slice(&failover_marker(last, mirror.host().clock.wall()));
            gaps.push((place, batches));
        }
    }
    let mut outcomes = Vec::new();
    for (leader, led) in by_leader(gaps, |(place, _)| place) {
        for some in led.chunks(MAX_PARTITIONS_PER_REQUEST) {
            let parts = Vec::from_iter(some.iter().map(|(place, batches)| (place, &batches[..])));
            outcomes.extend(mirror.here.append_all(&leader, MIRROR_ACKS, &parts).await?);
        }
    }
    all(outcomes)?;
    Ok([done, topics].concat())
}

/// Gives a topic whose logs end at `ends` its cuts and gaps. Those that are in the logs already stay.
fn note_gaps(topic: &mut Topic, ends: &[i64], notes: &Notes) {
    match notes.topic(&topic.name, topic.id).filter(TopicNote::has_gap) {
        Some(noted) => topic.note = noted,
        None => topic.note.gap_ends.clear(),
    }
    let TopicNote { cuts, gap_ends, .. } = &mut topic.note;
    cuts.truncate(gap_ends.len());
    for (index, &end) in ends.iter().enumerate() {
        if index == gap_ends.len() {
            let known = notes.partition(topic.id, index as i32).map_or(0, |note| note.source_end);
            let mut gap_end = (known.max(end) + FAILOVER_GAP).min(end + MAX_SPAN);
            if Planted::NoGap.is_here() {
                gap_end = end;
            }
            cuts.push(end);
            gap_ends.push(gap_end);
        } else if end < gap_ends[index] - 1 {
            cuts[index] = cuts[index].max(end);
        }
    }
}
