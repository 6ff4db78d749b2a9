//! The client behind a request: its principal, and how it reached this node.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use millrace_config::SecurityProtocol;
use millrace_host::ConnectionHandle;
use millrace_metadata::Image;
use millrace_model::limits::MAX_PUSHED_TEXT_CHARS;
use millrace_model::{Principal, Secret, Uuid};
use millrace_protocol::api::ApiKey;
use millrace_protocol::{TaggedFields, route_proof};
use millrace_quorum::Forwarded;
use tokio::time::Instant;

use crate::access::audit::Requester;
use crate::access::authorize::Permits;
use crate::telemetry::client_metrics::{Client, Software};
use crate::telemetry::metrics::UserTraffic;

/// The client of a request. It dereferences to its [`Session`].
#[derive(Clone, Debug)]
pub struct Caller {
    /// The client id of the request header.
    pub client_id: Option<Arc<str>>,
    /// What all requests of the connection share.
    pub session: Arc<Session>,
}

/// An authenticated connection, or one forwarded request. Re-authentication changes nothing here.
#[derive(Debug)]
pub struct Session {
    /// The client's identity, for instance `User:alice`.
    pub principal: Principal,
    /// Where the client's connection comes from.
    pub address: SocketAddr,
    /// The name of the listener that the client reached.
    pub listener: Arc<str>,
    /// Whether the client's listener serves controllers or brokers.
    pub listener_kind: ListenerKind,
    /// How the connection is secured.
    pub protocol: SecurityProtocol,
    /// Whether another node received the request and forwarded it here, to the active controller.
    pub forwarded: bool,
    /// Whether the connection can take records straight from a file.
    pub has_plain_socket: bool,
    /// The handle by which a request mutes or closes the connection.
    pub connection: ConnectionHandle,
    /// The verdicts that the authorizer keeps for the connection.
    pub permits: Permits,
    /// The client's library, once an ApiVersions request has named it.
    pub software: OnceLock<Software>,
    /// The counters of the user, once the connection has written or read records.
    pub traffic: OnceLock<Arc<UserTraffic>>,
    /// Whether the client is the MQTT gateway of a broker, and keeps its device to the routes (MQTT-12).
    pub has_route_grant: AtomicBool,
}

/// What a listener is for; it decides which APIs are served there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ListenerKind {
    /// Clients and brokers.
    Broker,
    /// Named in `controller.listener.names`: quorum traffic, and tools with
    /// `--bootstrap-controller`.
    Controller,
}

impl Session {
    /// A session that belongs to no connection yet.
    pub fn new(
        principal: Principal,
        address: SocketAddr,
        listener: Arc<str>,
        listener_kind: ListenerKind,
        protocol: SecurityProtocol,
    ) -> Session {
        Session {
            principal,
            address,
            listener,
            listener_kind,
            protocol,
            forwarded: false,
            has_plain_socket: false,
            connection: ConnectionHandle::default(),
            permits: Permits::default(),
            software: OnceLock::new(),
            traffic: OnceLock::new(),
            has_route_grant: AtomicBool::new(false),
        }
    }

    /// Keeps the first library that the client names. Old versions of ApiVersions name none.
    pub fn set_software(&self, name: &str, version: &str) {
        let cut = |text: &str| text.chars().take(MAX_PUSHED_TEXT_CHARS).collect();
        if !name.is_empty() {
            self.software.get_or_init(|| Software { name: cut(name), version: cut(version) });
        }
    }

    /// Gives the session the grant of the MQTT routes, if the tagged fields of a request have the proof for its user.
    /// Returns false if they have a proof that this node cannot confirm.
    pub fn accept_route_proof(&self, image: &Image, fields: &TaggedFields) -> bool {
        let Some(shown) = route_proof::find(fields) else { return true };
        let is_valid = image.cluster_secret().is_some_and(|secret| {
            millrace_security::route_proof(secret.expose(), &self.principal)
                == Secret::from(shown.to_vec())
        });
        self.has_route_grant.store(is_valid, Ordering::Relaxed);
        is_valid
    }

    /// Lets the connection begin no request before `until`; those that have begun go on.
    pub fn mute_until(&self, until: Instant) {
        self.connection.mute_until(until);
    }

    /// The client as the authorizer and the audit log see it, without a request.
    pub fn requester(&self) -> Requester {
        Requester {
            principal: self.principal.clone(),
            address: self.address,
            listener: self.listener.clone(),
            protocol: self.protocol.name(),
            client_id: None,
            api: None,
            has_route_grant: self.has_route_grant.load(Ordering::Relaxed),
        }
    }

    /// Whether the client may ask for delegation tokens (`KafkaApis.allowTokenRequests`).
    pub fn may_use_tokens(&self) -> bool {
        match self.protocol {
            SecurityProtocol::Plaintext => false,
            SecurityProtocol::Ssl => !self.principal.is_anonymous(),
            _ => !self.principal.is_by_token(),
        }
    }
}

impl Caller {
    /// The client as subscriptions to client metrics see it.
    pub fn client(&self, instance: Uuid) -> Client {
        Client {
            instance,
            id: self.client_id.clone().unwrap_or_default(),
            principal: self.principal.clone(),
            software: self.software.get().cloned(),
            address: self.address,
        }
    }

    /// A request of this client, for the active controller to answer within `limit`.
    pub fn forwarded_request(
        &self,
        key: ApiKey,
        version: i16,
        body: Bytes,
        limit: Duration,
    ) -> Forwarded {
        Forwarded {
            api_key: key.code(),
            api_version: version,
            principal: self.principal.to_string(),
            by_token: self.principal.is_by_token(),
            listener: self.listener.to_string(),
            security_protocol: self.protocol.id(),
            client_id: self.client_id.as_deref().unwrap_or_default().to_owned(),
            client_address: self.address.to_string(),
            body,
            deadline_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// The client of a request that a node has forwarded; `None` if the request names no valid one.
    pub fn of_forwarded(request: &Forwarded) -> Option<Caller> {
        let unknown = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let session = Session::new(
            Principal::parse(&request.principal)?.with_token(request.by_token),
            request.client_address.parse().unwrap_or(unknown),
            request.listener.as_str().into(),
            ListenerKind::Controller,
            SecurityProtocol::from_id(request.security_protocol)?,
        );
        let session = Arc::new(Session { forwarded: true, ..session });
        Some(Caller { client_id: Some(request.client_id.as_str().into()), session })
    }
}

impl Deref for Caller {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_request_keeps_its_caller() {
        let principal = Principal::user("alice").with_token(true);
        let address = "[::1]:7".parse().unwrap();
        let protocol = SecurityProtocol::SaslSsl;
        let session =
            Session::new(principal, address, "OUT".into(), ListenerKind::Broker, protocol);
        let caller = Caller { client_id: None, session: Arc::new(session) };
        let sent = caller.forwarded_request(ApiKey::CreateTopics, 7, Bytes::new(), Duration::ZERO);
        let seen = Caller::of_forwarded(&sent).unwrap();
        assert_eq!(seen.principal.as_str(), "User:alice");
        assert_eq!((seen.address, &*seen.listener, seen.protocol), (address, "OUT", protocol));
        assert!(seen.forwarded && !seen.may_use_tokens());
        assert!(Caller::of_forwarded(&Forwarded { principal: "alice".into(), ..sent }).is_none());
    }
}
