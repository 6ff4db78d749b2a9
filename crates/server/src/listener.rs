//! Accepts the connections of each listener, and logs clients and nodes in.
//!
//! - `places`: counts the connections, and keeps a reserve for nodes;
//! - `admission`: takes a new connection through TLS and its login, and reads the four bytes that
//!   tell a node from a client;
//! - `login`: the logins of clients and nodes, and this node's login at others;
//! - `nodes`: serves the connections of other nodes, if they have the right;
//! - `closing`: reports a refused client, and closes without losing its last responses.

mod admission;
mod closing;
pub(crate) mod login;
mod nodes;
mod places;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{
    BoxListener, BoxStream, ConnectionHandle, Host, Reservation, Tasks, log_limited,
};
use millrace_model::Principal;
use millrace_model::limits::{PROBATION_TIME, TLS_CONNECTION_BYTES};
use millrace_rpc::PeerServer;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::api::{API_TABLE, Caller, ClientService, ListenerKind, Session};
use crate::listener::login::node_secret::proven_node;
use crate::listener::login::renewal::ExpiringService;
use crate::listener::login::{Authenticator, Security};
use admission::Admitted;
use closing::RefusedRequest;
use millrace_data_path::net::connection::busy_queue::BusyQueue;
use millrace_data_path::net::connection::{
    self, CloseReason, ConnectionLimits, Ended, RequestError, RequestService,
};
use millrace_data_path::node::Node;
pub use places::ConnectionQuotas;
use places::{ConnectionPlace, Places, ReachedLimit};

