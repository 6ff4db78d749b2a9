//! A log in memory, committed at once or when a test says so.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use millrace_model::{ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use millrace_protocol::batch::{
    BatchBuilder, BatchHeader, BatchOptions, ControlType, Refusal, stamp,
};
use millrace_replication::AppendFailure;
use millrace_storage::{AppendError, Marker};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::log::{CoordinatorLog, LeadershipLost, LogOffsets, LogReadError};

#[derive(Clone, Copy, PartialEq)]
enum Role {
    NotYet,
    Leading,
    LeadershipLost,
}

struct State {
    batches: Vec<Bytes>,
    log_end: Offset,
    high_watermark: Offset,
    holds: bool,
    cut_off_at: Option<Instant>,
    role: Role,
    failure: Option<AppendFailure>,
    limit: usize,
    failing_reads: usize,
}

pub struct FakeLog {
    state: Mutex<State>,
    changed: Notify,
    reads: AtomicUsize,
}

impl FakeLog {
    pub fn leading() -> Arc<FakeLog> {
        Arc::new(FakeLog {
            state: Mutex::new(State {
                batches: Vec::new(),
                log_end: Offset(0),
                high_watermark: Offset(0),
                holds: false,
                cut_off_at: None,
                role: Role::Leading,
                failure: None,
                limit: 1_000_000,
                failing_reads: 0,
            }),
            changed: Notify::new(),
            reads: AtomicUsize::new(0),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_one();
    }

    /// From now on nothing is committed by itself.
    pub fn hold_commits(&self) {
        self.change(|state| state.holds = true);
    }

    pub fn commit(&self, to: i64) {
        self.change(|state| state.high_watermark = Offset(to));
    }

    /// Cuts the broker off from now on, or ends that, without a notification, as in reality.
    pub fn cut_off(&self, cut_off: bool) {
        self.state().cut_off_at = cut_off.then(Instant::now);
    }

    pub fn lose(&self) {
        self.change(|state| state.role = Role::LeadershipLost);
    }

    pub fn stop_leading(&self) {
        self.change(|state| state.role = Role::NotYet);
    }

    pub fn lead(&self) {
        self.change(|state| state.role = Role::Leading);
    }

    pub fn fail_next(&self, failure: AppendFailure) {
        self.state().failure = Some(failure);
    }

    pub fn limit_batches(&self, bytes: usize) {
        self.state().limit = bytes;
    }

    fn headers(&self) -> Vec<BatchHeader> {
        let state = self.state();
        let headers = state.batches.iter();
        headers.map(|b| BatchHeader::parse(b).unwrap()).collect()
    }

    /// The number of records of each batch.
    pub fn batches(&self) -> Vec<usize> {
        let headers = self.headers().into_iter();
        headers.map(|h| usize::try_from(h.record_count).unwrap()).collect()
    }

    /// The producer of each batch, -1 outside of transactions.
    pub fn producers(&self) -> Vec<i64> {
        let producer = |header: BatchHeader| {
            assert_eq!(header.is_transactional(), header.producer_id.get() >= 0);
            header.producer_id.get()
        };
        self.headers().into_iter().map(producer).collect()
    }

    /// So many of the next reads fail.
    pub fn fail_reads(&self, count: usize) {
        self.state().failing_reads = count;
    }

    pub fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }

    pub fn append_marker(self: &Arc<Self>, producer: i64, committed: bool) {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            transactional: true,
            control: true,
            ..BatchOptions::default()
        });
        let kind = if committed { ControlType::Commit } else { ControlType::Abort };
        batch.push(Timestamp(0), Some(&kind.key()), Some(&[0; 6]), &[]);
        self.append(batch.build().unwrap()).unwrap();
    }
}

impl CoordinatorLog for Arc<FakeLog> {
    fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(0)
    }

    fn end_transaction(&self, marker: Marker) -> Result<Option<Offset>, AppendFailure> {
        self.append_marker(marker.producer.get(), marker.commit);
        Ok(Some(self.state().log_end.plus(-1)))
    }

    async fn wait_until_leading(&self) -> Result<LogOffsets, LeadershipLost> {
        while self.state().role == Role::NotYet {
            self.changed.notified().await;
        }
        self.offsets()
    }

    fn offsets(&self) -> Result<LogOffsets, LeadershipLost> {
        let state = self.state();
        match state.role {
            Role::Leading => Ok(LogOffsets {
                log_start: Offset(0),
                log_end: state.log_end,
                high_watermark: state.high_watermark,
                led_alone_at: Some(state.cut_off_at.unwrap_or_else(Instant::now)),
            }),
            _ => Err(LeadershipLost),
        }
    }

    async fn wait_for_change(&self) {
        self.changed.notified().await;
    }

    async fn wait_for_queue_capacity(&self) {}

    fn has_room(&self) -> bool {
        true
    }

    fn append(&self, mut batch: BytesMut) -> Result<Offset, AppendFailure> {
        let mut state = self.state();
        if let Some(failure) = state.failure.take() {
            return Err(failure);
        }
        if batch.len() > state.limit {
            let message = format!("{} bytes are too many", batch.len());
            let refusal = Refusal::new(ErrorCode::MessageTooLarge, message);
            return Err(AppendError::Refused(refusal).into());
        }
        stamp(&mut batch, state.log_end, LeaderEpoch(0));
        state.log_end = BatchHeader::parse(&batch).unwrap().next_offset();
        state.batches.push(batch.freeze());
        if !state.holds {
            state.high_watermark = state.log_end;
            drop(state);
            self.changed.notify_one();
            return Ok(self.state().log_end);
        }
        Ok(state.log_end)
    }

    fn max_batch_bytes(&self) -> usize {
        self.state().limit
    }

    async fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<Bytes>, LogReadError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state();
        if state.failing_reads > 0 {
            state.failing_reads -= 1;
            return Err(LogReadError::Unreadable("the disk is away".to_owned()));
        }
        let mut left = max_bytes;
        let mut parts = Vec::new();
        for batch in &state.batches {
            let header = BatchHeader::parse(batch).unwrap();
            if header.next_offset() <= from {
                continue;
            }
            if batch.len() > left && !parts.is_empty() {
                break;
            }
            left = left.saturating_sub(batch.len());
            parts.push(batch.clone());
        }
        Ok(parts)
    }
}
