//! The console's port: connections that are bounded in number and in time, with or without TLS.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_host::http::{HttpLimits, HttpListener, HttpTls};
use millrace_host::tls::Lookup;
use millrace_host::{BoxStream, Host};
use tokio::time::timeout;

use crate::broker::{Broker, KafkaListener};
use crate::http;
use crate::limits::{
    MAX_CONNECTION_AGE, MAX_CONNECTIONS, MAX_HEAD_BYTES, READ_TIMEOUT, REQUEST_TIMEOUT,
};
use crate::settings::{PASSWORDS_WITHOUT_TLS, Settings};
use crate::state::State;
use crate::stores::Stores;

const LIMITS: HttpLimits = HttpLimits {
    connections: MAX_CONNECTIONS,
    head_bytes: Some(MAX_HEAD_BYTES),
    head_timeout: Some(READ_TIMEOUT),
    connection_age: Some(MAX_CONNECTION_AGE),
    closing_timeout: Some(REQUEST_TIMEOUT.saturating_add(READ_TIMEOUT)),
};

/// A console that does not listen yet.
pub struct Console(State);

impl Console {
    /// Reads the `millrace.console.*` settings and opens their stores. Blocks.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub fn new(
        host: Host,
        settings: Lookup<'_>,
        listener: KafkaListener,
        broker: Box<dyn Broker>,
    ) -> Result<Console, String> {
        State::open(host, Settings::read(settings)?, listener, broker).map(Console)
    }

    /// Binds the port and returns the console's URL. Call it on the runtime of the host's `tasks`;
    /// the console serves until that runtime ends.
    ///
    /// # Errors
    /// If the port cannot be bound, or passwords would cross a network without TLS.
    pub async fn start(self) -> Result<String, String> {
        let Console(mut state) = self;
        let Settings { host, port, .. } = &state.settings;
        let unbound = |why| state.settings.unbound(&why);
        let socket = state.host.network.listen(host, *port).await.map_err(unbound)?;
        let address = socket.local_address().map_err(unbound)?;
        if state.key.is_none() && state.logins.are_required() && !address.ip().is_loopback() {
            return Err(PASSWORDS_WITHOUT_TLS.to_owned());
        }
        let scheme = if state.key.is_some() { "https" } else { "http" };
        state.settings.port = address.port();
        let state = Arc::new(state);
        state.host.tasks.spawn(state.clone().sweep());
        state.host.tasks.spawn(state.clone().keep_history());
        let mut listener = HttpListener::new(socket, LIMITS);
        if let Some(key) = &state.key {
            listener = listener.with_tls(ConsoleTls(key.clone()));
        }
        let tasks = state.host.tasks.clone();
        tasks.spawn(listener.serve(http::routes(&state), tasks.clone(), pending()));
        Ok(format!("{scheme}://{address}"))
    }
}

/// TLS with the console's key as its files are now.
struct ConsoleTls(Arc<Stores>);

impl HttpTls for ConsoleTls {
    /// Browsers drop connections all the time, so failures are not logged.
    fn accept(&self, stream: BoxStream, _peer: SocketAddr) -> BoxFuture<'_, Option<BoxStream>> {
        Box::pin(async move {
            let tls = self.0.current().await;
            let (encrypted, _) = timeout(READ_TIMEOUT, tls.accept(stream)).await.ok()?.ok()?;
            Some(encrypted)
        })
    }
}
