//! What the gateways know about their cluster.

use std::net::IpAddr;

use millrace_model::Principal;

/// The cluster of which the gateways are clients.
pub trait Brokers: Send + Sync {
    /// The brokers to ask first, as `host:port,host:port`; `None` until they serve clients.
    fn bootstrap(&self) -> Option<String>;

    /// An ACL by host that could give `principal` more rights through a gateway than at `address`,
    /// which is `None` if a proxy hides it.
    fn bypassed_acl(&self, principal: &Principal, address: Option<IpAddr>) -> Option<String>;
}
