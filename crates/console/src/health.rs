//! The findings of `millrace doctor`, which are the console's only judge of health.
//!
//! A verdict depends on the rights of the person, so each user has one. All browsers of a user
//! share it, and share the examination that renews it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::ClusterClient;
use millrace_edge::ConcurrencyLimit;
use millrace_host::Mutex;
use millrace_model::{Principal, set_of};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::broker::{Broker, DoctorLimits};
use crate::error::{Kind, Result};
use crate::limits::{
    DOCTOR_CALL_TIMEOUT, EXAMINATION_TIMEOUT, EXAMINATION_WAIT, MAX_EXAMINATIONS,
    MAX_EXAMINED_GROUPS, MAX_EXAMINED_PARTITIONS, MAX_SESSIONS, MAX_TROUBLED_TOPICS,
    MIN_EXAMINATION_PAUSE, VERDICT_GRACE,
};

const LIMITS: DoctorLimits = DoctorLimits {
    partitions: MAX_EXAMINED_PARTITIONS,
    groups: MAX_EXAMINED_GROUPS,
    listed_topics: MAX_TROUBLED_TOPICS,
};

/// The verdicts of the users who have asked lately.
pub struct Verdicts {
    broker: Arc<dyn Broker>,
    users: Mutex<BTreeMap<String, User>>,
    examinations: ConcurrencyLimit,
}

#[derive(Default)]
struct User {
    verdict: Option<Verdict>,
    /// When the last examination began, and a channel that closes at its end.
    examination: Option<(Instant, watch::Receiver<()>)>,
}

struct Verdict {
    document: Value,
    made_at: Instant,
    took: Duration,
}

impl Verdicts {
    /// No verdict yet.
    pub fn new(broker: Arc<dyn Broker>) -> Verdicts {
        let examinations = ConcurrencyLimit::new(MAX_EXAMINATIONS);
        Verdicts { broker, users: Mutex::default(), examinations }
    }

    /// The verdict for a user, whose login `client` has. Its status is `unknown` if none is recent.
    pub async fn of(self: &Arc<Self>, user: &Principal, client: &ClusterClient) -> Result<Value> {
        if let Some((began, mut running)) = renew(self, user, client)? {
            // A slow examination goes on, and a later request gets its verdict.
            let _ = timeout_at(began + EXAMINATION_WAIT, running.changed()).await;
        }
        let users = self.users.lock();
        let verdict = users.get(user.as_str()).and_then(User::shown_verdict);
        let Some(verdict) = verdict else { return Ok(unknown("The check is still running.")) };
        let mut document = verdict.document.clone();
        document["age_seconds"] = (client.host().clock.now() - verdict.made_at).as_secs().into();
        Ok(document)
    }

    /// The brokers that did not answer the last examination for this user, if that was recent.
    pub fn silent_brokers(&self, principal: &Principal, now: Instant) -> BTreeSet<i32> {
        self.expire(now);
        let users = self.users.lock();
        let verdict = users.get(principal.as_str()).and_then(|user| user.verdict.as_ref());
        let brokers = verdict.and_then(|verdict| verdict.document["brokers"].as_array());
        let is_silent =
            |broker: &&Value| broker["state"] == "down" || broker["state"] == "unreachable";
        let silent = brokers.into_iter().flatten().filter(is_silent);
        set_of(silent.filter_map(|broker| broker["id"].as_i64()?.try_into().ok()))
    }

    /// Drops the verdicts that are too old to be shown. Returns whether users remain.
    pub fn expire(&self, now: Instant) -> bool {
        let mut users = self.users.lock();
        users.retain(|_, user| {
            user.verdict.take_if(|verdict| now >= verdict.due_at() + verdict.took + VERDICT_GRACE);
            user.verdict.is_some() || user.is_examining()
        });
        !users.is_empty()
    }
}

impl User {
    /// The verdict for a request that has waited. If an examination is slow after a quick one,
    /// something has happened, and the old verdict must not stand in.
    fn shown_verdict(&self) -> Option<&Verdict> {
        let verdict = self.verdict.as_ref()?;
        (!self.is_examining() || verdict.took >= EXAMINATION_WAIT / 2).then_some(verdict)
    }

    fn is_examining(&self) -> bool {
        self.examination.as_ref().is_some_and(|(_, running)| running.has_changed().is_ok())
    }
}

impl Verdict {
    /// When the next examination may begin. Examinations take at most a third of the time.
    fn due_at(&self) -> Instant {
        self.made_at + MIN_EXAMINATION_PAUSE.max(2 * self.took)
    }
}

