//! Accepts the connections of each listener, and logs clients and nodes in. This file counts the
//! connections against `max.connections` and `max.connections.per.ip`.
//!
//! - `admission`: takes a new connection through TLS and its login, and reads the four bytes that
//!   tell a node from a client;
//! - `login`: the logins of clients and nodes, and this node's login at others;
//! - `nodes`: serves the connections of other nodes, if they have the right;
//! - `closing`: reports a refused client, and closes without losing its last responses.

mod admission;
mod closing;
pub(crate) mod login;
mod nodes;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use millrace_config::{Limits, broker};
use millrace_host::{BoxListener, BoxStream, ConnectionHandle, Host, Mutex, Tasks, log_limited};
use millrace_model::limits::MAX_CLOSING_CONNECTIONS;
use millrace_rpc::PeerServer;
use tokio::sync::Semaphore;

use crate::api::{Caller, ClientService, ListenerKind, Session};
use crate::listener::login::node_secret::proven_node;
use crate::listener::login::renewal::ExpiringService;
use crate::listener::login::{Authenticator, Security};
use crate::net::connection::{self, CloseReason, ConnectionLimits, Ended, RequestError};
use crate::net::refusal::ClientRefusal;
use crate::node::Node;
use crate::telemetry::metrics::RefusalReason;
use admission::Admitted;
use closing::RefusedRequest;

/// Pause after a failed accept, for instance when the process has too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The connections of all listeners of a broker, counted by address.
#[derive(Default)]
pub struct ConnectionQuotas {
    open: Mutex<OpenConnections>,
}

#[derive(Default)]
struct OpenConnections {
    /// How many connections were accepted since the start.
    accepted: u64,
    total: usize,
    by_address: BTreeMap<IpAddr, usize>,
}

/// The name and the value of a setting that admits no further connection.
type ReachedLimit = (&'static str, usize);

impl ConnectionQuotas {
    /// Counts a new connection of `address`.
    ///
    /// # Errors
    /// The limit that is reached.
    fn try_acquire(
        self: &Arc<Self>,
        address: IpAddr,
        limits: &Limits,
    ) -> Result<ConnectionPermit, ReachedLimit> {
        let address = address.to_canonical();
        let overridden = limits.connections_per_ip_overrides.get(&address).copied();
        let max_of_address = overridden.unwrap_or(limits.connections_per_ip);
        let mut open = self.open.lock();
        let of_address = open.by_address.get(&address).copied().unwrap_or(0);
        if of_address >= max_of_address {
            return Err(match overridden {
                Some(limit) => ("max.connections.per.ip.overrides", limit),
                None => ("max.connections.per.ip", max_of_address),
            });
        }
        if open.total >= limits.connections {
            return Err(("max.connections", limits.connections));
        }
        open.total += 1;
        open.accepted += 1;
        open.by_address.insert(address, of_address + 1);
        Ok(ConnectionPermit { quotas: self.clone(), address, number: open.accepted })
    }
}

/// A counted connection. Dropping it makes room for another.
struct ConnectionPermit {
    quotas: Arc<ConnectionQuotas>,
    address: IpAddr,
    /// The connection's place in the order of all accepted connections.
    number: u64,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.quotas.open.lock();
        open.total -= 1;
        if let Some(of_address) = open.by_address.get_mut(&self.address) {
            *of_address -= 1;
            if *of_address == 0 {
                open.by_address.remove(&self.address);
            }
        }
    }
}

/// A bound socket whose connections are not accepted yet.
pub struct BoundListener {
    /// The listener's name, for instance `PLAINTEXT`.
    pub name: Arc<str>,
    /// The actual port.
    pub port: u16,
    /// The socket that listens.
    pub socket: BoxListener,
    /// The runtime that the socket belongs to.
    tasks: Tasks,
}

impl BoundListener {
    /// Binds a socket on `tasks`, the runtime that will accept its connections.
    ///
    /// # Errors
    /// A message for the operator.
    pub async fn bind(
        host: &Host,
        tasks: &Tasks,
        name: &str,
        address: &str,
        port: u16,
    ) -> Result<BoundListener, String> {
        let cannot = |why| format!("cannot listen at {address}:{port} for listener {name}: {why}");
        let network = host.network.clone();
        let address = address.to_owned();
        let bound = tasks.spawn(async move { network.listen(&address, port).await }).await;
        let socket = bound.map_err(|error| error.to_string())?.map_err(cannot)?;
        let port = socket.local_address().map_err(cannot)?.port();
        Ok(BoundListener { name: name.into(), port, socket, tasks: tasks.clone() })
    }

