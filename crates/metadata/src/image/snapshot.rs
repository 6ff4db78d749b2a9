//! Snapshots: an image encoded as the records that rebuild it.
//!
//! A snapshot is a header, the records, and a footer that counts them. Each of these items follows
//! its length (`u32`, big-endian). The caller that stores or sends a snapshot adds checksums.
//!
//! Topics and partitions are `table` items. In format 1, which is only read, they are records too.

mod table;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_model::{BrokerEpoch, BrokerId, ImageVersion, Planted};
use prost::Message;

use super::{Image, Topic};
use crate::record::{DecodeError, Record, RecordFrame};

/// The format with records only. Stored snapshots of older releases have it.
const RECORDS_FORMAT: u32 = 1;

/// The newest format, with a table of topics.
const FORMAT: u32 = 2;

/// Why a snapshot cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// A record cannot be read.
    #[error("snapshot holds a record that this build cannot read: {0}")]
    Record(#[from] DecodeError),
    /// The bytes are malformed, end early, or do not make a valid image.
    #[error("snapshot is damaged: {0}")]
    Damaged(String),
    /// A newer release wrote the snapshot.
    #[error("snapshot has format {0}, but this build reads formats up to {FORMAT}")]
    Format(u32),
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(int64, tag = "3")]
    last_broker_epoch: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Item {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(message, optional, tag = "2")]
    record: Option<RecordFrame>,
    /// The footer: how many items there were after the header.
    #[prost(uint64, optional, tag = "3")]
    records: Option<u64>,
    /// The next state of the table, as a `Partition` record whose id and epochs mean nothing.
    #[prost(message, optional, tag = "4")]
    state: Option<RecordFrame>,
    /// The next topics of the table.
    #[prost(bytes = "bytes", optional, tag = "5")]
    topics: Option<Bytes>,
}

impl Image {
    /// The image as records, in an order in which they can be applied to an empty image.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let topics = self.topics.values().flat_map(|topic| {
            let Topic { id, name, unknown, .. } = Topic::clone(topic);
            let partitions = self.partitions_of(id);
            let partitions =
                partitions.map(|(id, row)| Record::Partition { id, partition: row.clone() });
            std::iter::once(Record::Topic { id, name, unknown }).chain(partitions)
        });
        self.records_without_topics().chain(topics)
    }

    fn records_without_topics(&self) -> impl Iterator<Item = Record> + '_ {
        let cluster = self.cluster_id.iter().map(|id| match self.first_voters() {
            Some(voters) => Record::NewCluster { id: id.to_string(), voters: voters.to_vec() },
            None => Record::Cluster { id: id.to_string() },
        });
        let feature = |(name, level)| Record::FeatureLevel { name, level };
        let producer_ids = (self.next_producer_id.get() > 0).then_some(Record::ProducerIds {
            next: self.next_producer_id,
            broker: BrokerId::NONE,
            broker_epoch: BrokerEpoch(-1),
        });
        let settings = self.configs().flat_map(|(resource, settings)| {
            settings.iter().map(|(name, value)| Record::setting(resource, name, value))
        });
        let from_files = self.settings_from_files.iter().map(|&setting| {
            let value = self.stored_value(setting).map(str::to_owned);
            Record::SettingFromFiles { setting, value }
        });
        let policies = self.policies().map(|policy| Record::Policy {
            name: policy.name().to_owned(),
            policy: Some(policy.clone()),
        });
        cluster
            .chain(self.features.clone().into_iter().map(feature))
            .chain(self.brokers().map(|b| Record::RegisterBroker((**b).clone())))
            .chain(self.controllers().map(|c| Record::RegisterController((**c).clone())))
            .chain(producer_ids)
            .chain(settings)
            .chain(from_files)
            .chain(self.security.records().map(Record::Security))
            .chain(self.tiers.records().map(Record::Tier))
            .chain(self.erasures.records().map(Record::Erasure))
            .chain(self.jobs.records().map(Record::Job))
            .chain(policies)
    }

    /// The snapshot of this image.
    pub fn encode_snapshot(&self) -> Bytes {
        let mut snapshot = BytesMut::new();
        let mut put = |item: Item| {
            snapshot.put_u32(item.encoded_len() as u32);
            item.encode(&mut snapshot).expect("the buffer grows as needed");
        };
        let last_broker_epoch = self.last_broker_epoch.get();
        let header = Header { format: FORMAT, version: self.version.get(), last_broker_epoch };
        put(Item { header: Some(header), ..Item::default() });
        let mut count = 0;
        let mut put_counted = |item| {
            put(item);
            count += 1;
        };
        let item = |record| Item { record: Some(RecordFrame::of(&record)), ..Item::default() };
        self.records_without_topics().map(item).for_each(&mut put_counted);
        table::write(self, &mut put_counted);
        put(Item { records: Some(count), ..Item::default() });
        snapshot.freeze()
    }

    /// The first records of a snapshot, which name the cluster and its feature levels. The rest is not decoded.
    ///
    /// # Errors
    /// When the beginning of the snapshot is damaged or was written by a newer release.
    pub fn features_of_snapshot(mut snapshot: Bytes) -> Result<Vec<Record>, SnapshotError> {
        let _header = next_item(&mut snapshot)?;
        let mut records = Vec::new();
        while let Some(frame) = next_item(&mut snapshot)?.record {
            match frame.open()? {
                record @ (Record::Cluster { .. }
                | Record::NewCluster { .. }
                | Record::FeatureLevel { .. }) => records.push(record),
                _ => break,
            }
        }
        Ok(records)
    }

    /// The image that a snapshot holds.
    ///
    /// # Errors
    /// When the snapshot is damaged or was written by a newer release.
    pub fn decode_snapshot(mut snapshot: Bytes) -> Result<Image, SnapshotError> {
        let header = next_item(&mut snapshot)?.header.ok_or_else(|| damaged("it has no header"))?;
        if !(RECORDS_FORMAT..=FORMAT).contains(&header.format) {
            return Err(SnapshotError::Format(header.format));
        }
        let version = ImageVersion(header.version);
        let mut image = Image { version, ..Image::default() };
        let mut table = table::Reader::default();
        for count in 0.. {
            match next_item(&mut snapshot)? {
                Item { record: Some(record), .. } => {
                    // Brokers are sorted by id, so their epochs need not ascend.
                    image.last_broker_epoch = BrokerEpoch(-1);
                    image.write(&record.open()?, version).map_err(damaged)?;
                }
                Item { state: Some(state), .. } => table.add_state(state.open()?)?,
                Item { topics: Some(block), .. } => table.add_topics(&mut image, &block)?,
                Item { records, .. } if records == Some(count) => break,
                _ => return Err(damaged("its footer does not match its records")),
            }
        }
        if !snapshot.is_empty() {
            return Err(damaged("it has bytes after its footer"));
        }
        image.last_broker_epoch = BrokerEpoch(header.last_broker_epoch);
        if header.format == RECORDS_FORMAT {
            image.validate().map_err(damaged)?;
        } else {
            // The reader of the table has checked the topics and built the index.
            table.finish(&mut image)?;
            image.policies = image.recounted_policies();
            image.check_brokers_and_states().map_err(damaged)?;
        }
        if Planted::SnapshotForgetsEpoch.is_here() {
            image.last_broker_epoch = BrokerEpoch(-1);
        }
        Ok(image)
    }
}

