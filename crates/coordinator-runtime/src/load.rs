//! Loads a shard: replays the records of the log in order, piece by piece.

mod newest;

use std::error::Error;
use std::fmt::Display;
use std::time::Duration;

use millrace_coordinator::{RecordOrigin, Shard, TransactionMarker};
use millrace_host::{log_grouped, log_limited};
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_model::{Offset, ProducerId};
use millrace_protocol::batch::{BatchError, ControlType, RawBatch, batches};

use crate::driver::Driver;
use crate::kind::CoordinatorKind;
use crate::log::{CoordinatorLog, LeadershipLost, LogReadError};
use newest::{NewestRecord, NewestRecords};

/// Bytes that are replayed before other tasks of the thread run.
const MAX_BYTES_BEFORE_YIELD: usize = 256 * 1024;

/// The pause before a read that has failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Progress of loading.
#[derive(Default)]
struct LoadProgress {
    records: u64,
    bytes: usize,
    bytes_since_yield: usize,
    /// See [`CoordinatorKind::replaces_earlier`].
    held_back: NewestRecords,
}

impl LoadProgress {
    /// Notes that the load has worked on these bytes, and lets other tasks run if it is their turn.
    async fn worked_on(&mut self, bytes: usize) {
        self.bytes_since_yield += bytes;
        if self.bytes_since_yield >= MAX_BYTES_BEFORE_YIELD {
            self.bytes_since_yield = 0;
            tokio::task::yield_now().await;
        }
    }
}

/// Why a record cannot be replayed.
type ReplayError = Box<dyn Error + Send + Sync>;

impl<K: CoordinatorKind, L: CoordinatorLog> Driver<K, L> {
    /// Waits until this broker leads the partition, and replays the log up to its end at that time.
    /// No other broker appends after that.
    pub(super) async fn load(&mut self) -> Result<(), LeadershipLost> {
        let mut offsets = self.log.wait_until_leading().await?;
        let began = self.clock.now();
        let mut progress = LoadProgress::default();
        let mut at = offsets.log_start;
        while at < offsets.log_end {
            let chunks = match self.log.read(at, self.options.load_bytes).await {
                Ok(chunks) => chunks,
                Err(LogReadError::OffsetsChanged) => {
                    // Compaction or retention removed records, which are not needed.
                    tokio::task::yield_now().await;
                    offsets = self.log.offsets()?;
                    at = at.max(offsets.log_start);
                    continue;
                }
                Err(LogReadError::LeadershipLost) => return Err(LeadershipLost),
                Err(LogReadError::Unreadable(why)) => {
                    let partition = format!("{}-{}", K::TOPIC, self.partition);
                    log_limited!(
                        error,
                        partition,
                        partition,
                        why,
                        "cannot read a coordinator's partition; its clients have no coordinator \
                         until that works or another broker leads it"
                    );
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            if chunks.is_empty() {
                break;
            }
            for chunk in chunks {
                for batch in batches(&chunk) {
                    let next = self.replay(batch, &mut progress).await;
                    at = at.max(next.map_err(|why| self.load_failed(&why))?);
                }
            }
        }
        self.replay_held_back(&mut progress).await.map_err(|why| self.load_failed(&why))?;
        self.log_end = offsets.log_end;
        let took = self.clock.now() - began;
        self.times.loads.observe(took);
        log_grouped!(
            info,
            format_args!("{}-{}", K::TOPIC, self.partition),
            "loaded a coordinator's partition",
            records = progress.records,
            bytes = progress.bytes,
            milliseconds = took.as_millis() as u64
        );
        Ok(())
    }

    /// Replays a batch; returns the offset after it.
    async fn replay(
        &mut self,
        batch: Result<RawBatch<'_>, BatchError>,
        progress: &mut LoadProgress,
    ) -> Result<Offset, ReplayError> {
        let batch = batch?;
        let header = batch.header()?;
        progress.bytes += header.size;
        let producer = header.is_transactional().then_some(header.producer_id);
        let records = batch.records(MAX_DECOMPRESSED_BATCH_BYTES)?;
        for record in records.iter() {
            let record = record?;
            let Some(key) = record.key else {
                if K::ADOPTS_TOPIC {
                    continue;
                }
                return Err(format!("the record at offset {} has no key", record.offset).into());
            };
            progress.records += u64::from(!header.is_control());
            let may_wait = producer.is_none() && !header.is_control() && K::replaces_earlier(key);
            let value_to_hold = record.value.filter(|_| may_wait);
            // Any other record may depend on the ones before it. For example, a tombstone removes an offset.
            if progress.held_back.is_full()
                || (value_to_hold.is_none() && !progress.held_back.is_empty())
            {
                self.replay_held_back(progress).await?;
            }
            if let Some(value) = value_to_hold {
                progress.held_back.put(record.offset, key, value);
            } else if header.is_control() {
                self.replay_control(key, header.producer_id);
            } else {
                let origin = RecordOrigin { offset: record.offset, producer };
                self.replay_record(key, record.value, origin)?;
            }
        }
        progress.worked_on(header.size).await;
        Ok(header.next_offset())
    }

    async fn replay_held_back(&mut self, progress: &mut LoadProgress) -> Result<(), ReplayError> {
        for NewestRecord { offset, key, value } in progress.held_back.take() {
            self.replay_record(&key, Some(&value), RecordOrigin { offset, producer: None })?;
            progress.worked_on(key.len() + value.len()).await;
        }
        Ok(())
    }

    fn replay_record(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        origin: RecordOrigin,
    ) -> Result<(), ReplayError> {
        let decoded = self.kind.decode(key, value);
        let decoded =
            decoded.map_err(|why| format!("the record at offset {}: {why}", origin.offset))?;
        if let Some(decoded) = decoded {
            self.shard.replay(decoded, origin);
            self.ledger.note(key, value, origin.producer);
        }
        Ok(())
    }

    fn replay_control(&mut self, key: &[u8], producer: ProducerId) {
        let committed = match ControlType::of_key(key) {
            Some(ControlType::Commit) => true,
            Some(ControlType::Abort) => false,
            // Other control records do not concern the shard.
            _ => return,
        };
        self.shard.replay_marker(TransactionMarker { producer, committed });
        self.ledger.note_marker(TransactionMarker { producer, committed });
    }

    fn load_failed(&self, why: &dyn Display) -> LeadershipLost {
        tracing::error!(topic = K::TOPIC, partition = self.partition, %why,
            "cannot load a coordinator's partition; its clients have no coordinator until you move \
             its leadership to another broker");
        LeadershipLost
    }
}
