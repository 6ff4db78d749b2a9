//! Decides what compaction keeps of a batch (Kafka methods `Cleaner.cleanInto`,
//! `MemoryRecords.filterTo`).

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_model::{Offset, Planted, ProducerEpoch, ProducerId, Timestamp};
use millrace_protocol::batch::{ControlType, Record, emptied, retained};

use super::offset_map::{KeyHash, OffsetMap};
use super::transactions::CleanedTransactions;
use crate::batch::{self, Header};

/// The newest offset and epoch of each producer. Its last batch must be kept.
pub(crate) type LastProducerBatches = BTreeMap<ProducerId, (Option<Offset>, ProducerEpoch)>;

/// The rules of one compaction.
pub(crate) struct Rules {
    /// The trusted time, by which tombstones expire.
    pub(crate) now: Timestamp,
    /// The delete horizon of tombstones that have none yet.
    pub(crate) new_horizon: Timestamp,
    /// The end of the range. The batch before it is kept, at least empty.
    pub(crate) upper: Offset,
    pub(crate) last_records: LastProducerBatches,
    /// See [`crate::LogSettings::keeps_expired`].
    pub(crate) keeps_expired: bool,
}

/// What remains of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FilterResult {
    /// The whole batch.
    Whole,
    /// These bytes remain in place of the batch.
    Part(Bytes),
    /// Nothing is left of the batch.
    Nothing,
}

/// The type of a control batch; `None` if an earlier compaction emptied it.
pub(crate) fn control_type(bytes: &[u8]) -> Result<Option<ControlType>, String> {
    let records = batch::records(bytes)?;
    let first = records.iter().next().transpose();
    let first = first.map_err(|error| error.to_string())?;
    Ok(first.and_then(|record| ControlType::of_key(record.key?)))
}

/// Decides about one whole batch.
pub(crate) fn filter(
    bytes: &[u8],
    header: &Header,
    map: &OffsetMap,
    transactions: &mut CleanedTransactions,
    rules: &Rules,
) -> Result<FilterResult, String> {
    let is_control = header.is_control();
    let mut is_deletable = if is_control {
        transactions.on_control_batch(header, control_type(bytes)?)
    } else {
        transactions.on_batch(header)
    };
    if Planted::MarkerCleanedEarly.is_here() {
        is_deletable |= is_control;
    }
    let drop_records = is_deletable && (!is_control || rules.may_drop_expired(header));
    let keep_empty = rules.is_last_of_producer(header) || header.next_offset() == rules.upper;
    if drop_records && !keep_empty {
        return Ok(FilterResult::Nothing);
    }
    let records = batch::records(bytes)?;
    let mut kept = Vec::new();
    let mut all = true;
    let mut tombstones = false;
    let mut rest = records.iter();
    for hashed in std::iter::from_fn(|| map.hash_next(&mut rest)).flatten() {
        let (record, key) = hashed.map_err(|error| error.to_string())?;
        let keep = !drop_records && (is_control || rules.keeps(&record, key, header, map));
        all &= keep;
        if keep {
            tombstones |= record.value.is_none();
            kept.push(record);
        }
    }
    if kept.is_empty() {
        let empty = keep_empty.then(|| emptied(header).freeze());
        return Ok(empty.map_or(FilterResult::Nothing, FilterResult::Part));
    }
    let sets_horizon =
        header.delete_horizon().is_none() && (tombstones || (is_control && is_deletable));
    if all && !sets_horizon {
        return Ok(FilterResult::Whole);
    }
    let horizon = if sets_horizon { Some(rules.new_horizon) } else { header.delete_horizon() };
    let left = retained(header, &kept, horizon).map_err(|error| error.to_string())?;
    Ok(FilterResult::Part(left.freeze()))
}

impl Rules {
    /// Whether the tombstones or the marker of a batch have been kept long enough.
    pub(crate) fn may_drop_expired(&self, header: &Header) -> bool {
        !self.keeps_expired && header.delete_horizon().is_some_and(|at| at <= self.now)
    }

    fn is_last_of_producer(&self, header: &Header) -> bool {
        if !header.has_producer_id() {
            return false;
        }
        match self.last_records.get(&header.producer_id) {
            Some((Some(last), _)) => header.last_offset() == *last,
            Some((None, epoch)) => header.is_control() && header.producer_epoch == *epoch,
            None => false,
        }
    }

    fn keeps(
        &self,
        record: &Record<'_>,
        key: Option<KeyHash>,
        header: &Header,
        map: &OffsetMap,
    ) -> bool {
        if record.offset > map.latest {
            return true;
        }
        let Some(key) = key else { return false };
        let is_newest = map.get(key).is_none_or(|newest| record.offset >= newest);
        is_newest && (record.value.is_some() || !self.may_drop_expired(header))
    }
}
