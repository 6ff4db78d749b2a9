//! Turns keys and values that are JSON into the bytes of a schema of the registry.

use clap::Args;
use millrace_client::schemas::{JsonEncoder, RecordPart, SchemaCache, SchemaChoice, Schemas};
use millrace_client::{ClusterClient, ProducerRecord};
use millrace_command_support::failure::Failure;
use millrace_decode::SchemaId;

#[derive(Args, Debug)]
pub(super) struct SchemaArgs {
    /// Read values as JSON, and encode them with this schema from the registry: latest, a version,
    /// or id:N
    #[arg(long, value_name = "SCHEMA", value_parser = choice)]
    value_schema: Option<SchemaChoice>,
    /// The subject of the value schema; TOPIC-value by default
    #[arg(long, value_name = "SUBJECT", requires = "value_schema")]
    value_subject: Option<String>,
    /// The message type, if the value schema is Protobuf; the first by default
    #[arg(long, value_name = "NAME", requires = "value_schema")]
    value_message: Option<String>,
    /// Read keys as JSON, and encode them with this schema; implies parse.key=true
    #[arg(long, value_name = "SCHEMA", value_parser = choice)]
    pub(super) key_schema: Option<SchemaChoice>,
    /// The subject of the key schema; TOPIC-key by default
    #[arg(long, value_name = "SUBJECT", requires = "key_schema")]
    key_subject: Option<String>,
    /// The message type, if the key schema is Protobuf; the first by default
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
}

/// Writes the keys or the values of records.
pub(super) struct Encoder {
    part: RecordPart,
    json: JsonEncoder,
    /// What the user can do about JSON that does not fit.
    advice: String,
}

fn choice(word: &str) -> Result<SchemaChoice, &'static str> {
    let word = word.trim().to_ascii_lowercase();
    let choice = match word.strip_prefix("id:") {
        Some(id) => id.parse().map(|id| SchemaChoice::Id(SchemaId::Number(id))),
        None if word == "latest" => Ok(SchemaChoice::Latest),
        None => word.parse().map(SchemaChoice::Version),
    };
    choice.map_err(|_| {
        "expected latest, a version, or id:N; to use a schema file, first run `millrace schemas \
         register`"
    })
}

/// JSON that does not fit the first message of a Protobuf file may be meant as another one.
fn advice(messages: &[&str], chosen: Option<&str>, part: &str) -> String {
    let ([first, _, ..], None) = (messages, chosen) else { return String::new() };
    format!(
        "\nThe schema has several messages, and the default is {first}. Choose another with --{part}-message, or for each line with \"@type\", which `consume --decode --name-messages` prints."
    )
}

impl SchemaArgs {
    /// Fetches the schemas that the options name.
    pub(super) async fn encoders(
        &self,
        client: &ClusterClient,
        topic: &str,
    ) -> Result<Vec<Encoder>, Failure> {
        let schemas = Schemas { client, cache: &SchemaCache::default(), caller: "" };
        let mut encoders = Vec::new();
        for (part, choice, subject, message) in [
            (RecordPart::Key, &self.key_schema, &self.key_subject, &self.key_message),
            (RecordPart::Value, &self.value_schema, &self.value_subject, &self.value_message),
        ] {
            let Some(choice) = choice.clone() else { continue };
            let name = part.name();
            let subject = subject.clone().unwrap_or_else(|| part.subject(topic));
            let schema = schemas.find(&subject, choice).await;
            let schema = schema.map_err(|why| Failure::new(format!("--{name}-schema: {why}")))?;
            let advice = advice(&schema.definition.message_names(), message.as_deref(), name);
            let is_plain = schemas.writes_plain(topic, part, &schema).await;
            let is_plain =
                is_plain.map_err(|why| Failure::new(format!("--{name}-schema: {why}")))?;
            let json =
                JsonEncoder::new(schema, message.as_deref()).map(|json| json.plain_if(is_plain));
            let option = if message.is_some() { "message" } else { "schema" };
            let json = json.map_err(|why| Failure::new(format!("--{name}-{option}: {why}")))?;
            encoders.push(Encoder { part, json, advice });
        }
        Ok(encoders)
    }
}

impl Encoder {
    /// Replaces the JSON in the record of line `number`. Null stays null.
    pub(super) fn encode(&self, record: &mut ProducerRecord, number: u64) -> Result<(), Failure> {
        let part = if self.part == RecordPart::Key { &mut record.key } else { &mut record.value };
        let Some(bytes) = part else { return Ok(()) };
        let name = self.part.name();
        let encoded = self.json.encode(bytes);
        *bytes = encoded.map_err(|why| {
            Failure::new(format!("the {name} on line {number} {why}{}", self.advice))
        })?;
        Ok(())
    }
}
