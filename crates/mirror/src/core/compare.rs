//! Compares the end of a mirror's log with the source (MIRROR-6). Either side may have compacted or erased
//! records, so a missing record is no difference.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use bytes::Bytes;
use millrace_protocol::batch::restored::is_filler;
use millrace_protocol::batch::{BatchError, Record};
use millrace_protocol::compression::output_limit;
use millrace_protocol::messages::fetch_response::AbortedTransaction;

use super::convert::{Checked, checked, in_current_format};

/// A mirror's log from its last batch with records on.
#[derive(Debug, Default)]
pub struct Tail {
    /// The offsets that it covers.
    pub offsets: Range<i64>,
    digests: BTreeMap<i64, (bool, i64, u64)>,
    /// The source had no committed record at these offsets.
    fillers: Vec<Range<i64>>,
}

/// What some batches of the source show.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The first offset at which the logs contradict each other.
    pub difference: Option<i64>,
    /// The source's leader epoch of the last record that both have, and the offset behind that record.
    pub shared: Option<(i32, i64)>,
    /// The offset behind the batches.
    pub end: i64,
}

impl Tail {
    /// The empty tail of a log that ends at `end`.
    pub fn at(end: i64) -> Tail {
        Tail { offsets: end..end, ..Tail::default() }
    }

    pub fn has_records(&self) -> bool {
        !self.digests.is_empty()
    }

    /// The timestamp of its last record.
    pub fn last_time_ms(&self) -> Option<i64> {
        self.digests.last_key_value().map(|(_, (_, time_ms, _))| *time_ms)
    }

    /// Grows by the first batch of a fetch just before its start. False if that batch is not earlier.
    pub fn extend_back(&mut self, fetched: &[u8]) -> Result<bool, BatchError> {
        let Checked { header, raw, .. } =
            checked(fetched, &[])?.next().ok_or(BatchError::Truncated)??;
        let base = header.base_offset.get();
        if base >= self.offsets.start {
            return Ok(false);
        }
        self.offsets.start = base;
        if is_filler(&header) {
            self.fillers.push(base..header.next_offset().get());
        }
        for record in raw.records(output_limit(raw.bytes.len()))?.iter() {
            let record = record?;
            self.digests.insert(
                record.offset.get(),
                (header.is_control(), record.timestamp.get(), digest(&record)),
            );
        }
        Ok(true)
    }

    /// Compares it with the source's answer to a fetch at `from`.
    pub fn compare(
        &self,
        from: i64,
        fetched: &Bytes,
        aborted: &[AbortedTransaction],
    ) -> Result<Comparison, BatchError> {
        let fetched = in_current_format(fetched)?;
        let mut found = Comparison { end: from, ..Comparison::default() };
        for batch in checked(&fetched, aborted)? {
            let Checked { header, raw, is_visible } = batch?;
            for record in raw.records(output_limit(raw.bytes.len()))?.iter() {
                let record = record?;
                let offset = record.offset.get();
                let own = self.digests.get(&offset);
                let differs = match own {
                    Some(own) => {
                        *own != (header.is_control(), record.timestamp.get(), digest(&record))
                    }
                    None => {
                        is_visible
                            && offset >= from
                            && self.fillers.iter().any(|gap| gap.contains(&offset))
                    }
                };
                if differs {
                    return Ok(Comparison { difference: Some(offset), ..found });
                }
                if own.is_some() {
                    found.shared = Some((header.leader_epoch.get(), offset + 1));
                }
            }
            found.end = found.end.max(header.next_offset().get());
            if found.end >= self.offsets.end {
                break;
            }
        }
        Ok(found)
    }
}

/// A hash of a record's key, value and headers, for use within one process.
fn digest(record: &Record<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.key, record.value).hash(&mut hasher);
    record.headers().for_each(|header| (header.key, header.value).hash(&mut hasher));
    hasher.finish()
}
