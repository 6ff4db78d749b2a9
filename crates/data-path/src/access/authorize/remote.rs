//! Asks Open Policy Agent, with the input of its Kafka plug-in, so that existing policies apply.
//!
//! Verdicts are cached by principal, address, listener and action. A verdict that is in use is
//! renewed in the background after half its life. Equal access requests share one HTTP request.
//! Without a response and without an unexpired verdict, the action is denied.

mod cache;
mod message;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use millrace_host::http::HttpClient;
use millrace_host::{Host, Mutex, log_limited};
use millrace_model::limits::MAX_POLICY_QUESTIONS;
use millrace_model::{Operation, Principal, ResourceKind};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::rule::Rule;
use crate::access::audit::{Action, Requester};
use cache::Cache;

/// How long a request to the policy service may wait for its turn.
const QUEUE_WAIT: Duration = Duration::from_secs(5);

/// With this many open requests, no further one starts in the background.
const MAX_BACKGROUND_QUESTIONS: usize = 32 * MAX_POLICY_QUESTIONS;

/// The client of the policy service.
pub(super) struct PolicyService {
    host: Host,
    client: HttpClient,
    turns: Semaphore,
    state: Mutex<State>,
}

struct State {
    cache: Cache,
    open: BTreeMap<Key, PolicyResponse>,
    /// When the latest request failed; `None` if it was answered.
    failed_at: Option<Instant>,
    failures: u64,
}

type PolicyResponse = Shared<BoxFuture<'static, Rule>>;

/// An operation on a resource, or without a name on any resource of the type.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AccessRequest<Name> {
    pub(super) operation: Operation,
    pub(super) kind: ResourceKind,
    pub(super) name: Option<Name>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    request: AccessRequest<Arc<str>>,
    principal: Principal,
    address: IpAddr,
    listener: Arc<str>,
}

/// Requests to the policy service, all of which must be allowed. They are sent when they are awaited.
pub struct Pending(Vec<Inquiry>);

struct Inquiry {
    service: Arc<PolicyService>,
    key: Key,
    requester: Requester,
    made_at: Instant,
    /// When the client's request began.
    request_began: Instant,
}

impl<'a> From<Action<'a>> for AccessRequest<&'a str> {
    fn from(Action { operation, kind, name }: Action<'a>) -> Self {
        AccessRequest { operation, kind, name: Some(name) }
    }
}

impl PolicyService {
    /// The cache holds `size` verdicts, each for `life`.
    pub(super) fn new(host: &Host, client: HttpClient, life: Duration, size: usize) -> Arc<Self> {
        let cache = Cache::new(life, size);
        Arc::new(PolicyService {
            host: host.clone(),
            client,
            turns: Semaphore::new(MAX_POLICY_QUESTIONS),
            state: Mutex::new(State { cache, open: BTreeMap::new(), failed_at: None, failures: 0 }),
        })
    }

    pub(super) fn failures(&self) -> u64 {
        self.state.lock().failures
    }

    /// The unexpired verdict, or else the request to await. `request_began` is the start of the
    /// client's request, if that was earlier.
    pub(super) fn cached(
        self: &Arc<Self>,
        requester: &Requester,
        AccessRequest { operation, kind, name }: AccessRequest<&str>,
        request_began: Option<Instant>,
    ) -> Result<Rule, Pending> {
        let key = Key {
            request: AccessRequest { operation, kind, name: name.map(Arc::from) },
            principal: requester.principal.clone(),
            address: requester.address.ip().to_canonical(),
            listener: requester.listener.clone(),
        };
        let now = self.host.clock.now();
        let inquiry = |key| Inquiry {
            service: self.clone(),
            key,
            requester: requester.clone(),
            made_at: now,
            request_began: request_began.unwrap_or(now),
        };
        let living = self.state.lock().cache.living(&key, now).cloned();
        let Some(verdict) = living else { return Err(Pending(vec![inquiry(key)])) };
        if now >= verdict.renew_at {
            inquiry(key).send_in_background();
        }
        Ok(verdict.rule)
    }
}

impl Pending {
    /// Returns when the cache has a verdict, which may be that the service does not answer.
    pub async fn wait(self) {
        self.answer().await;
    }

    /// Adds the requests of `other`.
    pub(super) fn and(mut self, other: Pending) -> Pending {
        self.0.extend(other.0);
        self
    }

    /// The first denial, or else the last permission.
    pub(super) async fn answer(self) -> Rule {
        let mut rule = Rule::NoAnswer;
        for inquiry in self.0 {
            rule = inquiry.answer().await;
            if !rule.allows() {
                break;
            }
        }
        rule
    }

    /// The verdict that requests found or awaited earlier, even if it has just expired.
    pub(super) fn recent(&self) -> Option<Rule> {
        let mut rule = None;
        for inquiry in &self.0 {
            rule = inquiry.service.state.lock().cache.recent(&inquiry.key, inquiry.made_at);
            if !rule.as_ref().is_some_and(Rule::allows) {
                break;
            }
        }
        rule
    }

    /// Returns the verdict of [`Pending::recent`], and asks the policy service in the background.
    pub(super) fn recent_or_fetch(self) -> Option<Rule> {
        let recent = self.recent();
        self.0.into_iter().for_each(Inquiry::send_in_background);
        recent
    }
}

impl Inquiry {
    async fn answer(self) -> Rule {
        let service = self.service.clone();
        let response = {
            let mut state = service.state.lock();
            let now = service.host.clock.now();
            if let Some(verdict) = state.cache.living(&self.key, now) {
                return verdict.rule.clone();
            }
            // A client's request that needs many verdicts waits for a silent service only once.
            if state.failed_at.is_some_and(|failed_at| failed_at > self.request_began) {
                return state.cache.store(&self.key, None, now);
            }
            self.send(&mut state)
        };
        response.await
    }

    fn send_in_background(self) {
        let service = self.service.clone();
        let mut state = service.state.lock();
        if state.open.len() < MAX_BACKGROUND_QUESTIONS {
            drop(self.send(&mut state));
        }
    }

    /// Starts a task that asks the policy service, unless an equal request is open.
    fn send(self, state: &mut State) -> PolicyResponse {
        let response = state.open.entry(self.key.clone()).or_insert_with(|| {
            let task = self.service.host.tasks.clone().spawn(self.run());
            task.map(|ended| ended.unwrap_or(Rule::NoAnswer)).boxed().shared()
        });
        response.clone()
    }

    async fn run(self) -> Rule {
        let allows = self.post().await.inspect_err(|why| {
            log_limited!(warn, "policy", %why,
                "the policy service gave no verdict, so requests without a cached one are denied; \
                 check the service at opa.authorizer.url");
        });
        let mut state = self.service.state.lock();
        let now = self.service.host.clock.now();
        state.open.remove(&self.key);
        state.failed_at = allows.is_err().then_some(now);
        state.failures += u64::from(allows.is_err());
        state.cache.store(&self.key, allows.ok(), now)
    }

    async fn post(&self) -> Result<bool, String> {
        let turn = tokio::time::timeout(QUEUE_WAIT, self.service.turns.acquire()).await;
        let _turn = turn.map_err(|_| "too many questions are waiting")?;
        let input = message::input(&self.requester, &self.key.request);
        message::verdict(&self.service.client.post_json(input).await.map_err(|error| error.0)?)
    }
}
