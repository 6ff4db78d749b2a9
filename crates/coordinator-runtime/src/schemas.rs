//! The schema registry of a broker. `crates/schemas/REGISTRY.md` has the rules.
//!
//! Any broker takes a question to the leader of `_schemas` (`ask`), unless it has the answer in a cache. The
//! leader decides on a blocking thread, and has its shard commit the result (`lead`).

mod ask;
mod kind;
mod lead;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use millrace_config::{Config, configs_of, topic};
use millrace_host::{Budget, Host, Mutex};
use millrace_metadata::{Delta, Image, Partition, Resource};
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{BrokerId, PartitionId};
use millrace_quorum::Quorum;
use millrace_replication::Replicas;
use millrace_rpc::PeerChannels;
use millrace_schemas::limits::{
    CACHE_PART_OF_BUDGET, LEADER_WAIT, MAX_CACHE_BYTES, MAX_REGISTRY_BYTES, MAX_THREADS,
    PART_OF_BUDGET, REFRESH_WAIT,
};
use millrace_schemas::validation::{KnownSchema, SchemaName, Wanted};
use millrace_schemas::{Answer, Cache, Code, Loss, Reply};
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use self::kind::RegistryTopic;
use crate::service::Coordinator;

/// The schema registry, as one broker takes part in it.
pub struct Schemas {
    /// Runs the shard while this broker leads `_schemas`.
    pub coordinator: Coordinator<RegistryTopic>,
    /// The most bytes that the registry holds while this broker leads.
    pub max_bytes: usize,
    /// The answers to calls by id, by the caller's principal and the path. Their times are [`Schemas::now`].
    pub answers: Mutex<Cache<(String, String), Arc<Answer>>>,
    /// The calls that this broker has answered: with success, with a caller's error, and with its own.
    pub calls: [AtomicU64; 3],
    /// The batches that validation has refused.
    pub refused_batches: AtomicU64,
    parsed: Mutex<Cache<SchemaName, Arc<KnownSchema>>>,
    node: BrokerId,
    host: Host,
    quorum: Quorum,
    channels: PeerChannels,
    started_at: Instant,
    loss: Mutex<Option<Loss>>,
    /// Whether every broker can serve Protobuf editions.
    has_editions: AtomicBool,
    /// Permits for the threads of each [`Work`].
    threads: [Arc<Semaphore>; 3],
    /// Held while a change is committed, or decided again.
    changing: tokio::sync::Mutex<()>,
    proofs: lead::Proofs,
}

/// Kinds of work on blocking threads. None waits for another.
#[derive(Clone, Copy)]
enum Work {
    PlainCall,
    ParsingCall,
    Validation,
}

impl Schemas {
    pub(crate) fn new(
        config: &Config,
        host: Host,
        quorum: Quorum,
        replicas: Replicas,
        channels: PeerChannels,
        memory: &Arc<Budget>,
    ) -> Arc<Schemas> {
        let cache_bytes = MAX_CACHE_BYTES.min(memory.limit() / CACHE_PART_OF_BUDGET);
        Arc::new(Schemas {
            coordinator: Coordinator::new(RegistryTopic, host.clone(), replicas, memory.clone()),
            max_bytes: MAX_REGISTRY_BYTES.min(memory.limit() / PART_OF_BUDGET),
            answers: Mutex::new(Cache::new(cache_bytes)),
            calls: Default::default(),
            refused_batches: AtomicU64::new(0),
            parsed: Mutex::new(Cache::new(cache_bytes)),
            node: config.node_id,
            started_at: host.clock.now(),
            host,
            quorum,
            channels,
            loss: Mutex::default(),
            has_editions: AtomicBool::new(false),
            threads: std::array::from_fn(|_| Arc::new(Semaphore::new(MAX_THREADS))),
            changing: tokio::sync::Mutex::default(),
            proofs: lead::Proofs::default(),
        })
    }

    pub(crate) fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta) {
        if partition_in(image).is_none() {
            // The next topic of this name may have other schemas under the same ids.
            self.forget();
        }
        let seen = image.topic_named(SCHEMAS).and_then(|known| {
            let own = configs_of(image, &Resource::topic(&known.name));
            let event = topic::get::<i64>(&config.settings, own, topic::MILLRACE_REGISTRY_LOSS);
            (event != 0).then(|| Loss::new(event, self.host.clock.wall().get(), known.id))
        });
        let known = *self.loss.lock();
        *self.loss.lock() = seen.map(|seen| known.filter(|known| known.is(seen)).unwrap_or(seen));
        self.has_editions.store(image.is_release_0_6_finalized(), Ordering::Relaxed);
        self.coordinator.update(config, image, delta);
    }

    /// The time of the caches.
    pub fn now(&self) -> Duration {
        self.host.clock.now() - self.started_at
    }

    /// Empties the caches.
    pub fn forget(&self) {
        self.answers.lock().clear();
        self.parsed.lock().clear();
    }

    /// The bytes of both caches.
    pub fn cached_bytes(&self) -> usize {
        let answers = self.answers.lock().bytes();
        answers + self.parsed.lock().bytes()
    }

    /// A schema for the check of records, if the leader need not be asked.
    pub fn cached(&self, name: &SchemaName) -> Option<Arc<KnownSchema>> {
        self.parsed.lock().fresh(name, self.now())
    }

    /// Asks the leader for such a schema; `None` if there is none (SCHEMA-8).
    ///
    /// # Errors
    /// Why the registry has not answered.
    pub async fn fetch(
        &self,
        wanted: &Wanted,
        deadline: Instant,
    ) -> Result<Option<Arc<KnownSchema>>, String> {
        let Wanted { name, is_final, .. } = wanted;
        let old = if *is_final { None } else { self.parsed.lock().renew(name, self.now()) };
        let wait = if old.is_some() { REFRESH_WAIT } else { LEADER_WAIT };
        match self.ask(wanted.question(), deadline.min(self.host.clock.now() + wait)).await {
            Reply::Sources(sources) => {
                let schema = Arc::new(
                    self.on_thread(Work::Validation, || KnownSchema::parse(sources)).await,
                );
                self.parsed.lock().insert(
                    name.clone(),
                    schema.clone(),
                    schema.weight(),
                    self.now(),
                );
                Ok(Some(schema))
            }
            Reply::Refused(refusal) if refusal.code == Code::NoSchema => {
                self.parsed.lock().remove(name);
                Ok(None)
            }
            _ if old.is_some() => Ok(old),
            Reply::Refused(refusal) => Err(refusal.message),
            _ => Err("The leader of the schema registry has sent no schema.".to_owned()),
        }
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        kind: Work,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = self.threads[kind as usize].clone().acquire_owned().await;
        let working = self.host.tasks.blocking(move || {
            let _permit = permit;
            work()
        });
        working.await
    }
}

/// The registry's partition; `None` if the topic is missing, or another registry's.
fn partition_in(image: &Image) -> Option<&Partition> {
    let topic = image.topic_named(SCHEMAS).filter(|_| image.is_registry(SCHEMAS))?;
    image.partition(PartitionId { topic: topic.id, index: 0 })
}
