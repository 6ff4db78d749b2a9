//! The transaction coordinator: shards of transactional ids over `__transaction_state`.

use std::sync::Arc;
use std::time::Duration;

use millrace_config::{Config, broker, configs_of, topic};
use millrace_coordinator::txn::{
    Change, Event, Markers, Record, Request, Response, Settings, TransactionCounts,
    TransactionShard, Work,
};
use millrace_coordinator::{Delivery, Now, Shard};
use millrace_host::{RwLock, log_limited};
use millrace_metadata::{Delta, Image, Resource, ResourceKind};
use millrace_model::Planted;
use millrace_model::limits::TRANSACTIONAL_ID_BYTES;
use millrace_protocol::compression::Compression;
use millrace_protocol::hash::java_string_hash;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use tokio::sync::mpsc;

use crate::kind::{Charges, CoordinatorKind, DriverOptions, EncodedRecord, Growth, ShardId};
use crate::topics;

/// How long an answer waits for the high watermark. The client then asks again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The transaction coordinator.
pub struct TransactionalIds {
    settings: RwLock<Arc<Settings>>,
    load_bytes: usize,
    /// Not bounded: a shard sends one message for each transaction that is being ended.
    decided: mpsc::UnboundedSender<(ShardId, Markers)>,
}

impl TransactionalIds {
    /// A coordinator that sends transactions to `decided` once their outcome is committed.
    pub fn new(config: &Config, decided: mpsc::UnboundedSender<(ShardId, Markers)>) -> Self {
        TransactionalIds {
            settings: RwLock::new(settings(config, &Image::default())),
            load_bytes: config.settings.get(broker::TRANSACTION_STATE_LOG_LOAD_BUFFER_SIZE),
            decided,
        }
    }
}

fn settings(config: &Config, image: &Image) -> Arc<Settings> {
    let given = &config.settings;
    let topic = Resource { kind: ResourceKind::Topic, name: TransactionalIds::TOPIC.to_owned() };
    let topic_configs = topic::overrides(given, &topic.name, configs_of(image, &topic));
    Arc::new(Settings {
        max_timeout_ms: given.get(broker::TRANSACTION_MAX_TIMEOUT_MS),
        id_expiration_ms: given.get(broker::TRANSACTIONAL_ID_EXPIRATION_MS),
        max_batch_bytes: topic::get(given, &topic_configs, topic::MAX_MESSAGE_BYTES),
    })
}

/// The memory of an id. Each partition of its transaction has four bytes in the record, and about a hundred in the shard.
fn record_bytes(key: &[u8], value: &[u8]) -> usize {
    /// The most bytes of a value without partitions.
    const IDLE_VALUE_BYTES: usize = 64;
    TRANSACTIONAL_ID_BYTES + key.len() + 16 * value.len().saturating_sub(IDLE_VALUE_BYTES)
}

impl CoordinatorKind for TransactionalIds {
    type Shard = TransactionShard;
    type Request = Request;
    type Response = Response;
    type Record = Record;
    type Event = Event;
    type Work = Work;
    type ClusterSnapshot = Settings;
    type Metrics = TransactionCounts;

    const NAME: &str = "transaction";
    const TOPIC: &str = millrace_model::topic_names::TRANSACTION_STATE;
    const CHARGES: Charges = Charges { subject_bytes: 0, record_bytes };
    const TICKS_AT_ONCE: usize = 128;

    fn new_topic(config: &Config) -> CreatableTopic {
        topics::transaction_state(config)
    }

    fn options(&self) -> DriverOptions {
        let compression = Compression::None;
        let load_bytes = self.load_bytes;
        DriverOptions { commit_timeout: COMMIT_TIMEOUT, compression, load_bytes }
    }

    fn cluster(&self) -> Arc<Settings> {
        self.settings.read().clone()
    }

    fn view<'a>(&self, cluster: &'a Settings) -> <Self::Shard as Shard>::ClusterView<'a> {
        *cluster
    }

    fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta) {
        if !delta.configs.is_empty() {
            *self.settings.write() = settings(config, image);
        }
    }

    /// The sender of markers follows the images itself.
    fn events(&self, delta: &Delta) -> Vec<Event> {
        let concerns_brokers =
            delta.configs.iter().any(|resource| resource.kind == ResourceKind::Broker);
        Vec::from_iter(concerns_brokers.then_some(Event::SettingsChanged))
    }

    fn collect_metrics(&self, shard: &TransactionShard) -> TransactionCounts {
        shard.counts()
    }

    fn conflict_key(&self, request: &Request) -> Option<i32> {
        match request {
            Request::Change(id, _) | Request::Describe(id) => Some(java_string_hash(id)),
            Request::List(_) => None,
        }
    }

    /// A producer waits for each of its requests, and ids are spread over many shards. So a task
    /// switch costs more than a shared batch would save.
    fn can_run_inline(&self, request: &Request) -> bool {
        !matches!(request, Request::List(_))
    }

    /// A transaction can always end.
    fn growth<'a>(&self, request: &'a Request) -> Option<Growth<'a>> {
        match request {
            Request::Change(id, Change::InitProducerId(_) | Change::AddPartitions(_)) => {
                Some(Growth { subject: id, joins: false })
            }
            _ => None,
        }
    }

    fn finished(&self, shard: &TransactionShard, now: Now, most: usize) -> Vec<Record> {
        shard.oldest_idle(now).take(most).collect()
    }

    fn after_commit(&self, shard: ShardId, work: Work) {
        match work {
            // The receiver ends when the broker stops.
            Work::SendMarkers(markers) => _ = self.decided.send((shard, markers)),
            Work::LogTimeout(id) => {
                log_limited!(
                    info,
                    shard.0,
                    transactional_id = &*id,
                    "aborted a transaction that was open for longer than its producer's \
                     transaction.timeout.ms"
                );
            }
        }
    }

    fn skips_commit(delivery: &Delivery<Response, Work>) -> bool {
        match delivery {
            Delivery::Work(_) => Planted::MarkersBeforeCommit.is_here(),
            Delivery::Reply(..) => Planted::AnswersBeforeCommit.is_here(),
        }
    }

    fn encode(&self, record: &Record) -> Result<EncodedRecord, String> {
        let (key, value) = record.encode().map_err(|error| error.to_string())?;
        Ok(EncodedRecord { key, value })
    }

    fn decode(&self, key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, String> {
        let record = Record::decode(key, value)?;
        if record.is_none() {
            log_limited!(
                warn,
                Self::TOPIC,
                topic = Self::TOPIC,
                "skipping a record that only a newer version can read"
            );
        }
        Ok(record)
    }
}
