//! Conversions between records and their protobuf messages.

use millrace_model::{
    BrokerEpoch, BrokerId, DirectoryId, Durability, ImageVersion, Incarnation, LeaderEpoch,
    PartitionEpoch, PartitionId, ProducerId, SafetySetting, TopicId, TopicName, Uuid,
};
use prost::Message;

use super::{Decoded, erasures, jobs, policies, security, tiers};
use crate::broker::{
    Broker, ControllerRegistration, DegradedDirectories, DirectoryMarks, Listener, Share,
};
use crate::config::{Resource, ResourceKind};
use crate::doubts::Doubts;
use crate::feature::FeatureRange;
use crate::partition::{Partition, PartitionChange, Recovery};
use crate::record::{Record, UnknownFields};

/// The code of a value is its position in these tables.
const RECOVERIES: [Recovery; 2] = [Recovery::Recovered, Recovery::Recovering];
const SHARES: [Share; 3] = [Share::Unknown, Share::Awaited, Share::Given];
const DURABILITIES: [Durability; 2] = [Durability::Fsync, Durability::PageCache];

pub(super) fn payload_of(record: &Record) -> Vec<u8> {
    match record {
        Record::Cluster { id } => cluster(id, &[]),
        Record::NewCluster { id, voters } => cluster(id, voters),
        Record::FeatureLevel { name, level } => {
            super::FeatureLevel { name: name.clone(), level: i32::from(*level) }.encode_to_vec()
        }
        Record::RegisterBroker(broker) => with(&broker.unknown, &broker_message(broker)),
        Record::UnregisterBroker { id, epoch }
        | Record::FenceBroker { id, epoch }
        | Record::UnfenceBroker { id, epoch }
        | Record::ShutDownBroker { id, epoch } => event(*id, *epoch, &[]),
        Record::BrokerDirectories { id, epoch, directories } => event(*id, *epoch, directories),
        Record::RegisterController(node) => with(&node.unknown, &controller_message(node)),
        Record::UnregisterController { id } => {
            super::Node { id: id.get(), ..Default::default() }.encode_to_vec()
        }
        Record::Topic { id, name, unknown } => {
            with(unknown, &super::Topic { id: id.0.0.to_vec(), name: name.as_str().to_owned() })
        }
        Record::RemoveTopic { id } => {
            super::Topic { id: id.0.0.to_vec(), name: String::new() }.encode_to_vec()
        }
        Record::Partition { id, partition } => {
            with(&partition.unknown, &change_message(&as_change(*id, partition)))
        }
        Record::PartitionChange(change) => change_payload(change),
        &Record::EpochJump { leader_epochs, producer_ids } => {
            super::EpochJump { leader_epochs, producer_ids }.encode_to_vec()
        }
        Record::StateChanges(changes) => {
            super::StateChanges { changes: changes.iter().map(change_payload).collect() }
                .encode_to_vec()
        }
        Record::ListChange { change, others } => super::ListChange {
            change: change_payload(change),
            topics: others.iter().flat_map(|id| id.topic.0.0).collect(),
            indexes: others.iter().map(|id| id.index).collect(),
        }
        .encode_to_vec(),
        Record::Config { resource, name, value } => config(resource, name, value).encode_to_vec(),
        Record::SettingFromFiles { setting, value } => {
            let config = config(&Resource::cluster(), setting.name(), value);
            super::Config { is_from_files: true, ..config }.encode_to_vec()
        }
        Record::ProducerIds { next, broker, broker_epoch } => {
            super::ProducerIds { next: next.0, broker: broker.0, broker_epoch: broker_epoch.0 }
                .encode_to_vec()
        }
        Record::Security(record) => security::payload_of(record),
        Record::Tier(record) => tiers::payload_of(record),
        Record::Erasure(record) => erasures::payload_of(record),
        Record::Job(record) => jobs::payload_of(record),
        Record::Policy { name, policy } => policies::payload_of(name, policy.as_deref()),
    }
}

