//! Proves that a batch with known sequences is in the log, before it is acknowledged.
//!
//! Kafka compares only the sequences. A producer that begins its sequences again in the same epoch, as
//! franz-go does after a purge, then loses its new records. So here the batches must have the same
//! checksum, or else the same records. Otherwise the answer is OUT_OF_ORDER_SEQUENCE_NUMBER, which
//! such a producer expects.
//!
//! The checksums of a true duplicate differ if the broker has changed the batch (time of append,
//! compression), or if the client encodes it anew. KafkaJS then gives the records new timestamps. So
//! timestamps do not count among the last five batches, for which Kafka answers with success.

use bytes::Bytes;
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_model::{ErrorCode, LeaderEpoch, Offset};
use millrace_partition::RecordsError;
use millrace_protocol::batch::{BatchError, BatchHeader, Record, RecordSet, TimestampType};
use millrace_replication::{ReadFailure, Replica};
use millrace_storage::RememberedBatch;

use crate::api::common::errors::PartitionError;
use crate::node::Node;

/// A batch from a client whose sequences the log knows.
pub struct Resent {
    remembered: RememberedBatch,
    /// A copy of the batch, unless its checksum proves that the log has it.
    unproven: Option<Bytes>,
}

impl Resent {
    /// Looks a batch up before it goes to the replica, which keeps the bytes. `None` for a new batch.
    pub fn find(replica: &Replica, header: &BatchHeader, batch: &[u8]) -> Option<Box<Resent>> {
        let remembered = replica.open_log()?.remembered_batch(header)?;
        let is_proven = remembered.crc == Some(header.crc);
        let unproven = (!is_proven).then(|| Bytes::copy_from_slice(batch));
        Some(Box::new(Resent { remembered, unproven }))
    }

    /// The offset of the batch in the log that has the same sequences.
    pub fn first_offset(&self) -> Offset {
        self.remembered.first
    }

    /// Checks that the log has the records of this batch.
    ///
    /// # Errors
    /// OUT_OF_ORDER_SEQUENCE_NUMBER if it has other records; a retriable code if it cannot be read.
    pub async fn prove(
        &self,
        node: &Node,
        replica: &Replica,
        epoch: LeaderEpoch,
    ) -> Result<(), PartitionError> {
        let Some(sent) = self.unproven.clone() else { return Ok(()) };
        let remembered = self.remembered;
        let stored = read_batch(node, replica, epoch, remembered.first).await?;
        let recompresses = replica.log().settings().compression.is_some();
        let compare = move || is_same(&sent, stored.as_deref(), &remembered, recompresses);
        if node.host.tasks.blocking(compare).await.map_err(|_| ErrorCode::KafkaStorageError)? {
            return Ok(());
        }
        let message = format!(
            "Out of order sequence number: the producer has used these sequence numbers for other \
             records, at offset {}",
            remembered.first
        );
        Err(PartitionError::with(ErrorCode::OutOfOrderSequenceNumber, message))
    }
}

/// The batch that begins at `first`; `None` if retention or compaction has removed it.
async fn read_batch(
    node: &Node,
    replica: &Replica,
    epoch: LeaderEpoch,
    first: Offset,
) -> Result<Option<Bytes>, ErrorCode> {
    let partition = node.broker().partitions.get(replica.id());
    // A producer repeats its batch for these codes.
    let batch = partition.batch_at(replica, epoch, first).await.map_err(|error| match error {
        RecordsError::Damaged(_)
        | RecordsError::Unreadable(_)
        | RecordsError::Refused(ReadFailure::Damaged { .. } | ReadFailure::Storage(_)) => {
            ErrorCode::KafkaStorageError
        }
        _ => ErrorCode::NotLeaderOrFollower,
    })?;
    let begins_there =
        |batch: &Bytes| BatchHeader::parse(batch).is_ok_and(|header| header.base_offset == first);
    Ok(batch.filter(begins_there))
}

