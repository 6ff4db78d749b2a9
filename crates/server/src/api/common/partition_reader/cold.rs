//! Reads records that only the partition's tier has (rules 13 to 16 of `crates/tier/TIERS.md`).
//!
//! It looks into the cache, and never waits. The request waits for the downloads as for new records.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::select_all;
use millrace_model::limits::RECORDS_PIECE_BYTES;
use millrace_model::{ErrorCode, Tier};
use millrace_replication::{ReadRequest, Replica};
use millrace_storage::Log;
use millrace_tier::limits::MEMORY_RETRY;
use millrace_tier::{ColdRead, ColdRequest, Pending};

use super::{Bounds, PartitionRead, PartitionReader, Selection};
use crate::net::connection::memory::MemoryReservation;
use crate::net::connection::records::ResponseRecords;
use millrace_partition::tiers::{is_confirmed, with_pointer};

/// Where the batches of a read come from.
pub enum Origin {
    /// The local log.
    Log,
    /// The tier. They hold this share of the memory for cold records.
    Tier(MemoryReservation),
    /// The tier, and they are not there yet.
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
        (parts, omitted): (Vec<Bytes>, Vec<Range<usize>>),
        reservation: MemoryReservation,
    ) -> ResponseRecords {
        match self {
            Origin::Tier(share) => ResponseRecords::cold(parts, reservation, share),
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
    /// Adds to `found`, which has the partition's offsets, what the tier of `pointer` has for `request`.
    pub(super) fn read_cold(
        &self,
        (replica, pointer): (&Replica, Tier),
        request: &ReadRequest,
        mut found: PartitionRead,
    ) -> PartitionRead {
        let node = self.node;
        let tier = with_pointer(&node.image(), replica.id(), pointer);
        let (Some(tiers), Some(tier), Ok(status)) =
            (&node.broker().tiers, tier, &mut found.outcome)
        else {
            return self.failed(ErrorCode::KafkaStorageError);
        };
        // The replica must not fall asleep under its reader.
        node.broker().replicas.used(replica.id());
        let after = |wait: Duration| Origin::Awaited(Pending::Until(node.host.clock.now() + wait));
        let free = node.broker().cold_memory.free_bytes().min(node.records_memory.free_bytes());
        if free == 0 {
            return PartitionRead { origin: after(MEMORY_RETRY), ..found };
        }
        let end = if self.read_committed { status.last_stable } else { status.high_watermark };
        let wanted = ColdRequest {
            from: request.from,
            upper: end,
            local_start: replica.log().bounds().log_start,
            max_bytes: request.max_bytes.min((free / 2).max(RECORDS_PIECE_BYTES)),
            at_least_one: request.at_least_one,
            read_committed: self.read_committed,
            last_fetched_epoch: request.last_fetched_epoch,
        };
        let origin = match tiers.remote.read(&tier, &wanted) {
            ColdRead::Batches(parts, aborted) => {
                status.aborted = aborted;
                // While an erasure is open, the leader may not have rewritten the tier yet.
                let parts = parts.into_iter().map(|part| replica.log().without_erased(part));
                let parts = Vec::from_iter(parts);
                let share = MemoryReservation::empty(&node.broker().cold_memory);
                let bounds =
                    Bounds { end, max_bytes: wanted.max_bytes, at_least_one: wanted.at_least_one };
                return self.hold_cold(found, parts, bounds, share);
            }
            ColdRead::Diverging(epoch, end) => {
                status.diverging = Some((epoch, end));
                return PartitionRead { must_answer: true, ..found };
            }
            ColdRead::Pending(pending) => Origin::Awaited(pending),
            ColdRead::Failed(failure) if failure.error.is_of_object() => {
                if is_confirmed(&node.broker().local, &tier, &failure.error, failure.since) {
                    return self.failed(ErrorCode::CorruptMessage);
                }
                after(MEMORY_RETRY)
            }
            // Never OFFSET_OUT_OF_RANGE, which would reset the consumer.
            ColdRead::Failed(_) | ColdRead::Beyond => {
                return self.failed(ErrorCode::KafkaStorageError);
            }
        };
        PartitionRead { origin, ..found }
    }

    fn hold_cold(
        &self,
        mut found: PartitionRead,
        parts: Vec<Bytes>,
        bounds: Bounds,
        mut share: MemoryReservation,
    ) -> PartitionRead {
        let loaded: usize = parts.iter().map(Bytes::len).sum();
        // A piece, or a batch that must be sent whole, may overrun the budgets.
        let planned = loaded.min(bounds.max_bytes);
        if planned > RECORDS_PIECE_BYTES
            && !(share.try_grow_to(planned) && found.reservation.try_grow_to(planned))
        {
            let soon = Pending::Until(self.node.host.clock.now() + MEMORY_RETRY);
            return PartitionRead { origin: Origin::Awaited(soon), ..found };
        }
        share.grow_to(loaded);
        let batches = if self.as_stored {
            Selection::of_all(parts)
        } else {
            Selection::for_consumer(parts, bounds)
        };
        // As in Kafka, cold records do not wait for `min_bytes`.
        found.must_answer |= batches.has_records;
        found.hold(batches, loaded);
        PartitionRead { origin: Origin::Tier(share), ..found }
    }
}