/// Decodes the payload of a record whose type `number` is known.
pub(super) fn record_of(number: u32, payload: &[u8]) -> Decoded<Record> {
    Ok(match number {
        1 => decode_cluster(payload)?,
        2 => {
            let super::FeatureLevel { name, level } = Message::decode(payload)?;
            Record::FeatureLevel { name, level: level.try_into()? }
        }
        3 => Record::RegisterBroker(decode_node(payload)?),
        4..=8 => decode_event(number, payload)?,
        9 => {
            let Broker { id, incarnation, listeners, features, unknown, .. } =
                decode_node(payload)?;
            let node = ControllerRegistration { id, incarnation, listeners, features, unknown };
            Record::RegisterController(node)
        }
        10 => {
            let super::Topic { id, name } = Message::decode(payload)?;
            let unknown = UnknownFields::beyond(super::TOPIC_TAGS, payload)?;
            Record::Topic { id: TopicId(uuid(&id)?), name: TopicName::new(&name)?, unknown }
        }
        11 => Record::RemoveTopic { id: TopicId(uuid(&super::Topic::decode(payload)?.id)?) },
        12 => {
            let change = decode_change(payload)?;
            if change.replicas.is_none() || change.leader.is_none() {
                return Err("it lacks its replicas or its leader".into());
            }
            Record::Partition { id: change.id, partition: Partition::default().changed_by(&change) }
        }
        13 => Record::PartitionChange(decode_change(payload)?),
        14 => decode_config(payload)?,
        15 => {
            let ids = super::ProducerIds::decode(payload)?;
            let broker = BrokerId(ids.broker);
            let broker_epoch = BrokerEpoch(ids.broker_epoch);
            Record::ProducerIds { next: ProducerId(ids.next), broker, broker_epoch }
        }
        24 => Record::UnregisterController { id: BrokerId(super::Node::decode(payload)?.id) },
        25 => {
            let super::StateChanges { changes } = Message::decode(payload)?;
            let changes = changes.iter().map(|change| decode_change(change));
            Record::StateChanges(changes.collect::<Decoded<_>>()?)
        }
        26 => decode_list(payload)?,
        27..=31 | 37 | 38 => Record::Tier(tiers::record_of(number, payload)?),
        32..=35 => Record::Erasure(erasures::record_of(number, payload)?),
        39..=43 => Record::Job(jobs::record_of(number, payload)?),
        44 => policies::record_of(payload)?,
        36 => {
            let super::EpochJump { leader_epochs, producer_ids } = Message::decode(payload)?;
            Record::EpochJump { leader_epochs, producer_ids }
        }
        _ => Record::Security(security::record_of(number, payload)?),
    })
}

fn with(unknown: &UnknownFields, message: &impl Message) -> Vec<u8> {
    let mut bytes = message.encode_to_vec();
    bytes.extend_from_slice(unknown.as_bytes());
    bytes
}

fn config(resource: &Resource, name: &str, value: &Option<String>) -> super::Config {
    super::Config {
        kind: i32::from(resource.kind.code()),
        resource: resource.name.clone(),
        name: name.to_owned(),
        value: value.clone(),
        is_from_files: false,
    }
}

fn cluster(id: &str, voters: &[BrokerId]) -> Vec<u8> {
    let first_voters = voters.iter().map(|voter| voter.get()).collect();
    super::Cluster { id: id.to_owned(), first_voters }.encode_to_vec()
}

fn event(id: BrokerId, epoch: BrokerEpoch, directories: &[DirectoryId]) -> Vec<u8> {
    super::BrokerEvent { id: id.get(), epoch: epoch.get(), directories: join(directories) }
        .encode_to_vec()
}

pub(super) fn join(directories: &[DirectoryId]) -> Vec<u8> {
    directories.iter().flat_map(|d| d.0.0).collect()
}

fn listener_message(listener: &Listener) -> super::Listener {
    let Listener { name, host, port, security_protocol } = listener.clone();
    super::Listener { name, host, port: port.into(), security_protocol: security_protocol.into() }
}

fn feature_message(range: &FeatureRange) -> super::FeatureRange {
    super::FeatureRange { name: range.name.clone(), min: range.min.into(), max: range.max.into() }
}

