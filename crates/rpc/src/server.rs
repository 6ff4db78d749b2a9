//! The server for connections that a listener has accepted.

use std::future::{pending, ready};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, select};
use http::Request;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use millrace_host::{BoxStream, Tasks, log_limited};
use millrace_model::{BrokerId, limits};
use tokio::sync::watch;
use tonic::service::Routes;
use tower::Service;

use crate::executor::TaskExecutor;
use crate::identity::{self, NodeIdentity};

/// Most open calls on one connection. All partitions share one call, so a peer needs far fewer.
const MAX_OPEN_CALLS: u32 = 1024;

/// How often an idle connection is checked. Each check wakes two processes. Heartbeats find a dead
/// leader or controller sooner.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
pub(crate) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Each side closes a connection on which it has received nothing for this long.
pub const SILENCE_LIMIT: Duration = KEEPALIVE_INTERVAL.saturating_add(KEEPALIVE_TIMEOUT);

/// How long a stopping server waits for open calls.
const STOP_GRACE: Duration = Duration::from_millis(200);

/// A server for peers; cheap to clone.
#[derive(Clone)]
pub struct PeerServer(Arc<ServerInner>);

struct ServerInner {
    identity: NodeIdentity,
    routes: Routes,
    stopping: watch::Sender<bool>,
}

impl PeerServer {
    /// A server of these services, for nodes of the same cluster.
    pub fn new(identity: NodeIdentity, routes: Routes) -> PeerServer {
        let stopping = watch::Sender::new(false);
        PeerServer(Arc::new(ServerInner { identity, routes: routes.prepare(), stopping }))
    }

    /// Serves a connection until it ends, with its calls on `tasks`. For connections between
    /// controllers those are `Host::control`, so that load on the data path does not cause
    /// elections.
    pub async fn serve(&self, stream: BoxStream, tasks: &Tasks) {
        self.serve_until(stream, tasks, None, Box::pin(pending())).await;
    }

    /// Like [`PeerServer::serve`], and closes the connection at `end`, after a short time for open
    /// calls. If the peer has logged in as the node `proven`, its calls must name that node.
    pub async fn serve_until(
        &self,
        stream: BoxStream,
        tasks: &Tasks,
        proven: Option<BrokerId>,
        end: BoxFuture<'_, ()>,
    ) {
        let server = self.0.clone();
        let service =
            hyper::service::service_fn(
                move |mut request: Request<Incoming>| match identity::verify(
                    &server.identity,
                    proven,
                    request.headers(),
                ) {
                    Ok(peer) => {
                        request.extensions_mut().insert(peer);
                        server.routes.clone().call(request).boxed()
                    }
                    Err(refusal) => {
                        let why = refusal.message();
                        log_limited!(warn, why, "refused a call of another node: {why}");
                        ready(Ok(refusal.into_http())).boxed()
                    }
                },
            );
        let executor = TaskExecutor { tasks: tasks.clone(), is_portable: false };
        let mut builder = hyper::server::conn::http2::Builder::new(executor);
        builder
            .timer(TokioTimer::new())
            .max_frame_size(limits::PEER_FRAME_BYTES)
            .initial_stream_window_size(limits::PEER_STREAM_WINDOW_BYTES)
            .initial_connection_window_size(limits::PEER_CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(MAX_OPEN_CALLS)
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        let mut stopping = self.0.stopping.subscribe();
        let stopped = pin!(async { _ = stopping.wait_for(|stopping| *stopping).await });
        let ended = tokio::select! {
            biased;
            ended = connection.as_mut() => ended,
            _ = select(stopped, end) => {
                connection.as_mut().graceful_shutdown();
                tokio::time::timeout(STOP_GRACE, connection).await.unwrap_or(Ok(()))
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "the connection of a peer broke");
        }
    }

    /// Closes all connections, after a short time for open calls.
    pub fn stop(&self) {
        self.0.stopping.send_replace(true);
    }
}
