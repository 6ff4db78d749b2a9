//! What one gateway counts for the node's metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// The numbers of one gateway since its start.
#[derive(Debug, Default)]
pub struct Counters {
    /// Connections that are open now.
    pub connections: AtomicU64,
    /// Connections that were closed at once, because too many were open.
    pub refused_connections: AtomicU64,
    /// Credentials that were refused.
    pub refused_logins: AtomicU64,
    /// Records that the cluster has acknowledged.
    pub written_records: AtomicU64,
    /// Records that were refused or not acknowledged.
    pub failed_records: AtomicU64,
    /// MQTT messages and wills that were given up.
    pub dropped_messages: AtomicU64,
    /// MQTT messages that were stored in the topic for rejected messages.
    pub rejected_messages: AtomicU64,
    /// MQTT subscribers that were disconnected because they fell behind.
    pub slow_subscribers: AtomicU64,
}

/// Adds one to a counter.
pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
