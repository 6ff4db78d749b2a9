//! Decisions that are appended together: the group commit of a coordinator.
//!
//! A batch for each decision would cost a checksum, a message to every follower and an entry of the
//! log's writer each time. Decisions about different groups do not see each other's records, so
//! they share a batch.

use std::collections::BTreeSet;

use bytes::BytesMut;
use millrace_model::{ProducerEpoch, ProducerId, Timestamp};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, HEADER_BYTES};
use millrace_protocol::compression::{Compression, CompressionError};

use crate::kind::EncodedRecord;

/// Decisions whose records have not been appended yet.
pub(super) struct PendingBatch<Record, Delivery> {
    /// Records in the order in which they were decided.
    pub(super) records: Vec<Record>,
    /// The replies and work to deliver once the records are committed.
    pub(super) deliveries: Vec<Delivery>,
    /// The transaction of the records; they then belong to one decision.
    pub(super) producer: Option<(ProducerId, ProducerEpoch)>,
    /// The bytes of `records`.
    pub(super) encoded: Vec<EncodedRecord>,
    bytes: usize,
    conflict_keys: BTreeSet<i32>,
    /// Whether one of the decisions may concern any group.
    conflicts_with_all: bool,
}

impl<Record, Delivery> Default for PendingBatch<Record, Delivery> {
    fn default() -> Self {
        PendingBatch {
            records: Vec::new(),
            deliveries: Vec::new(),
            producer: None,
            encoded: Vec::new(),
            bytes: 0,
            conflict_keys: BTreeSet::new(),
            conflicts_with_all: false,
        }
    }
}

impl<Record, Delivery> PendingBatch<Record, Delivery> {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Whether these records must be applied before a decision about `conflict_key`.
    pub(super) fn conflicts_with(&self, conflict_key: Option<i32>) -> bool {
        match conflict_key {
            _ if self.conflicts_with_all => true,
            Some(conflict_key) => self.conflict_keys.contains(&conflict_key),
            None => !self.is_empty(),
        }
    }

    /// Whether a batch of at most `limit` bytes has room for `more` bytes.
    pub(super) fn has_room(&self, more: usize, limit: usize) -> bool {
        self.is_empty() || HEADER_BYTES + self.bytes + more <= limit
    }

    /// Adds a decision.
    pub(super) fn add(
        &mut self,
        conflict_key: Option<i32>,
        records: impl IntoIterator<Item = (Record, EncodedRecord)>,
        deliveries: Vec<Delivery>,
    ) {
        match conflict_key {
            Some(conflict_key) => _ = self.conflict_keys.insert(conflict_key),
            None => self.conflicts_with_all = true,
        }
        for (record, encoded) in records {
            self.bytes += encoded.size();
            self.encoded.push(encoded);
            self.records.push(record);
        }
        self.deliveries.extend(deliveries);
    }

    /// All records as one batch.
    pub(super) fn batch(
        &self,
        compression: Compression,
        now: Timestamp,
    ) -> Result<BytesMut, CompressionError> {
        let mut options = BatchOptions { compression, ..BatchOptions::default() };
        if let Some((producer_id, producer_epoch)) = self.producer {
            options.producer_id = producer_id;
            options.producer_epoch = producer_epoch;
            options.transactional = true;
        }
        let mut batch = BatchBuilder::new(options);
        for EncodedRecord { key, value } in &self.encoded {
            batch.push(now, Some(key), value.as_deref(), &[]);
        }
        batch.build()
    }
}
