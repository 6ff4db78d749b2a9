//! The routes below `/consumers`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use millrace_client::{OffsetNotes, StartPosition, path_segment};
use regex::RegexBuilder;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::format::Format;
use super::instance::{Instance, Options};
use super::instances::Instances;
use super::named::{self, Commit, Partitions, Positions, Subscription, items};
use crate::http::call::{Call, PROXY_JSON, answer, check_name, parse};
use crate::http::error::{Error, Result};
use crate::http::limits::{MAX_NOTE_BYTES, MAX_PATTERN_BYTES};

/// The fields with which an instance is created.
const SETTINGS: [&str; 10] = [
    "name",
    "id",
    "format",
    "auto.offset.reset",
    "auto.commit.enable",
    "enable.auto.commit",
    "isolation.level",
    "fetch.min.bytes",
    "session.timeout.ms",
    "consumer.request.timeout.ms",
];

/// `POST /consumers/G`.
pub async fn create(mut call: Call) -> Result<Response> {
    let group = call.name("group")?;
    let body = call.body().await?;
    let given: BTreeMap<String, &RawValue> =
        if body.is_empty() { BTreeMap::new() } else { parse(&body)? };
    // Clients send numbers and truth values with and without quotes.
    let text = |name: &str| {
        let raw = given.get(name).map(|raw| raw.get()).filter(|raw| *raw != "null")?;
        Some(serde_json::from_str::<String>(raw).unwrap_or_else(|_| raw.to_owned()))
    };
    let is_unknown = |name: &&String| !SETTINGS.contains(&name.as_str()) && text(name).is_some();
    if let Some(name) = given.keys().find(is_unknown) {
        let known = SETTINGS.join(", ");
        return Err(Error::new(
            42204,
            format!("A consumer has no setting {name}; it takes {known}."),
        ));
    }
    let options = options(group.clone(), &text)?;
    let random = || format!("rest-consumer-{}", call.state.logins.host.random.uuid());
    let name = text("name").or_else(|| text("id")).unwrap_or_else(random);
    check_name("consumer", &name)?;
    // Only a caller with a right on the group may take the room of an instance.
    call.session.client.committed_offsets(&group).await?;
    let instance = Instance::new(call.session.client.with_own_connections(), options);
    Instances::insert(&call, &name, instance)?;
    let base_uri = format!(
        "{}/consumers/{}/instances/{}",
        call.base_url(),
        path_segment(&group),
        path_segment(&name),
    );
    Ok(answer(PROXY_JSON, &json!({"instance_id": name, "base_uri": base_uri})))
}

fn options(group: String, text: &dyn Fn(&str) -> Option<String>) -> Result<Options> {
    let wrong = |name: &str, allowed: &str| {
        Error::new(42204, format!("Invalid consumer configuration: {name} must be {allowed}."))
    };
    let choice = |name: &str, words: &[&str]| {
        let Some(given) = text(name) else { return Ok(0) };
        let place = words.iter().position(|word| word.eq_ignore_ascii_case(&given));
        place.ok_or_else(|| wrong(name, &words.join(" or ")))
    };
    let commit_names = ["auto.commit.enable", "enable.auto.commit"];
    for [name, alias] in [commit_names, ["name", "id"]] {
        if text(name).zip(text(alias)).is_some_and(|(one, other)| one != other) {
            return Err(wrong(alias, &format!("the same as {name}")));
        }
    }
    let commit_name = commit_names[usize::from(text(commit_names[0]).is_none())];
    let resets = [Some(StartPosition::Latest), Some(StartPosition::Earliest), None];
    let reset =
        choice("auto.offset.reset", &["latest", "earliest", "none", "largest", "smallest"])?;
    let number = |name: &str, default: u32| {
        let given = text(name).filter(|given| given != "-1");
        given.map_or(Ok(default), |given| given.parse().map_err(|_| wrong(name, "a number")))
    };
    Ok(Options {
        group,
        format: Format::ALL[choice("format", &Format::NAMES)?],
        reset: resets[reset % resets.len()],
        commits_automatically: choice(commit_name, &["true", "false"])? == 0,
        read_committed: choice("isolation.level", &["read_uncommitted", "read_committed"])? == 1,
        wait: Duration::from_millis(number("consumer.request.timeout.ms", 1000)?.into()),
        session_timeout: Duration::from_millis(number("session.timeout.ms", 45_000)?.into()),
        min_bytes: number("fetch.min.bytes", 0)? as usize,
    })
}

/// `DELETE` of an instance.
pub async fn delete(call: Call) -> Result<StatusCode> {
    let mut instance = Instances::lock(&call).await?;
    Instances::remove(&call);
    Box::pin(instance.unsubscribe()).await.map(done)
}

