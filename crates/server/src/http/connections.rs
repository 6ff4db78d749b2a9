//! The limits and the TLS of a node's HTTP ports.

use std::io;
use std::net::SocketAddr;

use futures::future::BoxFuture;
use millrace_host::http::{HttpLimits, HttpTls};
use millrace_host::tls::Tls;
use millrace_host::{BoxStream, Tasks, log_limited};
use millrace_model::limits::{LOGIN_TIMEOUT, MAX_HTTP_CONNECTIONS};

use millrace_data_path::net::tls::Handshakes;

/// A scraper keeps its connection between its rounds, so connections have no time limit.
pub(super) const LIMITS: HttpLimits = HttpLimits {
    connections: MAX_HTTP_CONNECTIONS,
    head_bytes: None,
    head_timeout: None,
    connection_age: None,
    closing_timeout: None,
};

/// TLS whose handshakes take turns on one blocking thread, so that they delay no election.
pub(super) struct PortTls {
    tls: Tls,
    handshakes: Handshakes,
}

impl PortTls {
    pub fn new(tls: Tls, tasks: &Tasks) -> PortTls {
        PortTls { tls, handshakes: Handshakes::new(tasks, 1) }
    }
}

impl HttpTls for PortTls {
    fn accept(&self, stream: BoxStream, address: SocketAddr) -> BoxFuture<'_, Option<BoxStream>> {
        let tls = self.tls.clone();
        let handshake = self.handshakes.run(Box::pin(async move { tls.accept(stream).await }));
        Box::pin(async move {
            match tokio::time::timeout(LOGIN_TIMEOUT, handshake).await.ok()? {
                Ok((stream, _)) => Some(stream),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    log_limited!(warn, "", %address, %error,
                        "refused an HTTPS connection; check the client's certificate");
                    None
                }
                Err(_) => None,
            }
        })
    }
}
