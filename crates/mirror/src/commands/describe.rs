//! `describe`: the state and lag of each topic and group. Without the source it shows what was last noted.

use std::collections::BTreeMap;

use millrace_command_support::mirror_notes::{
    Finding, GroupRow, GroupStatus, Level, Notes, RISKS_ASSESSED, Readiness, State,
};
use millrace_model::{map_of, set_of};
use serde::Serialize;

use super::order::Order;
use crate::core::positions::GroupNote;
use crate::error::Result;
use crate::inspection::{Goal, Inspection};
use crate::mirror::{Mirror, Topic, available};
use crate::side::{Bound, Offsets};
use crate::wording::percent;
use crate::{manager, risks};

/// How a mirror is doing.
#[derive(Serialize)]
pub struct Description {
    pub mirror: String,
    pub processes: usize,
    pub topics: Vec<TopicRow>,
    #[serde(flatten)]
    pub readiness: Readiness,
    /// The findings as sentences.
    pub problems: Vec<String>,
}

#[derive(Default, Serialize)]
pub struct TopicRow {
    pub topic: String,
    /// One of the six states that the manual lists.
    pub status: &'static str,
    pub partitions: i32,
    pub lag_records: i64,
    pub lag_seconds: i64,
    pub copied_percent: i64,
    /// The time since the source received a record, if a process has seen one arrive.
    pub last_record_seconds: Option<i64>,
    pub skipped_offsets: i64,
    pub stranded_records: i64,
    pub is_stale: bool,
}

/// What the clusters say now. What is missing here comes from the notes.
#[derive(Default)]
struct Live {
    ends: Offsets,
    /// The source's log start and high watermark, by the partition's name here.
    source: BTreeMap<(String, i32), (i64, i64)>,
    stranded: BTreeMap<String, i64>,
}

/// Describes the chosen topics, and the groups that read them.
pub async fn describe(mirror: &Mirror, order: &Order) -> Result<Description> {
    let scope = |name: &str| order.has(name);
    let mut live = Live::default();
    let looked = Inspection::new(mirror, &scope, Goal::Following, false).look().await;
    let (topics, mut readiness) = match looked {
        Ok(found) => {
            let bounds = found.partitions.iter();
            live.source =
                map_of(bounds.map(|one| (one.here.key(), (one.source_start, one.source_end))));
            live.stranded = manager::stranded(mirror, &found.survey.topics, &found.offer).await;
            (found.survey.topics, found.readiness)
        }
        Err(error) => {
            let topics = order.survey(mirror).await?.topics;
            let error = error.advise("showing the last known figures");
            let readiness = from_notes(mirror, order, &topics, error.to_string()).await;
            (topics, readiness)
        }
    };
    let places = available(mirror.places_here(&topics));
    (live.ends, _) = mirror.here.offsets(&places, Bound::HighWatermark).await;
    let notes = mirror.journal.known().await;
    let rows = Vec::from_iter(topics.iter().map(|topic| topic_row(mirror, &notes, topic, &live)));
    for (topic, row) in topics.iter().zip(&rows) {
        let skipped = row.skipped_offsets;
        let problems = [
            (skipped > 0)
                .then(|| format!("the source deleted {skipped} offsets before they were copied")),
            (row.stranded_records > 0).then(|| topic.stranding(row.stranded_records)),
            (topic.note.is_returned && !topic.note.is_back)
                .then(|| "`return` has not finished; run it again".to_owned()),
        ];
        readiness.findings.extend(problems.into_iter().flatten().map(|what| warning(topic, &what)));
        for (index, offset) in notes.status(topic.id, mirror.journal.read_at()).source_losses {
            let what = format!(
                "the source has lost committed records of partition {index} before offset \
                 {offset}; this cluster has those that were copied in time"
            );
            readiness.findings.push(warning(topic, &what));
        }
    }
    Ok(Description {
        mirror: mirror.settings.name.clone(),
        processes: notes.processes(mirror.journal.read_at()),
        topics: rows,
        problems: readiness.findings.iter().map(Finding::to_string).collect(),
        readiness,
    })
}

