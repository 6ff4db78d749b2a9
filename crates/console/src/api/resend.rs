//! Writes a copy of a record. The person needs Read on its topic, and Write on the topic of the copy.
//!
//! The bytes never pass the browser, which has only their decoded beginning. The copy has the
//! present time: with the old one, retention could delete it at once.

use bytes::Bytes;
use millrace_client::{Compression, ProducerRecord};
use millrace_model::{ErrorCode, Offset};
use millrace_protocol::batch::{self, BatchError, Record};
use serde_json::Value;

use super::{Call, messages};
use crate::error::{Error, Kind, Result};
use crate::limits::{MAX_BATCH_BYTES, MAX_READ_HEADERS, MAX_RESENT_BYTES, MIN_FETCH_BYTES};
use crate::params::invalid;

/// The fields of a request.
pub const FIELDS: &str = "topic partition offset to_topic to_partition";

/// Sends the key, value and headers of a record again. Without `to_partition`, a copy in the same
/// topic goes to the same partition, and one in another topic to the partition of its key.
pub async fn resend(Call { state, client, params, .. }: Call) -> Result<Value> {
    let topic = params.text("topic")?;
    let partition: i32 = params.number("partition")?;
    let offset = Offset(params.number("offset")?);
    if offset.get() < 0 {
        return Err(invalid("offset", "must be 0 or more"));
    }
    let to_topic =
        params.optional_text("to_topic")?.map_or(Ok(topic), |_| params.text("to_topic"))?;
    let same_partition = (to_topic == topic).then_some(partition);
    let to_partition = params.optional_number("to_partition")?.or(same_partition);

    let turn = state.searches.take().await?;
    super::chosen_partitions(&client.fetch_topic(topic, false).await?, &params)?;
    let fetched = match client.fetch_committed(topic, partition, offset, MIN_FETCH_BYTES).await {
        Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => return Err(missing()),
        fetched => fetched?,
    };
    if fetched.offsets.is_empty() {
        let why = if fetched.throttle.is_zero() {
            "The broker is still loading the message from the object store; try again in a \
             moment."
        } else {
            "A quota is throttling this request; try again in a moment."
        };
        return Err(Kind::Busy.because(why));
    }
    // The turn lasts until the copy is written, since the copy may be large.
    let (copy, _turn) =
        state.host.tasks.blocking(move || (find(&fetched.runs, offset), turn)).await;
    let (record, compression) = copy?;
    let record = ProducerRecord { partition: to_partition, ..record };
    messages::write(&client, to_topic, record, compression).await
}

/// A copy of the record at `offset`, and the compression of its batch, without which the copy may
/// be too large for its topic.
fn find(runs: &[Bytes], offset: Offset) -> Result<(ProducerRecord, Compression)> {
    let unreadable =
        |why: BatchError| Kind::Unavailable.because(format!("The message cannot be read: {why}."));
    let batches =
        runs.iter().flat_map(|run| batch::batches(run).map_while(std::result::Result::ok));
    let batch =
        batches.take_while(|batch| batch.base_offset() <= offset).last().ok_or_else(missing)?;
    let set = batch.records(MAX_BATCH_BYTES).map_err(unreadable)?;
    for record in set.iter() {
        let record = record.map_err(unreadable)?;
        if record.offset == offset {
            let compression = batch.header().ok().and_then(|header| header.compression().ok());
            return Ok((copy(&record)?, compression.unwrap_or(Compression::None)));
        }
    }
    Err(missing())
}

fn copy(record: &Record<'_>) -> Result<ProducerRecord> {
    if record.size > MAX_RESENT_BYTES || record.headers().count() > MAX_READ_HEADERS {
        return Err(Kind::TooLarge.because(format!(
            "The console can resend at most {MAX_RESENT_BYTES} bytes and {MAX_READ_HEADERS} \
             headers."
        )));
    }
    let mut headers = Vec::new();
    for header in record.headers() {
        let name = str::from_utf8(header.key).map_err(|_| {
            Kind::Invalid.because("The name of a header is not UTF-8, so a copy would differ.")
        })?;
        headers.push((name.to_owned(), header.value.map(Bytes::copy_from_slice)));
    }
    Ok(ProducerRecord {
        key: record.key.map(Bytes::copy_from_slice),
        value: record.value.map(Bytes::copy_from_slice),
        headers,
        ..ProducerRecord::default()
    })
}

fn missing() -> Error {
    Kind::NotFound
        .because("There is no message at this offset; retention or compaction may have removed it.")
}
