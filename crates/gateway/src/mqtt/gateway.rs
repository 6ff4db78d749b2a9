//! What all connections of the MQTT gateway share.

use std::fmt::{self, Display};
use std::net::SocketAddr;
use std::sync::Arc;

use millrace_edge::PortTls;
use millrace_host::{Mutex, log_limited};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::absences::Absences;
use super::budget::Budget;
use super::certificates::Certificates;
use super::client_ids::ClientIds;
use super::copies::Copies;
use super::device::{Refusal, Subject};
use super::hub::Hub;
use super::job::Job;
use super::limits::{LOGGED_CHARACTERS, RECORD_HEADER_BYTES};
use super::reason::Reason;
use super::rejected::Pace;
use super::rights::Rights;
use super::routes::Routes;
use super::routing::Routing;
use super::websocket::Origins;
use crate::counters::count;
use crate::logins::{Caller, Logins};

/// See the module.
pub struct Gateway {
    pub logins: Arc<Logins>,
    pub tls: Option<PortTls>,
    pub certificates: Certificates,
    pub origins: Origins,
    pub hub: Hub,
    pub absences: Absences,
    pub rights: Rights,
    pub copies: Copies,
    pub rejection_pace: Pace,
    /// Only `routing::install` replaces it.
    pub routing: Mutex<Arc<Routing>>,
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

    /// The routes that are in force now, with their audiences.
    pub fn routing(&self) -> Arc<Routing> {
        self.routing.lock().clone()
    }

    /// The routes that are in force now.
    pub fn routes(&self) -> Arc<Routes> {
        self.routing.lock().routes.clone()
    }

    /// The largest record that subscribers get. Each message that a device may publish is below it.
    pub fn max_record_bytes(&self) -> usize {
        (self.max_packet_bytes + RECORD_HEADER_BYTES).max(self.logins.room.readers.limit() / 15)
    }

    /// Runs `work` beside its caller, which may be busy with a slow device.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Job<T> {
        Job(self.logins.host.tasks.spawn(work))
    }

    /// Writes a refusal for the lack of a right to the audit log, with the device's address.
    pub fn audit(&self, refusal: &Refusal, caller: &Caller) {
        let (packet, name) = match &refusal.subject {
            Subject::Message(name) | Subject::Will(name) => ("PUBLISH", name),
            Subject::Filter(filter) => ("SUBSCRIBE", filter),
            Subject::Connection => return,
        };
        if refusal.reason == Reason::NotAuthorized {
            self.logins.audit_denial(caller, &format_args!("{packet} {}", short(name)));
        }
    }

    /// Counts a refusal, and logs one a minute for each reason, however many devices there are.
    pub fn note(&self, Refusal { reason, subject }: Refusal, peer: SocketAddr, client_id: &str) {
        let counters = &self.logins.counters;
        match reason {
            Reason::TooSlow => count(&counters.slow_subscribers),
            // The producer has counted what the cluster refused.
            Reason::NotAuthorized | Reason::Rejected => {}
            // These refuse no record.
            Reason::Silent
            | Reason::Outdated
            | Reason::RoutesChanged
            | Reason::AboveDeviceLimit
            | Reason::TakenOver
            | Reason::TooManyFilters
            | Reason::SharedSubscription => {}
            _ => count(&counters.failed_records),
        }
        if matches!(subject, Subject::Message(_) | Subject::Will(_)) {
            count(&counters.dropped_messages);
        }
        let why = self.explain(reason, &subject);
        match &subject {
            Subject::Message(name) => log_limited!(warn, reason as u8, %peer,
                client_id = ?short(client_id), mqtt_topic = ?short(name),
                "refused an MQTT message: {why}"),
            Subject::Will(name) => log_limited!(warn, reason as u8, %peer,
                client_id = ?short(client_id), mqtt_topic = ?short(name),
                "dropped an MQTT will: {why}"),
            Subject::Filter(filter) => log_limited!(warn, reason as u8, %peer,
                client_id = ?short(client_id), filter = ?short(filter),
                "refused an MQTT subscription: {why}"),
            Subject::Connection => log_limited!(info, reason as u8, %peer,
                client_id = ?short(client_id), "ended an MQTT connection: {why}"),
        }
    }

    /// The usual advice for a missing permission leads to an ACL, which would let a device act as all others.
    fn explain(&self, reason: Reason, subject: &Subject) -> impl Display {
        let has_placeholders = |name: &str| {
            let routes = self.routes();
            routes.topics_under(name).iter().any(|topic| routes.has_placeholders(topic))
        };
        fmt::from_fn(move |text| {
            match subject {
            Subject::Message(name) | Subject::Will(name) | Subject::Filter(name)
                if reason == Reason::NotAuthorized && has_placeholders(name) =>
            {
                text.write_str(
                    "a route with %u or %c keeps a device to the MQTT topics with its own name, unless \
                     it is locked out; do not give a device an ACL, which would open all subtrees to it",
                )
            }
            _ => write!(text, "{reason}"),
        }
        })
    }
}

/// As much of a device's text as a log line takes.
pub fn short(text: &str) -> String {
    text.chars().take(LOGGED_CHARACTERS).collect()
}
