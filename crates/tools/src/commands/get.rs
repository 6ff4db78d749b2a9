//! `millrace get`: the newest record of a key, or its history. Kafka has no such tool.
//!
//! As with `grep`, the status is 0 if something is found, 1 if nothing is, and 2 after a failure.

use std::io::{ErrorKind, Write};

use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use millrace_client::schemas::{SchemaCache, Schemas};
use millrace_client::{ClientError, ClusterClient, ConsumerRecord, KeyQuery, KeySearch};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::ErrorCode;
use millrace_protocol::hash::{partition_by_crc32, partition_for_key};
use serde_json::{Value, json};

use crate::admin;
use crate::date_format::DateFormat;

/// The status after a failure, which a script must not take for a missing key.
const FAILED: u8 = 2;

/// Print the newest record of a key, or its history.
#[derive(Args, Debug)]
#[command(
    after_help = "The command sees the same records as a read_committed consumer. It exits with \
                  code 1 if the key has no record or is deleted, and with code 2 on failure.\nSet \
                  millrace.key.index=true on the topic for fast lookups."
)]
pub struct GetArgs {
    /// The topic
    #[arg(long)]
    topic: String,
    /// The key. If the topic's keys have a schema, write the key as `consume --decode` prints it
    #[arg(long, allow_hyphen_values = true)]
    key: String,
    /// The encoding of --key
    #[arg(long, value_enum, default_value = "text", value_name = "FORMAT")]
    key_format: KeyFormat,
    /// Print all records of the key, oldest first, with their time, partition and offset
    #[arg(long)]
    all: bool,
    /// Search only these partitions
    #[arg(long, value_delimiter = ',', conflicts_with = "partitioner")]
    partition: Vec<i32>,
    /// Search only the partition that a producer would choose now. This can miss records that were
    /// written before partitions were added
    #[arg(long, value_enum)]
    partitioner: Option<Partitioner>,
    /// Stop when the brokers have read this many MiB; 0 for no limit
    #[arg(long, default_value = "10240", value_name = "MIB")]
    max_read_mib: u64,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KeyFormat {
    Text,
    Hex,
    Base64,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Partitioner {
    /// The partitioner of the Java client and of millrace produce
    #[value(alias = "java")]
    Murmur2,
    /// The partitioner of librdkafka and the clients built on it
    #[value(alias = "librdkafka")]
    Crc32,
}

/// Runs `millrace get`.
pub async fn run(args: GetArgs) -> Result<(), Failure> {
    let failed = |failure: Failure| failure.with_exit_code(FAILED);
    let key = key_bytes(&args.key, args.key_format).map_err(failed)?;
    let cluster = args.bootstrap.cluster("get").map_err(failed)?;
    let mut query = KeyQuery::new(args.topic.as_str(), key);
    let if_missing = Box::pin(add_encodings(&cluster, &args, &mut query)).await;
    match print_records(&cluster, &args, query).await.map_err(failed)? {
        None => Err(if_missing),
        Some(ConsumerRecord { value: None, partition, offset, .. }) if !args.all => {
            Err(Failure::new(format!(
                "deleted: the newest record with this key is a tombstone, at offset {offset} of \
                 partition {partition}"
            )))
        }
        Some(_) => Ok(()),
    }
}

/// Adds what serializers make of a key that is given as text. Returns the failure for a search that finds nothing.
async fn add_encodings(cluster: &ClusterClient, args: &GetArgs, query: &mut KeyQuery) -> Failure {
    const MISSING: &str = "no record with this key";
    if !matches!(args.key_format, KeyFormat::Text) {
        return Failure::new(MISSING);
    }
    let topic = &args.topic;
    let registry = Schemas { client: cluster, cache: &SchemaCache::default(), caller: "" };
    let schemas = match registry.of_keys_soon(topic).await {
        Ok(schemas) => schemas,
        Err(why) => {
            let message = format!("Cannot look the key up by the schemas of topic {topic}: {why}.");
            return Failure::new(message).with_exit_code(FAILED);
        }
    };
    query.encodings = schemas.encode(&args.key);
    if let Some(why) = schemas.ambiguity(&args.key) {
        return Failure::new(format!("Cannot look the key up in topic {topic}: {why}."))
            .with_exit_code(FAILED);
    }
    if schemas.is_empty() || !query.encodings.is_empty() {
        return Failure::new(MISSING);
    }
    Failure::new(format!("{MISSING}, which matches no schema of the subject {topic}-key"))
}

/// Prints what the search finds, and returns the last record.
async fn print_records(
    cluster: &ClusterClient,
    args: &GetArgs,
    query: KeyQuery,
) -> Result<Option<ConsumerRecord>, Failure> {
    let explain = |error| explain(&args.topic, error);
    let mut search = begin(cluster, args, query).await.map_err(explain)?;
    let time = DateFormat::new("yyyy-MM-dd'T'HH:mm:ss.SSS'Z'")?;
    let mut progress: Option<Progress> = None;
    let mut last = None;
    while let Some(mut page) = search.next_page().await.map_err(explain)? {
        let print = || page.iter().try_for_each(|record| print(args, record, &time));
        match progress.as_ref().map_or_else(print, |progress| progress.suspend(print)) {
            // The reader has stopped, as `head` does.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(page.pop()),
            printed => printed?,
        }
        last = page.pop().or(last);
        if search.is_complete() {
            break;
        }
        let so_far = search.progress();
        if args.max_read_mib > 0 && so_far.read_bytes >> 20 >= args.max_read_mib {
            return Err(Failure::new(format!(
                "The search is not complete after {} MiB. Set millrace.key.index=true on topic {}, \
                 use --partition or --partitioner, or raise --max-read-mib.",
                so_far.read_bytes >> 20,
                args.topic
            )));
        }
        let progress = progress
            .get_or_insert_with(|| Progress::new("Searching offsets", Some(so_far.offsets)));
        progress.set(so_far.offsets.saturating_sub(so_far.offsets_left));
    }
    Ok(last)
}

async fn begin(
    cluster: &ClusterClient,
    args: &GetArgs,
    mut query: KeyQuery,
) -> Result<KeySearch, ClientError> {
    query.partitions = Some(args.partition.clone()).filter(|chosen| !chosen.is_empty());
    if let Some(partitioner) = args.partitioner {
        let count = cluster.topic(&args.topic).await?.partitions.len();
        let count = i32::try_from(count).unwrap_or(i32::MAX).max(1);
        let choose = |key: Bytes| match partitioner {
            Partitioner::Murmur2 => partition_for_key(&key, count),
            Partitioner::Crc32 => partition_by_crc32(&key, count),
        };
        query.partitions = Some(query.all_bytes().into_iter().map(choose).collect());
    }
    if args.all { cluster.key_history(&query).await } else { cluster.search_newest(&query).await }
}

fn explain(topic: &str, error: ClientError) -> Failure {
    match error {
        ClientError::Broker { code: ErrorCode::UnknownTopicOrPartition, message: None } => {
            Failure::new(format!("Topic {topic} does not exist."))
        }
        ClientError::Broker { code: ErrorCode::InvalidTopicException, .. } => {
            Failure::new(format!("'{topic}' is not a valid topic name."))
        }
        error => Failure::new(format!("Cannot look the key up in topic {topic}: {error}.")),
    }
}

fn key_bytes(text: &str, format: KeyFormat) -> Result<Bytes, Failure> {
    let (bytes, expected) = match format {
        KeyFormat::Text => return Ok(Bytes::copy_from_slice(text.as_bytes())),
        KeyFormat::Hex => (from_hex(text), "hex; write two digits for each byte, as in 00ff1a"),
        KeyFormat::Base64 => (from_base64(text), "base64, such as AP8a"),
    };
    bytes.map(Bytes::from).ok_or_else(|| Failure::new(format!("The --key is not {expected}.")))
}

/// The bytes of base64 in either alphabet, with or without padding.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim().trim_end_matches('=');
    BASE64_STANDARD_NO_PAD.decode(text).or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(text)).ok()
}

