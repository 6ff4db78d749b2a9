//! The bodies of an instance's routes. Each route has its own types, so it refuses every other field.

use millrace_client::TopicPartition;
use millrace_model::Offset;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};

use super::instances::Instances;
use crate::http::call::{Call, check_name, parse};
use crate::http::error::{Error, Result};
use crate::http::fields::{Whole, up_to_limit};
use crate::http::limits::MAX_NAMED_PARTITIONS;
use crate::http::time::Time;

/// The body of a subscription.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subscription {
    pub topics: Option<List<Topic>>,
    pub topic_pattern: Option<String>,
}

/// A body that names only partitions.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Partitions {
    partitions: List<Partition>,
}

/// The body of a seek.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Positions {
    pub offsets: Option<List<AtOffset>>,
    pub timestamps: Option<List<AtTime>>,
}

/// The body of a commit.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commit {
    pub offsets: Option<List<AtOffset>>,
    pub partitions: Option<List<AtOffset>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Partition {
    topic: Topic,
    partition: Whole<i32>,
}

/// An offset of a partition. Clients also name it by a whole record, as they got it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AtOffset {
    topic: Topic,
    partition: Whole<i32>,
    offset: Whole<i64>,
    pub metadata: Option<String>,
    #[serde(rename = "key")]
    _key: Option<IgnoredAny>,
    #[serde(rename = "value")]
    _value: Option<IgnoredAny>,
    #[serde(rename = "timestamp")]
    _timestamp: Option<IgnoredAny>,
}

/// A time in a partition.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AtTime {
    pub topic: Topic,
    pub partition: Whole<i32>,
    pub timestamp: Time,
    pub metadata: Option<String>,
}

/// The name of a topic, of a length that a request can carry.
pub struct Topic(pub String);

/// A list of limited length.
pub struct List<T>(Vec<T>);

/// Reads the body of a request to an instance that exists. No body is one without fields.
pub async fn read<T: DeserializeOwned>(call: &mut Call) -> Result<T> {
    Instances::find(call)?;
    let body = call.body().await?;
    parse(if body.is_empty() { b"{}" } else { &body[..] })
}

/// The items of a list, which may be missing.
pub fn items<T>(list: Option<List<T>>) -> Result<Vec<T>> {
    let items = list.map_or_else(Vec::new, |list| list.0);
    let too_many =
        || Error::new(413, format!("Name at most {MAX_NAMED_PARTITIONS} topics or partitions."));
    (items.len() <= MAX_NAMED_PARTITIONS).then_some(items).ok_or_else(too_many)
}

impl Partitions {
    /// The partitions that the body of a request names, sorted.
    pub async fn read(call: &mut Call) -> Result<Vec<TopicPartition>> {
        let Partitions { partitions } = read(call).await?;
        let places = items(Some(partitions))?.into_iter();
        let mut found = Vec::from_iter(places.map(|place| (place.topic.0, place.partition.0)));
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }
}

impl AtOffset {
    /// The partition and the offset, unless no log can have that offset.
    pub fn checked(&self) -> Result<(TopicPartition, Offset)> {
        let AtOffset {
            topic: Topic(topic), partition: Whole(index), offset: Whole(offset), ..
        } = self;
        if !(0..i64::MAX).contains(offset) {
            return Err(Error::new(422, format!("{topic}-{index} needs an offset from 0 on.")));
        }
        Ok(((topic.clone(), *index), Offset(*offset)))
    }
}

impl<'de> Deserialize<'de> for Topic {
    fn deserialize<D: Deserializer<'de>>(given: D) -> std::result::Result<Topic, D::Error> {
        let name = String::deserialize(given)?;
        check_name("topic", &name)
            .map_err(|error| D::Error::custom(error.message.trim_end_matches('.')))?;
        Ok(Topic(name))
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(given: D) -> std::result::Result<List<T>, D::Error> {
        up_to_limit(given).map(List)
    }
}
