//! Topics and partitions in a snapshot: each distinct state once, then the topics by name, in blocks.
//!
//! A topic is its id, its name and its unknown fields, each of the two after its length, and the number of
//! its partitions. Each partition follows as the number of its state, its leader epoch and its partition
//! epoch. Lengths and numbers are varints.

use std::sync::Arc;

use bytes::Buf;
use millrace_model::{LeaderEpoch, PartitionEpoch, PartitionId, TopicId, TopicName, Uuid};
use prost::encoding::{decode_varint, encode_varint};

use super::{Item, SnapshotError, damaged};
use crate::config::ReplicationSettings;
use crate::image::rows::Rows;
use crate::image::states::ByState;
use crate::image::{Image, Topic};
use crate::partition::{Partition, Shared};
use crate::record::{Record, RecordFrame, UnknownFields};

/// A block ends with the topic that brings it to this size.
const BLOCK_BYTES: usize = 1024 * 1024;

pub(super) fn write(image: &Image, put: &mut dyn FnMut(Item)) {
    let id = PartitionId { topic: TopicId(Uuid::ZERO), index: 0 };
    for shared in image.index.states.keys() {
        let state = Record::Partition { id, partition: shared.state.clone().into() };
        put(Item { state: Some(RecordFrame::of(&state)), ..Item::default() });
    }
    let numbers = ByState::new(image.index.states.keys().zip(0_u64..));
    let mut block = Vec::new();
    let mut topics = image.topics().peekable();
    while let Some(topic) = topics.next() {
        block.extend_from_slice(&topic.id.0.0);
        for bytes in [topic.name.as_str().as_bytes(), topic.unknown.as_bytes()] {
            encode_varint(bytes.len() as u64, &mut block);
            block.extend_from_slice(bytes);
        }
        put_number(topic.partitions, &mut block);
        for (_, row) in image.partitions_of(topic.id) {
            encode_varint(*numbers.get(row).expect("a row has a state of its image"), &mut block);
            put_number(row.leader_epoch.get(), &mut block);
            put_number(row.partition_epoch.get(), &mut block);
        }
        if block.len() >= BLOCK_BYTES || topics.peek().is_none() {
            put(Item { topics: Some(std::mem::take(&mut block).into()), ..Item::default() });
        }
    }
}

fn put_number(number: i32, block: &mut Vec<u8>) {
    encode_varint(number.cast_unsigned().into(), block);
}

/// Collects the table, so that the maps by id are built in the order of their keys.
#[derive(Default)]
pub(super) struct Reader {
    /// Each state, and how many rows have it so far.
    states: Vec<(Arc<Shared>, usize)>,
    topics: Vec<(TopicId, Arc<Topic>)>,
    rows: Vec<(PartitionId, Partition)>,
}

impl Reader {
    pub fn add_state(&mut self, record: Record) -> Result<(), SnapshotError> {
        let Record::Partition { partition, .. } = record else {
            return Err(damaged("a state is no partition"));
        };
        self.states.push((partition.shared, 0));
        Ok(())
    }

    /// `image` must have the configurations of the topics.
    pub fn add_topics(&mut self, image: &mut Image, mut block: &[u8]) -> Result<(), SnapshotError> {
        while !block.is_empty() {
            let topic = Arc::new(take_topic(&mut block)?);
            let settings = image.own_settings(&topic.name);
            for index in 0..topic.partitions {
                let number = decode_varint(&mut block).map_err(damaged)?;
                let row = Partition {
                    shared: self.enter_state(image, number, settings)?,
                    leader_epoch: LeaderEpoch(take_number(&mut block)?),
                    partition_epoch: PartitionEpoch(take_number(&mut block)?),
                };
                self.rows.push((PartitionId { topic: topic.id, index }, row));
            }
            image.index.add_topic(&topic.name);
            if image.topics_by_name.insert(topic.name.clone(), topic.clone()).is_some() {
                return Err(damaged(format!("it has topic {} twice", topic.name)));
            }
            self.topics.push((topic.id, topic));
        }
        Ok(())
    }

    /// Counts a row into a state. The first row tells which settings the state has.
    fn enter_state(
        &mut self,
        image: &mut Image,
        number: u64,
        settings: ReplicationSettings,
    ) -> Result<Arc<Shared>, SnapshotError> {
        let known = usize::try_from(number).ok().and_then(|number| self.states.get_mut(number));
        let (shared, rows) = known.ok_or_else(|| damaged(format!("it has no state {number}")))?;
        if *rows == 0 {
            Arc::make_mut(shared).settings = settings;
            *shared = image.index.intern(shared.clone());
        } else if shared.settings != settings {
            return Err(damaged("topics with different settings share a state"));
        }
        *rows += 1;
        Ok(shared.clone())
    }

    pub fn finish(mut self, image: &mut Image) -> Result<(), SnapshotError> {
        if !image.topics.is_empty() {
            return Err(damaged("it has topics outside its table"));
        }
        self.topics.sort_unstable_by_key(|(id, _)| *id);
        for (id, topic) in self.topics {
            if image.topics.insert(id, topic).is_some() {
                return Err(damaged(format!("it has topic id {id} twice")));
            }
        }
        self.rows.sort_unstable_by_key(|(id, _)| *id);
        image.partitions = Rows::from_sorted(self.rows);
        for (shared, rows) in self.states.iter().filter(|(_, rows)| *rows > 0) {
            image.index.add(shared, *rows);
        }
        Ok(())
    }
}

fn take_topic(block: &mut &[u8]) -> Result<Topic, SnapshotError> {
    let id = TopicId(Uuid(block.try_get_u128().map_err(damaged)?.to_be_bytes()));
    let name = std::str::from_utf8(take_bytes(block)?).map_err(damaged)?;
    let name = TopicName::new(name).map_err(damaged)?;
    let unknown = UnknownFields::beyond(0, take_bytes(block)?).map_err(damaged)?;
    match take_number(block)? {
        partitions @ 0.. => Ok(Topic { id, name, partitions, unknown }),
        partitions => Err(damaged(format!("topic {name} has {partitions} partitions"))),
    }
}

fn take_bytes<'a>(block: &mut &'a [u8]) -> Result<&'a [u8], SnapshotError> {
    let length = usize::try_from(decode_varint(block).map_err(damaged)?).map_err(damaged)?;
    block.split_off(..length).ok_or_else(|| damaged("a topic ends early"))
}

fn take_number(block: &mut &[u8]) -> Result<i32, SnapshotError> {
    let number = u32::try_from(decode_varint(block).map_err(damaged)?).map_err(damaged)?;
    Ok(number.cast_signed())
}
