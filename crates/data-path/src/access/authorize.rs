//! Decides what a client may do (Kafka interface `Authorizer`).
//!
//! Super users may do everything. For other clients the ACLs of the metadata image decide, or a
//! policy service does (`remote`). A handler asks through its `Context` and gets a [`Granted`],
//! which only this module makes. Without an authorizer every check is one branch.

mod checks;
mod permits;
mod remote;
mod rule;
mod settings;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use millrace_config::{ConfigError, Reasons, Settings};
use millrace_host::Host;
use millrace_metadata::{Acls, Image, Rights, Topic, Verdict};
pub use millrace_model::CLUSTER_RESOURCE as CLUSTER;
use millrace_model::{BrokerId, ErrorCode, Incarnation, Operation, Principal, ResourceKind};
use tokio::sync::watch;

use crate::access::audit::{Action, Audit, Requester};
pub use checks::{Checks, Denials, GrantsFuture, RequestScope};
pub use permits::Permits;
pub use remote::Pending;
use remote::PolicyService;
pub use rule::Rule;

/// The type of the principals that nodes have among themselves. No client can log in as one.
pub const NODE_PRINCIPAL_KIND: &str = "Node";

/// Whether a command has logged in with the node secret. Only a node with `millrace.node.secret.admin`
/// completes that login.
pub fn is_node_admin(principal: &millrace_model::Principal) -> bool {
    principal.kind() == NODE_PRINCIPAL_KIND
        && !principal.is_by_token()
        && principal.name().parse() == Ok(millrace_security::ADMIN_NODE.get())
}

/// The authorizer of one node.
pub struct Authorizer {
    /// What decides for clients that are no super users; `None` if all clients may do everything.
    decider: Option<Decider>,
    super_users: BTreeSet<Principal>,
    /// Whether the image has caught up since the start. An earlier image may lack a DENY.
    is_loaded: AtomicBool,
    audit: Arc<Audit>,
    denials: AtomicU64,
}

enum Decider {
    /// The ACLs of the image decide (Kafka class `StandardAuthorizer`).
    Acls {
        allow_if_no_acl: bool,
    },
    Remote(Arc<PolicyService>),
}

/// The proof that the client of a request may use a resource.
#[derive(Clone, Copy, Debug)]
pub struct Granted<'a>(&'a str);

/// The verdicts on one operation for several resources of one type.
#[derive(Clone, Debug)]
pub struct Grants {
    kind: ResourceKind,
    /// The names on which the operation is allowed; `None` means every name.
    allowed: Option<BTreeSet<String>>,
}

impl Authorizer {
    /// The authorizer that `authorizer.class.name` selects.
    ///
    /// # Errors
    /// Names the settings that are invalid.
    pub async fn new(
        settings: &Settings,
        host: &Host,
        audit: Arc<Audit>,
    ) -> Result<Arc<Authorizer>, ConfigError> {
        let mut reasons = Reasons::default();
        let decider = reasons.keep(settings::decider(settings, host).await);
        let super_users = reasons.keep(settings::super_users(settings));
        let (decider, super_users) = reasons.finish(decider.zip(super_users))?;
        Ok(Arc::new(Authorizer {
            decider,
            super_users,
            is_loaded: AtomicBool::new(false),
            audit,
            denials: AtomicU64::new(0),
        }))
    }

    /// Whether requests are checked at all.
    pub fn is_enabled(&self) -> bool {
        self.decider.is_some()
    }

    /// Whether the ACLs of the image decide.
    pub fn uses_acls(&self) -> bool {
        matches!(self.decider, Some(Decider::Acls { .. }))
    }

