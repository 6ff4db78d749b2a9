//! The audit log: one line of JSON for each denial, failed login and administrative change.
//!
//! It is on if the node has an authorizer or `millrace.audit.file`. A caller only formats its line;
//! a thread of its own writes it. Lines above the limits of rate and memory are counted, and their
//! number follows in one line within a second. Changes have no limit of rate.

mod sink;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_host::{Host, Mutex};
use millrace_model::limits::{MAX_AUDIT_LINES_PER_SECOND, MAX_AUDIT_TEXT_BYTES};
use millrace_model::{CLUSTER_RESOURCE, Operation, Principal, ResourceKind};
use millrace_protocol::api::ApiKey;
use serde_json::Value;
use tokio::time::Instant;

use millrace_config::{ConfigError, Settings, broker};
use sink::Sink;

const WINDOW: Duration = Duration::from_secs(1);

/// The client or node that asks for a right.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The requester's identity.
    pub principal: Principal,
    /// Where the requester's connection comes from.
    pub address: SocketAddr,
    /// The name of the listener that the requester reached.
    pub listener: Arc<str>,
    /// The security protocol of the requester's listener, for instance `SASL_SSL`.
    pub protocol: &'static str,
    /// The client id of the request header.
    pub client_id: Option<Arc<str>>,
    /// The API and version of the request; `None` for a connection between nodes.
    pub api: Option<(ApiKey, i16)>,
    /// Whether an MQTT gateway has proved that its routes grant the use of topics.
    pub has_route_grant: bool,
}

/// An operation on a resource (Kafka class `Action`).
#[derive(Clone, Copy, Debug)]
pub struct Action<'a> {
    /// What is to be done with the resource.
    pub operation: Operation,
    /// The type of the resource.
    pub kind: ResourceKind,
    /// The name of the resource.
    pub name: &'a str,
}

impl Action<'_> {
    /// An operation on the cluster.
    pub fn on_cluster(operation: Operation) -> Action<'static> {
        Action { operation, kind: ResourceKind::Cluster, name: CLUSTER_RESOURCE }
    }
}

/// What a gateway in this process has seen of a caller.
#[derive(Clone, Copy, Debug)]
pub enum GatewayVerdict {
    /// Brokers accept the caller's credential.
    LoggedIn,
    /// The caller's credential is refused.
    LoginFailed,
    /// The caller lacks a right.
    Denied,
}

/// The audit log of one node.
pub struct Audit {
    host: Host,
    /// Where the lines go; `None` if the log is off.
    sink: Option<Sink>,
    /// One of this many permissions is written; none if it is 0.
    sample: u64,
    permissions: AtomicU64,
    /// The limit of rate for each kind of [`Event`].
    windows: [Mutex<Window>; 5],
}

#[derive(Clone, Copy, PartialEq)]
enum Event {
    Denied,
    Allowed,
    LoggedIn,
    LoginFailed,
    Changed,
}

/// The lines of one kind of event in the current second.
#[derive(Default)]
struct Window {
    ends_at: Option<Instant>,
    written: u32,
    /// Lines that were left out and whose number is not written yet.
    omitted: u64,
}

type Field<'a> = (&'static str, &'a dyn Display);

