//! Why a client was refused, and the trace of that: a line in the log, and a metric.
//!
//! A client that leaves, is idle or only probes the port is not refused, and leaves no trace.

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};

use millrace_host::log_limited;
use millrace_model::limits::{MAX_LOGGED_CLIENT_ID_CHARS, REFUSAL_LINES_PER_REASON};
use millrace_protocol::DecodeError;
use millrace_protocol::api::ApiKey;

use crate::net::connection::frames::FrameError;
use crate::net::connection::{CloseReason, RequestError, RequestName};
use crate::telemetry::metrics::{Metrics, RefusalReason};

/// The remedy for a budget of memory.
const MORE_MEMORY: &str = "find the clients that hold the memory, or give the node more";

/// A refusal of one client.
pub struct ClientRefusal {
    /// The label of the metric.
    pub reason: RefusalReason,
    /// The limit that was passed, and what to do.
    pub why: String,
}

impl ClientRefusal {
    /// A refusal with this explanation.
    pub fn new(reason: RefusalReason, why: impl Display) -> ClientRefusal {
        ClientRefusal { reason, why: why.to_string() }
    }

    /// The refusal of `what`, for which the budget with this name has no room.
    pub fn of_budget(budget: &str, what: impl Display) -> ClientRefusal {
        let why =
            format_args!("the node's budget `{budget}` has no room for {what}; {MORE_MEMORY}");
        ClientRefusal::new(RefusalReason::Memory, why)
    }

    /// The refusal that ended a connection; `None` if it ended otherwise, or a login has reported it.
    pub fn of_close(ended: &CloseReason) -> Option<ClientRefusal> {
        let (reason, remedy) = match ended {
            CloseReason::Request(error) => return ClientRefusal::of_request(error),
            CloseReason::Frames(FrameError::Length { .. }) => (
                RefusalReason::FrameSize,
                "check that this is a Kafka client, or raise socket.request.max.bytes",
            ),
            CloseReason::UnexpectedTls => {
                (RefusalReason::Tls, "check the client's security.protocol and port")
            }
            CloseReason::Throttled => (
                RefusalReason::ConnectionRate,
                "let the client keep its connections, or raise the quota connection_creation_rate",
            ),
            CloseReason::NoMemory => (RefusalReason::Memory, "raise queued.max.request.bytes"),
            CloseReason::Evicted => (RefusalReason::Memory, MORE_MEMORY),
            _ => return None,
        };
        Some(ClientRefusal::new(reason, format_args!("{ended}; {remedy}")))
    }

    fn of_request(error: &RequestError) -> Option<ClientRefusal> {
        let (reason, error, remedy): (_, &dyn Display, _) = match error {
            RequestError::NotServed { key, version } => {
                let versions = ApiKey::try_from(*key).ok().and_then(ApiKey::valid_versions);
                if let Some((oldest, _)) = versions.filter(|(oldest, _)| version < oldest) {
                    let why = format!("the oldest version served is {oldest}; upgrade the client");
                    return Some(ClientRefusal::new(RefusalReason::OldVersion, why));
                }
                (RefusalReason::UnsupportedApi, error, "check the client's port and version")
            }
            RequestError::Decode(
                limit @ (DecodeError::CountAboveLimit { .. } | DecodeError::TooManyElements),
            ) => (RefusalReason::Elements, limit, "let the client send smaller requests"),
            RequestError::Decode(limit @ DecodeError::TextTooLong(_)) => {
                (RefusalReason::TextLength, limit, "shorten that name or value")
            }
            RequestError::Decode(_) | RequestError::Header(_) => {
                (RefusalReason::Malformed, error, "check that this is a Kafka client")
            }
            RequestError::NoRoom => (RefusalReason::Memory, error, MORE_MEMORY),
            RequestError::Malformed(_)
            | RequestError::SessionExpired
            | RequestError::ControllerMoved
            | RequestError::Encode(_) => return None,
        };
        Some(ClientRefusal::new(reason, format_args!("{error}; {remedy}")))
    }

    /// Counts the refusal, and logs it unless a line like it was written within the last minute.
    pub fn report(
        &self,
        metrics: &Metrics,
        listener: &str,
        address: SocketAddr,
        request: &RequestName,
    ) {
        metrics.client_refused(self.reason);
        let reason = self.reason.label();
        let client_id = request.client_id.as_deref();
        let client_id =
            client_id.map(|id| String::from_iter(id.chars().take(MAX_LOGGED_CLIENT_ID_CHARS)));
        let (api, version) = request.api.map(|(key, version)| (key.name(), version)).unzip();
        // Each address as a subject of its own would let a fleet of clients crowd out other warnings.
        let group = last_byte(address.ip()) % REFUSAL_LINES_PER_REASON;
        log_limited!(warn, format_args!("{reason} {group}"), %listener, %address, client_id, api,
            version, reason, "refused a client: {}", self.why);
    }
}

fn last_byte(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(address) => address.octets()[3],
        IpAddr::V6(address) => address.octets()[15],
    }
}
