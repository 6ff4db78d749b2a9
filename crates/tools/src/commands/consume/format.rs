//! How a record is printed (Kafka class `DefaultMessageFormatter`).

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_client::schemas::{RecordPart, SchemaCache, Schemas};
use millrace_client::{ClusterClient, ConsumerRecord};
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::properties::GivenProperties;
use millrace_decode::JsonStyle;
use serde_json::{Value, json};

use super::formatter::{Formatter, coordinator_record};

/// The package of Kafka's own deserializers. Only the name of such a class counts; no class is run.
const PACKAGE: &str = "org.apache.kafka.common.serialization.";

pub(super) struct RecordFormat {
    formatter: Formatter,
    output: Output,
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: Vec<u8>,
    line_separator: Vec<u8>,
    headers_separator: Vec<u8>,
    null_literal: Vec<u8>,
    key_type: DataType,
    value_type: DataType,
    headers_type: DataType,
    /// Whether a record that is not of its type is left out; otherwise it ends the command.
    skips_malformed: bool,
    /// Present with `--decode`.
    pub(super) schemas: Option<(SchemaCache, JsonStyle)>,
}

/// The JSON of a key and a value that have a schema.
#[derive(Default)]
pub(super) struct Texts {
    key: Option<String>,
    value: Option<String>,
}

/// The texts of a record, or why the record is malformed.
type Decoded = Result<Texts, String>;

/// The type of a key or value, as its deserializer names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DataType {
    /// Text, or anything else; printed as it is.
    Bytes,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Boolean,
}

impl RecordFormat {
    pub(super) fn new(
        given: &mut GivenProperties,
        formatter: Formatter,
        output: Output,
        skips_malformed: bool,
    ) -> Result<RecordFormat, Failure> {
        let mut bytes = |name: &str, default: &str| {
            given.take(name).map_or_else(|| default.into(), String::into_bytes)
        };
        let key_separator = bytes("key.separator", "\t");
        let line_separator = bytes("line.separator", "\n");
        let headers_separator = bytes("headers.separator", ",");
        let null_literal = bytes("null.literal", "null");
        Ok(RecordFormat {
            formatter,
            output,
            timestamp: given.take_flag("print.timestamp", false),
            partition: given.take_flag("print.partition", false),
            offset: given.take_flag("print.offset", false),
            delivery: given.take_flag("print.delivery", false),
            epoch: given.take_flag("print.epoch", false),
            headers: given.take_flag("print.headers", false),
            key: given.take_flag("print.key", false),
            value: given.take_flag("print.value", true),
            key_separator,
            line_separator,
            headers_separator,
            null_literal,
            key_type: DataType::take(given, "key.deserializer")?,
            value_type: DataType::take(given, "value.deserializer")?,
            headers_type: DataType::take(given, "headers.deserializer")?,
            skips_malformed,
            schemas: None,
        })
    }

    /// Reads the printed parts of a record by their schemas, unless they have a deserializer.
    ///
    /// # Errors
    /// If the registry refuses or does not answer. No record is skipped or rejected for that.
    pub(super) async fn decode(
        &self,
        client: &ClusterClient,
        record: &ConsumerRecord,
    ) -> Result<Decoded, Failure> {
        let mut texts = Texts::default();
        let Some((cache, style)) = &self.schemas else { return Ok(Ok(texts)) };
        let schemas = Schemas { client, cache, caller: "" };
        for (part, is_printed, data_type, text) in [
            (RecordPart::Key, self.key, self.key_type, &mut texts.key),
            (RecordPart::Value, self.value, self.value_type, &mut texts.value),
        ] {
            if (is_printed || self.output.is_json()) && data_type == DataType::Bytes {
                *text = match schemas.to_json(record, part, *style).await {
                    Ok(json) => json,
                    Err(why) if why.is_of_record() => {
                        return Ok(Err(format!("its {}: {why}", part.name())));
                    }
                    Err(why) => return Err(Failure::new(format!("{}: {why}", place(record)))),
                };
            }
        }
        Ok(Ok(texts))
    }

    /// A record as it is printed, its line end included.
    pub(super) fn line(
        &self,
        record: &ConsumerRecord,
        decoded: Decoded,
    ) -> Result<Vec<u8>, Failure> {
        match decoded.and_then(|texts| self.formatted(record, texts)) {
            Ok(line) => Ok(line),
            Err(why) => {
                let message = format!("{}: {why}", place(record));
                if !self.skips_malformed {
                    return Err(Failure::new(message));
                }
                eprintln!("ERROR skipped a record: {message}");
                Ok(Vec::new())
            }
        }
    }

