//! Writes and reads keys and values by the schemas of the brokers' registry.
//!
//! Each look-up is made with the caller's login. Callers may share a [`SchemaCache`], in which each
//! finds only what the registry has shown to that caller.

mod encoder;
mod key_matcher;
mod keys;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_decode::{DecodeError, Definition, JsonStyle, Misfit, SchemaId, SchemaType, Sources};
use millrace_host::Mutex;
use millrace_model::BoundedCache;
use serde_json::{Value, json};
use tokio::time::Instant;

pub use self::encoder::JsonEncoder;
pub use self::key_matcher::{KeyComparison, KeyMatcher};
pub use self::keys::{EncodedKey, KeySchemas};
use crate::cluster::ClusterClient;
use crate::consumer::ConsumerRecord;
use crate::error::ClientError;
use crate::registry::{RegistryAnswer, path_segment};

/// The memory of a cache.
const CACHE_BYTES: usize = 16 << 20;
/// The memory of its lists of versions.
const VERSIONS_BYTES: usize = 1 << 20;
/// How long a withdrawn right or a deletion goes unnoticed.
const LIFETIME: Duration = Duration::from_secs(10);
/// How long a subject's new version goes unnoticed.
const LATEST_LIFETIME: Duration = Duration::from_secs(1);

/// Why a schema cannot be had, or a record cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum SchemaFailure {
    /// No broker answered.
    #[error(transparent)]
    Client(Box<ClientError>),
    /// The registry answered with an error.
    #[error("{message}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The registry's sentence.
        message: String,
    },
    /// The registry's schema cannot be parsed.
    #[error(transparent)]
    Unusable(#[from] DecodeError),
    /// The record does not fit the schema.
    #[error(transparent)]
    Misfit(#[from] Misfit),
}

impl SchemaFailure {
    /// Whether the record is at fault, and neither the cluster nor the caller's rights.
    pub fn is_of_record(&self) -> bool {
        matches!(self, Self::Unusable(_) | Self::Misfit(_) | Self::Refused { status: 404, .. })
    }
}

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl RecordPart {
    /// The key, and then the value.
    pub const BOTH: [RecordPart; 2] = [RecordPart::Key, RecordPart::Value];

    /// `key` or `value`.
    pub fn name(self) -> &'static str {
        if self == RecordPart::Key { "key" } else { "value" }
    }

    /// The name of the header in which a record names the schema of this part.
    pub fn header_name(self) -> &'static str {
        if self == RecordPart::Key { "__key_schema_id" } else { "__value_schema_id" }
    }

    /// The header in which a record names the schema of this part.
    pub fn schema_header(self, record: &ConsumerRecord) -> Option<&(String, Option<Bytes>)> {
        record.headers.iter().rfind(|(known, _)| known == self.header_name())
    }

    /// The subject that serializers use by default.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// How a caller names a schema of a subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaChoice {
    /// An id to write with. The schema may belong to another subject of the same context.
    Id(SchemaId),
    /// The id that a record names. The schema may also belong to a subject of the same name in another context.
    IdOfRecord(SchemaId),
    /// A version of the subject.
    Version(u32),
    /// A version of the subject, also if it is deleted. Old records may still have it.
    AnyVersion(u32),
    /// The subject's newest version.
    Latest,
    /// This text, which is registered if the subject lacks it.
    Text(SchemaType, String),
}

/// A schema of the registry.
#[derive(Debug)]
pub struct RegisteredSchema {
    /// What records name it by.
    pub id: u32,
    /// A subject that has it.
    pub subject: String,
    /// Its version in that subject.
    pub version: u32,
    /// The parsed schema.
    pub definition: Definition,
    /// What the registry said. While it says the same, nothing is parsed again.
    answer: Vec<u8>,
    encrypts: bool,
}

impl RegisteredSchema {
    /// The first bytes of each key or value that is written with this schema, as [`Definition::prefix`] has them.
    ///
    /// # Errors
    /// If the schema lacks the Protobuf `message`, or its rules forbid to write in the clear.
    pub fn prefix(&self, message: Option<&str>) -> Result<Vec<u8>, Misfit> {
        if self.encrypts {
            let why = "the schema has a rule that encrypts, and Millrace runs no rules; write with a serializer that does";
            return Err(Misfit(why.to_owned()));
        }
        self.definition.prefix(self.id, message)
    }
}

/// The caller, the subject, and the schema that was asked for.
type Question = (String, String, SchemaChoice);

/// The versions of each caller and subject, with the time at which they expire.
type Versions = BoundedCache<(String, String), (Instant, Vec<u32>)>;

