//! What clients were answered, judged by the same checks as in the chaos tests.

pub mod queues;
pub mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use millrace_client::ClientError;
use millrace_host::Mutex;
use millrace_model::ErrorCode;
use millrace_protocol::messages::streams_group_describe_response::DescribedGroup;
use millrace_testkit::history::{History, Mark, Placed};

use crate::churn::Ledger;
use crate::trace;
use crate::workload::erasure;

/// How a topic is written to, and so what is promised of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// acks=all with idempotence: nothing is lost, twice, or out of order.
    Exact,
    /// acks=all without: nothing is lost.
    Kept,
    /// acks=1 and acks=0: what is read stays.
    Hoped,
}

/// What clients saw of one topic.
#[derive(Default)]
pub struct TopicBook {
    /// Everything that was ever handed to a producer.
    pub sent: Vec<(i32, Mark)>,
    /// Acknowledged records.
    pub acked: Vec<Placed>,
    /// What each reader saw, in its order.
    pub seen: Vec<Vec<Placed>>,
    /// The high watermarks each reader was told of, in its order.
    pub watermarks: Vec<Vec<(i32, i64)>>,
    /// The whole log in the end.
    pub log: BTreeMap<i32, Vec<(i64, Mark)>>,
}

/// What members of one group saw, and an observer of its offsets.
#[derive(Default)]
pub struct GroupBook {
    /// The committed offset of each partition, as of each request for them.
    pub committed: Vec<BTreeMap<i32, i64>>,
    /// The members that owned a partition, by epoch or generation and partition.
    pub owners: BTreeMap<(i32, i32), BTreeSet<String>>,
    /// The offsets that members have read, by partition.
    pub consumed: BTreeMap<i32, BTreeSet<i64>>,
}

/// Everything.
#[derive(Default)]
pub struct Book {
    /// By name.
    pub topics: BTreeMap<String, TopicBook>,
    /// The book of each group, by name.
    pub groups: BTreeMap<String, GroupBook>,
    /// Each description of the streams group that its observer got.
    pub streams: Vec<DescribedGroup>,
    /// The book of the transactional clients.
    pub transactions: transactions::TransactionBook,
    /// The book of the share groups.
    pub queues: queues::QueueBook,
    /// How often each error was met.
    pub errors: BTreeMap<String, u64>,
    /// What no client should ever see.
    pub findings: Vec<String>,
    /// Partitions that were read to their end: topic, partition.
    pub finished: BTreeSet<(String, i32)>,
    /// Producers so far; each gets a number.
    pub producers: u32,
    /// Members of groups so far; each gets a number.
    pub members: u32,
    /// Records that were acknowledged.
    pub acked: u64,
    /// Requests without an answer so far: batches of producers, and moves of replicas.
    pub under_way: usize,
    /// Whether disks are lost in this run.
    pub loses_disks: bool,
    /// Whether disks change what they hold: segments are closed soon then, since only closed ones
    /// are gone through all the time.
    pub bits_flip: bool,
    /// Whether some producers pipeline.
    pub pipelines: bool,
    /// Whether replicas move.
    pub moves: bool,
    /// Whether producers leave each partition idle for seconds.
    pub has_idle_partitions: bool,
    /// The longest request timeout of new producers, if a run limits it.
    pub longest_request: Option<Duration>,
    /// The number of successful requests of the administrator.
    pub administered: u64,
    /// What the clients of churn know.
    pub ledger: Arc<Mutex<Ledger>>,
    /// What the clients of erasure know.
    pub erasure: Arc<Mutex<erasure::Ledger>>,
    /// Whether clients of churn are at work.
    pub churns: bool,
}

/// The book of one run; clones are the same one.
#[derive(Clone, Default)]
pub struct SharedBook(Arc<Mutex<Book>>);

impl SharedBook {
    /// Locks the book; never hold it across an await.
    pub fn open(&self) -> MutexGuard<'_, Book> {
        self.0.lock()
    }

    /// A client met this error while doing something.
    pub fn met(&self, doing: &str, error: &ClientError) {
        let word = match error {
            ClientError::Network { error, .. } => format!("{doing}: {}", error.kind()),
            ClientError::Timeout { .. } => format!("{doing}: no answer in time"),
            other => format!("{doing}: {other}"),
        };
        trace::record(format_args!("met {word}"));
        let mut book = self.open();
        if !is_to_be_expected(error) {
            book.findings.push(word.clone());
        }
        *book.errors.entry(word).or_default() += 1;
    }
}

/// Errors that faults explain. Any other error is a finding.
fn is_to_be_expected(error: &ClientError) -> bool {
    match error {
        ClientError::Broker { code, .. } => {
            error.is_retriable()
                || matches!(
                    code,
                    ErrorCode::TopicAlreadyExists
                        | ErrorCode::InvalidReplicationFactor
                        | ErrorCode::ElectionNotNeeded
                        | ErrorCode::InvalidPartitions
                        | ErrorCode::EligibleLeadersNotAvailable
                        // A move that is over, or that cannot be called off without losing records.
                        | ErrorCode::NoReassignmentInProgress
                        | ErrorCode::InvalidReplicaAssignment
                        // A member that was silent for too long.
                        | ErrorCode::UnknownMemberId
                        | ErrorCode::FencedMemberEpoch
                        | ErrorCode::StaleMemberEpoch
                        | ErrorCode::IllegalGeneration
                        | ErrorCode::RebalanceInProgress
                )
        }
        ClientError::Network { .. } | ClientError::Timeout { .. } => true,
        _ => false,
    }
}

impl TopicBook {
    /// The topic's history, for the checks.
    pub fn history(&self, promise: Promise) -> History {
        let acked = match promise {
            Promise::Exact | Promise::Kept => self.acked.clone(),
            Promise::Hoped => Vec::new(),
        };
        History {
            acked,
            unknown: self.sent.clone(),
            seen: self.seen.clone(),
            watermarks: Vec::new(),
            leaders: Vec::new(),
            log: self.log.clone(),
            idempotent: promise == Promise::Exact,
        }
    }
}
