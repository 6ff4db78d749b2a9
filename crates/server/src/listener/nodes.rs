//! Connections that ask to be served as a node.
//!
//! Only the inter-broker and controller listeners serve them, and only for a principal that may
//! ClusterAction on the cluster. If `millrace.node.secret` is required, only a login with it counts.
//! Other connections are closed without a byte. A connection ends with its right or its session;
//! the node then connects again.

use bytes::Bytes;
use futures::FutureExt;
use millrace_rpc::{PrefixedStream, is_peer_connection};

use super::Acceptor;
use super::admission::Admitted;
use super::places::ConnectionPlace;
use crate::listener::login::node_secret::proven_node;
use crate::listener::login::reverse;
use millrace_data_path::access::session::{ListenerKind, Session};
use millrace_data_path::net::connection::{CloseReason, until};

impl Acceptor {
    /// Whether a connection that begins with these bytes asks to be served as a node.
    pub(super) fn is_node_preface(&self, first: [u8; 4]) -> bool {
        let policy = self.authenticator.policy();
        (policy.serves_nodes && is_peer_connection(first))
            || (policy.kind == ListenerKind::Controller && first == reverse::PREFACE)
    }

    pub(super) async fn serve_node(
        &self,
        peer: Admitted,
        mut place: ConnectionPlace,
    ) -> CloseReason {
        let session = self.session(&peer);
        let Admitted { stream, login, first, .. } = peer;
        let mut images = self.node.quorum.images();
        if !self.admits_node(&session).await {
            if !matches!(place, ConnectionPlace::Probation(_)) {
                tokio::time::sleep(self.authenticator.policy().failure_delay).await;
            }
            return CloseReason::Unauthenticated;
        }
        if let Err(reached) = place.give_to_node(&self.node.budgets) {
            return self.report_no_room(session.address, reached);
        }
        let right_lost = async {
            while self.node.authorizer.is_enabled() && images.changed().await.is_ok() {
                if !self.admits_node(&session).await {
                    return;
                }
            }
            std::future::pending().await
        };
        let end = async {
            tokio::select! {
                biased;
                () = right_lost => {}
                () = until(login.and_then(|login| login.ends_at)) => {}
            }
        };
        if first == reverse::PREFACE {
            return tokio::select! {
                biased;
                () = end => CloseReason::Unauthenticated,
                () = self.node.lifecycle.closing.cancelled() => CloseReason::Stopping,
                kept = self.security.dialer.reverse.keep(stream) => {
                    kept.map_or_else(CloseReason::of_read, |()| CloseReason::ByClient)
                }
            };
        }
        let stream = Box::new(PrefixedStream::new(Bytes::copy_from_slice(&first), stream));
        let proven = proven_node(&session.principal);
        self.peers.serve_until(stream, &self.limits.tasks, proven, end.boxed()).await;
        CloseReason::ByClient
    }

    /// Whether a connection may act as a node. Reports a refusal.
    async fn admits_node(&self, session: &Session) -> bool {
        let Session { principal, address, .. } = session;
        let why = if proven_node(principal).is_some() {
            return true;
        } else if self.authenticator.requires_node_secret() {
            "it has not logged in with millrace.node.secret"
        } else if principal.is_by_token() {
            "it has logged in with a delegation token"
        } else if self.node.authorizer.admits_node(&self.node.image(), &session.requester()).await {
            return true;
        } else {
            "it lacks ClusterAction on the cluster; if it is a node, add it to super.users"
        };
        let why = format!("{:?} may not act as a node: {why}", principal.as_str());
        self.authenticator.report_failure(*address, "node", Some(principal.name()), &why);
        false
    }
}
