//! One decision about one transactional id. It may take several steps: a transaction becomes
//! complete, and the requests that waited for that are decided, all in one batch.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_model::limits::MAX_TRANSACTION_WAITERS;
use millrace_model::{ErrorCode, Timestamp, dev_assert};

use super::{Change, Record, Response, Settings, State, TopicPartition, Transaction, Work};
use crate::shard::{Effects, Now, ReplyTo};

/// How long a request waits for the end of a transaction before it gets CONCURRENT_TRANSACTIONS.
const MAX_WAIT_MS: i64 = 1_000;

/// The response to a request, or `None` if the request must wait until the transaction is complete.
pub(super) type Verdict = Result<Option<Response>, ErrorCode>;

/// What a shard knows of a transactional id beyond its record. Times are by the steady clock.
#[derive(Debug, Default)]
pub(super) struct SoftState {
    /// While the transaction is being ended: the partitions that have not confirmed the marker.
    pub unconfirmed: BTreeSet<TopicPartition>,
    /// Requests that wait until the transaction is complete, oldest first.
    pub waiters: VecDeque<Waiter>,
    /// When the state changes without a request: by timeout, completion or expiry.
    pub deadline: Option<Timestamp>,
}

/// A request that may have to wait.
#[derive(Debug)]
pub(super) struct Waiter {
    pub reply_to: ReplyTo,
    pub until: Timestamp,
    change: Change,
}

/// A shard while it decides about one transactional id.
pub(super) struct Decision<'a> {
    pub id: &'a Arc<str>,
    /// The id's state after the records of this decision.
    pub current: Option<Arc<Transaction>>,
    pub soft: &'a mut SoftState,
    pub now: Now,
    pub settings: Settings,
    pub effects: Effects<Record, Response, Work>,
}

impl Decision<'_> {
    /// Decides a new request.
    pub fn request(&mut self, reply_to: ReplyTo, change: Change) {
        let until = Timestamp(self.now.steady.get() + MAX_WAIT_MS);
        self.answer_or_keep(Waiter { reply_to, until, change });
    }

    /// Answers a request, or lets it wait (TXN-6).
    pub fn answer_or_keep(&mut self, waiter: Waiter) {
        let verdict = match &waiter.change {
            Change::InitProducerId(request) => request.decide(self),
            Change::AddPartitions(request) => request.decide(self),
            Change::End(request) => request.decide(self),
        };
        let response = match verdict {
            Ok(Some(response)) => response,
            Ok(None) if self.soft.waiters.len() < MAX_TRANSACTION_WAITERS => {
                return self.soft.waiters.push_back(waiter);
            }
            Ok(None) => Response::Refused(ErrorCode::ConcurrentTransactions),
            Err(error) => Response::Refused(error),
        };
        self.effects.replies.push((waiter.reply_to, response));
    }

    /// Makes the answers wait for a commit, which a deposed coordinator never gets (TXN-1). The
    /// record is a tombstone of the empty id, which no producer may have.
    pub fn confirm_leadership(&mut self) {
        // The tombstone goes first, since `write` may replace the last record.
        self.effects.records.insert(0, Record { id: "".into(), transaction: None });
    }

    /// Writes the next state of the transactional id.
    pub fn write(&mut self, next: Transaction) {
        let before = self.current.as_ref().map_or(State::Empty, |current| current.state);
        dev_assert!(before.may_become(next.state), "{before:?} cannot become {:?}", next.state);
        if before == State::Ongoing {
            // If this decision has added partitions, the next record has them too.
            self.effects.records.pop_if(|last| last.transaction.is_some());
        }
        self.current = Some(Arc::new(Transaction { updated: self.now.wall, ..next }));
        let record = Record { id: self.id.clone(), transaction: self.current.clone() };
        self.effects.records.push(record);
        self.send_markers();
    }
}
