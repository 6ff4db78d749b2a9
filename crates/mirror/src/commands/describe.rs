//! `describe`: the state and lag of each topic and group. Without the source it shows what was last noted.

use std::collections::BTreeMap;

use millrace_client::GroupListing;
use millrace_command_support::mirror_notes::State;
use serde::Serialize;

use super::order::Order;
use super::retention;
use crate::error::Result;
use crate::groups::{Groups, has_members};
use crate::limits::{CONCURRENCY, LONG_TRANSACTION_MS};
use crate::manager;
use crate::mirror::{Mirror, Survey, Topic, all, available};
use crate::side::{Bound, Offsets, for_each};

/// How a mirror is doing.
#[derive(Default, Serialize)]
pub struct Description {
    pub mirror: String,
    pub processes: usize,
    pub topics: Vec<TopicRow>,
    pub groups: Vec<GroupRow>,
    /// Sentences on what needs attention.
    pub problems: Vec<String>,
}

#[derive(Default, Serialize)]
pub struct TopicRow {
    pub topic: String,
    pub state: &'static str,
    pub partitions: i32,
    pub lag_records: i64,
    pub lag_seconds: i64,
    pub copied_percent: i64,
    pub skipped_offsets: i64,
    pub stranded_records: i64,
    pub is_stale: bool,
}

#[derive(Serialize)]
pub struct GroupRow {
    pub group: String,
    pub state: &'static str,
    /// The offsets by which the positions here are before the source's.
    pub lag_records: i64,
}

/// What the clusters say now. What is missing here comes from the notes.
#[derive(Default)]
struct Live {
    ends: Offsets,
    source_starts: Offsets,
    source_ends: Offsets,
    stranded: BTreeMap<String, i64>,
}

/// Describes the chosen topics, and the groups that read them.
pub async fn describe(mirror: &Mirror, order: &Order) -> Result<Description> {
    let survey = order.survey(mirror).await?;
    let mut found = Description { mirror: mirror.settings.name.clone(), ..Description::default() };
    let mut live = Live::default();
    if let Err(error) = Box::pin(ask_source(mirror, order, &survey, &mut live, &mut found)).await {
        found.problems.push(error.advise("the figures are the last known ones").to_string());
    }
    (live.ends, _) = mirror
        .here
        .offsets(&available(mirror.places_here(&survey.topics)), Bound::HighWatermark)
        .await;
    for topic in &survey.topics {
        let row = topic_row(mirror, topic, &live, &mut found.problems).await;
        found.topics.push(row);
    }
    found.processes = mirror.journal.known().await.processes(mirror.journal.read_at());
    let mut noted = mirror.journal.known().await.problems(mirror.journal.read_at());
    noted.retain(|problem| !found.problems.contains(problem));
    found.problems.extend(noted);
    if survey.topics.iter().any(Topic::is_copied) {
        found.problems.extend(manager::access::ended(mirror).await);
    }
    for row in found
        .groups
        .iter()
        .filter(|row| row.state == "runs-in-both" || (row.state == "moved" && row.lag_records > 0))
    {
        found.problems.push(format!(
            "group {:?} has run here and no longer follows, but goes on at the \
             source; stop it there, or delete it here",
            row.group
        ));
    }
    Ok(found)
}

/// How much of `total` is copied if `lag` is not.
pub fn percent(lag: i64, total: i64) -> i64 {
    if lag <= 0 { 100 } else { (total - lag).max(0).saturating_mul(100) / total.max(1) }
}

async fn topic_row(
    mirror: &Mirror,
    topic: &Topic,
    live: &Live,
    problems: &mut Vec<String>,
) -> TopicRow {
    let notes = mirror.journal.known().await;
    let status = notes.status(topic.id, mirror.journal.read_at());
    let name = &topic.name;
    let stranded =
        topic.taken_since_return(&live.ends).or_else(|| live.stranded.get(name).copied());
    let mut row = TopicRow {
        topic: name.clone(),
        state: match (topic.is_mirror, topic.note.has_gap()) {
            (true, false) => status.state.name(),
            (true, true) => "failing-over",
            (false, _) if topic.note.is_back => "returned",
            (false, _) if topic.note.is_returned => "returning",
            (false, true) => "failed-over",
            (false, false) => "promoted",
        },
        partitions: topic.partitions,
        copied_percent: 100,
        skipped_offsets: status.skipped,
        stranded_records: stranded.unwrap_or(0),
        is_stale: status.is_stale,
        ..TopicRow::default()
    };
    let mut tell =
        |applies: bool, what: &str| problems.extend(applies.then(|| format!("{name}: {what}")));
    tell(row.is_stale, "it is stale, and may keep keys that the source has deleted");
    tell(
        status.skipped > 0,
        &format!("the source deleted {} offsets before they were copied", status.skipped),
    );
    tell(row.stranded_records > 0, &topic.stranding(row.stranded_records));
    if !topic.is_mirror {
        return row;
    }
    tell(!status.problem.is_empty(), &status.problem);
    let mut total = 0;
    let mut is_known = status.state != State::Stopped;
    for index in 0..topic.partitions {
        let mut note = notes.partition(topic.id, index).unwrap_or_default();
        let there = (topic.source_name.clone(), index);
        is_known &= live.source_ends.contains_key(&there);
        note.end = *live.ends.get(&(name.clone(), index)).unwrap_or(&note.end);
        note.source_start = *live.source_starts.get(&there).unwrap_or(&note.source_start);
        note.source_end = *live.source_ends.get(&there).unwrap_or(&note.source_end);
        row.lag_records += note.lag_records();
        total += note.source_end - note.source_start;
    }
    row.copied_percent = percent(row.lag_records, total);
    row.lag_seconds = if is_known && row.lag_records == 0 { 0 } else { status.lag_ms / 1_000 };
    row
}

