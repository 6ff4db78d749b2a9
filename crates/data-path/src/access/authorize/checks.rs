//! The checks that a handler may ask of the authorizer (Kafka class `AuthHelper`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, Either, Ready, ready};
use futures::{StreamExt, stream};
use millrace_metadata::{Acls, Rights, Verdict};
use millrace_model::limits::MAX_POLICY_QUESTIONS;
use millrace_model::mqtt_topics::{REJECTED, source_of_retained};
use millrace_model::topic_names::{INTERNAL, MIRROR_NOTES_PREFIX, SCHEMAS};
use millrace_model::{ErrorCode, Operation, ResourceKind, set_of};
use tokio::time::Instant;

use super::remote::{AccessRequest, Pending};
use super::rule::Rule;
use super::{Authorizer, Decider, Granted, Grants, NODE_PRINCIPAL_KIND, error_of, is_node_admin};
use crate::access::audit::{Action, Requester};

/// Checks the rights of one requester.
pub struct Checks(Option<Subject>);

/// Whether a check goes to the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denials {
    /// The client asked for the resource and gets an error.
    Audited,
    /// The resource is only left out, or another right may do instead.
    Silent,
}

/// Resolves to [`Grants`]; at once, unless a policy service must be asked.
pub type GrantsFuture = Either<Ready<Grants>, BoxFuture<'static, Grants>>;

/// What all checks of one request share.
pub struct RequestScope {
    /// The ACLs at the start of the request, so that all its checks agree.
    pub acls: Arc<Acls>,
    began: Instant,
    lacks_verdict: AtomicBool,
}

struct Subject {
    authorizer: Arc<Authorizer>,
    requester: Requester,
    is_super_user: bool,
    rights: Rights,
    scope: Option<Arc<RequestScope>>,
}

impl RequestScope {
    /// The scope of a request that begins now.
    pub fn new(acls: Arc<Acls>, now: Instant) -> RequestScope {
        RequestScope { acls, began: now, lacks_verdict: AtomicBool::new(false) }
    }

    /// Whether an action was denied so far because the policy service gave no verdict.
    pub fn lacks_verdict(&self) -> bool {
        self.lacks_verdict.load(Ordering::Relaxed)
    }
}

impl Checks {
    pub(super) fn new(
        authorizer: &Arc<Authorizer>,
        subject: impl FnOnce() -> (Requester, Arc<Acls>),
    ) -> Checks {
        Checks(authorizer.is_enabled().then(subject).map(|(requester, acls)| Subject {
            authorizer: authorizer.clone(),
            is_super_user: authorizer.super_users.contains(&requester.principal),
            rights: Rights::new(&acls, &requester.principal, requester.address.ip()),
            requester,
            scope: None,
        }))
    }

    /// Makes these checks part of a request, which waits for a silent policy service only once.
    pub fn within(mut self, scope: Option<Arc<RequestScope>>) -> Checks {
        if let Some(subject) = &mut self.0 {
            subject.scope = scope;
        }
        self
    }

