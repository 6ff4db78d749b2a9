//! The classes that `--formatter` may name.

use millrace_client::ConsumerRecord;
use millrace_command_support::failure::Failure;
use millrace_protocol::{DecodeError, Reader, values};

/// The numbers that begin keys, each with the name of its schemas before `Key` and `Value`.
type RecordTypes = &'static [(i16, &'static str)];

/// One of Kafka's classes of `MessageFormatter`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Formatter {
    Default,
    /// Prints nothing.
    NoOp,
    /// Prints these records of an internal topic as JSON, and skips the others.
    Coordinator(RecordTypes),
}

impl Formatter {
    /// Finds a formatter by its Java class. The classes have moved between Kafka's packages, so
    /// each of these packages is accepted.
    pub(super) fn of_class(class: &str) -> Result<Formatter, Failure> {
        let inside_kafka = class.trim_start_matches("org.apache.").strip_prefix("kafka.");
        match inside_kafka.and_then(|name| name.rsplit(['.', '$']).next()).unwrap_or(class) {
            // LoggingMessageFormatter also logs each record, at a level that the stock tool hides.
            "DefaultMessageFormatter" | "LoggingMessageFormatter" => Ok(Formatter::Default),
            "NoOpMessageFormatter" => Ok(Formatter::NoOp),
            "OffsetsMessageFormatter" => {
                Ok(Formatter::Coordinator(&[(0, "LegacyOffsetCommit"), (1, "OffsetCommit")]))
            }
            "GroupMetadataMessageFormatter" => Ok(Formatter::Coordinator(&[(2, "GroupMetadata")])),
            "TransactionLogMessageFormatter" => {
                Ok(Formatter::Coordinator(&[(0, "TransactionLog")]))
            }
            _ => Err(Failure::new(format!(
                "the formatter {class} needs a JVM; use the console consumer of Apache Kafka"
            ))),
        }
    }
}

/// A record as `CoordinatorRecordMessageFormatter` prints it; `None` if it has another type.
pub(super) fn coordinator_record(
    record: &ConsumerRecord,
    types: RecordTypes,
) -> Result<Option<String>, DecodeError> {
    let Some(mut key) = record.key.as_deref().map(Reader::new) else { return Ok(None) };
    let number = key.i16()?;
    let Some((_, name)) = types.iter().find(|(known, _)| *known == number) else { return Ok(None) };
    let key = values::decode(&format!("{name}Key"), 0, &mut key)?;
    let value = match record.value.as_deref().map(Reader::new) {
        Some(mut value) => {
            let version = value.i16()?;
            let data = values::decode(&format!("{name}Value"), version, &mut value)?;
            format!(r#"{{"version":{version},"data":{data}}}"#)
        }
        None => "null".to_owned(),
    };
    Ok(Some(format!(r#"{{"key":{{"type":{number},"data":{key}}},"value":{value}}}"#)))
}