    /// Accepts connections until the node closes. `peers` serves those of other nodes.
    pub(crate) fn start(
        self,
        node: &Arc<Node>,
        security: &Arc<Security>,
        peers: &PeerServer,
        quotas: &Arc<ConnectionQuotas>,
    ) {
        let config = node.config();
        node.metrics.listener_started(&self.name);
        let own_limit = config.settings.of_listener(&self.name).prefixed(broker::MAX_CONNECTIONS);
        let own_limit = own_limit.and_then(|text| text.parse().ok());
        let max_connections = own_limit.unwrap_or(Semaphore::MAX_PERMITS);
        let acceptor = Arc::new(Acceptor {
            node: node.clone(),
            security: security.clone(),
            authenticator: security.authenticator(node, &self.name),
            name: self.name,
            peers: peers.clone(),
            limits: ConnectionLimits {
                max_frame_bytes: config.limits.request_bytes,
                max_idle: config.limits.idle,
                clock: node.host.clock.clone(),
                memory: node.request_memory.clone(),
                records_memory: node.records_memory.clone(),
                tasks: self.tasks.clone(),
            },
            quotas: quotas.clone(),
            max_connections,
            slots: Arc::new(Semaphore::new(max_connections)),
            closing_slots: Arc::new(Semaphore::new(MAX_CLOSING_CONNECTIONS)),
        });
        node.host.spawn_essential(&self.tasks, "listener", acceptor.run(self.socket));
    }
}

/// Serves the connections of one listener.
struct Acceptor {
    node: Arc<Node>,
    name: Arc<str>,
    security: Arc<Security>,
    authenticator: Arc<Authenticator>,
    /// Serves other nodes, if they may use this listener.
    peers: PeerServer,
    limits: ConnectionLimits,
    quotas: Arc<ConnectionQuotas>,
    /// `max.connections` with this listener's prefix.
    max_connections: usize,
    /// One permit for each connection that the listener's own `max.connections` allows.
    slots: Arc<Semaphore>,
    /// One permit for each refused connection that waits for its client to close.
    closing_slots: Arc<Semaphore>,
}