/// Begins an examination if the user's verdict is due. Returns the one that runs, if any.
fn renew(
    verdicts: &Arc<Verdicts>,
    principal: &Principal,
    client: &ClusterClient,
) -> Result<Option<(Instant, watch::Receiver<()>)>> {
    let began = client.host().clock.now();
    let name = principal.as_str().to_owned();
    verdicts.expire(began);
    let mut users = verdicts.users.lock();
    if users.len() >= MAX_SESSIONS && !users.contains_key(&name) {
        return Err(Kind::Busy.because("The console is running health checks for too many users."));
    }
    let user = users.entry(name.clone()).or_default();
    if user.is_examining() {
        return Ok(user.examination.clone());
    }
    if user.verdict.as_ref().is_some_and(|verdict| began < verdict.due_at()) {
        return Ok(None);
    }
    let (running, receiver) = watch::channel(());
    user.examination = Some((began, receiver));
    let shared = verdicts.clone();
    let tasks = &client.host().tasks;
    let client = client.clone();
    tasks.spawn(async move {
        let _running = running;
        let document = examine(&shared, &client).await.unwrap_or_else(|why| unknown(&why.message));
        let made_at = client.host().clock.now();
        let verdict = Verdict { document, made_at, took: made_at - began };
        shared.users.lock().entry(name).or_default().verdict = Some(verdict);
    });
    Ok(user.examination.clone())
}

/// Runs doctor on connections of its own, so that a silent broker delays no page.
async fn examine(verdicts: &Verdicts, client: &ClusterClient) -> Result<Value> {
    let _turn = verdicts.examinations.take().await?;
    let own = &client.bootstrap()[0];
    let patient = ClusterClient::secured(
        client.host(),
        &format!("{}:{}", own.host, own.port),
        client.client_id(),
        DOCTOR_CALL_TIMEOUT,
        client.security().clone(),
    )?;
    let examining = timeout(EXAMINATION_TIMEOUT, verdicts.broker.examine(patient, LIMITS));
    let too_slow = |_| Kind::Timeout.because("The check took too long; run `millrace doctor`.");
    examining.await.map_err(too_slow)?.map_err(|why| Kind::Unavailable.because(why))
}

fn unknown(why: &str) -> Value {
    json!({
        "status": "unknown",
        "findings": [],
        "more_findings": 0,
        "unchecked": [{"what": ["everything"], "why": why}],
        "brokers": [],
        "quorum": "unknown",
        "partitions": null,
        "age_seconds": 0,
    })
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::IpAddr;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::{BoxFuture, join_all};
    use millrace_host::{Host, Tasks};
    use millrace_model::BrokerId;

    use super::*;
    use crate::activity::{ActivityQuery, ClusterActivity};

    /// Numbers its examinations. The third never ends.
    #[derive(Default)]
    struct Counting(AtomicUsize);

    impl Broker for Counting {
        fn restriction(&self, _: crate::ConfigKind, _: &str) -> Option<crate::Restriction> {
            None
        }

        fn id(&self) -> BrokerId {
            BrokerId(1)
        }

        fn address(&self) -> Option<(String, u16)> {
            None
        }

        fn bypassed_acl(&self, _: &Principal, _: Option<IpAddr>) -> Option<String> {
            None
        }

        fn partition_count(&self) -> usize {
            0
        }

        fn examine(
            &self,
            _: ClusterClient,
            _: DoctorLimits,
        ) -> BoxFuture<'_, std::result::Result<Value, String>> {
            let number = self.0.fetch_add(1, Ordering::Relaxed) + 1;
            Box::pin(async move {
                if number < 3 { Ok(json!({"status": number})) } else { pending().await }
            })
        }

        fn activity(&self, _: ActivityQuery) -> BoxFuture<'_, ClusterActivity> {
            Box::pin(pending())
        }
    }

    #[tokio::test]
    async fn browsers_of_a_user_share_a_verdict_until_its_renewal_hangs() {
        let tasks = Tasks::on(tokio::runtime::Handle::current());
        let host = Host::real(tasks.clone(), tasks);
        // The examinations here make no connection.
        let client = ClusterClient::new(&host, "127.0.0.1:0", "test", DOCTOR_CALL_TIMEOUT).unwrap();
        let verdicts = Arc::new(Verdicts::new(Arc::new(Counting::default())));
        let status =
            async |user: &Principal| verdicts.of(user, &client).await.unwrap()["status"].take();
        let [ann, bob] = ["ann", "bob"].map(Principal::user);
        assert_eq!(join_all((0..20).map(|_| status(&ann))).await, [1; 20]);
        assert_eq!(status(&bob).await, 2);
        let made_at = host.clock.now() - MIN_EXAMINATION_PAUSE;
        let due = Verdict { document: json!({"status": 1}), made_at, took: Duration::ZERO };
        verdicts.users.lock().get_mut(ann.as_str()).unwrap().verdict = Some(due);
        assert_eq!(status(&ann).await, "unknown");
    }
}
