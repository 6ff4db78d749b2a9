//! What a handler asks about the rights of its client, and what it tells the audit log.
//!
//! The `authorize` methods audit a denial, and fail with the authorization error of the resource's
//! type. `may` and `filter` are silent: for lists, and for a right that has an alternative.

use std::fmt::Display;

use millrace_coordinator::group::VisibleTopics;
use millrace_metadata::{Image, Topic};
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::report::Omissions;

use crate::access::audit::{Action, Requester};
use crate::access::authorize::{CLUSTER, Checks, Denials, Granted, Grants, GrantsFuture, Pending};
use crate::api::Context;

impl Context {
    /// Requires a right on one resource.
    pub async fn authorize<'a>(
        &self,
        operation: Operation,
        kind: ResourceKind,
        name: &'a str,
    ) -> Result<Granted<'a>, ErrorCode> {
        self.checks().one(Action { operation, kind, name }, Denials::Audited).await
    }

    /// Requires a right on the cluster.
    pub async fn authorize_cluster(
        &self,
        operation: Operation,
    ) -> Result<Granted<'static>, ErrorCode> {
        self.authorize(operation, ResourceKind::Cluster, CLUSTER).await
    }

    /// Requires a right on each of several resources.
    pub fn authorize_each<'a>(
        &self,
        operation: Operation,
        kind: ResourceKind,
        names: impl IntoIterator<Item = &'a str>,
    ) -> GrantsFuture {
        self.checks().each(operation, kind, names, Denials::Audited)
    }

    /// Requires `on_topic` on each topic, unless the client has `on_cluster` on the cluster.
    pub async fn authorize_cluster_or_topics(
        &self,
        on_cluster: Operation,
        on_topic: Operation,
        names: &[&str],
    ) -> Grants {
        self.checks().cluster_or_topics(on_cluster, on_topic, names).await
    }

    /// Whether the client has a right on one resource.
    pub async fn may(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        self.checks().one(Action { operation, kind, name }, Denials::Silent).await.is_ok()
    }

    /// Whether the client has a right on the cluster.
    pub async fn may_on_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceKind::Cluster, CLUSTER).await
    }

    /// Whether the client may write to at least one topic (KIP-679).
    pub async fn may_write_any_topic(&self) -> bool {
        self.checks().any(Operation::Write, ResourceKind::Topic).await
    }

    /// The resources on which the client has a right.
    pub fn filter<'a>(
        &self,
        operation: Operation,
        kind: ResourceKind,
        names: impl IntoIterator<Item = &'a str>,
    ) -> GrantsFuture {
        self.checks().each(operation, kind, names, Denials::Silent)
    }

    /// What the checks so far have left out of a list for lack of a verdict.
    pub fn omissions(&self) -> Omissions {
        let lacks_verdict = self.scope.as_ref().is_some_and(|scope| scope.lacks_verdict());
        Omissions { lacks_verdict, ..Omissions::default() }
    }

    /// The topics that the client may describe, for a coordinator, which cannot wait.
    pub fn visible_topics(&self) -> VisibleTopics {
        if !self.node.authorizer.is_enabled() {
            return VisibleTopics::default();
        }
        let checks = self.checks();
        let operation = Operation::Describe;
        let kind = ResourceKind::Topic;
        VisibleTopics::new(move |name| checks.poll(Action { operation, kind, name }))
    }

    /// The request that the data path must await before [`Context::authorize_topic`] or
    /// [`Context::authorize_now`], if a policy service decides and its verdict is not cached.
    pub fn undecided(
        &self,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> Option<Pending> {
        if !self.node.authorizer.is_remote() {
            return None;
        }
        self.checks().undecided(Action { operation, kind, name })
    }

    /// Whether the client is known to lack a right. It does not wait, and audits nothing.
    pub fn lacks(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        self.checks().poll(Action { operation, kind, name }) == Some(false)
    }

    /// Requires Read or Write on a topic of `image`, without waiting.
    pub fn authorize_topic<'a>(
        &self,
        image: &Image,
        operation: Operation,
        topic: &'a Topic,
    ) -> Result<Granted<'a>, ErrorCode> {
        let permits = &self.caller.permits;
        self.node.authorizer.check_topic(permits, image, operation, topic, || self.requester())
    }

    /// Requires a right under the ACLs of `image`, without waiting.
    pub fn authorize_now<'a>(
        &self,
        image: &Image,
        operation: Operation,
        kind: ResourceKind,
        name: &'a str,
    ) -> Result<Granted<'a>, ErrorCode> {
        let checks = self.node.authorizer.checks(|| (self.requester(), image.acls().clone()));
        checks.now(Action { operation, kind, name })
    }

    /// Audits a change that the client made by this right. `change` must hold no secret.
    pub fn audit_change(
        &self,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
        change: impl Display,
    ) {
        let action = Action { operation, kind, name };
        // A client manages its own delegation tokens without a right.
        let rule = self.checks().allowing_rule(action);
        let rule = rule.map_or_else(|| "none needed".to_owned(), |rule| rule.to_string());
        self.node.audit.changed(&self.requester(), action, &rule, &change);
    }

    /// Audits a change that the client made by a right on the cluster.
    pub fn audit_cluster_change(&self, operation: Operation, change: impl Display) {
        self.audit_change(operation, ResourceKind::Cluster, CLUSTER, change);
    }

    fn checks(&self) -> Checks {
        let checks = self.node.authorizer.checks(|| {
            let pinned = self.scope.as_ref().map(|scope| scope.acls.clone());
            (self.requester(), pinned.unwrap_or_else(|| self.node.image().acls().clone()))
        });
        checks.within(self.scope.clone())
    }

    fn requester(&self) -> Requester {
        let api = Some((self.api_key, self.api_version));
        Requester { client_id: self.caller.client_id.clone(), api, ..self.caller.requester() }
    }
}
