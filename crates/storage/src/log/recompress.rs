//! Recompresses batches if a topic's `compression.type` is not `producer` (Kafka class
//! `LogValidator`).

use millrace_model::ErrorCode;
use millrace_protocol::batch::{BatchHeader, Refusal, ValidBatch};
use millrace_protocol::compression::Compression;

use crate::settings::LogSettings;

/// Compresses a batch as the topic demands. A batch with the right codec stays as it is.
pub(super) fn packed(batch: ValidBatch, settings: &LogSettings) -> Result<ValidBatch, Refusal> {
    let Some(wanted) = settings.compression else { return Ok(batch) };
    let packed = batch.packed(wanted.codec, wanted.level);
    let packed = packed.map_err(|error| Refusal::new(error.code(), error.to_string()))?;
    let size = packed.header().size;
    let limit = settings.max_message_bytes;
    if size > limit {
        let message = format!(
            "the record batch size is {size} bytes when packed as the topic asks, which exceeds the \
             maximum configured value of {limit}"
        );
        return Err(Refusal::new(ErrorCode::MessageTooLarge, message));
    }
    Ok(packed)
}

/// The size limit for the records of a produced batch. It also holds if only the topic compresses
/// them, so that the log accepts no record that stops its compaction.
pub(super) fn max_record_bytes(header: &BatchHeader, settings: &LogSettings) -> usize {
    let stays_plain = header.compression() == Ok(Compression::None)
        && settings.compression.is_none_or(|wanted| wanted.codec == Compression::None);
    if stays_plain { usize::MAX } else { settings.max_decompressed_message_bytes }
}