    /// Checks one action.
    ///
    /// # Errors
    /// The authorization error of the resource's type.
    pub async fn one<'a>(
        &self,
        action: Action<'a>,
        denials: Denials,
    ) -> Result<Granted<'a>, ErrorCode> {
        let Some(subject) = &self.0 else { return Ok(Granted(action.name)) };
        subject.conclude(action, &subject.ask(action.into()).await, denials)
    }

    /// Checks one operation on several resources.
    pub fn each<'a>(
        self,
        operation: Operation,
        kind: ResourceKind,
        names: impl IntoIterator<Item = &'a str>,
        denials: Denials,
    ) -> GrantsFuture {
        match self.0 {
            None => Either::Left(ready(Grants { kind, allowed: None })),
            Some(subject) => subject.each(operation, kind, names.into_iter().collect(), denials),
        }
    }

    /// Checks an operation on topics, for which `on_cluster` on the cluster is enough too.
    pub async fn cluster_or_topics(
        self,
        on_cluster: Operation,
        on_topic: Operation,
        names: &[&str],
    ) -> Grants {
        let kind = ResourceKind::Topic;
        if self.one(Action::on_cluster(on_cluster), Denials::Silent).await.is_err() {
            return self.each(on_topic, kind, names.iter().copied(), Denials::Audited).await;
        }
        let is_ordinary = |name: &&str| {
            !needs_administrator(AccessRequest { operation: on_topic, kind, name: Some(*name) })
        };
        let allows_all = names.iter().all(is_ordinary)
            || self.one(Action::on_cluster(Operation::Alter), Denials::Audited).await.is_ok();
        let ordinary = names.iter().copied().filter(is_ordinary).map(str::to_owned);
        Grants { kind, allowed: (!allows_all).then(|| set_of(ordinary)) }
    }

    /// Whether the operation is allowed on at least one resource of a type (KIP-679).
    pub async fn any(&self, operation: Operation, kind: ResourceKind) -> bool {
        let Some(subject) = &self.0 else { return true };
        subject.ask(AccessRequest { operation, kind, name: None }).await.allows()
    }

    /// What must be awaited before [`Checks::now`] has a verdict.
    pub fn undecided(&self, action: Action<'_>) -> Option<Pending> {
        self.0.as_ref()?.decide(action.into()).err()
    }

    /// Checks one action without waiting.
    ///
    /// # Errors
    /// The authorization error of the resource's type, also if there is no verdict.
    pub fn now<'a>(&self, action: Action<'a>) -> Result<Granted<'a>, ErrorCode> {
        let Some(subject) = &self.0 else { return Ok(Granted(action.name)) };
        subject.conclude(action, &subject.known(action), Denials::Audited)
    }

    /// The verdict, without audit. If there is none yet, it is fetched for a later call.
    pub fn poll(&self, action: Action<'_>) -> Option<bool> {
        let Some(subject) = &self.0 else { return Some(true) };
        let rule = subject.decide(action.into()).map_or_else(Pending::recent_or_fetch, Some)?;
        (!matches!(rule, Rule::NoAnswer)).then(|| rule.allows())
    }

    /// The rule that decides an action, without audit.
    pub async fn deciding_rule(&self, action: Action<'_>) -> Rule {
        let Some(subject) = &self.0 else { return Rule::NoAuthorizer };
        subject.ask(action.into()).await
    }

    /// The rule that has allowed an action, on its resource or else on the cluster.
    pub fn allowing_rule(&self, action: Action<'_>) -> Option<Rule> {
        let Some(subject) = &self.0 else { return Some(Rule::NoAuthorizer) };
        let on_cluster =
            (action.kind == ResourceKind::Topic).then(|| Action::on_cluster(action.operation));
        [action]
            .into_iter()
            .chain(on_cluster)
            .map(|action| subject.known(action))
            .find(Rule::allows)
    }
}

impl Subject {
    /// The deciding rule, or the request that the policy service must answer first.
    fn decide(&self, request: AccessRequest<&str>) -> Result<Rule, Pending> {
        let on_resource = self.decide_alone(request);
        if !needs_administrator(request) || on_resource.as_ref().is_ok_and(|rule| !rule.allows()) {
            return on_resource;
        }
        match (on_resource, self.decide_alone(Action::on_cluster(Operation::Alter).into())) {
            (on_resource, Ok(rule)) if rule.allows() => on_resource,
            (_, Ok(Rule::NoAnswer)) => Ok(Rule::NoAnswer),
            (_, Ok(_)) => Ok(Rule::NoAdministrator),
            (Ok(_), Err(on_cluster)) => Err(on_cluster),
            (Err(on_resource), Err(on_cluster)) => Err(on_resource.and(on_cluster)),
        }
    }

    /// Like [`Subject::decide`], by the rules of the resource itself.
    fn decide_alone(&self, request: AccessRequest<&str>) -> Result<Rule, Pending> {
        let AccessRequest { operation, kind, name } = request;
        let principal = &self.requester.principal;
        if is_node_admin(principal) {
            return Ok(Rule::SuperUser);
        }
        if principal.kind() == NODE_PRINCIPAL_KIND {
            return Ok(Rule::Node { allows: !principal.is_by_token() && is_for_nodes(request) });
        }
        // The copies of retained MQTT messages have exactly the permissions of their topic.
        let source = name.filter(|_| kind == ResourceKind::Topic).and_then(source_of_retained);
        let name = source.or(name);
        let request = AccessRequest { operation, kind, name };
        let is_by_route = self.requester.has_route_grant && is_for_routes(request);
        Ok(match &self.authorizer.decider {
            None => Rule::NoAuthorizer,
            Some(_) if self.is_super_user => Rule::SuperUser,
            Some(Decider::Remote(_)) if is_by_route => Rule::Route,
            Some(Decider::Remote(service)) => {
                let began = self.scope.as_ref().map(|scope| scope.began);
                service.cached(&self.requester, request, began)?
            }
            Some(_) if !self.authorizer.is_loaded.load(Ordering::Acquire) => Rule::NotLoaded,
            &Some(Decider::Acls { allow_if_no_acl }) => {
                let verdict = match name {
                    Some(name) => self.rights.verdict(operation, kind, name),
                    None => self.rights.verdict_by_kind(operation, kind, allow_if_no_acl),
                };
                match verdict {
                    Verdict::NoMatch | Verdict::NoAcl if is_by_route => Rule::Route,
                    verdict => Rule::Acls { verdict, allow_if_no_acl },
                }
            }
        })
    }