/// Answers a GET of a path in place of the brokers' registry.
type StandIn = dyn Fn(&str) -> RegistryAnswer + Send + Sync;

/// Who gets the calls.
#[derive(Clone, Copy)]
struct Asked<'a> {
    client: &'a ClusterClient,
    stand_in: Option<&'a StandIn>,
}

/// Schemas that were fetched lately.
pub struct SchemaCache {
    /// With the times at which they expire.
    kept: Mutex<BoundedCache<Question, (Instant, Arc<RegisteredSchema>)>>,
    versions: Mutex<Versions>,
    /// Whether the values of each topic are plain JSON, with the time at which that expires.
    plain_topics: Mutex<BoundedCache<String, (Instant, bool)>>,
    /// Parsing takes many times the memory of a schema, so one is parsed at a time.
    parser: Arc<tokio::sync::Mutex<()>>,
    stand_in: Option<Box<StandIn>>,
}

impl SchemaCache {
    /// A cache for look-ups only, which never asks the brokers. `answer` gets the path of each call.
    pub fn answered_by(
        answer: impl Fn(&str) -> RegistryAnswer + Send + Sync + 'static,
    ) -> SchemaCache {
        SchemaCache { stand_in: Some(Box::new(answer)), ..SchemaCache::default() }
    }
}

impl Default for SchemaCache {
    fn default() -> SchemaCache {
        SchemaCache {
            kept: Mutex::new(BoundedCache::new(usize::MAX, CACHE_BYTES)),
            versions: Mutex::new(BoundedCache::new(usize::MAX, VERSIONS_BYTES)),
            plain_topics: Mutex::new(BoundedCache::new(usize::MAX, VERSIONS_BYTES)),
            parser: Arc::default(),
            stand_in: None,
        }
    }
}

/// The registry as one caller sees it.
pub struct Schemas<'a> {
    /// Has the caller's login.
    pub client: &'a ClusterClient,
    /// Keeps what the registry answers.
    pub cache: &'a SchemaCache,
    /// Tells the users of `cache` apart.
    pub caller: &'a str,
}