/// Whether `sent` is the remembered batch, of which the log still has `stored`. `recompresses` says
/// whether the topic may have changed the batch's checksum by its own compression.
fn is_same(
    sent: &[u8],
    stored: Option<&[u8]>,
    remembered: &RememberedBatch,
    recompresses: bool,
) -> Result<bool, BatchError> {
    let sent_header = BatchHeader::parse(sent)?;
    let sent = RecordSet::of_batch(sent, MAX_DECOMPRESSED_BATCH_BYTES)?;
    if let Some(stored) = stored {
        let header = BatchHeader::parse(stored)?;
        let stored = RecordSet::of_batch(stored, MAX_DECOMPRESSED_BATCH_BYTES)?;
        let has_client_times = header.timestamp_type() == TimestampType::CreateTime;
        let compares_times = has_client_times && !remembered.is_recent;
        if !has_all(&sent, &stored, header.base_offset, compares_times)? {
            return Ok(false);
        }
        if header.record_count == sent_header.record_count {
            // With the time of the append, only the base timestamp is still the client's.
            let begins_alike = header.base_timestamp == sent_header.base_timestamp;
            return Ok(remembered.is_recent || has_client_times || begins_alike);
        }
    }
    // Records are gone. The largest timestamp is the only evidence, unless the checksum disproves it.
    let mut largest = None;
    for record in sent.iter() {
        largest = largest.max(Some(record?.timestamp));
    }
    let is_changed_by_broker = recompresses || largest != Some(sent_header.max_timestamp);
    let is_disproven = remembered.crc.is_some() && !is_changed_by_broker;
    Ok(largest == Some(remembered.timestamp) && !is_disproven)
}

/// Whether `sent` has each record of `stored` at the same place. `stored` begins at offset `base`.
fn has_all(
    sent: &RecordSet<'_>,
    stored: &RecordSet<'_>,
    base: Offset,
    compares_times: bool,
) -> Result<bool, BatchError> {
    let mut sent = sent.iter().map_while(Result::ok);
    for record in stored.iter() {
        let record = record?;
        let is_alike = |other: Record<'_>| {
            (other.key, other.value) == (record.key, record.value)
                && other.headers().eq(record.headers())
                && (!compares_times || other.timestamp == record.timestamp)
        };
        let at_same_place = sent.find(|other| base.plus(other.offset.get()) == record.offset);
        if !at_same_place.is_some_and(is_alike) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use millrace_model::Timestamp;
    use millrace_protocol::batch::{BatchBuilder, stamp};
    use millrace_protocol::compression::Compression;

    use super::*;

    fn batch(time: i64, values: &[&str]) -> Vec<u8> {
        let mut batch = BatchBuilder::compressed(Compression::None);
        for value in values {
            batch.push(Timestamp(time), None, Some(value.as_bytes()), &[]);
        }
        batch.build().unwrap().to_vec()
    }

    fn remembered(crc: Option<u32>) -> RememberedBatch {
        let first = Offset(7);
        let last = Offset(8);
        RememberedBatch { first, last, timestamp: Timestamp(5), crc, is_recent: true }
    }

    #[test]
    fn of_a_compacted_batch_the_remaining_records_and_the_timestamp_count() {
        let mut stored = batch(5, &["a"]);
        stamp(&mut stored, Offset(7), LeaderEpoch(0));
        let check = |sent: Vec<u8>| is_same(&sent, Some(&stored), &remembered(None), false);
        assert!(check(batch(5, &["a", "b"])).unwrap());
        assert!(!check(batch(5, &["c", "b"])).unwrap());
        assert!(!check(batch(6, &["a", "b"])).unwrap());
    }

    #[test]
    fn of_a_deleted_batch_the_timestamp_counts_unless_the_checksum_disproves_it() {
        let check = |time, crc, recompresses| {
            is_same(&batch(time, &["a", "b"]), None, &remembered(crc), recompresses).unwrap()
        };
        assert!(check(5, None, false));
        assert!(!check(6, None, false));
        assert!(!check(5, Some(1), false));
        assert!(check(5, Some(1), true));
    }
}