fn next_item(snapshot: &mut Bytes) -> Result<Item, SnapshotError> {
    let length = snapshot.try_get_u32().ok().filter(|length| *length as usize <= snapshot.len());
    let length = length.ok_or_else(|| damaged("it ends early"))?;
    Item::decode(snapshot.split_to(length as usize)).map_err(damaged)
}

fn damaged(why: impl ToString) -> SnapshotError {
    SnapshotError::Damaged(why.to_string())
}

#[cfg(test)]
mod tests {
    use millrace_model::{DirectoryId, PartitionId, TopicId, TopicName, Uuid};

    use super::*;
    use crate::partition::SharedState;
    use crate::record::{Batch, UnknownFields};

    #[test]
    fn a_snapshot_of_format_1_is_read() {
        let topic = TopicId(Uuid([1; 16]));
        let name = TopicName::new("t").unwrap();
        let state = SharedState {
            replicas: vec![BrokerId(1)],
            directories: vec![DirectoryId(Uuid([2; 16]))],
            ..SharedState::default()
        };
        let records = vec![
            Record::Cluster { id: "test".into() },
            Record::Topic { id: topic, name, unknown: UnknownFields::default() },
            Record::Partition { id: PartitionId { topic, index: 0 }, partition: state.into() },
        ];
        let batch = Batch { based_on: ImageVersion::default(), records };
        let image = Image::default().apply(&batch, ImageVersion(7)).unwrap();

        let last_broker_epoch = image.last_broker_epoch.get();
        let header = Header { format: RECORDS_FORMAT, version: 7, last_broker_epoch };
        let mut items = vec![Item { header: Some(header), ..Item::default() }];
        let frames = batch.records.iter().map(RecordFrame::of);
        items.extend(frames.map(|frame| Item { record: Some(frame), ..Item::default() }));
        items.push(Item { records: Some(3), ..Item::default() });
        let mut snapshot = BytesMut::new();
        for item in items {
            snapshot.put_u32(item.encoded_len() as u32);
            item.encode(&mut snapshot).unwrap();
        }
        assert_eq!(Image::decode_snapshot(snapshot.freeze()), Ok(image));
    }
}
