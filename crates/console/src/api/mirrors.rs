//! Mirrors, as this cluster knows them: from the settings of their topics, and from their notes. The
//! console has no connection to a source. States and lags need Read on the notes.

mod inspection;
mod inventory;

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::ClusterClient;
use millrace_client::admin::pages::name_of;
use millrace_command_support::mirror_notes::{Notes, State, TOPIC_PREFIX};
use millrace_model::{Operation, Timestamp, TopicId};
use millrace_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};
use tokio::time::timeout;

use self::inventory::{Inventory, Topic, may_see_settings, origins};
use super::{Call, census, long, sum, topics};
use crate::error::{Kind, Result};
use crate::limits::{MIRROR_NOTES_TIMEOUT, OPTIONAL_CALL_TIMEOUT};

/// How a topic of a mirror is doing. Without the notes, nothing of this is known.
#[derive(Default)]
struct Progress {
    state: Option<&'static str>,
    reason: String,
    is_stale: bool,
    lag_records: Option<i64>,
    lag_ms: Option<i64>,
    last_record_ms: Option<i64>,
}

/// A page of the mirrors of which the person sees a topic or the notes.
pub async fn list(call: Call) -> Result<Value> {
    let Call { client, params, .. } = &call;
    let pass = async {
        let inventory = Inventory::take(client).await?;
        let is_named = params.filter()?;
        let (total, names) =
            params.page(inventory.mirrors().filter(|name| is_named(name)).collect())?;
        let mut items = Vec::new();
        for name in names {
            let notes = read_notes(client, name, MIRROR_NOTES_TIMEOUT).await.ok();
            let now = client.host().clock.wall();
            let mut item = summary(&inventory.topics_of(name, notes.as_ref()), notes.as_ref(), now);
            item["name"] = name.into();
            item["processes"] = notes.map(|notes| notes.processes(now)).into();
            items.push(item);
        }
        Ok(json!({"total": total, "items": items}))
    };
    census::recent(&call, question(&call, &["q"])?, Box::pin(pass)).await
}

/// One mirror, with a page of its topics.
pub async fn describe(call: Call) -> Result<Value> {
    let Call { client, params, .. } = &call;
    let name = params.text("mirror")?;
    let reading = read_notes(client, name, MIRROR_NOTES_TIMEOUT).await;
    let notes = reading.as_ref().ok();
    let now = client.host().clock.wall();
    let pass = async {
        let inventory = Inventory::take(client).await?;
        if !inventory.mirrors().any(|known| known == name) {
            return Err(Kind::NotFound.because("There is no such mirror, or you may not see it."));
        }
        let mut topics = inventory.topics_of(name, notes);
        let mut answer = summary(&topics, notes, now);
        let is_named = params.filter()?;
        topics.retain(|topic| is_named(&topic.name));
        if let Some(state) = params.optional_text("state")?.filter(|state| !state.is_empty()) {
            topics.retain(|topic| Progress::of(topic, notes, now).state == Some(state));
        }
        let (total, topics) = params.page(topics)?;
        answer["total"] = total.into();
        answer["items"] = topics.iter().map(|topic| row(topic, notes, now)).collect();
        answer["unchecked_topics"] = inventory.unchecked.into();
        Ok(answer)
    };
    let question = question(&call, &["mirror", "state", "q"])?;
    let mut answer = census::recent(&call, question, Box::pin(pass)).await?;
    // These need no pass over all topics, so they are current in a large cluster too.
    answer["name"] = name.into();
    answer["processes"] = notes.map(|notes| notes.processes(now)).into();
    answer["problems"] = notes.map(|notes| notes.problems(now)).unwrap_or_default().into();
    answer["inspection"] = notes.and_then(|notes| inspection::describe(notes, now)).into();
    answer["notes_error"] = reading.err().map(|error| error.message).into();
    Ok(answer)
}

/// A page of the groups whose offsets a mirror copies.
pub async fn groups(Call { client, params, .. }: Call) -> Result<Value> {
    let notes = read_notes(&client, params.text("mirror")?, MIRROR_NOTES_TIMEOUT).await?;
    let is_named = params.filter()?;
    let groups = inspection::groups(&notes, client.host().clock.wall());
    let (total, page) = params.page(groups.iter().filter(|row| is_named(&row.group)).collect())?;
    Ok(
        json!({"total": total, "items": Value::from_iter(page.into_iter().map(inspection::Group::to_json))}),
    )
}

/// The mirror of a topic, if the person may see its settings.
pub async fn of_topic(client: &ClusterClient, topic: &MetadataResponseTopic) -> Option<Value> {
    let name =
        topic.name.as_deref().filter(|_| may_see_settings(topic.topic_authorized_operations))?;
    let origin = origins(client, &[name]).await.ok()?.remove(name)??;
    let notes = read_notes(client, &origin.name, OPTIONAL_CALL_TIMEOUT).await.ok();
    let now = client.host().clock.wall();
    let id = TopicId(topic.topic_id);
    let topic = Topic { name: name.to_owned(), id, source: origin.cluster, is_mirror: true };
    Some(json!({
        "name": origin.name,
        "source": topic.source,
        "status": notes.as_ref().map(|notes| notes.status(id, now)),
        "progress": row(&topic, notes.as_ref(), now),
    }))
}