/// The groups that have offsets in the chosen topics, as the notes know them.
pub async fn noted_groups(mirror: &Mirror, order: &Order) -> Vec<GroupStatus> {
    let notes = mirror.journal.known().await;
    let mut groups = notes.groups(mirror.host().clock.wall());
    groups.retain(|one| {
        let note = notes.get::<GroupNote>(&GroupNote::key(&one.group)).unwrap_or_default();
        note.has_topic_among(|name| order.has(name)) || !note.has_topic_among(|_| true)
    });
    groups
}

/// The ways in which these topics were less safe than their source when a process last reached it.
pub async fn noted_risks(mirror: &Mirror, topics: &[Topic]) -> Vec<Finding> {
    let notes = mirror.journal.known().await;
    let names = set_of(topics.iter().map(|topic| topic.name.as_str()));
    let mut findings = risks::findings(&notes.risks(|name| names.contains(name)));
    for topic in topics {
        let status = notes.status(topic.id, mirror.journal.read_at());
        if status.is_stale {
            findings
                .push(warning(topic, "it is stale, and may keep keys that the source has deleted"));
        }
        if status.state == State::Stopped {
            findings.push(warning(topic, &status.problem));
        }
    }
    if !topics.is_empty() && notes.get(RISKS_ASSESSED) != Some(true) {
        findings.push(Finding {
            level: Level::Warning,
            problem: "no mirror process has recorded whether the copy is as safe as its source"
                .to_owned(),
            remedy: "check the replicas, the settings of share groups and the schemas, and erase \
                     the keys here that were erased at the source"
                .to_owned(),
        });
    }
    findings
}

/// What is known without the source.
async fn from_notes(mirror: &Mirror, order: &Order, topics: &[Topic], error: String) -> Readiness {
    let groups = noted_groups(mirror, order).await.into_iter().map(|one| GroupRow {
        group: one.group,
        state: if one.has_moved { "moved" } else { "unknown" }.to_owned(),
        lag_records: 0,
        offsets_age_seconds: one.age_ms.map(|ms| ms / 1_000),
    });
    let mut findings =
        vec![Finding { level: Level::Obstacle, problem: error, remedy: String::new() }];
    let mirrors = Vec::from_iter(topics.iter().filter(|topic| topic.is_mirror).cloned());
    findings.extend(noted_risks(mirror, &mirrors).await);
    let inspected_ms = mirror.journal.read_at().get();
    Readiness { inspected_ms, findings, groups: groups.collect(), ..Readiness::default() }
}

fn warning(topic: &Topic, what: &str) -> Finding {
    Finding {
        level: Level::Warning,
        problem: format!("{}: {what}", topic.name),
        remedy: String::new(),
    }
}

fn topic_row(mirror: &Mirror, notes: &Notes, topic: &Topic, live: &Live) -> TopicRow {
    let now = mirror.journal.read_at();
    let status = notes.status(topic.id, now);
    let name = &topic.name;
    let stranded =
        topic.taken_since_return(&live.ends).or_else(|| live.stranded.get(name).copied());
    let mut row = TopicRow {
        topic: name.clone(),
        status: notes.shown_state(name, topic.id, topic.is_mirror, now).name,
        partitions: topic.partitions,
        copied_percent: 100,
        skipped_offsets: status.skipped,
        stranded_records: stranded.unwrap_or(0),
        is_stale: status.is_stale,
        ..TopicRow::default()
    };
    if !topic.is_mirror {
        return row;
    }
    row.last_record_seconds = status.last_record_ms.map(|ms| (now.get() - ms).max(0) / 1_000);
    let mut total = 0;
    let mut is_known = true;
    for index in 0..topic.partitions {
        let mut note = notes.partition(topic.id, index).unwrap_or_default();
        let key = (name.clone(), index);
        note.end = *live.ends.get(&key).unwrap_or(&note.end);
        match live.source.get(&key) {
            Some(bounds) => (note.source_start, note.source_end) = *bounds,
            None => is_known = false,
        }
        row.lag_records += note.lag_records();
        total += note.source_end - note.source_start;
    }
    row.copied_percent = percent(row.lag_records, total);
    row.lag_seconds = if is_known && row.lag_records == 0 { 0 } else { status.lag_ms / 1_000 };
    row
}
