//! What the gateways know about their cluster.

use std::fmt::Display;
use std::net::IpAddr;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use millrace_model::{Principal, Secret};

/// What a line of the audit log says about a caller.
#[derive(Clone, Copy, Debug)]
pub enum AuditVerdict {
    /// Brokers accept the caller's credential.
    LoggedIn,
    /// The caller's credential is refused.
    LoginFailed,
    /// The caller lacks a right.
    Denied,
}

/// Turns the question of another gateway into its answer.
pub type Answerer = Box<dyn Fn(&[u8]) -> Vec<u8> + Send + Sync>;

/// The cluster of which the gateways are clients.
pub trait Brokers: Send + Sync {
    /// The brokers to ask first, as `host:port,host:port`; `None` until they serve clients.
    fn bootstrap(&self) -> Option<String>;

    /// Writes a line to the audit log of this process. The fields may hold text of a caller.
    fn audit(&self, verdict: AuditVerdict, fields: &[(&'static str, &dyn Display)]);

    /// Asks the MQTT gateways of the other brokers about a client id. The answer of one that cannot be
    /// reached is empty. A gateway outside a broker knows no others.
    fn ask_gateways(&self, _question: Vec<u8>) -> BoxFuture<'static, Vec<Vec<u8>>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Has `answerer` answer what other gateways ask by [`Brokers::ask_gateways`].
    fn answer_gateways(&self, _answerer: Answerer) {}

    /// Appends a batch to the topic for rejected MQTT messages in the broker's name, and waits until all
    /// in-sync replicas have it. `None` outside a broker.
    fn store_rejected(&self, _batch: Vec<u8>) -> Option<BoxFuture<'static, Result<(), String>>> {
        None
    }

    /// The setting with the MQTT routes: its present value at once, and then its value after each change of settings.
    /// A gateway outside a broker keeps the routes of its start.
    fn mqtt_routes(&self) -> BoxStream<'static, String> {
        Box::pin(futures::stream::empty())
    }

    /// What makes brokers accept the grant of a route for `principal`. `None` if they ask for no permissions.
    fn route_proof(&self, _principal: &Principal) -> Option<Secret<Vec<u8>>> {
        None
    }

    /// Whether `principal` may use `topic` only because all users may.
    fn is_open_topic(&self, _principal: &Principal, _topic: &str) -> bool {
        true
    }

    /// An ACL by host that could give `principal` more rights through a gateway than at `address`,
    /// which is `None` if a proxy hides it.
    fn bypassed_acl(&self, principal: &Principal, address: Option<IpAddr>) -> Option<String>;
}
