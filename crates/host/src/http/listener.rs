//! An HTTP/1.1 port: a bounded number of connections, with or without TLS, that axum routes serve.

use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use futures::future::BoxFuture;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use crate::{BoxListener, BoxStream, Tasks};

/// The pause after a failed accept, as when the process has too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The bounds of one port. Its routes bound the bodies that they read.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// Open connections, including those in their handshake. Further ones wait to be accepted.
    pub connections: usize,
    /// The URL and headers of a request; at least 8 KiB. `None` is hyper's limit of about 400 KiB.
    pub head_bytes: Option<usize>,
    /// How long a connection may take to send the head of its next request.
    pub head_timeout: Option<Duration>,
    /// At this age a connection takes no further request.
    pub connection_age: Option<Duration>,
    /// How long the last request may take once its connection is too old or the listener stops.
    pub closing_timeout: Option<Duration>,
}

/// The server's side of TLS on one port.
pub trait HttpTls: Send + Sync + 'static {
    /// The encrypted stream, or `None` to drop the connection. The implementation must limit the
    /// time of the handshake, and logs the failures that an operator should see.
    fn accept(&self, stream: BoxStream, peer: SocketAddr) -> BoxFuture<'_, Option<BoxStream>>;
}

/// A bound port that does not serve yet.
pub struct HttpListener {
    socket: BoxListener,
    limits: HttpLimits,
    tls: Option<Arc<dyn HttpTls>>,
}

/// What one connection needs of its listener.
struct Connection {
    routes: Router,
    limits: HttpLimits,
    tls: Option<Arc<dyn HttpTls>>,
    /// The listener drops the sender when it stops.
    listening: watch::Receiver<()>,
}

impl HttpListener {
    /// A listener without TLS.
    pub fn new(socket: BoxListener, limits: HttpLimits) -> HttpListener {
        HttpListener { socket, limits, tls: None }
    }

    /// Makes the listener serve HTTPS only.
    #[must_use]
    pub fn with_tls(self, tls: impl HttpTls) -> HttpListener {
        HttpListener { tls: Some(Arc::new(tls)), ..self }
    }

    /// Serves each connection in a task of `tasks`. A request has the address of its client as the
    /// extension `ConnectInfo<SocketAddr>`. A connection that a route upgrades leaves these limits.
    ///
    /// When `stop` is ready, the port closes. The call returns once the running requests have ended.
    pub async fn serve(self, routes: Router, tasks: Tasks, stop: impl Future<Output = ()>) {
        let HttpListener { mut socket, limits, tls } = self;
        // This builds the routes once, instead of for each request.
        let routes: Router = routes.with_state(());
        let permits = Arc::new(Semaphore::new(limits.connections));
        let (is_listening, listening) = watch::channel(());
        let accepting = async {
            while let Ok(permit) = permits.clone().acquire_owned().await {
                let Ok(stream) = socket.accept().await else {
                    sleep(ACCEPT_RETRY).await;
                    continue;
                };
                let connection = Connection {
                    routes: routes.clone(),
                    limits,
                    tls: tls.clone(),
                    listening: listening.clone(),
                };
                tasks.spawn(async move {
                    connection.serve(stream).await;
                    drop(permit);
                });
            }
        };
        tokio::select! {
            biased;
            () = stop => {}
            () = accepting => {}
        }
        drop(socket);
        drop(is_listening);
        // Each open connection holds a permit.
        let _ = permits.acquire_many(u32::try_from(limits.connections).unwrap_or(u32::MAX)).await;
    }
}

impl Connection {
    /// Browsers and probes drop connections all the time, so failures are not logged.
    async fn serve(self, mut stream: BoxStream) {
        let Connection { routes, limits, tls, mut listening } = self;
        let Ok(peer) = stream.peer_address() else { return };
        if let Some(tls) = tls {
            let accepted = tokio::select! {
                biased;
                _ = listening.changed() => None,
                accepted = tls.accept(stream, peer) => accepted,
            };
            let Some(encrypted) = accepted else { return };
            stream = encrypted;
        }
        let routes = TowerToHyperService::new(routes);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(peer));
            routes.call(request)
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(limits.head_timeout);
        if let Some(bytes) = limits.head_bytes {
            builder.max_buf_size(bytes);
        }
        let serving = builder.serve_connection(TokioIo::new(stream), service);
        let mut serving = pin!(serving.with_upgrades());
        tokio::select! {
            biased;
            _ = &mut serving => return,
            _ = listening.changed() => {}
            () = sleep_if_limited(limits.connection_age) => {}
        }
        serving.as_mut().graceful_shutdown();
        match limits.closing_timeout {
            Some(limit) => drop(timeout(limit, serving).await),
            None => drop(serving.await),
        }
    }
}