impl Schemas<'_> {
    /// Fetches a schema with its references, unless it is cached.
    ///
    /// # Errors
    /// If the registry lacks the schema, refuses the caller, or does not answer.
    pub async fn find(
        &self,
        subject: &str,
        choice: SchemaChoice,
    ) -> Result<Arc<RegisteredSchema>, SchemaFailure> {
        let clock = &self.client.host().clock;
        let question = (self.caller.to_owned(), subject.to_owned(), choice);
        let cached = self.cache.kept.lock().get(&question).cloned();
        let known = match cached {
            Some((expiry, schema)) if clock.now() < expiry => return Ok(schema),
            cached => cached.map(|(_, schema)| schema),
        };
        let fetched = Box::pin(self.fetch(subject, &question.2, known.clone())).await;
        // While the registry has no leader, records flow with the schemas that are known.
        let is_down = matches!(fetched, Err(SchemaFailure::Refused { status: 500.., .. }));
        let schema = known.filter(|_| is_down).map_or(fetched, Ok)?;
        let (lifetime, text_bytes) = match &question.2 {
            SchemaChoice::Latest if !is_down => (LATEST_LIFETIME, 0),
            SchemaChoice::Text(_, text) => (LIFETIME, text.len()),
            _ => (LIFETIME, 0),
        };
        // The cache holds two copies of a key.
        let bytes =
            schema.definition.weight() + schema.answer.len() + 2 * (text_bytes + subject.len());
        self.cache.kept.lock().insert(question, (clock.now() + lifetime, schema.clone()), bytes);
        Ok(schema)
    }

    /// Whether `topic` has `millrace.schema.value.plain.json=true`. Kafka and older brokers have no such topic.
    ///
    /// # Errors
    /// If no broker answers.
    pub async fn has_plain_json(&self, topic: &str) -> Result<bool, SchemaFailure> {
        let now = self.client.host().clock.now();
        let topic = topic.to_owned();
        let cached = self.cache.plain_topics.lock().get(&topic).copied();
        if let Some((_, is_plain)) = cached.filter(|(expiry, _)| now < *expiry) {
            return Ok(is_plain);
        }
        let path = format!("/v1/topics/{topic}");
        let is_plain = match Box::pin(ask(self.asked(), "GET", &path, "")).await {
            Ok(answer) => parsed(&answer)["plainJson"] == true,
            // The cache is shared, so one caller's lack of a permission is not kept.
            Err(SchemaFailure::Refused { status: 403, .. }) => return Ok(false),
            Err(SchemaFailure::Refused { .. }) => false,
            Err(SchemaFailure::Client(error))
                if matches!(*error, ClientError::NeedsMillrace { .. }) =>
            {
                false
            }
            Err(failure) => return cached.map(|(_, is_plain)| is_plain).ok_or(failure),
        };
        let bytes = 2 * topic.len() + size_of::<(String, Instant)>();
        self.cache.plain_topics.lock().insert(topic, (now + LIFETIME, is_plain), bytes);
        Ok(is_plain)
    }

    /// Whether `schema` is written without its id to this `part` of the records of `topic`.
    ///
    /// # Errors
    /// If no broker answers.
    pub async fn writes_plain(
        &self,
        topic: &str,
        part: RecordPart,
        schema: &RegisteredSchema,
    ) -> Result<bool, SchemaFailure> {
        Ok(part == RecordPart::Value
            && schema.definition.kind() == SchemaType::Json
            && self.has_plain_json(topic).await?)
    }

    fn asked(&self) -> Asked<'_> {
        Asked { client: self.client, stand_in: self.cache.stand_in.as_deref() }
    }

    async fn fetch(
        &self,
        subject: &str,
        choice: &SchemaChoice,
        known: Option<Arc<RegisteredSchema>>,
    ) -> Result<Arc<RegisteredSchema>, SchemaFailure> {
        let answer = schema_answer(self.asked(), subject, choice).await?;
        if let Some(unchanged) = known.filter(|known| known.answer == answer) {
            return Ok(unchanged);
        }
        let sources = with_references(self.asked(), Sources::with_all_references(&answer)?).await?;
        let turn = self.cache.parser.clone().lock_owned().await;
        let parse = move || (Definition::of_sources(&sources), turn);
        let definition = self.client.host().tasks.blocking(parse).await.0?;
        let fields = parsed(&answer);
        Ok(Arc::new(RegisteredSchema {
            id: number(&fields, "id")?,
            subject: fields["subject"].as_str().unwrap_or(subject).to_owned(),
            version: number(&fields, "version")?,
            definition,
            answer: answer.to_vec(),
            encrypts: millrace_decode::encrypts(&fields["ruleSet"]),
        }))
    }

    /// A key or value as JSON. `None` if it is null, or names no schema and is no value of a topic with plain JSON.
    ///
    /// # Errors
    /// As [`Schemas::find`], or if the bytes do not fit their schema.
    pub async fn to_json(
        &self,
        record: &ConsumerRecord,
        part: RecordPart,
        style: JsonStyle,
    ) -> Result<Option<String>, SchemaFailure> {
        let bytes = if part == RecordPart::Key { &record.key } else { &record.value };
        let header = part.schema_header(record).and_then(|(_, value)| value.as_deref());
        let Some(bytes) = bytes else { return Ok(None) };
        let Some(id) = SchemaId::of(header, bytes) else {
            let is_plain = part == RecordPart::Value
                && !bytes.is_empty()
                && self.has_plain_json(&record.topic).await?;
            return Ok(is_plain.then(|| Definition::plain_to_json(bytes)).transpose()?);
        };
        let schema = self.find(&part.subject(&record.topic), SchemaChoice::IdOfRecord(id)).await;
        // A long integer, such as a timestamp, begins like the id of a schema.
        let may_be_integer = part == RecordPart::Key && bytes.len() == size_of::<i64>();
        match schema.and_then(|schema| Ok(schema.definition.to_json(header, bytes, style)?)) {
            Err(why) if may_be_integer && why.is_of_record() => Ok(None),
            json => json.map(Some),
        }
    }
}

impl ClusterClient {
    /// The JSON that the registry answers to a GET of `path`.
    ///
    /// # Errors
    /// If the registry refuses, or does not answer.
    pub async fn read_registry(&self, path: &str) -> Result<Value, SchemaFailure> {
        self.send_to_registry("GET", path, "").await
    }