async fn ask_source(
    mirror: &Mirror,
    order: &Order,
    survey: &Survey,
    live: &mut Live,
    found: &mut Description,
) -> Result<()> {
    let source = &mirror.source;
    let offer = mirror.offer().await?;
    manager::check_source(survey, &offer)?;
    for name in mirror.missing(survey, &offer).await {
        let name = mirror.settings.name_here(&name);
        found
            .problems
            .extend(order.has(&name).then(|| format!("{name}: it is not created here yet")));
    }
    let mut left_out = mirror.left_out(survey, &offer).await;
    left_out.retain(|name, _| order.has(name));
    found.problems.extend(left_out.into_values());
    let mut mirrors = Vec::from_iter(survey.topics.iter().filter(|topic| topic.is_mirror).cloned());
    mirrors.retain(|topic| {
        let why = offer.replacement_of(topic);
        found.problems.extend(why.iter().map(|why| format!("{}: {why}", topic.name)));
        why.is_none()
    });
    let mut places = available(mirror.places_there(&mirrors));
    (live.source_starts, _) = source.offsets(&places, Bound::Start).await;
    (live.source_ends, _) = source.offsets(&places, Bound::HighWatermark).await;
    let (stable, _) = source.offsets(&places, Bound::LastStable).await;
    places.retain(|place| {
        stable
            .get(&place.key())
            .is_some_and(|stable| Some(stable) < live.source_ends.get(&place.key()))
    });
    for place in places.iter().take(CONCURRENCY) {
        let held = format!(
            "{place}: an open transaction at the source holds it at offset {}",
            stable[&place.key()]
        );
        // Kafka before 2.8 does not describe producers.
        let open = Box::pin(source.client.open_transactions(&place.topic, place.index))
            .await
            .unwrap_or_default();
        let now = mirror.host().clock.wall().get();
        found.problems.push(
            match open.first().filter(|open| now - open.last_write.get() > LONG_TRANSACTION_MS) {
                Some(open) => format!(
                    "{held}; its producer {} last wrote at {}, so it may hang",
                    open.producer_id,
                    open.last_write.to_utc()
                ),
                None => held,
            },
        );
    }
    // Partitions without a leader have their own lines.
    let lacking = retention::only_at_source(mirror, &mirrors).await.unwrap_or_default();
    found.problems.extend(lacking.into_iter().filter(|one| one.is_lasting).map(|one| one.sentence));
    live.stranded = manager::stranded(mirror, &survey.topics, &offer).await?;
    let groups = Groups::list(mirror, &survey.topics).await?;
    let listed = Vec::from_iter(groups.there.values());
    let rows = for_each(&listed, |group| group_row(mirror, &groups, group)).await;
    found.groups = all(rows)?.into_iter().flatten().collect();
    Ok(())
}

async fn group_row(
    mirror: &Mirror,
    groups: &Groups<'_>,
    group: &GroupListing,
) -> Result<Option<GroupRow>> {
    let found = groups.confirmed_standing(group, false).await?;
    if found.there.is_empty() {
        return Ok(None);
    }
    let state = match has_members(&mirror.source, group).await? {
        true if found.is_moved => "runs-in-both",
        false if found.is_moved => "moved",
        true => "runs-at-source",
        false if found.there.iter().all(|(key, at)| found.here.get(key) == Some(at)) => "ready",
        false => "copying",
    };
    let lags = found
        .there
        .iter()
        .map(|(key, at)| (at.offset - found.here.get(key).map_or(0, |own| own.offset)).max(0));
    Ok(Some(GroupRow {
        group: group.id.clone(),
        state,
        lag_records: lags.fold(0, i64::saturating_add),
    }))
}