/// `POST .../subscription`.
pub async fn subscribe(mut call: Call) -> Result<StatusCode> {
    let Subscription { topics, topic_pattern } = named::read(&mut call).await?;
    let has_topics = topics.is_some();
    let topics = Vec::from_iter(items(topics)?.into_iter().map(|topic| topic.0));
    let mut instance = Instances::lock(&call).await?;
    let subscribing = match (has_topics.then_some(topics), topic_pattern) {
        (Some(topics), None) if topics.is_empty() => {
            return Box::pin(instance.unsubscribe()).await.map(done);
        }
        (Some(topics), None) => instance.subscribe(topics, None),
        (None, Some(pattern)) => {
            let mut builder = RegexBuilder::new(&format!("^(?:{pattern})$"));
            let pattern = builder.size_limit(MAX_PATTERN_BYTES).build();
            let wrong = |why| Error::new(422, format!("topic_pattern cannot be used: {why}"));
            instance.subscribe(Vec::new(), Some(pattern.map_err(wrong)?))
        }
        _ => return Err(Error::new(40903, "Give either topics or topic_pattern.")),
    };
    Instances::unless_outdated(&call, Box::pin(subscribing).await).map(done)
}

/// `GET .../subscription`.
pub async fn subscription(call: Call) -> Result<Response> {
    Ok(answer(PROXY_JSON, &json!({"topics": Instances::lock(&call).await?.subscription()})))
}

/// `DELETE .../subscription`.
pub async fn unsubscribe(call: Call) -> Result<StatusCode> {
    let mut instance = Instances::lock(&call).await?;
    Box::pin(instance.unsubscribe()).await.map(done)
}

/// `POST .../assignments`.
pub async fn assign(mut call: Call) -> Result<StatusCode> {
    let partitions = Partitions::read(&mut call).await?;
    let mut instance = Instances::lock(&call).await?;
    Instances::unless_outdated(&call, Box::pin(instance.assign(partitions)).await).map(done)
}

/// `GET .../assignments`.
pub async fn assignments(call: Call) -> Result<Response> {
    let instance = Instances::lock(&call).await?;
    let owned = instance.assignment().iter();
    let owned = owned.map(|(topic, index)| json!({"topic": topic, "partition": index}));
    Ok(answer(PROXY_JSON, &json!({"partitions": Value::from_iter(owned)})))
}

/// `POST .../positions`.
pub async fn seek(mut call: Call) -> Result<StatusCode> {
    let Positions { offsets, timestamps } = named::read(&mut call).await?;
    if offsets.is_none() && timestamps.is_none() {
        return Err(Error::new(422, "Give offsets or timestamps."));
    }
    let mut targets = Vec::new();
    let mut notes = Vec::new();
    for place in items(offsets)? {
        let (partition, offset) = place.checked()?;
        targets.push((partition, StartPosition::At(offset)));
        notes.extend(place.metadata);
    }
    for place in items(timestamps)? {
        targets.push(((place.topic.0, place.partition.0), StartPosition::Since(place.timestamp.0)));
        notes.extend(place.metadata);
    }
    if notes.iter().any(|note| !note.is_empty()) {
        return Err(Error::new(422, "A seek stores no metadata; send them with a commit."));
    }
    let mut instance = Instances::lock(&call).await?;
    Instances::unless_outdated(&call, Box::pin(instance.seek(&targets)).await).map(done)
}

/// `POST .../positions/beginning` and `.../positions/end`.
pub async fn seek_to_end(mut call: Call) -> Result<StatusCode> {
    let end = match call.part("end") {
        Some("beginning") => StartPosition::Earliest,
        Some("end") => StartPosition::Latest,
        _ => return Err(Error::new(404, "A position is beginning or end.")),
    };
    let targets = Partitions::read(&mut call).await?.into_iter().map(|one| (one, end));
    let mut instance = Instances::lock(&call).await?;
    Instances::unless_outdated(&call, Box::pin(instance.seek(&Vec::from_iter(targets))).await)
        .map(done)
}

/// `POST .../offsets`. An offset in `offsets` is that of the last processed record. One in `partitions`,
/// as clients of Redpanda's proxy send it, is committed as it is.
pub async fn commit(mut call: Call) -> Result<Response> {
    let Commit { offsets, partitions } = named::read(&mut call).await?;
    let mut given = (offsets.is_some() || partitions.is_some()).then(BTreeMap::new);
    let mut notes = OffsetNotes::new();
    for (places, step) in [(offsets, 1), (partitions, 0)] {
        for place in items(places)? {
            let (partition, offset) = place.checked()?;
            notes.extend(place.metadata.map(|note| (partition.clone(), note)));
            given.get_or_insert_default().insert(partition, offset.plus(step));
        }
    }
    if notes.values().any(|note| note.len() > MAX_NOTE_BYTES) {
        return Err(Error::new(413, "The metadata of an offset are too large."));
    }
    let mut instance = Instances::lock(&call).await?;
    Instances::unless_outdated(&call, Box::pin(instance.commit_for_owner(given, &notes)).await)?;
    Ok(answer(PROXY_JSON, &json!([])))
}

/// `GET .../offsets`.
pub async fn committed(mut call: Call) -> Result<Response> {
    let wanted = Partitions::read(&mut call).await?;
    let instance = Instances::lock(&call).await?;
    let (all, notes) =
        call.session.client.fetch_noted_offsets(&instance.options.group, &[]).await?;
    let found = wanted.iter().filter_map(|partition @ (topic, index)| {
        let offset = all.get(partition)?.offset.get();
        let note = notes.get(partition).map_or("", String::as_str);
        Some(json!({"topic": topic, "partition": index, "offset": offset, "metadata": note}))
    });
    Ok(answer(PROXY_JSON, &json!({"offsets": Value::from_iter(found)})))
}

fn done((): ()) -> StatusCode {
    StatusCode::NO_CONTENT
}
