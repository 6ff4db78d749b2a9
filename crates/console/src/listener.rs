//! The console's port: connections that are bounded in number and in time, with or without TLS.

use std::future::pending;
use std::sync::Arc;

use millrace_edge::KafkaListener;
use millrace_host::Host;
use millrace_host::http::{HttpLimits, HttpListener};
use millrace_host::tls::Lookup;

use crate::broker::Broker;
use crate::http;
use crate::limits::{
    MAX_CONNECTION_AGE, MAX_CONNECTIONS, MAX_HEAD_BYTES, READ_TIMEOUT, REQUEST_TIMEOUT,
};
use crate::settings::Settings;
use crate::state::State;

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
        let port = &mut state.settings.port;
        let (socket, address) = port.bind(&state.host, state.logins.are_required()).await?;
        port.number = address.port();
        let state = Arc::new(state);
        state.host.tasks.spawn(state.clone().sweep());
        state.host.tasks.spawn(state.clone().keep_history());
        let mut listener = HttpListener::new(socket, LIMITS);
        if let Some(key) = &state.key {
            listener = listener.with_tls(key.clone());
        }
        let tasks = state.host.tasks.clone();
        tasks.spawn(listener.serve(http::routes(&state), tasks.clone(), pending()));
        Ok(state.settings.port.url(address))
    }
}
