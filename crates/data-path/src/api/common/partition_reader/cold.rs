//! Reserves the memory for records that come from the store (TIER-16).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::select_all;
use millrace_host::Reservation;
use millrace_model::Offset;
use millrace_model::limits::RECORDS_PIECE_BYTES;
use millrace_partition::{ColdPlan, ColdRecords, Pending};
use millrace_replication::ReadRequest;
use millrace_storage::{CheckedBatches, Log};

use super::{Bounds, PartitionRead, PartitionReader};
use crate::api::common::errors::code_of_records;
use crate::net::connection::held_files::HeldFile;
use crate::net::connection::records::ResponseRecords;

/// Where the batches of a read come from.
pub enum Origin {
    /// The local log.
    Log,
    /// The local log, and they were left in their file.
    File {
        /// The batches.
        batches: Box<CheckedBatches>,
        /// Counts the open file.
        file: Arc<HeldFile>,
        /// The offset after the last batch.
        next_offset: Offset,
    },
    /// The store. They hold this share of the memory for cold records.
    Store(Reservation),
    /// The store, and they are not there yet.
    Awaited(Pending),
}

impl Origin {
    /// When to read again, if the records are awaited.
    pub fn pending(&self) -> Option<Pending> {
        if let Origin::Awaited(pending) = self { Some(pending.clone()) } else { None }
    }

    /// The batches for an answer. `omitted` are the bytes between them in `log`.
    pub fn records(
        self,
        log: &Arc<Log>,
        parts: Vec<Bytes>,
        omitted: Vec<Range<usize>>,
        reservation: Reservation,
    ) -> ResponseRecords {
        match self {
            Origin::Store(share) => ResponseRecords::cold(parts, reservation, share),
            Origin::File { batches, file, .. } => {
                ResponseRecords::in_file(batches, file, reservation)
            }
            _ => ResponseRecords::new(log.clone(), parts, omitted, reservation),
        }
    }
}

/// Returns when `other` does, or when the first of the `downloads` asks for another read.
pub async fn or_download(other: impl Future<Output = ()>, downloads: Vec<Pending>) {
    if downloads.is_empty() {
        return other.await;
    }
    let waits = Vec::from_iter(downloads.into_iter().map(Pending::wait).map(Box::pin));
    tokio::select! {
        biased;
        () = other => {}
        _ = select_all(waits) => {}
    }
}

impl PartitionReader<'_> {
    /// Adds to `found`, which has the partition's offsets, what the store has for `request`.
    pub(super) fn read_cold(
        &self,
        plan: &ColdPlan<'_>,
        request: &ReadRequest,
        mut found: PartitionRead,
    ) -> PartitionRead {
        let Ok(status) = &mut found.outcome else { return found };
        let node = self.node;
        let free = node.broker().cold_memory.free().min(node.budgets.records.free());
        let max_bytes = request.max_bytes.min((free / 2).max(RECORDS_PIECE_BYTES));
        match plan.load((free > 0).then_some(max_bytes)) {
            Ok(ColdRecords::Batches(parts, aborted)) => {
                status.aborted = aborted;
                let end =
                    if self.read_committed { status.last_stable } else { status.high_watermark };
                let bounds = Bounds { end, max_bytes, at_least_one: request.at_least_one };
                self.hold_cold(plan, found, parts, bounds)
            }
            Ok(ColdRecords::Diverging(epoch, end)) => {
                status.diverging = Some((epoch, end));
                PartitionRead { must_answer: true, ..found }
            }
            Ok(ColdRecords::Pending(pending)) => {
                PartitionRead { origin: Origin::Awaited(pending), ..found }
            }
            Err(error) => self.failed(code_of_records(error)),
        }
    }

    fn hold_cold(
        &self,
        plan: &ColdPlan<'_>,
        mut found: PartitionRead,
        parts: Vec<Bytes>,
        bounds: Bounds,
    ) -> PartitionRead {
        let mut share = Reservation::empty(&self.node.broker().cold_memory);
        let loaded: usize = parts.iter().map(Bytes::len).sum();
        // A piece, or a batch that must be sent whole, may overrun the budgets.
        let planned = loaded.min(bounds.max_bytes);
        if planned > RECORDS_PIECE_BYTES
            && !(share.try_grow_to(planned) && found.reservation.try_grow_to(planned))
        {
            return PartitionRead { origin: Origin::Awaited(plan.later()), ..found };
        }
        share.grow_to(loaded);
        let batches = self.select(parts, bounds);
        // As in Kafka, cold records do not wait for `min_bytes`.
        found.must_answer |= batches.has_records;
        found.hold(batches, loaded);
        PartitionRead { origin: Origin::Store(share), ..found }
    }
}