impl Acceptor {
    async fn run(self: Arc<Self>, mut socket: BoxListener) {
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.node.lifecycle.closing.cancelled() => return,
                accepted = socket.accept() => accepted,
            };
            match accepted {
                Ok(stream) => {
                    self.node.quotas.pace_accept(&self.name).await;
                    self.accept(stream);
                }
                Err(error) => {
                    log_limited!(warn, self.name, listener = %self.name, %error,
                        "cannot accept a connection; check the limit of open files");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    fn accept(self: &Arc<Self>, stream: BoxStream) {
        let Ok(address) = stream.peer_address() else { return };
        let permit = self.quotas.try_acquire(address.ip(), &self.node.config().limits);
        let slot = self.slots.clone().try_acquire_owned();
        let slot = slot.map_err(|_| ("this listener's max.connections", self.max_connections));
        let (permit, slot) = match (permit, slot) {
            (Ok(permit), Ok(slot)) => (permit, slot),
            (Err((setting, limit)), _) | (_, Err((setting, limit))) => {
                self.node.metrics.connection_refused(&self.name);
                let why = format!("{setting}={limit} is reached; close connections, or raise it");
                let refusal = ClientRefusal::new(RefusalReason::Connections, why);
                return self.refuse(stream, address, refusal, RefusedRequest::unread());
            }
        };
        let acceptor = self.clone();
        self.limits.tasks.spawn(self.node.lifecycle.connections.track_future(async move {
            let listener = &acceptor.name;
            acceptor.node.metrics.connection_opened(listener);
            match acceptor.serve(stream, address, permit.number).await {
                CloseReason::ByClient => {}
                CloseReason::Request(error @ RequestError::Encode(_)) => {
                    log_limited!(error, listener, %listener, %address, %error,
                        "closed a connection because of a bug in the broker; please report it");
                }
                ended => tracing::debug!(%listener, %address, %ended, "a connection ended"),
            }
            acceptor.node.metrics.connection_closed(listener);
            drop((permit, slot));
        }));
    }

    /// Serves another node or a client.
    async fn serve(
        self: &Arc<Self>,
        stream: BoxStream,
        address: SocketAddr,
        number: u64,
    ) -> CloseReason {
        if !self.node.quotas.admit(&self.name, address.ip()).await {
            self.node.metrics.connection_refused(&self.name);
            return self.end(stream, address, CloseReason::Throttled, RefusedRequest::unread());
        }
        match self.node.lifecycle.closing.run_until_cancelled(self.admit(stream, address)).await {
            None => CloseReason::Stopping,
            Some(Err(reason)) => reason,
            Some(Ok(peer)) if self.is_node_preface(peer.first) => {
                Box::pin(self.serve_node(peer)).await
            }
            // The node secret gives no right to Kafka's APIs.
            Some(Ok(peer)) if proven_node(&peer.principal).is_some() => {
                CloseReason::Unauthenticated
            }
            // The control thread accepts for a controller. A client's request may have a large answer.
            Some(Ok(client)) if self.authenticator.policy().kind == ListenerKind::Controller => {
                let acceptor = self.clone();
                let handle = ConnectionHandle::new(number);
                let serving = async move { acceptor.serve_client(client, handle).await };
                self.node.host.service.run(Box::pin(serving)).await
            }
            Some(Ok(client)) => self.serve_client(client, ConnectionHandle::new(number)).await,
        }
    }

    async fn serve_client(&self, client: Admitted, handle: ConnectionHandle) -> CloseReason {
        let limits = self.limits.clone();
        let closing = self.node.lifecycle.closing.clone();
        if closing.run_until_cancelled(self.until_serving()).await.is_none() {
            return CloseReason::Stopping;
        }
        let session = Arc::new(Session { connection: handle.clone(), ..self.session(&client) });
        if let Some(software) = client.login.as_ref().and_then(|login| login.software.as_ref()) {
            session.set_software(&software.name, &software.version);
        }
        let service = ClientService::new(self.node.clone(), Caller { client_id: None, session });
        let Admitted { stream, address, login, first, .. } = client;
        let ended = if let Some(login) = login.filter(|login| login.ends_at.is_some()) {
            let service = ExpiringService::new(service, self.authenticator.clone(), address, login);
            Box::pin(connection::serve(stream, &first, service, handle, limits, closing)).await
        } else {
            connection::serve(stream, &first, service, handle, limits, closing).await
        };
        let Ended { reason, mut stream, latest_request } = ended;
        if self.node.lifecycle.closing.is_cancelled() {
            Box::pin(closing::close_at_stop(&mut stream)).await;
        }
        let request = RefusedRequest::of(&reason, latest_request);
        self.end(stream, address, reason, request)
    }

    /// Clients of a broker wait until it is unfenced. A controller answers at once.
    async fn until_serving(&self) {
        if self.authenticator.policy().kind == ListenerKind::Broker {
            let _ = self.node.lifecycle.serving.subscribe().wait_for(|serving| *serving).await;
        }
    }

    fn session(&self, peer: &Admitted) -> Session {
        let kind = self.authenticator.policy().kind;
        Session::new(peer.principal.clone(), peer.address, self.name.clone(), kind, peer.protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(limits: &str) -> Limits {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,CONTROLLER://:0\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:1\n{limits}"
        );
        millrace_config::Config::parse(&text).unwrap().limits
    }

    #[test]
    fn connections_are_counted_in_all_and_by_address() {
        let limits = parse("max.connections=3\nmax.connections.per.ip=2\n");
        let quotas = Arc::new(ConnectionQuotas::default());
        let one: IpAddr = [10, 0, 0, 1].into();
        let other: IpAddr = [10, 0, 0, 2].into();
        let first = quotas.try_acquire(one, &limits).unwrap();
        let _second = quotas.try_acquire(one, &limits).unwrap();
        assert_eq!(quotas.try_acquire(one, &limits).err(), Some(("max.connections.per.ip", 2)));
        let _third = quotas.try_acquire(other, &limits).unwrap();
        assert_eq!(quotas.try_acquire(other, &limits).err(), Some(("max.connections", 3)));
        drop(first);
        let fourth = quotas.try_acquire(other, &limits);
        assert!(fourth.is_ok());
        let text = "max.connections.per.ip=2\nmax.connections.per.ip.overrides=10.0.0.2:3\n";
        let limits = parse(text);
        let _fifth = quotas.try_acquire(other, &limits).unwrap();
        let reached = quotas.try_acquire(other, &limits).err();
        assert_eq!(reached, Some(("max.connections.per.ip.overrides", 3)));
    }
}
