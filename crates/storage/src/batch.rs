//! The parts of a record batch that a log reads.

use millrace_model::{Offset, Timestamp};
use millrace_protocol::batch::{self, ControlType, RecordSet};
use millrace_protocol::compression::output_limit;

pub(crate) use millrace_protocol::batch::{BatchHeader as Header, HEADER_BYTES};

/// Parses the header of the batch at the beginning of `bytes`. Offsets beyond the limits of a log
/// are an error.
pub(crate) fn parse(bytes: &[u8]) -> Result<Header, String> {
    let header = Header::parse(bytes).map_err(|error| error.to_string())?;
    if header.last_offset_delta < 0 || header.base_offset < Offset::ZERO {
        return Err("the offsets are negative".to_owned());
    }
    if header.base_offset.get() > i64::MAX - i64::from(i32::MAX) - 1 {
        return Err("the offsets are beyond what a log can hold".to_owned());
    }
    Ok(header)
}

/// Whether the checksum of the whole batch at the beginning of `bytes` is right.
pub(crate) fn crc_matches(bytes: &[u8]) -> bool {
    batch::check_crc(bytes).is_ok()
}

/// Where the next batch of a log belongs.
///
/// A checksum covers neither the base offset nor the leader epoch of a batch. So the offsets must fit
/// the batches around it, and the epoch must be the one that the log knows at that offset
/// ([`crate::epochs::Epochs::agree`]).
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchPlace {
    /// The offset that follows the previous batch.
    pub(crate) expected: Offset,
    /// The batch must end here or before: the next segment begins, or the log ends.
    pub(crate) limit: Offset,
    /// Gaps are not allowed. Compaction leaves gaps.
    pub(crate) dense: bool,
}

impl BatchPlace {
    /// A place in a log with gaps allowed and no known end.
    pub(crate) fn at(expected: Offset) -> BatchPlace {
        BatchPlace { expected, limit: Offset(i64::MAX), dense: false }
    }

    /// Checks the offsets and the epoch of a batch, and moves behind it.
    pub(crate) fn advance(&mut self, header: &Header, knows_epoch: bool) -> Result<(), String> {
        self.check(header)?;
        if !knows_epoch {
            return Err(format!("the epoch of the batch at {} is wrong", header.base_offset));
        }
        self.expected = header.next_offset();
        Ok(())
    }

    /// Checks the offsets of a batch. The error says why they do not fit.
    pub(crate) fn check(&self, header: &Header) -> Result<(), String> {
        let base = header.base_offset;
        let expected = self.expected;
        if base < expected || (self.dense && base > expected) {
            return Err(format!("a batch begins at offset {base} where {expected} is next"));
        }
        if header.next_offset() > self.limit {
            return Err(format!("the batch at offset {base} reaches beyond {}", self.limit));
        }
        Ok(())
    }
}

/// Checks that `bytes` are whole batches from `place` on, in order, with right checksums and with
/// epochs for which `knows_epoch` is true.
pub(crate) fn verify(
    bytes: &[u8],
    mut place: BatchPlace,
    knows_epoch: impl Fn(&Header) -> bool,
) -> Result<(), String> {
    let mut rest = bytes;
    while !rest.is_empty() {
        let header = parse(rest)?;
        if header.size > rest.len() {
            return Err(format!("a batch of {} bytes has only {}", header.size, rest.len()));
        }
        if !crc_matches(rest) {
            return Err(format!("the checksum of the batch at {} is wrong", header.base_offset));
        }
        place.advance(&header, knows_epoch(&header))?;
        rest = &rest[header.size..];
    }
    Ok(())
}

/// The whole batches at the beginning of `bytes`, with their positions and headers. Ends before
/// bytes that are no whole batch.
pub(crate) fn whole_batches(bytes: &[u8]) -> impl Iterator<Item = (usize, Header)> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let rest = bytes.get(position..).filter(|rest| !rest.is_empty())?;
        let header = parse(rest).ok()?;
        let at = position;
        position = at.checked_add(header.size).filter(|end| *end <= bytes.len())?;
        Some((at, header))
    })
}

/// Whether a batch has fewer records than offsets, as compaction or an erasure leaves it.
pub(crate) fn lacks_records(header: &Header) -> bool {
    header.base_offset.plus(header.record_count.into()) < header.next_offset()
}

/// The records of one whole batch.
pub(crate) fn records(batch: &[u8]) -> Result<RecordSet<'_>, String> {
    let limit = output_limit(batch.len().saturating_sub(HEADER_BYTES));
    RecordSet::of_batch(batch, limit).map_err(|error| error.to_string())
}

/// The content of a transaction marker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    pub(crate) commit: bool,
    pub(crate) coordinator_epoch: i32,
}

/// The content of a control batch that ends a transaction; `None` for other batches.
pub(crate) fn control_marker(batch: &[u8]) -> Option<Outcome> {
    let records = records(batch).ok()?;
    let record = records.iter().next()?.ok()?;
    let commit = match ControlType::of_key(record.key?)? {
        ControlType::Abort => false,
        ControlType::Commit => true,
        _ => return None,
    };
    // The value begins with its version.
    let epoch = record.value?.get(2..6)?;
    Some(Outcome { commit, coordinator_epoch: i32::from_be_bytes(epoch.try_into().ok()?) })
}

/// Offset and timestamp of each record of a batch.
pub(crate) fn record_times(batch: &[u8]) -> Result<Vec<(Offset, Timestamp)>, String> {
    let records = records(batch)?;
    let times = records.iter().map(|record| record.map(|record| (record.offset, record.timestamp)));
    times.collect::<Result<_, _>>().map_err(|error| error.to_string())
}