impl Audit {
    /// Starts the log's writer, if the log is on.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub async fn start(settings: &Settings, host: &Host) -> Result<Arc<Audit>, ConfigError> {
        let is_set = |name| !settings.text(name).is_empty();
        let is_on = is_set(broker::AUTHORIZER_CLASS_NAME) || is_set(sink::FILE);
        Ok(Arc::new(Audit {
            host: host.clone(),
            sink: if is_on { Some(Sink::start(settings, host).await?) } else { None },
            sample: settings.get(broker::MILLRACE_AUDIT_ALLOWED_SAMPLE),
            permissions: AtomicU64::new(0),
            windows: std::array::from_fn(|_| Mutex::new(Window::default())),
        }))
    }

    /// Whether permissions are written too.
    pub fn samples_permissions(&self) -> bool {
        self.sample > 0
    }

    /// Writes that `rule` refused an action.
    pub fn denied(self: &Arc<Self>, by: &Requester, action: Action<'_>, rule: &dyn Display) {
        self.write_action(Event::Denied, by, action, &[("rule", rule)]);
    }

    /// Writes that `rule` permitted an action, if this permission is in the sample.
    pub fn allowed(self: &Arc<Self>, by: &Requester, action: Action<'_>, rule: &dyn Display) {
        if self.samples_permissions()
            && self.permissions.fetch_add(1, Ordering::Relaxed).is_multiple_of(self.sample)
        {
            self.write_action(Event::Allowed, by, action, &[("rule", rule)]);
        }
    }

    /// Writes that an action which `rule` permitted has changed the cluster. `change` must hold no
    /// secret.
    pub fn changed(
        self: &Arc<Self>,
        by: &Requester,
        action: Action<'_>,
        rule: &dyn Display,
        change: &dyn Display,
    ) {
        self.write_action(Event::Changed, by, action, &[("rule", rule), ("change", change)]);
    }

    /// Writes that a login failed. `mechanism` is that of SASL, or `TLS`; `user` is the name that
    /// was claimed.
    pub fn login_failed(
        self: &Arc<Self>,
        listener: &str,
        address: SocketAddr,
        mechanism: &str,
        user: Option<&str>,
        reason: &dyn Display,
    ) {
        let fields: [Field<'_>; 5] = [
            ("user", &user.unwrap_or_default()),
            ("address", &address.ip().to_canonical()),
            ("listener", &listener),
            ("mechanism", &mechanism),
            ("reason", reason),
        ];
        self.write(Event::LoginFailed, &[&fields]);
    }

    /// Writes a line for a gateway in this process, which alone knows the address of its caller.
    pub fn at_gateway(self: &Arc<Self>, verdict: GatewayVerdict, fields: &[Field<'_>]) {
        let event = match verdict {
            GatewayVerdict::LoggedIn => Event::LoggedIn,
            GatewayVerdict::LoginFailed => Event::LoginFailed,
            GatewayVerdict::Denied => Event::Denied,
        };
        self.write(event, &[fields]);
    }

    fn write_action(
        self: &Arc<Self>,
        event: Event,
        by: &Requester,
        action: Action<'_>,
        more: &[Field<'_>],
    ) {
        let fields: [Field<'_>; 8] = [
            ("principal", &by.principal),
            ("address", &by.address.ip().to_canonical()),
            ("listener", &by.listener),
            ("client_id", &by.client_id.as_deref().unwrap_or_default()),
            ("api", &by.api.map_or("node connection", |(key, _)| key.name())),
            ("operation", &action.operation),
            ("resource_type", &action.kind),
            ("resource", &action.name),
        ];
        self.write(event, &[&fields, more]);
    }

    fn write(self: &Arc<Self>, event: Event, fields: &[&[Field<'_>]]) {
        let Some(sink) = &self.sink else { return };
        let window = &self.windows[event as usize];
        let is_admitted = event == Event::Changed || window.lock().admit(self.host.clock.now());
        if !is_admitted || !sink.submit(self.line(event, 1, &fields.concat())) {
            self.omit(event, 1);
        }
    }

    /// Counts lines that are left out. The first one starts the timer that writes their number.
    fn omit(self: &Arc<Self>, event: Event, lines: u64) {
        let mut window = self.windows[event as usize].lock();
        window.omitted += lines;
        if window.omitted > lines {
            return;
        }
        let audit = self.clone();
        self.host.tasks.spawn(async move {
            tokio::time::sleep(WINDOW).await;
            let omitted = std::mem::take(&mut audit.windows[event as usize].lock().omitted);
            let line = audit.line(event, omitted, &[("omitted", &"too many lines")]);
            if audit.sink.as_ref().is_some_and(|sink| !sink.submit(line)) {
                audit.omit(event, omitted);
            }
        });
    }

    fn line(&self, event: Event, lines: u64, fields: &[Field<'_>]) -> String {
        let (verdict, count) = match event {
            Event::Denied => ("denied", lines),
            Event::Allowed => ("allowed", lines.saturating_mul(self.sample)),
            Event::LoggedIn => ("logged in", lines),
            Event::LoginFailed => ("login failed", lines),
            Event::Changed => ("changed", lines),
        };
        let now = self.host.clock.wall();
        let time = now.to_utc().replace('Z', &format!(".{:03}Z", now.get().rem_euclid(1_000)));
        let mut line = format!(r#"{{"time":"{time}","verdict":"{verdict}","count":{count}"#);
        line.extend(fields.iter().map(|(name, text)| format!(r#","{name}":{}"#, quoted(text))));
        line + "}"
    }
}

impl Window {
    fn admit(&mut self, now: Instant) -> bool {
        if self.ends_at.is_none_or(|end| now >= end) {
            self.ends_at = Some(now + WINDOW);
            self.written = 0;
        }
        self.written = self.written.saturating_add(1);
        self.written <= MAX_AUDIT_LINES_PER_SECOND
    }
}

/// A text as a JSON string of limited length. Clients choose names, and must not forge a line.
fn quoted(text: &dyn Display) -> Value {
    let mut text = text.to_string();
    if text.len() > MAX_AUDIT_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_AUDIT_TEXT_BYTES));
        text.push_str("...");
    }
    Value::String(text)
}