/// The name of the mirror of each of these topics that has one. A list can do without the answer.
pub async fn names_by_topic(client: &ClusterClient, names: Vec<&str>) -> BTreeMap<String, String> {
    let asking = async {
        let mut described = topics::all_with_operations(client, &names).await.ok()?;
        described.retain(|topic| may_see_settings(topic.topic_authorized_operations));
        let allowed = Vec::from_iter(described.iter().filter_map(|topic| topic.name.as_deref()));
        origins(client, &allowed).await.ok()
    };
    let found = timeout(OPTIONAL_CALL_TIMEOUT, asking).await.ok().flatten().unwrap_or_default();
    found.into_iter().filter_map(|(topic, origin)| Some((topic, origin?.name))).collect()
}

/// Reads a mirror's notes. It looks at the permissions first, so that no denial goes to the audit log.
async fn read_notes(client: &ClusterClient, mirror: &str, limit: Duration) -> Result<Notes> {
    let topic = format!("{TOPIC_PREFIX}{mirror}");
    let reading = async {
        let mut pages = client.topic_pages(&topic);
        let mut first = None;
        while first.is_none()
            && let Some(page) = pages.next_page().await?
        {
            first = page.into_iter().next();
        }
        let listed = first.filter(|listed| name_of(listed) == topic);
        if listed
            .is_none_or(|listed| listed.topic_authorized_operations & Operation::Read.bit() == 0)
        {
            let why = format!(
                "You lack the Read permission on the topic {topic}, or that topic does not exist."
            );
            return Err(Kind::Denied.because(why));
        }
        let mut notes = Notes::new(mirror);
        notes.catch_up(client).await?;
        Ok(notes)
    };
    let late = |_| Kind::Timeout.because(format!("The topic {topic} could not be read in time."));
    timeout(limit, Box::pin(reading)).await.map_err(late)?
}

/// What tells the kept results of passes apart: these fields, and the page.
fn question(call: &Call, fields: &[&str]) -> Result<String> {
    let texts = fields.iter().map(|field| call.params.optional_text(field));
    let texts = texts.collect::<Result<Vec<_>>>()?;
    let skip: Option<usize> = call.params.optional_number("skip")?;
    Ok(format!("mirrors {texts:?} {skip:?} {}", call.params.limit()?))
}

/// The source, the number of topics in each state, and the lag of those that are not promoted.
fn summary(topics: &[Topic], notes: Option<&Notes>, now: Timestamp) -> Value {
    let mut states = BTreeMap::<&str, usize>::new();
    let mut mirrored = Vec::new();
    for topic in topics {
        let progress = Progress::of(topic, notes, now);
        if let Some(state) = progress.state {
            *states.entry(state).or_default() += 1;
        }
        mirrored.extend(topic.is_mirror.then_some(progress));
    }
    let lag_records = sum(mirrored.iter().map(|progress| progress.lag_records));
    let lag_ms = mirrored.iter().filter_map(|progress| progress.lag_ms).max();
    json!({
        "source": topics.iter().map(|topic| &topic.source).find(|source| !source.is_empty()),
        "topics": topics.len(),
        "mirror_topics": mirrored.len(),
        "states": states,
        "lag_records": long(lag_records.filter(|_| !mirrored.is_empty())),
        "lag_seconds": lag_ms.map(seconds),
    })
}

fn row(topic: &Topic, notes: Option<&Notes>, now: Timestamp) -> Value {
    let progress = Progress::of(topic, notes, now);
    json!({
        "topic": topic.name,
        "state": progress.state,
        "reason": progress.reason,
        "is_stale": progress.is_stale,
        "lag_records": long(progress.lag_records),
        "lag_seconds": progress.lag_ms.map(seconds),
        "last_record": long(progress.last_record_ms),
    })
}

fn seconds(ms: i64) -> i64 {
    ms / 1000
}

impl Progress {
    fn of(topic: &Topic, notes: Option<&Notes>, now: Timestamp) -> Progress {
        let Some(notes) = notes else { return Progress::default() };
        let shown = notes.shown_state(&topic.name, topic.id, topic.is_mirror, now);
        let named =
            Progress { state: Some(shown.name), reason: shown.reason, ..Progress::default() };
        if !topic.is_mirror {
            return named;
        }
        let status = notes.status(topic.id, now);
        // In these states no process looks at the source, so a lag of 0 records would mislead.
        let is_watched = !matches!(status.state, State::Unattended | State::Stopped);
        Progress {
            is_stale: status.is_stale,
            lag_records: is_watched.then_some(status.lag_records),
            lag_ms: Some(status.lag_ms),
            last_record_ms: status.last_record_ms,
            ..named
        }
    }
}