    /// The deciding rule without a new request to the policy service.
    fn known(&self, action: Action<'_>) -> Rule {
        let decided = self.decide(action.into());
        decided.unwrap_or_else(|pending| pending.recent().unwrap_or(Rule::NoAnswer))
    }

    async fn ask(&self, request: AccessRequest<&str>) -> Rule {
        match self.decide(request) {
            Ok(rule) => rule,
            Err(pending) => pending.answer().await,
        }
    }

    fn each(
        self,
        operation: Operation,
        kind: ResourceKind,
        names: BTreeSet<&str>,
        denials: Denials,
    ) -> GrantsFuture {
        let mut allowed = Vec::new();
        let mut open = Vec::new();
        for name in names {
            let action = Action { operation, kind, name };
            match self.decide(action.into()).map(|rule| self.conclude(action, &rule, denials)) {
                Ok(granted) => allowed.extend(granted.map(|_| name.to_owned())),
                Err(pending) => open.push((name.to_owned(), pending)),
            }
        }
        let mut allowed = set_of(allowed);
        if open.is_empty() {
            return Either::Left(ready(Grants { kind, allowed: Some(allowed) }));
        }
        let answer = |(name, pending): (String, Pending)| async { (name, pending.answer().await) };
        let mut answers = stream::iter(open).map(answer).buffered(MAX_POLICY_QUESTIONS).boxed();
        Either::Right(Box::pin(async move {
            while let Some((name, rule)) = answers.next().await {
                if self.conclude(Action { operation, kind, name: &name }, &rule, denials).is_ok() {
                    allowed.insert(name);
                }
            }
            Grants { kind, allowed: Some(allowed) }
        }))
    }

    fn conclude<'a>(
        &self,
        action: Action<'a>,
        rule: &Rule,
        denials: Denials,
    ) -> Result<Granted<'a>, ErrorCode> {
        if let (Rule::NoAnswer, Some(scope)) = (rule, &self.scope) {
            scope.lacks_verdict.store(true, Ordering::Relaxed);
        }
        match denials {
            Denials::Silent => {}
            Denials::Audited if rule.allows() => {
                self.authorizer.audit.allowed(&self.requester, action, rule);
            }
            Denials::Audited => {
                self.authorizer.denials.fetch_add(1, Ordering::Relaxed);
                self.authorizer.audit.denied(&self.requester, action, rule);
            }
        }
        if rule.allows() { Ok(Granted(action.name)) } else { Err(error_of(action.kind)) }
    }
}

/// Whether a request also needs Alter on the cluster, because it changes records on which a coordinator or a mirror
/// acts with its own rights. A forged note makes a mirror delete an ACL, and a deleted note lets it copy rights again.
/// The controller already refuses settings and deletions that would harm an internal topic.
fn needs_administrator(request: AccessRequest<&str>) -> bool {
    let (ResourceKind::Topic, Some(name)) = (request.kind, request.name) else { return false };
    match request.operation {
        Operation::Write => name.starts_with(MIRROR_NOTES_PREFIX) || INTERNAL.contains(&name),
        Operation::Create | Operation::Delete | Operation::Alter | Operation::AlterConfigs => {
            name.starts_with(MIRROR_NOTES_PREFIX)
        }
        _ => false,
    }
}

/// Whether an MQTT gateway needs the action to write and read the topic of a route.
fn is_for_routes(AccessRequest { operation, kind, name }: AccessRequest<&str>) -> bool {
    kind == ResourceKind::Topic
        && matches!(operation, Operation::Read | Operation::Write | Operation::Describe)
        && !name.is_some_and(millrace_model::topic_names::is_own_topic)
}

/// Whether a node has this right. A node may speak to other nodes, and create the internal topics
/// that its clients need.
fn is_for_nodes(request: AccessRequest<&str>) -> bool {
    match (request.operation, request.kind, request.name) {
        (Operation::ClusterAction, ResourceKind::Cluster, _) => true,
        (Operation::Create, ResourceKind::Topic, Some(name)) => {
            name.starts_with("__") || name == SCHEMAS || name == REJECTED
        }
        _ => false,
    }
}