/// Never ends if there is no limit.
async fn sleep_if_limited(limit: Option<Duration>) {
    match limit {
        Some(limit) => sleep(limit).await,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::{Notify, oneshot};
    use tokio::task::JoinHandle;

    use super::*;
    use crate::Network;
    use crate::network::RealNetwork;

    const SHORT: Duration = Duration::from_millis(100);
    const PATIENCE: Duration = Duration::from_secs(20);
    const ONE_CONNECTION: HttpLimits = HttpLimits {
        connections: 1,
        head_bytes: None,
        head_timeout: None,
        connection_age: None,
        closing_timeout: None,
    };

    /// A listener on the loopback address. `/` answers with the client's address. `/held` signals
    /// `entered` and waits for `released`.
    struct Served {
        port: u16,
        entered: Arc<Notify>,
        released: Arc<Notify>,
        stop: oneshot::Sender<()>,
        task: JoinHandle<()>,
    }

    async fn serve(limits: HttpLimits) -> Served {
        let socket = RealNetwork.listen("127.0.0.1", 0).await.unwrap();
        let port = socket.local_address().unwrap().port();
        let entered = Arc::new(Notify::new());
        let released = Arc::new(Notify::new());
        let held = {
            let entered = entered.clone();
            let released = released.clone();
            move || async move {
                entered.notify_one();
                released.notified().await;
            }
        };
        let peer = async |ConnectInfo(peer): ConnectInfo<SocketAddr>| peer.to_string();
        let routes = Router::new().route("/", get(peer)).route("/held", get(held));
        let (stop, stopped) = oneshot::channel();
        let tasks = Tasks::on(tokio::runtime::Handle::current());
        let stopped = async { stopped.await.unwrap_or_default() };
        let task = tokio::spawn(HttpListener::new(socket, limits).serve(routes, tasks, stopped));
        Served { port, entered, released, stop, task }
    }

    async fn send(served: &Served, text: &str) -> BoxStream {
        let mut stream = RealNetwork.connect("127.0.0.1", served.port).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    async fn read_until_closed(stream: &mut BoxStream) -> String {
        let mut text = String::new();
        timeout(PATIENCE, stream.read_to_string(&mut text)).await.unwrap().unwrap();
        text
    }

    #[tokio::test]
    async fn a_connection_beyond_the_limit_waits_for_another_to_end() {
        let served = serve(ONE_CONNECTION).await;
        let first = send(&served, "").await;
        let mut second = send(&served, "GET / HTTP/1.1\r\nconnection: close\r\n\r\n").await;
        assert!(timeout(SHORT, second.read_u8()).await.is_err());
        drop(first);
        let response = read_until_closed(&mut second).await;
        assert!(response.ends_with(&second.local_address().unwrap().to_string()), "{response}");
    }

    #[tokio::test]
    async fn a_slow_head_ends_its_connection() {
        let served = serve(HttpLimits { head_timeout: Some(SHORT), ..ONE_CONNECTION }).await;
        let mut stream = send(&served, "GET / HT").await;
        assert!(!read_until_closed(&mut stream).await.contains("200 OK"));
    }

    #[tokio::test]
    async fn an_old_connection_ends_even_if_its_request_does_not() {
        let limits = HttpLimits {
            connection_age: Some(SHORT),
            closing_timeout: Some(SHORT),
            ..ONE_CONNECTION
        };
        let served = serve(limits).await;
        let mut stream = send(&served, "GET /held HTTP/1.1\r\n\r\n").await;
        assert_eq!(read_until_closed(&mut stream).await, "");
    }

    #[tokio::test]
    async fn a_stop_waits_for_running_requests_only() {
        let mut served = serve(HttpLimits { connections: 2, ..ONE_CONNECTION }).await;
        let mut idle = send(&served, "").await;
        let mut busy = send(&served, "GET /held HTTP/1.1\r\n\r\n").await;
        served.entered.notified().await;
        served.stop.send(()).unwrap();
        assert_eq!(read_until_closed(&mut idle).await, "");
        assert!(timeout(SHORT, &mut served.task).await.is_err());
        served.released.notify_one();
        assert!(read_until_closed(&mut busy).await.starts_with("HTTP/1.1 200 OK"));
        timeout(PATIENCE, served.task).await.unwrap().unwrap();
    }
}