    /// Whether a principal is in `super.users`.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.super_users.contains(principal)
    }

    /// Whether `principal` may use a topic only because all users may: the node has no authorizer, or the topic has
    /// no ACL and `allow.everyone.if.no.acl.found` is set.
    pub fn is_open_topic(&self, image: &Image, principal: &Principal, topic: &str) -> bool {
        match self.decider {
            None => true,
            Some(Decider::Acls { allow_if_no_acl: true }) if !self.is_super_user(principal) => {
                let rights = Rights::new(image.acls(), principal, Ipv4Addr::LOCALHOST.into());
                rights.verdict(Operation::Describe, ResourceKind::Topic, topic) == Verdict::NoAcl
            }
            Some(_) => false,
        }
    }

    /// Whether a policy service decides.
    pub fn is_remote(&self) -> bool {
        matches!(self.decider, Some(Decider::Remote(_)))
    }

    /// Notes that the image has caught up with the metadata log. Until then only super users and
    /// nodes may act.
    pub fn acls_loaded(&self) {
        self.is_loaded.store(true, Ordering::Release);
    }

    /// Calls [`Authorizer::acls_loaded`] once an image has the registration of this run of the node.
    pub async fn load(
        self: Arc<Self>,
        mut images: watch::Receiver<Arc<Image>>,
        node: BrokerId,
        run: Incarnation,
    ) {
        let is_current = |image: &Arc<Image>| {
            image.broker(node).is_some_and(|own| own.incarnation == run)
                || image.controller(node).is_some_and(|own| own.incarnation == run)
        };
        if images.wait_for(is_current).await.is_ok() {
            self.acls_loaded();
        }
    }

    /// Denials since the start, without the names that lists left out.
    pub fn denials(&self) -> u64 {
        self.denials.load(Ordering::Relaxed)
    }

    /// How many requests the policy service has not answered since the start.
    pub fn policy_failures(&self) -> u64 {
        match &self.decider {
            Some(Decider::Remote(service)) => service.failures(),
            _ => 0,
        }
    }

    /// The checks for one requester under one version of the ACLs. Without an authorizer `subject`
    /// is not called.
    pub fn checks(self: &Arc<Self>, subject: impl FnOnce() -> (Requester, Arc<Acls>)) -> Checks {
        Checks::new(self, subject)
    }

    /// Whether a connection may speak the protocol of nodes, which needs ClusterAction. The caller
    /// reports a refusal.
    pub async fn admits_node(self: &Arc<Self>, image: &Image, requester: &Requester) -> bool {
        let checks = self.checks(|| (requester.clone(), image.acls().clone()));
        checks.one(Action::on_cluster(Operation::ClusterAction), Denials::Silent).await.is_ok()
    }

    /// Checks Read or Write for the data path. If `permits` has the answer, this allocates and locks
    /// nothing.
    ///
    /// # Errors
    /// TOPIC_AUTHORIZATION_FAILED.
    pub fn check_topic<'a>(
        self: &Arc<Self>,
        permits: &Permits,
        image: &Image,
        operation: Operation,
        topic: &'a Topic,
        requester: impl FnOnce() -> Requester,
    ) -> Result<Granted<'a>, ErrorCode> {
        let name = topic.name.as_str();
        if !self.is_enabled() || permits.contains(topic.id, operation, image.version()) {
            return Ok(Granted(name));
        }
        let checks = self.checks(|| (requester(), image.acls().clone()));
        let granted = checks.now(Action { operation, kind: ResourceKind::Topic, name })?;
        // The verdicts of a policy service end by time, and a sample must see each permission.
        if self.uses_acls() && !self.audit.samples_permissions() {
            permits.insert(topic.id, operation, image.version());
        }
        Ok(granted)
    }
}

impl<'a> Granted<'a> {
    /// The name of the resource.
    pub fn name(self) -> &'a str {
        self.0
    }
}

impl Grants {
    /// Whether the operation is allowed on this resource. A name that was not checked is denied.
    pub fn allows(&self, name: &str) -> bool {
        self.allowed.as_ref().is_none_or(|allowed| allowed.contains(name))
    }

    /// The proof for one resource.
    ///
    /// # Errors
    /// The authorization error of the resource's type.
    pub fn get<'a>(&self, name: &'a str) -> Result<Granted<'a>, ErrorCode> {
        if self.allows(name) { Ok(Granted(name)) } else { Err(error_of(self.kind)) }
    }
}

fn error_of(kind: ResourceKind) -> ErrorCode {
    match kind {
        ResourceKind::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceKind::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceKind::Cluster => ErrorCode::ClusterAuthorizationFailed,
        ResourceKind::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceKind::DelegationToken | ResourceKind::User => {
            ErrorCode::DelegationTokenAuthorizationFailed
        }
    }
}

/// An address as Java prints one without a name (`InetAddress.toString`).
pub fn java_address(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => format!("/{address}"),
        IpAddr::V6(address) => {
            let parts = address.segments().map(|part| format!("{part:x}"));
            format!("/{}", parts.join(":"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_printed_as_java_does() {
        for (address, expected) in [
            ("127.0.0.1", "/127.0.0.1"),
            ("::1", "/0:0:0:0:0:0:0:1"),
            ("::ffff:10.0.0.7", "/10.0.0.7"),
            ("2001:db8::a", "/2001:db8:0:0:0:0:0:a"),
        ] {
            assert_eq!(java_address(address.parse().unwrap()), expected);
        }
    }
}
