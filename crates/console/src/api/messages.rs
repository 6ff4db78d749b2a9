//! Searches and produces records. Neither creates a topic, and a search joins no group.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_client::schemas::{JsonEncoder, RecordPart, SchemaCache, SchemaChoice, Schemas};
use millrace_client::{ClusterClient, Compression, Producer, ProducerOptions, ProducerRecord};
use millrace_model::ErrorCode;
use serde_json::{Value, json};

use super::{Call, chosen_partitions, long};
use crate::error::{Error, Kind, Result};
use crate::limits::{BROKER_TIMEOUT, FULL_BYTES, PREVIEW_BYTES};
use crate::params::{Params, invalid};
use crate::search::{Filter, Mistake, Order, Path, Query, Search, SearchResult, Start, View};

/// The fields of a search.
pub const SEARCH_FIELDS: &str = "topic partition order offset time key text query columns \
     key_format value_format full limit cursor";

/// The fields of a record to produce. A part with a subject is JSON, and `encoding` holds for the others.
pub const PRODUCE_FIELDS: &str = "topic partition key value headers encoding \
     key_subject key_version key_message value_subject value_version value_message";

const VIEWS: [(&str, View); 7] = [
    ("auto", View::Auto),
    ("text", View::Text),
    ("json", View::Json),
    ("hex", View::Hex),
    ("protobuf", View::Protobuf),
    ("integer", View::Integer),
    ("uuid", View::Uuid),
];

/// The next records of a search. Until `cursor` is null, the same query with it brings more.
pub async fn search(Call { state, client, principal, params }: Call) -> Result<Value> {
    let order = params.choice("order", &[("newest", Order::Newest), ("oldest", Order::Oldest)])?;
    let start = start(&params)?;
    let limit = params.limit()?;
    let refuse = |mistake: Mistake| Kind::Invalid.because(mistake.to_string());
    let key = params.optional_text("key")?;
    let key_view = params.choice("key_format", &VIEWS)?;
    let mut found = SearchResult::default();
    let mut encoded_keys = Vec::new();
    if let Some(key) = key.filter(|_| key_view == View::Auto && !state.registry.is_external()) {
        let registry = Schemas { client: &client, cache: &SchemaCache::default(), caller: "" };
        match registry.of_keys_soon(params.text("topic")?).await {
            Ok(schemas) => encoded_keys = schemas.encode(key),
            Err(why) => found.warnings.push(format!("Keys with a schema may be missing: {why}.")),
        }
    }
    let filter = Arc::new(Filter {
        key: key.map(str::to_owned),
        encoded_keys,
        text: params.optional_text("text")?.filter(|text| !text.is_empty()).map(str::to_lowercase),
        query: Query::parse(params.optional_text("query")?.unwrap_or_default()).map_err(refuse)?,
        columns: Path::parse_list(params.optional_text("columns")?.unwrap_or_default())
            .map_err(refuse)?,
        key_view,
        value_view: params.choice("value_format", &VIEWS)?,
        shown_bytes: if params.flag("full")? { FULL_BYTES } else { PREVIEW_BYTES },
        topic: params.text("topic")?.to_owned(),
        registry: state.registry.clone(),
        viewer: (!state.registry.is_external()).then_some(principal),
    });
    let turn = Arc::new(state.searches.take().await?);
    let topic = client.fetch_topic(params.text("topic")?, false).await?;
    let mut search = Search {
        client: &client,
        topic: &topic.name,
        filter: filter.clone(),
        turn,
        exact_key: filter.exact_key(),
        found,
    };
    let mut position = match params.optional_text("cursor")? {
        None => search.begin(topic.id, &chosen_partitions(&topic, &params)?, order, start).await,
        Some(cursor) => {
            let kept = state.cursors.lock().get(cursor);
            kept.filter(|position| position.topic == topic.id && position.order == order)
                .ok_or_else(|| Kind::Conflict.because("This search has expired; start it again."))?
        }
    };
    let found = search.run(&mut position, limit).await?;
    let remaining = position.remaining();
    let cursor = (remaining > 0).then(|| state.host.random.uuid().to_string());
    if let Some(cursor) = &cursor {
        state.cursors.lock().insert(cursor.clone(), position, state.host.clock.now());
    }
    Ok(json!({
        "items": found.items,
        "cursor": cursor,
        "scanned": found.scanned,
        "remaining": remaining.to_string(),
        "warnings": found.warnings,
        "columns": Vec::from_iter(filter.columns.iter().map(|path| &path.title)),
        "marks": filter.query.as_ref().map(Query::marks).unwrap_or_default(),
    }))
}