    /// The JSON that the registry answers to a call with any method.
    ///
    /// # Errors
    /// If the registry refuses, or does not answer.
    pub async fn send_to_registry(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<Value, SchemaFailure> {
        Ok(parsed(&ask(Asked { client: self, stand_in: None }, method, path, body).await?))
    }

    /// What is needed to show the records that name `id`. `subject` is where to look first.
    ///
    /// # Errors
    /// As [`Schemas::find`].
    pub async fn schema_sources(
        &self,
        subject: &str,
        id: SchemaId,
    ) -> Result<Sources, SchemaFailure> {
        let registry = Asked { client: self, stand_in: None };
        with_references(registry, Sources::new(&by_id(registry, subject, id).await?)?).await
    }
}

async fn schema_answer(
    registry: Asked<'_>,
    subject: &str,
    choice: &SchemaChoice,
) -> Result<Bytes, SchemaFailure> {
    let versions = format!("/subjects/{}/versions", path_segment(subject));
    match choice {
        SchemaChoice::Id(id) => {
            let answer = by_id(registry, subject, *id).await?;
            let found = parsed(&answer);
            if has_context(subject) || !found["subject"].as_str().is_some_and(has_context) {
                return Ok(answer);
            }
            by_id(registry, "", *id).await
        }
        SchemaChoice::IdOfRecord(id) => by_id(registry, subject, *id).await,
        SchemaChoice::Version(version) => {
            own_version(registry, subject, &version.to_string()).await
        }
        SchemaChoice::AnyVersion(version) => {
            own_version(registry, subject, &format!("{version}?deleted=true")).await
        }
        SchemaChoice::Latest => own_version(registry, subject, "latest").await,
        SchemaChoice::Text(kind, text) => {
            let body = json!({"schemaType": kind.name(), "schema": text}).to_string();
            ask(registry, "POST", &versions, &body).await?;
            ask(registry, "POST", &format!("/subjects/{}", path_segment(subject)), &body).await
        }
    }
}

/// Whether a subject is outside the default context.
fn has_context(subject: &str) -> bool {
    subject.starts_with(":.") && !subject.starts_with(":.:")
}

/// Whether a version that the registry has sent belongs to `subject`. If a subject lacks a version, the
/// registry may answer with one of the same name in another context.
pub fn is_of_subject(version: &Value, subject: &str) -> bool {
    version["subject"] == subject.strip_prefix(":.:").unwrap_or(subject)
}

/// Refuses a version of another context, because its id means another schema in the subject's context.
async fn own_version(
    registry: Asked<'_>,
    subject: &str,
    version: &str,
) -> Result<Bytes, SchemaFailure> {
    let path = format!("/subjects/{}/versions/{version}", path_segment(subject));
    let answer = ask(registry, "GET", &path, "").await?;
    let fields = parsed(&answer);
    match fields["subject"].as_str() {
        Some(other) if !is_of_subject(&fields, subject) => {
            let message = format!(
                "Subject '{subject}' not found, or it lacks this version. Another context has it, as '{other}'."
            );
            Err(SchemaFailure::Refused { status: 404, message })
        }
        _ => Ok(answer),
    }
}

async fn by_id(registry: Asked<'_>, subject: &str, id: SchemaId) -> Result<Bytes, SchemaFailure> {
    if let SchemaId::Guid(_) = id {
        return ask(registry, "GET", &format!("/schemas/guids/{id}"), "").await;
    }
    let path = format!("/schemas/ids/{id}");
    match ask(registry, "GET", &format!("{path}?subject={}", path_segment(subject)), "").await {
        Err(SchemaFailure::Refused { status: 403 | 404, .. }) => {
            ask(registry, "GET", &path, "").await
        }
        answer => answer,
    }
}

async fn with_references(
    registry: Asked<'_>,
    mut sources: Sources,
) -> Result<Sources, SchemaFailure> {
    while let Some(reference) = sources.missing() {
        let subject = path_segment(&reference.subject);
        let path = format!("/subjects/{subject}/versions/{}?deleted=true", reference.version);
        sources.add(reference, &ask(registry, "GET", &path, "").await?)?;
    }
    Ok(sources)
}

async fn ask(
    registry: Asked<'_>,
    method: &str,
    path: &str,
    body: &str,
) -> Result<Bytes, SchemaFailure> {
    let answer = match registry.stand_in {
        Some(stand_in) => Ok(stand_in(path)),
        None => registry.client.call_registry(method, path, body.as_bytes()).await,
    };
    let answer = answer.map_err(|error| SchemaFailure::Client(Box::new(error)))?;
    if answer.status == 200 {
        return Ok(answer.body);
    }
    let error = parsed(&answer.body);
    let message = error["message"].as_str().unwrap_or("the registry refuses").trim_end_matches('.');
    Err(SchemaFailure::Refused { status: answer.status, message: message.to_owned() })
}

fn parsed(answer: &[u8]) -> Value {
    serde_json::from_slice(answer).unwrap_or_default()
}

fn number(answer: &Value, name: &str) -> Result<u32, DecodeError> {
    let number = answer[name].as_u64().and_then(|number| number.try_into().ok());
    number.ok_or_else(|| DecodeError::Schema(format!("the registry's response has no {name}")))
}
