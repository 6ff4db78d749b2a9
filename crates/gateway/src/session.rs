//! The client and the producer of one credential, which all callers with that credential share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use millrace_client::{
    Acks, ClientError, ClusterClient, Producer, ProducerIdentity, ProducerOptions, ProducerRecord,
    SendResult,
};
use millrace_host::{Clock, Mutex};
use millrace_model::Principal;

use crate::brokers::Brokers;
use crate::counters::{Counters, count};
use crate::limits::{
    DELIVERY_TIMEOUT, MAX_KEPT_PRODUCER_IDS, MAX_KEPT_PRODUCER_IDS_PER_PRINCIPAL,
    PRODUCER_BATCH_BYTES, PRODUCER_MEMORY_BYTES,
};

/// The way into the cluster with the rights of one credential.
pub struct Session {
    /// For short calls. A call that may wait needs [`ClusterClient::with_own_connections`].
    pub client: ClusterClient,
    principal: Principal,
    writer: Mutex<Option<Writer>>,
    /// The same login with the grant of the MQTT routes, once a device has needed it.
    granted: OnceLock<Arc<Session>>,
    kept_ids: Arc<KeptProducerIds>,
    counters: Arc<Counters>,
}

/// The ids of producers that have ended. Logs remember an id for a day, so a device that gets a new
/// session for each message must not get a new id too.
#[derive(Default)]
pub struct KeptProducerIds(Mutex<BTreeMap<Principal, Vec<ProducerIdentity>>>);

/// One producer of a session. The records that it takes never overtake each other in a partition.
#[derive(Clone)]
pub struct Writer {
    producer: Producer,
    outcomes: Arc<Outcomes>,
}

/// What the callbacks of one producer note.
struct Outcomes {
    /// After a failed batch an idempotent producer writes nothing more to that partition.
    has_failed: AtomicBool,
    /// A batch that runs out of time also fails the younger ones behind it, written or not.
    has_timed_out: AtomicBool,
    clock: Clock,
    counters: Arc<Counters>,
    principal: Principal,
    identity: ProducerIdentity,
    kept_ids: Arc<KeptProducerIds>,
}

/// The producer has no handle left, and each of its records has an outcome.
impl Drop for Outcomes {
    fn drop(&mut self) {
        // The id itself may be the cause of a failure.
        if *self.has_failed.get_mut() {
            return;
        }
        let mut kept = self.kept_ids.0.lock();
        if kept.len() >= MAX_KEPT_PRODUCER_IDS && !kept.contains_key(&self.principal) {
            kept.pop_first();
        }
        let own = kept.entry(self.principal.clone()).or_default();
        if own.len() < MAX_KEPT_PRODUCER_IDS_PER_PRINCIPAL {
            own.push(self.identity.clone());
        }
    }
}

impl Session {
    /// A session that has no producer yet.
    pub fn new(
        client: ClusterClient,
        principal: Principal,
        kept_ids: Arc<KeptProducerIds>,
        counters: Arc<Counters>,
    ) -> Session {
        let granted = OnceLock::new();
        Session { client, principal, writer: Mutex::default(), granted, kept_ids, counters }
    }

    /// A session of the same user that may write and read any topic which no ACL denies. **Use it only for messages
    /// whose route or permission the gateway has checked** (MQTT-12).
    pub fn with_route_grant(self: &Arc<Self>, brokers: &dyn Brokers) -> Arc<Session> {
        if let Some(granted) = self.granted.get() {
            return granted.clone();
        }
        let Some(proof) = brokers.route_proof(&self.principal) else { return self.clone() };
        let granted = self.granted.get_or_init(|| {
            let client = self.client.with_route_proof(proof);
            let Session { principal, kept_ids, counters, .. } = &**self;
            Arc::new(Session::new(client, principal.clone(), kept_ids.clone(), counters.clone()))
        });
        granted.clone()
    }

    /// The producer that all callers share now. It is replaced after a failure.
    pub fn writer(&self) -> Writer {
        let mut writer = self.writer.lock();
        writer.take_if(|writer| writer.outcomes.has_failed.load(Ordering::Relaxed));
        writer.get_or_insert_with(|| self.own_writer()).clone()
    }

    /// A new producer, with connections of its own.
    pub fn own_writer(&self) -> Writer {
        self.writer_with_batches_of(PRODUCER_BATCH_BYTES)
    }

    /// A new producer that closes a batch at this size.
    pub fn writer_with_batches_of(&self, batch_bytes: usize) -> Writer {
        let options = ProducerOptions {
            acks: Acks::All,
            idempotent: true,
            batch_bytes,
            memory_bytes: PRODUCER_MEMORY_BYTES,
            delivery_timeout: DELIVERY_TIMEOUT,
            request_timeout: self.client.request_timeout(),
            ..ProducerOptions::default()
        };
        let kept = self.kept_ids.0.lock().get_mut(&self.principal).and_then(Vec::pop);
        let identity = kept.unwrap_or_default();
        let outcomes = Outcomes {
            principal: self.principal.clone(),
            identity: identity.clone(),
            kept_ids: self.kept_ids.clone(),
            has_failed: AtomicBool::new(false),
            has_timed_out: AtomicBool::new(false),
            clock: self.client.host().clock.clone(),
            counters: self.counters.clone(),
        };
        Writer {
            producer: Producer::resuming(&self.client, options, identity),
            outcomes: Arc::new(outcomes),
        }
    }
}

impl Writer {
    /// Whether any record has failed after its whole time.
    pub fn has_timed_out(&self) -> bool {
        self.outcomes.has_timed_out.load(Ordering::Relaxed)
    }

    /// Fails the records that wait for a deleted topic.
    pub fn give_up_topic(&self, topic: &str) {
        self.producer.give_up_topic(topic);
    }

    /// Queues a record, and calls `done` when all in-sync replicas have it or it has failed. `done`
    /// must be short. Records of one partition are written in the order of the calls, each once.
    ///
    /// Waits while the producer has too many unacknowledged bytes, or for the metadata of a new
    /// topic. That topic is created if the brokers and the caller's rights allow it.
    ///
    /// # Errors
    /// If the topic is unknown or forbidden. Nothing is written then, and `done` is not called.
    pub async fn send(
        &self,
        topic: &str,
        record: ProducerRecord,
        done: impl FnOnce(SendResult) + Send + 'static,
    ) -> Result<(), ClientError> {
        let outcomes = self.outcomes.clone();
        let began = outcomes.clock.now();
        let note = move |outcome: SendResult| {
            if outcome.is_ok() {
                count(&outcomes.counters.written_records);
            } else {
                count(&outcomes.counters.failed_records);
                outcomes.has_failed.store(true, Ordering::Relaxed);
                let is_late = outcomes.clock.now() - began >= DELIVERY_TIMEOUT;
                outcomes.has_timed_out.fetch_or(is_late, Ordering::Relaxed);
            }
            done(outcome);
        };
        let queued = self.producer.send_with_callback(topic, record, note).await;
        queued.inspect_err(|_| count(&self.outcomes.counters.failed_records))
    }
}
