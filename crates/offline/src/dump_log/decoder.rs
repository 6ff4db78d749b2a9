//! How keys and values are shown: as text, as numbers, or as the records of an internal topic.

use bytes::Bytes;
use clap::Args;
use millrace_command_support::failure::Failure;
use millrace_decode::coordinator::Coordinator;
use millrace_protocol::batch::Record;
use millrace_protocol::values::Value;
use millrace_protocol::{DecodeError, Reader};

use crate::metadata_record::MetadataRecord;

/// The options that turn keys and values on.
#[derive(Args, Debug)]
pub struct DecoderArgs {
    /// Print keys and values as text
    #[arg(long)]
    print_data_log: bool,
    /// Print keys with Kafka's StringDecoder, IntegerDecoder, LongDecoder or DefaultDecoder
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = "StringDecoder")]
    key_decoder_class: Option<String>,
    /// Print values with one of the same decoders
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = "StringDecoder")]
    value_decoder_class: Option<String>,
    /// Print the records of __consumer_offsets
    #[arg(long)]
    offsets_decoder: bool,
    /// Print the records of __transaction_state
    #[arg(long)]
    transaction_log_decoder: bool,
    /// Print the records of __share_group_state
    #[arg(long)]
    share_group_state_decoder: bool,
    /// Print the records of the metadata log
    #[arg(long)]
    cluster_metadata_decoder: bool,
    #[arg(long, hide = true)]
    remote_log_metadata_decoder: bool,
}

#[derive(Clone, Copy)]
pub enum Decoder {
    Classes { key: Class, value: Class },
    Coordinator(Coordinator),
    Metadata,
}

/// The decoders of `org.apache.kafka.tools.api`.
#[derive(Clone, Copy)]
pub enum Class {
    String,
    Integer,
    Long,
    Bytes,
}

impl DecoderArgs {
    pub fn chosen(&self) -> Result<Option<Decoder>, Failure> {
        let key = self.key_decoder_class.as_deref();
        let value = self.value_decoder_class.as_deref();
        Ok(Some(if self.offsets_decoder {
            Decoder::Coordinator(Coordinator::Group)
        } else if self.transaction_log_decoder {
            Decoder::Coordinator(Coordinator::Transaction)
        } else if self.cluster_metadata_decoder {
            Decoder::Metadata
        } else if self.remote_log_metadata_decoder {
            return Err(Failure::new(
                "--remote-log-metadata-decoder is not supported: Millrace has no topic with \
                 the metadata of tiers; dump a tier's .manifest instead",
            ));
        } else if self.share_group_state_decoder {
            Decoder::Coordinator(Coordinator::Share)
        } else if self.print_data_log || key.is_some() || value.is_some() {
            Decoder::Classes { key: Class::named(key)?, value: Class::named(value)? }
        } else {
            return Ok(None);
        }))
    }
}

impl Decoder {
    /// An object with `key` and `payload`, as far as the record has them.
    pub fn decode(self, record: &Record<'_>) -> Result<Value, Failure> {
        let offset = record.offset;
        let refuse = |why| {
            Failure::new(format!(
                "Failed to decode message at offset {offset} using the specified decoder ({why})"
            ))
        };
        Ok(match self {
            Decoder::Classes { key, value } => {
                let mut fields = Vec::new();
                for (name, class, bytes) in
                    [("key", key, record.key), ("payload", value, record.value)]
                {
                    let Some(bytes) = bytes else { continue };
                    fields.push((name, class.decode(bytes).map_err(|_| refuse("too few bytes"))?));
                }
                Value::Object(fields)
            }
            Decoder::Coordinator(coordinator) => {
                let key = record.key.ok_or_else(|| refuse("message had a missing key"))?;
                decode_internal(coordinator, key, record).unwrap_or_else(|error| {
                    object! {"key": format!("Error at offset {offset}, skipping. {error}")}
                })
            }
            Decoder::Metadata => match MetadataRecord::of_kafka(record.value.unwrap_or_default()) {
                Ok(record) => object! {"payload": record},
                Err(why) => object! {"payload": format!("Error at {offset}, skipping. {why}")},
            },
        })
    }
}

impl Class {
    fn named(class: Option<&str>) -> Result<Class, Failure> {
        let Some(class) = class else { return Ok(Class::String) };
        let packages = ["org.apache.kafka.tools.api.", "kafka.serializer."];
        match packages.iter().find_map(|package| class.strip_prefix(package)).unwrap_or(class) {
            "StringDecoder" => Ok(Class::String),
            "IntegerDecoder" => Ok(Class::Integer),
            "LongDecoder" => Ok(Class::Long),
            "DefaultDecoder" => Ok(Class::Bytes),
            _ => Err(Failure::new(format!(
                "Failed to load decoder class {class}: without a JVM there are only StringDecoder, \
                 IntegerDecoder, LongDecoder and DefaultDecoder"
            ))),
        }
    }

    fn decode(self, bytes: &[u8]) -> Result<Value, DecodeError> {
        Ok(match self {
            Class::String => String::from_utf8_lossy(bytes).into_owned().into(),
            Class::Integer => Reader::new(bytes).i32()?.into(),
            Class::Long => Reader::new(bytes).i64()?.into(),
            Class::Bytes => Bytes::copy_from_slice(bytes).into(),
        })
    }
}

fn decode_internal(
    coordinator: Coordinator,
    key: &[u8],
    record: &Record<'_>,
) -> Result<Value, DecodeError> {
    let mut key = Reader::new(key);
    let number = key.i16()?;
    let Some(record_type) = coordinator.record_type(number) else {
        let text = format!("Unknown record type {number} at offset {}, skipping.", record.offset);
        return Ok(object! {"key": text});
    };
    let key = object! {"type": number.to_string(), "data": record_type.key(&mut key)?};
    let Some(value) = record.value else {
        return Ok(object! {"key": key, "payload": "<DELETE>"});
    };
    let (version, value) = record_type.value(value)?;
    Ok(object! {"key": key, "payload": object! {"version": version.to_string(), "data": value}})
}