fn broker_message(broker: &Broker) -> super::Node {
    super::Node {
        id: broker.id.get(),
        epoch: broker.epoch.get(),
        incarnation: broker.incarnation.0.0.to_vec(),
        listeners: broker.listeners.iter().map(listener_message).collect(),
        node_listener: broker.node_listener.clone(),
        file_defaults: broker.file_defaults.clone(),
        rack: broker.rack.clone(),
        features: broker.features.iter().map(feature_message).collect(),
        directories: join(&broker.directories),
        fenced: broker.fenced,
        shutting_down: broker.shutting_down,
        registered_at: broker.registered_at.get(),
        low_space: join(&broker.degraded.low_space),
        slow_sync: join(&broker.degraded.slow_sync),
        above_limit: join(&broker.marks.above_limit),
        cordoned: join(&broker.marks.cordoned),
        share: code_of(&SHARES, broker.share),
    }
}

fn controller_message(node: &ControllerRegistration) -> super::Node {
    let ControllerRegistration { id, incarnation, listeners, features, .. } = node.clone();
    broker_message(&Broker { id, incarnation, listeners, features, ..Broker::default() })
}

/// A whole partition is written as a change of the default partition.
fn as_change(id: PartitionId, partition: &Partition) -> PartitionChange {
    PartitionChange {
        partition_epoch: partition.partition_epoch,
        leader_epoch: partition.leader_epoch,
        leader: Some(partition.leader),
        replicas: Some(partition.replicas.clone()),
        directories: Some(partition.directories.clone()),
        isr: Some(partition.isr.clone()),
        ..PartitionChange::between(id, &Partition::default(), partition)
    }
}

fn change_payload(change: &PartitionChange) -> Vec<u8> {
    with(&change.unknown, &change_message(change))
}

fn change_message(change: &PartitionChange) -> super::Partition {
    let list = |ids: &[BrokerId]| super::BrokerList { ids: ids.iter().map(|id| id.0).collect() };
    let brokers = |ids: &Option<Vec<BrokerId>>| ids.as_deref().map(list);
    super::Partition {
        topic: change.id.topic.0.0.to_vec(),
        index: change.id.index,
        partition_epoch: change.partition_epoch.get(),
        leader_epoch: change.leader_epoch.get(),
        leader: change.leader.map(|leader| leader.unwrap_or(BrokerId::NONE).get()),
        replicas: brokers(&change.replicas),
        directories: change.directories.as_deref().map(join),
        isr: brokers(&change.isr),
        elr: brokers(&change.elr),
        last_known_elr: brokers(&change.last_known_elr),
        adding: brokers(&change.adding),
        removing: brokers(&change.removing),
        recovery: change.recovery.map(|recovery| code_of(&RECOVERIES, recovery)),
        durability: change.durability.map(|durability| code_of(&DURABILITIES, durability)),
        doubts: change.doubts.as_ref().map(|doubts| super::Doubts {
            unverified: list(&doubts.unverified).ids,
            damaged: list(&doubts.damaged).ids,
            unusable: list(&doubts.unusable).ids,
        }),
    }
}

fn code_of<T: PartialEq>(table: &[T], value: T) -> u32 {
    table.iter().position(|known| *known == value).expect("the table has every value") as u32
}

fn value_of<T: Copy>(table: &[T], code: Option<u32>, what: &str) -> Decoded<Option<T>> {
    let Some(code) = code else { return Ok(None) };
    Ok(Some(*table.get(code as usize).ok_or_else(|| format!("{what} {code} is not known"))?))
}

pub(super) fn uuid(bytes: &[u8]) -> Decoded<Uuid> {
    Ok(Uuid(bytes.try_into().map_err(|_| "an id is not 16 bytes long")?))
}

pub(super) fn directories(bytes: &[u8]) -> Decoded<Vec<DirectoryId>> {
    bytes.chunks(16).map(|id| uuid(id).map(DirectoryId)).collect()
}

fn decode_config(payload: &[u8]) -> Decoded<Record> {
    let super::Config { kind, resource, name, value, is_from_files } = Message::decode(payload)?;
    let known = i8::try_from(kind).ok().and_then(ResourceKind::from_code);
    let kind = known.ok_or_else(|| format!("resource kind {kind} is not known"))?;
    Ok(match SafetySetting::named(&name).filter(|_| is_from_files) {
        Some(setting) => Record::SettingFromFiles { setting, value },
        None => Record::Config { resource: Resource { kind, name: resource }, name, value },
    })
}

fn decode_cluster(payload: &[u8]) -> Decoded<Record> {
    let super::Cluster { id, first_voters } = Message::decode(payload)?;
    let voters = Vec::from_iter(first_voters.into_iter().map(BrokerId));
    Ok(if voters.is_empty() { Record::Cluster { id } } else { Record::NewCluster { id, voters } })
}