/// The bytes of hex digits, which may begin with `0x` and have spaces or dashes between them.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    let text = text.trim();
    let digits = text.strip_prefix("0x").unwrap_or(text);
    admin::from_hex(&digits.replace(|c: char| c.is_whitespace() || c == '-', ""))
}

/// Prints a record. As text, the newest one is only its value, so that a script can use it.
fn print(args: &GetArgs, record: &ConsumerRecord, time: &DateFormat) -> std::io::Result<()> {
    let ConsumerRecord { partition, offset, timestamp, value, .. } = record;
    let mut out = std::io::stdout().lock();
    if args.output.is_json() {
        return writeln!(out, "{}", document(record));
    }
    if args.all {
        write!(out, "{}\tpartition {partition}\toffset {offset}\t", time.format(*timestamp))?;
    } else if value.is_none() {
        return Ok(());
    }
    out.write_all(value.as_deref().unwrap_or(b"(deleted)"))?;
    writeln!(out)
}

/// A record as JSON. If its key, value or a header is not UTF-8, all of them are in base64.
fn document(record: &ConsumerRecord) -> Value {
    let headers = record.headers.iter().map(|(_, value)| value);
    let mut parts = [&record.key, &record.value].into_iter().chain(headers).flatten();
    let is_text = parts.all(|part| str::from_utf8(part).is_ok());
    let encode = |bytes: &Bytes| {
        if is_text {
            String::from_utf8_lossy(bytes).into_owned()
        } else {
            BASE64_STANDARD.encode(bytes)
        }
    };
    let written = |part: &Option<Bytes>| part.as_ref().map(encode);
    let header = |(name, value): &(String, _)| json!({"name": name, "value": written(value)});
    json!({
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset.get(),
        "timestamp": record.timestamp.get(),
        "encoding": if is_text { "text" } else { "base64" },
        "key": written(&record.key),
        "value": written(&record.value),
        "deleted": record.value.is_none(),
        "headers": Vec::from_iter(record.headers.iter().map(header)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_may_be_spaced_and_must_be_whole_bytes() {
        for text in ["00ff1a", "0x00FF1A", " 00 ff 1a\r\n", "00-ff1a"] {
            assert_eq!(from_hex(text), Some(vec![0, 255, 26]), "{text}");
        }
        for text in ["0", "0g", "+1", "ü0"] {
            assert_eq!(from_hex(text), None, "{text}");
        }
    }
}
