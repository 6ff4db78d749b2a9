//! The routes below `/consumers`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use millrace_client::{StartPosition, TopicPartition};
use millrace_model::Offset;
use regex::RegexBuilder;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::format::Format;
use super::instance::{Instance, Options};
use super::instances::Instances;
use crate::http::call::{Call, PROXY_JSON, answer, check_name, parse};
use crate::http::error::{Error, Result};
use crate::http::limits::{MAX_NAMED_PARTITIONS, MAX_PAGE_BYTES, MAX_PATTERN_BYTES};

/// What the requests of an instance may name.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    topics: Option<Vec<String>>,
    topic_pattern: Option<String>,
    partitions: Option<Vec<Place>>,
    offsets: Option<Vec<Place>>,
}

#[derive(Deserialize)]
struct Place {
    topic: String,
    partition: i32,
    offset: Option<i64>,
}

#[derive(Serialize)]
struct Record<'a> {
    topic: &'a str,
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
    partition: i32,
    offset: i64,
}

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
    let options = options(group.clone(), &text)?;
    let random = || format!("rest-consumer-{}", call.state.logins.host.random.uuid());
    let name = text("name").or_else(|| text("id")).unwrap_or_else(random);
    check_name("consumer", &name)?;
    // Only a caller with a right on the group may take the room of an instance.
    call.session.client.committed_offsets(&group).await?;
    let instance = Instance::new(call.session.client.with_own_connections(), options);
    Instances::insert(&call, &name, instance)?;
    let has_tls = call.state.has_tls || call.header("x-forwarded-proto") == Some("https");
    let base_uri = format!(
        "http{}://{}/consumers/{}/instances/{}",
        if has_tls { "s" } else { "" },
        call.header("host").unwrap_or("localhost"),
        escaped(&group),
        escaped(&name),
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
    let commit_name = commit_names[usize::from(text(commit_names[0]).is_none())];
    let resets = [Some(StartPosition::Latest), Some(StartPosition::Earliest), None];
    let wait = "consumer.request.timeout.ms";
    let wait_ms = text(wait).map_or(Ok(1000), |ms| ms.parse().map_err(|_| wrong(wait, "a number")));
    Ok(Options {
        group,
        format: [Format::Binary, Format::Json][choice("format", &["binary", "json"])?],
        reset: resets[choice("auto.offset.reset", &["latest", "earliest", "none"])?],
        commits_automatically: choice(commit_name, &["true", "false"])? == 0,
        read_committed: choice("isolation.level", &["read_uncommitted", "read_committed"])? == 1,
        wait: Duration::from_millis(wait_ms?),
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
    let named = named(&mut call, &["topics", "topic_pattern"]).await?;
    let mut instance = Instances::lock(&call).await?;
    let subscribing = match (named.topics, named.topic_pattern) {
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
    let partitions = partitions(named(&mut call, &["partitions"]).await?)?;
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
    let offsets =
        offsets(named(&mut call, &["offsets"]).await?.offsets.ok_or_else(|| missing("offsets"))?)?;
    let targets = offsets.into_iter().map(|(one, offset)| (one, StartPosition::At(offset)));
    let mut instance = Instances::lock(&call).await?;
    Instances::unless_outdated(&call, Box::pin(instance.seek(&Vec::from_iter(targets))).await)
        .map(done)
}

/// `POST .../positions/beginning` and `.../positions/end`.
pub async fn seek_to_end(mut call: Call) -> Result<StatusCode> {
    let end = match call.part("end") {
        Some("beginning") => StartPosition::Earliest,
        Some("end") => StartPosition::Latest,
        _ => return Err(Error::new(404, "A position is beginning or end.")),
    };
    let targets =
        partitions(named(&mut call, &["partitions"]).await?)?.into_iter().map(|one| (one, end));
    let mut instance = Instances::lock(&call).await?;
    Instances::unless_outdated(&call, Box::pin(instance.seek(&Vec::from_iter(targets))).await)
        .map(done)
}

/// `GET .../records`.
pub async fn records(call: Call) -> Result<Response> {
    let mut instance = Instances::lock(&call).await?;
    let format = instance.options.format;
    let accepted = call.header("accept").unwrap_or_default();
    let formats = ["json", "binary", "avro", "jsonschema", "protobuf"];
    let names_format = formats.iter().any(|name| accepted.contains(&format!("kafka.{name}.")));
    if names_format && !accepted.contains(format.media_type()) {
        let message = format!("This consumer's records are {}.", format.media_type());
        return Err(Error::new(40601, message));
    }
    let wait = call.wait("timeout", instance.options.wait)?;
    let max_bytes = call.number("max_bytes")?.unwrap_or(MAX_PAGE_BYTES).min(MAX_PAGE_BYTES);
    call.state.check_answer_memory(&call.caller)?;
    let polled = Instances::unless_outdated(&call, Box::pin(instance.poll(wait, max_bytes)).await)?;
    let records = polled.iter().map(|record| Record {
        topic: &record.topic,
        key: record.key.as_ref().map(|key| format.encode(key)),
        value: record.value.as_ref().map(|value| format.encode(value)),
        partition: record.partition,
        offset: record.offset.get(),
    });
    Ok(call.answer_with_records(format.media_type(), &Vec::from_iter(records)))
}

/// `POST .../offsets`. An offset in `offsets` is that of the last processed record. One in `partitions`,
/// as clients of Redpanda's proxy send it, is committed as it is.
pub async fn commit(mut call: Call) -> Result<Response> {
    let named = named(&mut call, &["offsets", "partitions"]).await?;
    let mut given = named.offsets.map(offsets).transpose()?;
    for offset in given.iter_mut().flat_map(BTreeMap::values_mut) {
        *offset = offset.next();
    }
    if let Some(places) = named.partitions.filter(|places| !places.is_empty()) {
        given.get_or_insert_default().extend(offsets(places)?);
    }
    let mut instance = Instances::lock(&call).await?;
    Instances::unless_outdated(&call, Box::pin(instance.commit(given)).await)?;
    Ok(answer(PROXY_JSON, &Value::Object(Map::new())))
}

/// `GET .../offsets`.
pub async fn committed(mut call: Call) -> Result<Response> {
    let wanted = partitions(named(&mut call, &["partitions"]).await?)?;
    let instance = Instances::lock(&call).await?;
    let all = call.session.client.committed_offsets(&instance.options.group).await?;
    let found = wanted.iter().filter_map(|partition @ (topic, index)| {
        let offset = all.get(partition)?.offset.get();
        Some(json!({"topic": topic, "partition": index, "offset": offset, "metadata": ""}))
    });
    Ok(answer(PROXY_JSON, &json!({"offsets": Value::from_iter(found)})))
}

/// Reads the body of a route that has these fields.
async fn named(call: &mut Call, fields: &[&str]) -> Result<Named> {
    let body = call.body().await?;
    let named: Named = if body.is_empty() { Named::default() } else { parse(&body)? };
    let given = [
        named.topics.is_some().then_some("topics"),
        named.topic_pattern.is_some().then_some("topic_pattern"),
        named.partitions.is_some().then_some("partitions"),
        named.offsets.is_some().then_some("offsets"),
    ];
    if let Some(other) = given.into_iter().flatten().find(|field| !fields.contains(field)) {
        let known = fields.join(" or ");
        return Err(Error::new(422, format!("This route has no field {other}; it takes {known}.")));
    }
    let places = named.partitions.iter().chain(&named.offsets).flatten();
    let topics = places.map(|place| &place.topic).chain(named.topics.iter().flatten());
    if topics.clone().count() > MAX_NAMED_PARTITIONS {
        let message = format!("Name at most {MAX_NAMED_PARTITIONS} topics or partitions.");
        return Err(Error::new(413, message));
    }
    for topic in topics {
        check_name("topic", topic)?;
    }
    Ok(named)
}

/// The named partitions, sorted.
fn partitions(named: Named) -> Result<Vec<TopicPartition>> {
    let places = named.partitions.ok_or_else(|| missing("partitions"))?;
    let mut found = Vec::from_iter(places.into_iter().map(|place| (place.topic, place.partition)));
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

fn offsets(places: Vec<Place>) -> Result<BTreeMap<TopicPartition, Offset>> {
    let entry = |Place { topic, partition, offset }| {
        let offset = offset.filter(|offset| (0..i64::MAX).contains(offset));
        let wrong = || Error::new(422, format!("{topic}-{partition} needs an offset from 0 on."));
        let offset = Offset(offset.ok_or_else(wrong)?);
        Ok(((topic, partition), offset))
    };
    places.into_iter().map(entry).collect()
}

fn missing(field: &str) -> Error {
    Error::new(422, format!("The body lacks the field {field}."))
}

fn done((): ()) -> StatusCode {
    StatusCode::NO_CONTENT
}

/// A name as a part of a path.
fn escaped(name: &str) -> String {
    let escape = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(escape).collect()
}
