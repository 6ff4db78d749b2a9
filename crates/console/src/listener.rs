//! The console's port: connections that are bounded in number and in time, with or without TLS.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use millrace_host::tls::Lookup;
use millrace_host::{BoxListener, BoxStream, Host};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::broker::{Broker, KafkaListener};
use crate::http;
use crate::limits::{
    MAX_CONNECTION_AGE, MAX_CONNECTIONS, MAX_HEAD_BYTES, READ_TIMEOUT, REQUEST_TIMEOUT,
};
use crate::settings::{LISTENER, Settings};
use crate::state::State;

/// The pause after a failed accept, as when the process has too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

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
        let unbound =
            |why| format!("The console cannot listen at {host}:{port}: {why}; change {LISTENER}.");
        let socket = state.host.network.listen(host, *port).await.map_err(unbound)?;
        let address = socket.local_address().map_err(unbound)?;
        if state.key.is_none() && state.anonymous.is_none() && !address.ip().is_loopback() {
            return Err(format!(
                "The console would take passwords without TLS; give {LISTENER} https:// or a \
                 loopback address."
            ));
        }
        let scheme = if state.key.is_some() { "https" } else { "http" };
        state.settings.port = address.port();
        let state = Arc::new(state);
        state.host.tasks.spawn(state.clone().sweep());
        state.host.tasks.spawn(accept(state.clone(), socket));
        Ok(format!("{scheme}://{address}"))
    }
}

async fn accept(state: Arc<State>, mut socket: BoxListener) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(permit) = permits.clone().acquire_owned().await {
        let Ok(stream) = socket.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        let serving = serve(state.clone(), stream);
        state.host.tasks.spawn(async move {
            serving.await;
            drop(permit);
        });
    }
}

/// Browsers drop connections all the time, so failures are not logged.
async fn serve(state: Arc<State>, mut stream: BoxStream) {
    let Ok(peer) = stream.peer_address() else { return };
    if let Some(key) = &state.key {
        let tls = key.current().await;
        let Ok(Ok((encrypted, _))) = timeout(READ_TIMEOUT, tls.accept(stream)).await else {
            return;
        };
        stream = encrypted;
    }
    let service = service_fn(move |request| {
        let answer = Box::pin(http::answer(state.clone(), peer.ip().to_canonical(), request));
        async { Ok::<_, Infallible>(answer.await) }
    });
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(READ_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    if timeout(MAX_CONNECTION_AGE, &mut connection).await.is_err() {
        Pin::new(&mut connection).graceful_shutdown();
        let _ = timeout(REQUEST_TIMEOUT + READ_TIMEOUT, connection).await;
    }
}
