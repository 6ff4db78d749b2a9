//! The copies of retained messages. Each routed topic has a compacted topic for them, so that a gateway
//! finds them without reading its other records (MQTT-5 to MQTT-10).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::{
    ClientError, ClusterClient, Connection, ConsumerRecord, ProducerRecord, RecordMetadata,
};
use millrace_host::Mutex;
use millrace_model::mqtt_topics::retained_topic_of;
use millrace_model::{ErrorCode, Offset, TopicId};
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::report;
use tokio::time::Instant;

use super::limits::SUPPORT_LIFETIME;
use super::publication::header;

/// Stands for the partition of a copy whose original is not in the present topic, as after a restore.
pub const NO_PARTITION: i32 = -1;

/// Says where the original of a copy is, as `TOPIC_ID:PARTITION:OFFSET`.
const SOURCE_HEADER: &str = "mqtt.source";

/// The feature and its level from which on all brokers know the topics with copies.
const FEATURE: (&str, i16) = ("millrace.records.version", 11);

/// What a cluster knows of the topics with copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// The broker is of another product, or of an older release.
    None,
    /// Older brokers may still run or return, and would not update a copy.
    Partial,
    Full,
}

/// Which topics have copies.
pub struct Copies {
    /// The routed topics that have no copies, because their own records are the retained messages.
    scanned: Vec<Arc<str>>,
    /// The ids of a routed topic and of the topic with its copies, as a broker has last named them.
    ids: Mutex<BTreeMap<Arc<str>, (TopicId, TopicId)>>,
    /// The last answer of a broker, and when it came.
    support: Mutex<Option<(Support, Instant)>>,
}

impl Copies {
    /// All topics have copies, but for those that are always `scanned`.
    pub fn new(scanned: Vec<Arc<str>>) -> Copies {
        Copies { scanned, ids: Mutex::default(), support: Mutex::default() }
    }

    /// The topic for the copies of the retained messages of `topic`, if it has one.
    pub fn topic_of(&self, topic: &str) -> Option<Arc<str>> {
        let is_scanned = self.scanned.iter().any(|scanned| **scanned == *topic);
        retained_topic_of(topic).filter(|_| !is_scanned).map(Arc::from)
    }

    /// The topic for the copies of `topic`, and the id of `topic`; `None` if it cannot be created.
    /// The copies are deleted with their topic, so what a client knows of them holds only for that id.
    pub async fn target(
        &self,
        client: &ClusterClient,
        topic: &Arc<str>,
    ) -> Result<Option<(Arc<str>, TopicId)>, ClientError> {
        let Some(copies) = &self.topic_of(topic) else { return Ok(None) };
        let source_id = client.topic(topic).await?.id;
        let cached = client.cached_topic(copies).map(|cached| (source_id, cached.id));
        if cached.is_none() || cached != self.ids.lock().get(topic).copied() {
            let Some(id) = find_or_create(client, copies).await? else { return Ok(None) };
            self.ids.lock().insert(topic.clone(), (source_id, id));
        }
        Ok(Some((copies.clone(), source_id)))
    }

    /// What the cluster supports. A finalized level is never lowered, so `Full` is not asked again.
    /// `Partial` is always asked again, because each message after the finalization needs its copy.
    pub async fn support(&self, client: &ClusterClient) -> Result<Support, ClientError> {
        let now = client.host().clock.now();
        let known = *self.support.lock();
        if let Some((support, asked_at)) = known
            && (support == Support::Full
                || (support == Support::None && now < asked_at + SUPPORT_LIFETIME))
        {
            return Ok(support);
        }
        let support = support_of(&client.any_broker().await?, client).await?;
        let mut known = self.support.lock();
        if !matches!(*known, Some((Support::Full, _))) {
            *known = Some((support, now));
        }
        Ok(support)
    }
}

/// The id of a built-in topic, if it exists. A broker that knows its settings is asked to create it.
pub async fn find_or_create(
    client: &ClusterClient,
    topic: &str,
) -> Result<Option<TopicId>, ClientError> {
    if let Some(id) = find(client, topic).await? {
        return Ok(Some(id));
    }
    let connection = client.any_broker().await?;
    if support_of(&connection, client).await? == Support::None {
        return Ok(None);
    }
    let named = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![named]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    connection.call(&request, client.request_timeout()).await?;
    find(client, topic).await
}

/// The id of a topic, if it exists now.
pub async fn find(client: &ClusterClient, topic: &str) -> Result<Option<TopicId>, ClientError> {
    match client.fetch_topic(topic, false).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
        found => Ok(Some(found?.id)),
    }
}

async fn support_of(broker: &Connection, client: &ClusterClient) -> Result<Support, ClientError> {
    let request = ApiVersionsRequest {
        unknown_tagged_fields: report::question(),
        client_software_name: "millrace".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let answer = broker.call(&request, client.request_timeout()).await?;
    let (name, level) = FEATURE;
    let mut finalized = answer.finalized_features.iter();
    let mut supported = answer.supported_features.iter();
    Ok(if finalized.any(|feature| feature.name == name && feature.max_version_level >= level) {
        Support::Full
    } else if supported.any(|feature| feature.name == name && feature.max_version >= level) {
        Support::Partial
    } else {
        Support::None
    })
}

/// The copy of a record that was written to `topic`. One that clears a message is a tombstone.
pub fn copy_of(
    mut record: ProducerRecord,
    topic: TopicId,
    place: RecordMetadata,
) -> ProducerRecord {
    let source = format!("{}:{}:{}", topic.0, place.partition, place.offset.get());
    record.headers.push((SOURCE_HEADER.to_owned(), Some(source.into())));
    record.value.take_if(|value| value.is_empty());
    ProducerRecord { partition: Some(0), ..record }
}

/// Gives a copy the partition and the offset of its original in `topic`.
pub fn as_original(copy: ConsumerRecord, topic: TopicId) -> ConsumerRecord {
    let place = header(&copy, SOURCE_HEADER).and_then(|source| {
        let place = source.strip_prefix(&topic.0.to_string())?.strip_prefix(':')?;
        let (partition, offset) = place.split_once(':')?;
        Some((partition.parse().ok()?, Offset(offset.parse().ok()?)))
    });
    let (partition, offset) = place.unwrap_or((NO_PARTITION, copy.offset));
    ConsumerRecord { partition, offset, ..copy }
}