fn decode_node(payload: &[u8]) -> Decoded<Broker> {
    let node = super::Node::decode(payload)?;
    let listener = |super::Listener { name, host, port, security_protocol }| {
        let security_protocol = security_protocol.try_into()?;
        Ok(Listener { name, host, port: port.try_into()?, security_protocol })
    };
    let feature = |super::FeatureRange { name, min, max }| {
        Ok(FeatureRange { name, min: min.try_into()?, max: max.try_into()? })
    };
    Ok(Broker {
        id: BrokerId(node.id),
        epoch: BrokerEpoch(node.epoch),
        incarnation: Incarnation(uuid(&node.incarnation)?),
        listeners: node.listeners.into_iter().map(listener).collect::<Decoded<_>>()?,
        node_listener: node.node_listener,
        file_defaults: node.file_defaults,
        rack: node.rack,
        features: node.features.into_iter().map(feature).collect::<Decoded<_>>()?,
        directories: directories(&node.directories)?,
        fenced: node.fenced,
        shutting_down: node.shutting_down,
        registered_at: ImageVersion(node.registered_at),
        degraded: DegradedDirectories {
            low_space: directories(&node.low_space)?,
            slow_sync: directories(&node.slow_sync)?,
        },
        marks: DirectoryMarks {
            above_limit: directories(&node.above_limit)?,
            cordoned: directories(&node.cordoned)?,
        },
        share: value_of(&SHARES, Some(node.share), "share")?.unwrap_or_default(),
        unknown: UnknownFields::beyond(super::NODE_TAGS, payload)?,
    })
}

fn decode_event(number: u32, payload: &[u8]) -> Decoded<Record> {
    let event = super::BrokerEvent::decode(payload)?;
    let id = BrokerId(event.id);
    let epoch = BrokerEpoch(event.epoch);
    Ok(match number {
        4 => Record::UnregisterBroker { id, epoch },
        5 => Record::FenceBroker { id, epoch },
        6 => Record::UnfenceBroker { id, epoch },
        7 => Record::ShutDownBroker { id, epoch },
        _ => Record::BrokerDirectories { id, epoch, directories: directories(&event.directories)? },
    })
}

fn decode_list(payload: &[u8]) -> Decoded<Record> {
    let super::ListChange { change, topics, indexes } = Message::decode(payload)?;
    let (topics, rest) = topics.as_chunks();
    if topics.len() != indexes.len() || !rest.is_empty() {
        return Err("its topic ids do not match its partition numbers".into());
    }
    let id = |(topic, index): (&[u8; 16], i32)| PartitionId { topic: TopicId(Uuid(*topic)), index };
    let others = topics.iter().zip(indexes).map(id).collect();
    Ok(Record::ListChange { change: decode_change(&change)?, others })
}

fn decode_change(payload: &[u8]) -> Decoded<PartitionChange> {
    let message = super::Partition::decode(payload)?;
    let brokers =
        |list: Option<super::BrokerList>| Some(list?.ids.into_iter().map(BrokerId).collect());
    Ok(PartitionChange {
        id: PartitionId { topic: TopicId(uuid(&message.topic)?), index: message.index },
        partition_epoch: PartitionEpoch(message.partition_epoch),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        leader: message.leader.map(|l| (l >= 0).then_some(BrokerId(l))),
        replicas: brokers(message.replicas),
        directories: message.directories.as_deref().map(directories).transpose()?,
        isr: brokers(message.isr),
        elr: brokers(message.elr),
        last_known_elr: brokers(message.last_known_elr),
        adding: brokers(message.adding),
        removing: brokers(message.removing),
        recovery: value_of(&RECOVERIES, message.recovery, "recovery state")?,
        durability: value_of(&DURABILITIES, message.durability, "durability")?,
        doubts: message.doubts.map(|doubts| Doubts {
            unverified: doubts.unverified.into_iter().map(BrokerId).collect(),
            damaged: doubts.damaged.into_iter().map(BrokerId).collect(),
            unusable: doubts.unusable.into_iter().map(BrokerId).collect(),
        }),
        unknown: UnknownFields::beyond(super::PARTITION_TAGS, payload)?,
    })
}
