//! From an accepted socket to an authenticated connection: TLS first, then the login.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use millrace_config::{SecurityProtocol, TLS_FIRST_BYTE};
use millrace_host::BoxStream;
use millrace_model::Principal;
use millrace_model::limits::LOGIN_TIMEOUT;
use millrace_rpc::PrefixedStream;
use tokio::io::AsyncReadExt;

use super::Acceptor;
use super::closing::RefusedRequest;
use crate::listener::login::conversation::LoggedIn;
use crate::listener::login::first_login::{self, read_exactly};
use crate::listener::login::node_login::SECRET_HANDSHAKE;
use millrace_data_path::net::connection::{CloseReason, idle_timeout};

/// A connection that has completed what its listener demands.
pub(super) struct Admitted {
    pub stream: BoxStream,
    pub address: SocketAddr,
    pub protocol: SecurityProtocol,
    pub principal: Principal,
    pub login: Option<LoggedIn>,
    /// The first bytes after TLS and the login. They tell a node from a client.
    pub first: [u8; 4],
}

impl Acceptor {
    pub(super) async fn admit(
        &self,
        stream: BoxStream,
        address: SocketAddr,
    ) -> Result<Admitted, CloseReason> {
        let policy = self.authenticator.policy();
        let protocol = policy.protocol;
        let principal = Principal::anonymous();
        let mut client =
            Admitted { stream, address, protocol, principal, login: None, first: [0; 4] };
        if protocol != SecurityProtocol::Plaintext || policy.has_optional_tls {
            client = self.in_time(Box::pin(self.authenticate(client))).await?;
        }
        self.read_first(&mut client).await?;
        if !client.protocol.has_tls() && is_tls_handshake(client.first) {
            let ended = CloseReason::UnexpectedTls;
            return Err(self.end(client.stream, address, ended, RefusedRequest::default()));
        }
        let may_be_node = client.login.is_none() && self.authenticator.takes_node_secret();
        if may_be_node && SECRET_HANDSHAKE.starts_with(&client.first) {
            client = self.in_time(Box::pin(self.authenticate_node(client))).await?;
        }
        Ok(client)
    }

    async fn in_time(
        &self,
        step: impl Future<Output = Result<Admitted, CloseReason>>,
    ) -> Result<Admitted, CloseReason> {
        let limit = self.limits.max_idle.map_or(LOGIN_TIMEOUT, |idle| idle.min(LOGIN_TIMEOUT));
        tokio::time::timeout(limit, step).await.unwrap_or(Err(CloseReason::Idle))
    }

    async fn read_first(&self, client: &mut Admitted) -> Result<(), CloseReason> {
        tokio::select! {
            biased;
            read = client.stream.read_exact(&mut client.first) => {
                read.map(drop).map_err(CloseReason::of_read)
            }
            () = idle_timeout(self.limits.max_idle) => Err(CloseReason::Idle),
        }
    }

    async fn authenticate(&self, mut client: Admitted) -> Result<Admitted, CloseReason> {
        if self.authenticator.policy().has_optional_tls {
            let first = read_exactly(&mut client.stream, 1).await.map_err(CloseReason::of_read)?;
            client.protocol = client.protocol.with_tls(first[0] == TLS_FIRST_BYTE);
            client.stream = Box::new(PrefixedStream::new(first, client.stream));
        }
        if client.protocol.has_tls() {
            client = self.shake_hands(client).await?;
        }
        if client.protocol.has_sasl() {
            // Until the node serves, its users may be out of date, and clients do not retry a
            // refused login.
            self.until_serving().await;
            client = self.log_in(client).await?;
        }
        Ok(client)
    }

    async fn shake_hands(&self, mut client: Admitted) -> Result<Admitted, CloseReason> {
        let refuse = |subject: Option<&str>, why: &dyn std::fmt::Display| {
            self.authenticator.report_failure(client.address, "TLS", subject, why);
            CloseReason::Unauthenticated
        };
        let subject;
        (client.stream, subject) = match self.security.tls.accept(&self.name, client.stream).await {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(refuse(None, &error));
            }
            // Health checks connect and leave.
            Err(error) => return Err(CloseReason::of_read(error)),
        };
        if client.protocol.has_sasl() {
            return Ok(client);
        }
        if let Some(subject) = subject {
            let Some(name) = self.authenticator.policy().ssl_rules.apply(&subject) else {
                let why = format!("no rule of ssl.principal.mapping.rules matches {subject:?}");
                return Err(refuse(Some(&subject), &why));
            };
            client.principal = Principal::user(&name);
        }
        self.node.metrics.authentication_succeeded(&self.name);
        Ok(client)
    }

    async fn log_in(&self, mut client: Admitted) -> Result<Admitted, CloseReason> {
        match first_login::run(&self.authenticator, &mut client.stream, client.address).await {
            Ok(login) => {
                Ok(Admitted { principal: login.principal.clone(), login: Some(login), ..client })
            }
            Err(reason @ (CloseReason::Unauthenticated | CloseReason::NoMemory)) => {
                self.close(client.stream);
                Err(reason)
            }
            Err(reason) => Err(reason),
        }
    }

    /// On a listener without SASL: logs a node in, if the first frame announces the node secret.
    async fn authenticate_node(&self, mut client: Admitted) -> Result<Admitted, CloseReason> {
        let rest = SECRET_HANDSHAKE.len() - client.first.len();
        let rest = read_exactly(&mut client.stream, rest).await.map_err(CloseReason::of_read)?;
        let is_node = SECRET_HANDSHAKE.ends_with(&rest);
        let unread = if is_node { Bytes::clone(&SECRET_HANDSHAKE) } else { rest };
        client.stream = Box::new(PrefixedStream::new(unread, client.stream));
        if is_node {
            client = self.log_in(client).await?;
            self.read_first(&mut client).await?;
        }
        Ok(client)
    }
}

/// Whether a connection begins with a handshake record of TLS. As a length it would be 369 MB.
fn is_tls_handshake(first: [u8; 4]) -> bool {
    matches!(first, [TLS_FIRST_BYTE, 3, 0..=4, _])
}