/// Pause after a failed accept, for instance when the process has too many open files.
pub(crate) const ACCEPT_RETRY: Duration = Duration::from_millis(100);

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
        let places = Places::new(quotas, &config, &self.name);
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
                own_bytes: 0,
                memory: node.budgets.requests.clone(),
                records_memory: node.budgets.records.clone(),
                waiting_memory: node.budgets.waiting.clone(),
                answer_files: node.budgets.answer_files.clone(),
                evicted: CancellationToken::new(),
                reading: Arc::default(),
                busy_queue: BusyQueue::new(self.tasks.threads()),
                tasks: self.tasks.clone(),
            },
            places,
            closing_slots: Arc::new(Semaphore::new(node.budgets.plan.closing_connections)),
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
    places: Places,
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
                    self.accept(stream).await;
                }
                Err(error) => {
                    log_limited!(warn, self.name, listener = %self.name, %error,
                        "cannot accept a connection; check the limit of open files");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    async fn accept(self: &Arc<Self>, stream: BoxStream) {
        let Ok(address) = stream.peer_address() else { return };
        let budgets = &self.node.budgets;
        let number = self.places.next_number();
        let place = match self.places.take(address.ip(), &self.node.config().limits, budgets) {
            Ok(place) => place,
            Err(reached) if self.authenticator.policy().serves_nodes && !reached.is_ban() => {
                // A displaced connection closes its socket before the next one is accepted.
                tokio::task::yield_now().await;
                self.places.on_probation(number, reached, budgets.plan.unproven_connections)
            }
            Err(reached) => {
                self.node.metrics.connection_refused(&self.name);
                return self.refuse(stream, address, reached.refusal(), RefusedRequest::unread());
            }
        };
        let acceptor = self.clone();
        self.limits.tasks.spawn(self.node.lifecycle.connections.track_future(async move {
            let listener = &acceptor.name;
            acceptor.node.metrics.connection_opened(listener);
            match acceptor.serve(stream, address, number, place).await {
                CloseReason::ByClient => {}
                CloseReason::Request(error @ RequestError::Encode(_)) => {
                    log_limited!(error, listener, %listener, %address, %error,
                        "closed a connection because of a bug in the broker; please report it");
                }
                ended => tracing::debug!(%listener, %address, %ended, "a connection ended"),
            }
            acceptor.node.metrics.connection_closed(listener);
        }));
    }

    /// Serves another node or a client.
    async fn serve(
        self: &Arc<Self>,
        stream: BoxStream,
        address: SocketAddr,
        number: u64,
        place: ConnectionPlace,
    ) -> CloseReason {
        if !self.node.quotas.admit(&self.name, address.ip()).await {
            self.node.metrics.connection_refused(&self.name);
            return self.end(stream, address, CloseReason::Throttled, RefusedRequest::unread());
        }
        let admitting = self.admit_in_place(stream, address, &place);
        match self.node.lifecycle.closing.run_until_cancelled(admitting).await {
            None => CloseReason::Stopping,
            Some(Err(reason)) => reason,
            Some(Ok(peer)) if self.is_node_preface(peer.first) => {
                Box::pin(self.serve_node(peer, place)).await
            }
            // A node's login gives no right to Kafka's APIs.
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

    /// Admits a connection. One on probation must soon begin as a node does.
    async fn admit_in_place(
        &self,
        stream: BoxStream,
        address: SocketAddr,
        place: &ConnectionPlace,
    ) -> Result<Admitted, CloseReason> {
        let ConnectionPlace::Probation(probation) = place else {
            return self.admit(stream, address).await;
        };
        let admitting = tokio::time::timeout(PROBATION_TIME, Box::pin(self.admit(stream, address)));
        match probation.displaced.run_until_cancelled(admitting).await {
            Some(Ok(Ok(peer))) if !self.is_node_preface(peer.first) => {
                Err(self.refuse_for_room(peer, probation.reached))
            }
            Some(Ok(admitted)) => admitted,
            None | Some(Err(_)) => Err(self.report_no_room(address, probation.reached)),
        }
    }

    /// A connection's part of its user's share. Clients without a login have `max.connections.per.ip`.
    fn count_for_user(&self, principal: &Principal) -> Result<Option<Reservation>, ReachedLimit> {
        if *principal == Principal::anonymous() {
            return Ok(None);
        }
        let share = self.node.budgets.logged_in.share_of(principal.as_str());
        share.try_take(1).map(Some).ok_or_else(|| ReachedLimit::Share(share.limit()))
    }

    async fn serve_client(&self, client: Admitted, handle: ConnectionHandle) -> CloseReason {
        let _of_user = match self.count_for_user(&client.principal) {
            Ok(counted) => counted,
            Err(reached) => return self.refuse_for_room(client, reached),
        };
        let closing = self.node.lifecycle.closing.clone();
        if closing.run_until_cancelled(self.until_serving()).await.is_none() {
            return CloseReason::Stopping;
        }
        let mut tls_buffers = Reservation::empty(&self.node.budgets.sessions);
        tls_buffers.grow_to(if client.protocol.has_tls() { TLS_CONNECTION_BYTES } else { 0 });
        let session = Arc::new(Session {
            connection: handle.clone(),
            has_plain_socket: client.stream.socket().is_some(),
            ..self.session(&client)
        });
        if let Some(software) = client.login.as_ref().and_then(|login| login.software.as_ref()) {
            session.set_software(&software.name, &software.version);
        }
        let service =
            ClientService::new(self.node.clone(), API_TABLE, Caller { client_id: None, session });
        let account = service.account().clone();
        let _enrolled = self.node.budgets.enroll(handle.number(), &account);
        let limits = ConnectionLimits {
            own_bytes: account.own_bytes,
            memory: account.requests.clone(),
            waiting_memory: account.waiting.clone(),
            evicted: account.evicted.clone(),
            reading: account.reading.clone(),
            ..self.limits.clone()
        };
        let Admitted { stream, address, login, first, .. } = client;
        let service: Box<dyn RequestService> = match login.filter(|login| login.ends_at.is_some()) {
            Some(login) => {
                Box::new(ExpiringService::new(service, self.authenticator.clone(), address, login))
            }
            None => Box::new(service),
        };
        let ended = connection::serve(stream, &first, service, handle, limits, closing).await;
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