    fn formatted(&self, record: &ConsumerRecord, texts: Texts) -> Result<Vec<u8>, String> {
        Ok(match self.formatter {
            Formatter::NoOp => Vec::new(),
            Formatter::Coordinator(types) => {
                // Kafka's formatters write nothing between two records.
                let end = if self.output.is_json() { "\n" } else { "" };
                let text = coordinator_record(record, types).map_err(|error| error.to_string())?;
                text.map(|text| text + end).unwrap_or_default().into_bytes()
            }
            Formatter::Default if self.output.is_json() => {
                json_line(&self.json(record)?, &texts).into_bytes()
            }
            Formatter::Default => [
                &self.parts(record, texts)?.join(&self.key_separator[..]),
                &self.line_separator[..],
            ]
            .concat(),
        })
    }

    fn json(&self, record: &ConsumerRecord) -> Result<Value, String> {
        let headers = record.headers.iter().map(|(key, value)| {
            Ok(json!({"key": key, "value": self.headers_type.json(value.as_deref())?}))
        });
        let mut document = json!({
            "topic": record.topic,
            "partition": record.partition,
            "offset": record.offset.get(),
            "timestamp": record.timestamp.get(),
            "headers": headers.collect::<Result<Value, String>>()?,
            "key": self.key_type.json(record.key.as_deref())?,
            "value": self.value_type.json(record.value.as_deref())?,
        });
        if let Some(count) = record.delivery_count {
            document["deliveryCount"] = count.into();
        }
        Ok(document)
    }

    fn parts(&self, record: &ConsumerRecord, texts: Texts) -> Result<Vec<Vec<u8>>, String> {
        let mut parts: Vec<Vec<u8>> = Vec::new();
        if self.timestamp {
            let kind = if record.is_append_time { "LogAppendTime" } else { "CreateTime" };
            parts.push(format!("{kind}:{}", record.timestamp).into_bytes());
        }
        if self.partition {
            parts.push(format!("Partition:{}", record.partition).into_bytes());
        }
        if self.offset {
            parts.push(format!("Offset:{}", record.offset).into_bytes());
        }
        if self.delivery {
            let count = record.delivery_count.map(|count| count.to_string());
            parts.push(
                format!("Delivery:{}", count.as_deref().unwrap_or("NOT_PRESENT")).into_bytes(),
            );
        }
        if self.epoch {
            parts.push(format!("Epoch:{}", record.leader_epoch).into_bytes());
        }
        if self.headers {
            parts.push(self.headers(record)?);
        }
        for (name, is_printed, json, bytes, data_type) in [
            ("key", self.key, texts.key, &record.key, self.key_type),
            ("value", self.value, texts.value, &record.value, self.value_type),
        ] {
            let text = match json {
                _ if !is_printed => continue,
                Some(json) => json.into_bytes(),
                None => self.text(bytes.as_deref(), data_type)?,
            };
            // `produce` would copy this as a tombstone. Without `--decode`, the output is Kafka's.
            if self.schemas.is_some() && bytes.is_some() && text == self.null_literal {
                return Err(format!(
                    "its {name} would be printed as '{}', like a missing {name}; choose another text for a missing {name} with `--property null.literal=TEXT`",
                    text.escape_ascii()
                ));
            }
            parts.push(text);
        }
        Ok(parts)
    }

    fn headers(&self, record: &ConsumerRecord) -> Result<Vec<u8>, String> {
        if record.headers.is_empty() {
            return Ok(b"NO_HEADERS".to_vec());
        }
        let headers = record.headers.iter().map(|(name, value)| {
            let value = self.text(value.as_deref(), self.headers_type)?;
            Ok([name.as_bytes(), b":", &value].concat())
        });
        let headers: Result<Vec<Vec<u8>>, String> = headers.collect();
        Ok(headers?.join(&self.headers_separator[..]))
    }

    fn text(&self, bytes: Option<&[u8]>, data_type: DataType) -> Result<Vec<u8>, String> {
        match bytes {
            Some(bytes) => data_type.text(bytes),
            None => Ok(self.null_literal.clone()),
        }
    }
}

fn place(record: &ConsumerRecord) -> String {
    format!("{}-{} at offset {}", record.topic, record.partition, record.offset)
}

/// The texts are not parsed again, so their numbers keep all digits and their fields their order.
fn json_line(document: &Value, texts: &Texts) -> String {
    let members = document.as_object().into_iter().flatten().map(|(name, value)| {
        match (name.as_str(), &texts.key, &texts.value) {
            ("key", Some(json), _) | ("value", _, Some(json)) => format!("\"{name}\":{json}"),
            _ => format!("\"{name}\":{value}"),
        }
    });
    format!("{{{}}}\n", Vec::from_iter(members).join(","))
}

