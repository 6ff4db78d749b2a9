//! The batches mark: what the active segment held when its log last fell asleep or was closed. Writes renew it now and then.
//!
//! The mark of a segment names only its first batch, and the digest of all comes with the next segment. Without this
//! mark, another version of the active segment would pass, and a segment that outlasts a start would never get a digest.
//!
//! Appends leave the mark true, so it needs no sync of its own. It is durably gone before other batches take the
//! place of its own.

use millrace_model::Offset;

use crate::batch::Header;
use crate::number_mark::NumberMark;
use crate::segment_mark::BatchDigest;

/// The first batches of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KnownBatches {
    /// The base of the segment.
    pub(crate) base: Offset,
    /// The offset behind the last of them.
    pub(crate) end: Offset,
    /// The checksum of the last one. A start compares it without reading the others.
    pub(crate) last_checksum: u32,
    /// [`BatchDigest::UNKNOWN`] if the log could not follow it through a truncation.
    pub(crate) digest: BatchDigest,
}

impl KnownBatches {
    /// Whether a segment is another one, if it has `batch`, and `digest` is that of all up to there.
    pub(crate) fn is_contradicted_by(self, batch: &Header, digest: BatchDigest) -> bool {
        let knows_digests = ![digest, self.digest].contains(&BatchDigest::UNKNOWN);
        let differs = batch.crc != self.last_checksum || (knows_digests && digest != self.digest);
        batch.base_offset < self.end && self.end <= batch.next_offset() && differs
    }
}

impl NumberMark for KnownBatches {
    const KIND: &'static str = "batches";

    fn encode(self) -> String {
        format!("{}.{}.{:08x}.{:08x}", self.base, self.end, self.last_checksum, self.digest.0)
    }

    fn decode(numbers: &str) -> Option<KnownBatches> {
        let mut numbers = numbers.split('.');
        Some(KnownBatches {
            base: Offset(numbers.next()?.parse().ok()?),
            end: Offset(numbers.next()?.parse().ok()?),
            last_checksum: u32::from_str_radix(numbers.next()?, 16).ok()?,
            digest: BatchDigest(u32::from_str_radix(numbers.next()?, 16).ok()?),
        })
    }
}
