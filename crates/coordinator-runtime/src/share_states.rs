//! The share coordinator: state shards over `__share_group_state`.

use std::sync::Arc;

use millrace_config::{Config, broker, or_zero};
use millrace_coordinator::Shard;
use millrace_coordinator::share_state::{
    KnownPartitions, Record, Reminder, Request, Response, ShareState, ShareStateShard,
    TopicsDeleted,
};
use millrace_host::{RwLock, log_limited};
use millrace_metadata::{Delta, Image};
use millrace_model::{Offset, PartitionId};
use millrace_protocol::compression::Compression;
use millrace_protocol::hash::java_string_hash;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use tokio::sync::mpsc;

use crate::kind::{CoordinatorKind, DriverOptions, EncodedRecord, ShardId};
use crate::topics;

/// The share coordinator.
pub struct ShareStates {
    cluster: RwLock<Arc<ClusterPartitions>>,
    options: DriverOptions,
    /// The most states of one shard that its metrics name.
    shown: usize,
    reminders: mpsc::UnboundedSender<Reminder>,
}

/// The partitions of the newest image.
#[derive(Default)]
pub struct ClusterPartitions(Arc<Image>);

/// Metrics of one state shard.
#[derive(Default)]
pub struct ShareStateMetrics {
    /// The number of states.
    pub states: usize,
    /// Records that wait for the commit of their dead letters.
    pub archiving: i64,
    /// Group, partition, start offset and the finished records behind it; at most as many as are to
    /// be shown.
    pub progress: Vec<(Arc<str>, PartitionId, Offset, i64)>,
}

impl KnownPartitions for ClusterPartitions {
    fn has(&self, id: PartitionId) -> bool {
        self.0.topic(id.topic).is_some_and(|topic| (0..topic.partitions).contains(&id.index))
    }
}

impl ShareStates {
    /// A coordinator that sends the reminders of its shards to `reminders`.
    pub(crate) fn new(config: &Config, reminders: mpsc::UnboundedSender<Reminder>) -> ShareStates {
        let settings = &config.settings;
        let codec = or_zero(settings.get(broker::SHARE_COORDINATOR_STATE_TOPIC_COMPRESSION_CODEC));
        let options = DriverOptions {
            commit_timeout: settings.get(broker::SHARE_COORDINATOR_WRITE_TIMEOUT_MS),
            compression: Compression::from_id(codec).unwrap_or(Compression::None),
            load_bytes: settings.get(broker::SHARE_COORDINATOR_LOAD_BUFFER_SIZE),
        };
        ShareStates {
            cluster: RwLock::new(Arc::default()),
            options,
            shown: config.shown_group_lags,
            reminders,
        }
    }
}

impl CoordinatorKind for ShareStates {
    type Shard = ShareStateShard;
    type Request = Request;
    type Response = Response;
    type Record = Record;
    type Event = TopicsDeleted;
    type Work = Reminder;
    type ClusterSnapshot = ClusterPartitions;
    type Metrics = ShareStateMetrics;

    const NAME: &str = "share";
    const TOPIC: &str = millrace_model::topic_names::SHARE_GROUP_STATE;

    fn new_topic(config: &Config) -> CreatableTopic {
        topics::share_group_state(config)
    }

    fn options(&self) -> DriverOptions {
        self.options
    }

    fn cluster(&self) -> Arc<ClusterPartitions> {
        self.cluster.read().clone()
    }

    fn view<'a>(&self, cluster: &'a ClusterPartitions) -> <Self::Shard as Shard>::ClusterView<'a> {
        cluster
    }

    fn update(&self, _: &Arc<Config>, image: &Arc<Image>, _: &Delta) {
        *self.cluster.write() = Arc::new(ClusterPartitions(image.clone()));
    }

    fn events(&self, delta: &Delta) -> Vec<TopicsDeleted> {
        Vec::from_iter((!delta.topics_deleted.is_empty()).then_some(TopicsDeleted))
    }

    fn collect_metrics(&self, shard: &ShareStateShard) -> ShareStateMetrics {
        let mut metrics = ShareStateMetrics::default();
        for (group, id, ShareState { snapshot, .. }) in shard.states() {
            metrics.states += 1;
            metrics.archiving = metrics.archiving.saturating_add(snapshot.archiving());
            if metrics.progress.len() < self.shown {
                metrics.progress.push((group.clone(), id, snapshot.start, snapshot.finished()));
            }
        }
        metrics
    }

    fn conflict_key(&self, request: &Request) -> Option<i32> {
        Some(java_string_hash(&request.group))
    }

    /// The requests of one group cannot share a batch, so a task switch would gain nothing.
    fn can_run_inline(&self, _: &Request) -> bool {
        true
    }

    fn after_commit(&self, _: ShardId, reminder: Reminder) {
        // The receiver is gone only when the broker stops.
        let _ = self.reminders.send(reminder);
    }

    fn encode(&self, record: &Record) -> Result<EncodedRecord, String> {
        let key = record.encode_key().map_err(|error| error.to_string())?;
        Ok(EncodedRecord { key, value: record.state.as_ref().map(ShareState::encode) })
    }

    fn decode(&self, key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, String> {
        let record = Record::decode(key, value).map_err(|error| error.to_string())?;
        if record.is_none() {
            log_limited!(
                warn,
                Self::TOPIC,
                topic = Self::TOPIC,
                "skipping a record that is no ShareSnapshot"
            );
        }
        Ok(record)
    }
}
