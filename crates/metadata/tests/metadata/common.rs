//! What the tests of this crate share: names for small clusters, and a builder of images.

use millrace_metadata::{
    Acl, Batch, Broker, Decision, DegradedDirectories, DelegationToken, FeatureRange, Image,
    Listener, Partition, Record, ScramMechanism, ScramUser, SharedState, UnknownFields,
    feature_names,
};
use millrace_model::{
    BrokerEpoch, BrokerId, DirectoryId, ImageVersion, Incarnation, Operation, PartitionId,
    PatternKind, Permission, Principal, ResourceKind, Timestamp, TopicId, TopicName, Uuid,
};

pub fn b(id: i32) -> BrokerId {
    BrokerId(id)
}

pub fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

pub fn uuid(number: u128) -> Uuid {
    Uuid(number.to_be_bytes())
}

pub fn topic_id(number: u128) -> TopicId {
    TopicId(uuid(number))
}

pub fn pid(topic: u128, index: i32) -> PartitionId {
    PartitionId { topic: topic_id(topic), index }
}

/// The only directory of broker `id`.
pub fn dir(id: i32) -> DirectoryId {
    DirectoryId(uuid(0xd000 + id as u128))
}

/// A broker that serves.
pub fn broker(id: i32, epoch: i64) -> Broker {
    Broker {
        id: b(id),
        epoch: BrokerEpoch(epoch),
        incarnation: Incarnation(uuid(0x1000 + id as u128)),
        listeners: vec![Listener {
            name: "PLAINTEXT".into(),
            host: format!("host{id}"),
            port: 9092,
            security_protocol: 0,
        }],
        node_listener: None,
        file_defaults: Default::default(),
        rack: None,
        features: FeatureRange::supported(),
        directories: vec![dir(id)],
        degraded: DegradedDirectories::default(),
        marks: Default::default(),
        share: Default::default(),
        fenced: false,
        shutting_down: false,
        registered_at: ImageVersion(0),
        unknown: UnknownFields::default(),
    }
}

/// A partition led by the first of its ISR.
pub fn partition(replicas: &[i32], isr: &[i32]) -> Partition {
    Partition::from(SharedState {
        replicas: ids(replicas),
        directories: replicas.iter().map(|id| dir(*id)).collect(),
        isr: ids(isr),
        leader: isr.first().copied().map(BrokerId),
        ..SharedState::default()
    })
}

pub fn topic_record(number: u128, name: &str) -> Record {
    Record::Topic {
        id: topic_id(number),
        name: TopicName::new(name).unwrap(),
        unknown: UnknownFields::default(),
    }
}

/// `image` after `records`.
pub fn after(image: &Image, records: Vec<Record>) -> Image {
    if records.is_empty() {
        return image.clone();
    }
    let batch = Batch { based_on: image.version(), records };
    let decoded = Batch::decode(batch.encode().unwrap()).unwrap();
    assert_eq!(decoded, batch);
    image.apply(&decoded, image.version().next()).unwrap()
}

/// The level of `millrace.records.version` that a new cluster finalizes.
pub fn newest_level() -> i16 {
    let mut supported = FeatureRange::supported().into_iter();
    supported.find(|range| range.name == feature_names::RECORDS).unwrap().max
}

/// The features of a node whose release has no level of `millrace.records.version` above `max`.
pub fn features_up_to(max: i16) -> Vec<FeatureRange> {
    let mut features = FeatureRange::supported();
    let records = features.iter_mut().find(|range| range.name == feature_names::RECORDS).unwrap();
    (records.min, records.max) = (0, max);
    features
}

/// The record that finalizes this level of `millrace.records.version`.
pub fn level_record(level: i16) -> Record {
    Record::FeatureLevel { name: feature_names::RECORDS.into(), level }
}

/// A cluster of `brokers` that serve, at the newest level.
pub fn cluster(brokers: &[i32]) -> Image {
    cluster_at(newest_level(), brokers)
}

/// A cluster of `brokers` that serve, at this level of `millrace.records.version`.
pub fn cluster_at(level: i16, brokers: &[i32]) -> Image {
    let register = |id: &i32| Record::RegisterBroker(broker(*id, i64::from(*id)));
    let mut records = vec![Record::Cluster { id: "test".into() }, level_record(level)];
    records.extend(brokers.iter().map(register));
    after(&Image::default(), records)
}

/// `image` with a topic of these partitions.
pub fn with_topic(image: &Image, number: u128, name: &str, partitions: Vec<Partition>) -> Image {
    let mut records = vec![topic_record(number, name)];
    for (index, partition) in partitions.into_iter().enumerate() {
        records.push(Record::Partition { id: pid(number, index as i32), partition });
    }
    after(image, records)
}

/// A rule from its permission, pattern kind, resource kind, name, principal, host and operation.
pub fn acl(text: &str) -> Acl {
    let words: Vec<&str> = text.split(' ').collect();
    Acl {
        permission: Permission::parse(words[0]).unwrap(),
        pattern: PatternKind::parse(words[1]).unwrap(),
        kind: ResourceKind::parse(words[2]).unwrap(),
        name: words[3].into(),
        principal: words[4].into(),
        host: words[5].into(),
        operation: Operation::parse(words[6]).unwrap(),
    }
}

pub fn scram_user(name: &str) -> ScramUser {
    ScramUser {
        name: name.into(),
        mechanism: ScramMechanism::Sha512,
        iterations: 4096,
        salt: vec![1],
        stored_key: vec![2].into(),
        server_key: vec![3].into(),
    }
}

/// A token that is valid until 20 ms, and can be renewed until 100 ms.
pub fn token(id: &str) -> DelegationToken {
    DelegationToken {
        id: id.into(),
        owner: Principal::user("owner"),
        requester: Principal::user("requester"),
        renewers: vec![Principal::user("renewer")],
        issued_at: Timestamp(10),
        expires_at: Timestamp(20),
        max_expires_at: Timestamp(100),
    }
}

/// Applies a decision, checks that a snapshot keeps its effect, and returns its reply.
pub fn commit<T>(image: &mut Image, decide: impl FnOnce(&Image) -> Decision<T>) -> T {
    let Decision { records, reply } = decide(image);
    *image = after(image, records);
    assert_eq!(Image::decode_snapshot(image.encode_snapshot()).unwrap(), *image);
    reply
}
