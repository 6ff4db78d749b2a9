//! What all connections of the MQTT gateway share.

use std::net::SocketAddr;
use std::sync::Arc;

use millrace_host::log_limited;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::budget::Budget;
use super::client_ids::ClientIds;
use super::device::Refusal;
use super::reason::Reason;
use super::routes::Routes;
use crate::counters::count;
use crate::logins::Logins;

/// The most characters of a device's own text in a log line.
const LOGGED_CHARACTERS: usize = 100;

/// See the module.
pub struct Gateway {
    pub logins: Arc<Logins>,
    pub routes: Arc<Routes>,
    pub max_packet_bytes: usize,
    pub client_ids: Arc<ClientIds>,
    pub budget: Budget,
    pub lone_writes: Semaphore,
    pub delayed_wills: Semaphore,
}

impl Gateway {
    /// The monotonic time.
    pub fn now(&self) -> Instant {
        self.logins.host.clock.now()
    }

    /// Counts a refusal, and logs one a minute for each reason, however many devices there are.
    pub fn note(&self, Refusal { reason, name }: Refusal, peer: SocketAddr, client_id: &str) {
        // The producer has counted what the cluster refused, and the last two refuse no message.
        if !matches!(
            reason,
            Reason::NotAuthorized | Reason::Rejected | Reason::Silent | Reason::TakenOver
        ) {
            count(&self.logins.counters.failed_records);
        }
        let short = |text: &str| String::from_iter(text.chars().take(LOGGED_CHARACTERS));
        match name {
            Some(name) => log_limited!(warn, reason.code(), %peer, client_id = ?short(client_id),
                mqtt_topic = ?short(&name), "refused an MQTT message: {reason}"),
            None => log_limited!(info, reason.code(), %peer, client_id = ?short(client_id),
                "ended an MQTT connection: {reason}"),
        }
    }
}
