//! Counters over all replicas of a broker.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use millrace_host::Mutex;
use millrace_model::BrokerId;

/// Events since the start; Kafka's names are in brackets.
#[derive(Debug, Default)]
pub struct ReplicationMetrics {
    /// ISRs of led partitions that became smaller (IsrShrinksPerSec).
    pub isr_shrinks: AtomicU64,
    /// ISRs of led partitions that grew (IsrExpandsPerSec).
    pub isr_expands: AtomicU64,
    /// ISR changes that the controller refused or did not answer (FailedIsrUpdatesPerSec).
    pub failed_isr_updates: AtomicU64,
    /// How often each follower broker has hung.
    pub follower_hangs: Mutex<BTreeMap<BrokerId, u64>>,
    /// How often an image has changed the role of an awake replica, or the brokers that it knows.
    pub replica_visits: AtomicU64,
    /// Rows that followers have sent, to return to an ISR without waking.
    pub rows_compared: AtomicU64,
    /// How often a dormant replica woke.
    pub wakes: AtomicU64,
    /// Batches for followers.
    pub sent: ReplicatedBytes,
    /// Batches from leaders.
    pub received: ReplicatedBytes,
}

/// Bytes of batches in one direction.
#[derive(Debug, Default)]
pub struct ReplicatedBytes {
    /// The bytes of all batches (ReplicationBytesInPerSec, ReplicationBytesOutPerSec).
    pub all: AtomicU64,
    /// The bytes for replicas that a reassignment adds (KIP-352).
    pub reassignment: AtomicU64,
}

impl ReplicatedBytes {
    pub(crate) fn add(&self, bytes: usize, is_reassignment: bool) {
        self.all.fetch_add(bytes as u64, Relaxed);
        if is_reassignment {
            self.reassignment.fetch_add(bytes as u64, Relaxed);
        }
    }
}
