//! Makes the batches of a mirror from those of its source (MIRROR-4, MIRROR-5).

use bytes::{Bytes, BytesMut};
use millrace_client::visible;
use millrace_model::{Offset, Planted, ProducerEpoch, ProducerId, Timestamp};
use millrace_protocol::batch::restored::{
    MAX_SPAN, abort_marker, detached, filler, is_filler, lost_part, put_plain,
};
use millrace_protocol::batch::{
    BatchError, BatchHeader, RawBatch, batches, check_crc, retained, rewritten,
};
use millrace_protocol::compression::{Compression, output_limit};
use millrace_protocol::messages::fetch_response::AbortedTransaction;

use crate::limits::FAILOVER_GAP;

/// Where a message of format 0 or 1 has its attributes, and their bits that name the codec.
const LEGACY_ATTRIBUTES_AT: usize = 17;
const LEGACY_CODEC: u8 = 0x07;

/// What continues a mirror's log.
#[derive(Debug, Default)]
pub struct Converted {
    /// Batches without gaps between them; none if the answer proves nothing.
    pub batches: BytesMut,
    /// The offset behind them.
    pub end: i64,
    /// The source's leader epoch of the last batch; none in the formats 0 and 1.
    pub epoch: Option<i32>,
    /// Whether the source has removed a record among them.
    pub has_removed: bool,
    /// The offset of the last marker among them by which the source tells of lost records.
    pub loss_marker: Option<i64>,
}

/// A batch of format 2 whose checksum is right.
pub struct Checked<'a> {
    pub header: BatchHeader,
    pub raw: RawBatch<'a>,
    /// Whether an application sees its records.
    pub is_visible: bool,
}

/// The fetched batches in format 2. Older messages grow by that, so the result may have only the first.
pub fn in_current_format(fetched: &Bytes) -> Result<Bytes, BatchError> {
    if batches(fetched).flatten().all(|batch| batch.magic == 2) {
        return Ok(fetched.clone());
    }
    let mut current = BytesMut::new();
    for batch in batches(fetched) {
        let batch = batch?;
        let plain = batch.in_current_format()?;
        let codec =
            if batch.magic == 2 { 0 } else { batch.bytes[LEGACY_ATTRIBUTES_AT] & LEGACY_CODEC };
        match Compression::from_id(codec)? {
            Compression::None => current.extend_from_slice(&plain),
            codec => current.extend_from_slice(&rewritten(&plain, codec, None)?),
        }
        if current.len() > fetched.len() {
            break;
        }
    }
    Ok(current.freeze())
}

/// The whole batches of a fetch with `read_committed`, which are of format 2.
pub fn checked<'a>(
    fetched: &'a [u8],
    aborted: &[AbortedTransaction],
) -> Result<impl Iterator<Item = Result<Checked<'a>, BatchError>> + use<'a>, BatchError> {
    let mut runs = visible::select(fetched, aborted)?.runs.into_iter().peekable();
    let mut position = 0;
    Ok(batches(fetched).map(move |raw| {
        let raw = raw?;
        runs.next_if(|run| run.end <= position);
        let is_visible = runs.peek().is_some_and(|run| run.contains(&position));
        position += raw.bytes.len();
        Ok(Checked { header: check_crc(raw.bytes)?, raw, is_visible })
    }))
}

/// Continues a log that ends at `from` by the answer to a fetch at that offset.
pub fn convert(
    from: i64,
    fetched: &Bytes,
    mut aborted: &[AbortedTransaction],
) -> Result<Converted, BatchError> {
    if Planted::AbortedKept.is_here() {
        aborted = &[];
    }
    let fetched = in_current_format(fetched)?;
    let mut out = Converted {
        batches: BytesMut::with_capacity(fetched.len()),
        end: from,
        ..Default::default()
    };
    let limit = from + MAX_SPAN;
    let mut filled = Offset(from);
    for batch in checked(&fetched, aborted)? {
        let Checked { header, raw, is_visible } = match batch {
            // The next fetch begins at the damage.
            Err(_) if out.end > from => break,
            batch => batch?,
        };
        let base = header.base_offset.get();
        if header.next_offset().get() <= out.end {
            continue;
        }
        let absent =
            header.next_offset().get() - base.min(out.end) - i64::from(header.record_count);
        out.has_removed |= absent > 0 && !ends_failover_gap(&header, absent);
        if header.next_offset().get() > limit {
            out.end = base.clamp(out.end, limit);
            break;
        }
        if lost_part(&header).is_some() {
            out.loss_marker = Some(base);
        }
        if header.record_count > 0 && (is_visible || header.is_control()) {
            out.batches.extend_from_slice(&filler(filled, Offset(base.max(out.end))));
            if header.is_control() {
                out.batches.extend_from_slice(&detached(&header, raw.bytes));
            } else if base < out.end {
                put_rest(&mut out.batches, &header, raw, Offset(out.end))?;
            } else {
                put_plain(&mut out.batches, &header, raw.bytes);
            }
            filled = header.next_offset();
        }
        out.end = header.next_offset().get();
        out.epoch = Some(header.leader_epoch.get()).filter(|epoch| *epoch >= 0);
    }
    out.batches.extend_from_slice(&filler(filled, Offset(out.end)));
    Ok(out)
}

/// Whether `absent` offsets up to the end of this batch are the gap of a failover at the source, which never
/// had records. Compaction may join that gap with later ones, but then a client's batch ends it.
fn ends_failover_gap(header: &BatchHeader, absent: i64) -> bool {
    let is_marker = || {
        let marker = failover_marker(header.base_offset, header.max_timestamp);
        header.is_control()
            && BatchHeader::parse(&marker).is_ok_and(|own| own.producer_id == header.producer_id)
    };
    absent >= FAILOVER_GAP - 1 && (is_marker() || is_filler(header))
}

/// The marker with which a failover ends its gap.
pub fn failover_marker(offset: Offset, time: Timestamp) -> BytesMut {
    abort_marker(offset, ProducerId(0), ProducerEpoch(0), time)
}

/// Adds the part of a batch from an offset on. DeleteRecords can put a log start there.
fn put_rest(
    out: &mut BytesMut,
    header: &BatchHeader,
    raw: RawBatch<'_>,
    from: Offset,
) -> Result<(), BatchError> {
    let all = raw.records(output_limit(raw.bytes.len()))?;
    let mut records = all.iter().collect::<Result<Vec<_>, _>>()?;
    records.retain(|record| (from..header.next_offset()).contains(&record.offset));
    if records.is_empty() {
        out.extend_from_slice(&filler(from, header.next_offset()));
        return Ok(());
    }
    let last_offset_delta = (header.last_offset().get() - from.get()) as i32;
    let rest = BatchHeader { base_offset: from, last_offset_delta, ..*header };
    let batch = retained(&rest, &records, header.delete_horizon())?;
    put_plain(out, &BatchHeader::parse(&batch)?, &batch);
    Ok(())
}