impl DataType {
    fn take(given: &mut GivenProperties, name: &str) -> Result<DataType, Failure> {
        let Some(class) = given.take(name) else {
            return Ok(DataType::Bytes);
        };
        match class.strip_prefix(PACKAGE).unwrap_or(&class) {
            "" | "StringDeserializer" | "UUIDDeserializer" => Ok(DataType::Bytes),
            "ShortDeserializer" => Ok(DataType::Short),
            "IntegerDeserializer" => Ok(DataType::Integer),
            "LongDeserializer" => Ok(DataType::Long),
            "FloatDeserializer" => Ok(DataType::Float),
            "DoubleDeserializer" => Ok(DataType::Double),
            "BooleanDeserializer" => Ok(DataType::Boolean),
            _ => Err(Failure::new(format!(
                "{name}={class}: this command cannot run Java classes; it supports the String, \
                 Short, Integer, Long, Float, Double and Boolean deserializers of Kafka"
            ))),
        }
    }

    /// A string, or `{"base64": ...}` for bytes that are not UTF-8.
    fn json(self, bytes: Option<&[u8]>) -> Result<Value, String> {
        let Some(bytes) = bytes else { return Ok(Value::Null) };
        let text = String::from_utf8(self.text(bytes)?);
        Ok(text.map_or_else(|_| json!({"base64": BASE64_STANDARD.encode(bytes)}), Value::String))
    }

    fn text(self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let number = match self {
            DataType::Bytes => return Ok(bytes.to_vec()),
            DataType::Short => bytes.try_into().map(|b| i16::from_be_bytes(b).to_string()),
            DataType::Integer => bytes.try_into().map(|b| i32::from_be_bytes(b).to_string()),
            DataType::Long => bytes.try_into().map(|b| i64::from_be_bytes(b).to_string()),
            DataType::Float => bytes.try_into().map(|b| format!("{:?}", f32::from_be_bytes(b))),
            DataType::Double => bytes.try_into().map(|b| format!("{:?}", f64::from_be_bytes(b))),
            DataType::Boolean => bytes.try_into().map(|[byte]: [u8; 1]| (byte != 0).to_string()),
        };
        let number = number.map_err(|_| {
            format!("Size of data received by {self:?}Deserializer is wrong: {} bytes", bytes.len())
        });
        number.map(String::into_bytes)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use millrace_model::{LeaderEpoch, Offset, Timestamp};

    use super::*;

    fn printed(properties: &[&str], value: &'static [u8]) -> Result<String, String> {
        let arguments: Vec<String> = properties.iter().map(|text| (*text).to_owned()).collect();
        let mut given = GivenProperties::default().with_arguments(&arguments);
        let format = RecordFormat::new(&mut given, Formatter::Default, Output::default(), false)
            .map_err(|failure| failure.message)?;
        let record = ConsumerRecord {
            topic: "t".to_owned(),
            partition: 3,
            offset: Offset(7),
            timestamp: Timestamp(5),
            is_append_time: false,
            leader_epoch: LeaderEpoch(1),
            delivery_count: None,
            key: Some(Bytes::from_static(b"key")),
            value: Some(Bytes::from_static(value)),
            headers: Vec::new(),
        };
        let line = format.line(&record, Ok(Texts::default())).map_err(|failure| failure.message)?;
        Ok(String::from_utf8(line).unwrap())
    }

    #[test]
    fn parts_stand_in_the_order_of_the_stock_tool() {
        let all = ["timestamp", "partition", "offset", "delivery", "epoch", "headers", "key"];
        let all = all.map(|part| format!("print.{part}=true"));
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let expected = "CreateTime:5\tPartition:3\tOffset:7\tDelivery:NOT_PRESENT\tEpoch:1\t\
                        NO_HEADERS\tkey\tvalue\n";
        assert_eq!(printed(&all, b"value").unwrap(), expected);
    }

    #[test]
    fn numbers_are_printed_as_numbers() {
        let long = "value.deserializer=org.apache.kafka.common.serialization.LongDeserializer";
        assert_eq!(printed(&[long], &[0, 0, 0, 0, 0, 0, 1, 2]).unwrap(), "258\n");
        let refused = printed(&[long], b"short").unwrap_err();
        assert!(refused.contains("t-3 at offset 7"), "{refused}");
        assert!(
            printed(&["value.deserializer=com.example.Avro"], b"").unwrap_err().contains("Avro")
        );
    }
}