fn start(params: &Params) -> Result<Start> {
    let has_partition = params.optional_number::<i32>("partition")?.is_some();
    match (params.optional_number("offset")?, params.optional_number("time")?) {
        (None, None) => Ok(Start::Edge),
        (None, Some(time @ 0..)) => Ok(Start::Time(time)),
        (None, Some(_)) => Err(invalid("time", "must not be before 1970")),
        (Some(offset @ 0..), None) if has_partition => Ok(Start::Offset(offset)),
        (Some(_), _) => Err(invalid("offset", "must be 0 or more, with a partition and no time")),
    }
}

/// Writes one record with `acks=all`. A key selects the partition as in Kafka's producer.
pub async fn produce(mut call: Call) -> Result<Value> {
    let mut headers = Vec::new();
    for header in call.params.take_list("headers", "key value")? {
        headers.push((header.text("key")?.to_owned(), bytes(&header, "value", false)?));
    }
    let record = ProducerRecord {
        partition: call.params.optional_number("partition")?,
        key: encode(&call, RecordPart::Key).await?,
        value: encode(&call, RecordPart::Value).await?,
        headers,
        timestamp: None,
    };
    write(&call.client, call.params.text("topic")?, record, Compression::None).await
}

/// The bytes of the key or the value. Null stays null, also with a subject.
async fn encode(
    Call { state, client, params, .. }: &Call,
    part: RecordPart,
) -> Result<Option<Bytes>> {
    let name = part.name();
    let subject_field = format!("{name}_subject");
    let version = params.optional_number(&format!("{name}_version"))?;
    let message = params.optional_text(&format!("{name}_message"))?;
    let is_base64 = params.choice("encoding", &[("text", false), ("base64", true)])?;
    if params.optional_text(&subject_field)?.is_none() && version.is_none() && message.is_none() {
        return bytes(params, name, is_base64);
    }
    let subject = params.text(&subject_field)?;
    if state.registry.is_external() {
        return Err(Kind::Invalid.because(
            "The console cannot write with a schema, because millrace.console.schema.registry.url \
             points to another registry, in which the ids mean other schemas.",
        ));
    }
    let Some(json) = bytes(params, name, false)? else { return Ok(None) };
    // Parsing a schema and a record can take as much memory as a search.
    let turn = state.searches.take().await?;
    // A shared cache could still have a version that the person has just deleted.
    let registry = Schemas { client, cache: &SchemaCache::default(), caller: "" };
    let choice = version.map_or(SchemaChoice::Latest, SchemaChoice::Version);
    let schema = registry.find(subject, choice).await?;
    let is_plain = registry.writes_plain(params.text("topic")?, part, &schema).await?;
    let encoder = JsonEncoder::new(schema, message)
        .map(|encoder| encoder.plain_if(is_plain))
        .map_err(|why| Kind::Invalid.because(format!("The {name} cannot be written: {why}.")))?;
    let (encoded, _turn) = state.host.tasks.blocking(move || (encoder.encode(&json), turn)).await;
    encoded.map(Some).map_err(|why| Kind::Invalid.because(format!("The {name} {why}.")))
}

/// Writes a record to a topic that exists, and answers with its partition and offset.
pub(super) async fn write(
    client: &ClusterClient,
    topic: &str,
    record: ProducerRecord,
    compression: Compression,
) -> Result<Value> {
    let topic = match client.fetch_topic(topic, false).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return Err(Kind::NotFound.because(format!(
                "The topic {topic} does not exist; check its name, or create it."
            )));
        }
        topic => topic?,
    };
    // A producer would wait for a missing partition to appear.
    if let Some(index) = record.partition.filter(|index| topic.partition(*index).is_none()) {
        let name = &topic.name;
        return Err(Kind::NotFound.because(format!("The topic {name} has no partition {index}.")));
    }
    let options = ProducerOptions {
        compression,
        delivery_timeout: BROKER_TIMEOUT,
        request_timeout: BROKER_TIMEOUT,
        ..ProducerOptions::default()
    };
    let written = Producer::new(client, options).send_and_wait(&topic.name, record).await;
    let written = written.map_err(|error| match Error::from(&*error) {
        // A person who may write no topic is refused a producer id, as if for a right on the cluster.
        Error { kind: Kind::Denied, .. } => Kind::Denied.because(format!(
            "You lack the WRITE permission on the topic {}; ask an administrator for an ACL.",
            topic.name
        )),
        error => error,
    })?;
    Ok(json!({"partition": written.partition, "offset": long(written.offset.get())}))
}

fn bytes(params: &Params, name: &str, is_base64: bool) -> Result<Option<Bytes>> {
    let Some(text) = params.optional_text(name)? else { return Ok(None) };
    let bytes = if is_base64 { BASE64_STANDARD.decode(text.trim()) } else { Ok(text.into()) };
    Ok(Some(bytes.map_err(|_| invalid(name, "is not base64"))?.into()))
}
