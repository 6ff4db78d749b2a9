//! Whatever is written can be read again: by a node that applies it, and from a snapshot.

use millrace_metadata::{
    Batch, Broker, ControllerRegistration, DegradedDirectories, Doubts, FeatureRange, Image,
    Listener, PartitionChange, Record, Recovery, Resource, ResourceKind, SharedState,
    UnknownFields,
};
use millrace_model::limits::{MAX_METADATA_BATCH_BYTES, MAX_METADATA_RECORD_BYTES};
use millrace_model::*;
use millrace_testkit::cases;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

/// Mostly short, and now and then about as long as a record may be.
fn text() -> impl Strategy<Value = String> {
    let long = MAX_METADATA_RECORD_BYTES - 100..MAX_METADATA_RECORD_BYTES + 100;
    prop_oneof![30 => "\\PC{0,12}", 1 => long.prop_map(|length| "x".repeat(length))]
}

fn uuid() -> impl Strategy<Value = Uuid> {
    any::<[u8; 16]>().prop_map(Uuid)
}

fn id() -> impl Strategy<Value = BrokerId> {
    (0..i32::MAX).prop_map(BrokerId)
}

fn ids() -> impl Strategy<Value = Vec<BrokerId>> {
    vec(id(), 0..4)
}

fn directories() -> impl Strategy<Value = Vec<DirectoryId>> {
    vec(uuid().prop_map(DirectoryId), 0..4)
}

fn listeners() -> impl Strategy<Value = Vec<Listener>> {
    let listener = (text(), text(), any::<u16>(), any::<i16>());
    vec(listener, 0..3).prop_map(|listeners| {
        let listener = |(name, host, port, security_protocol)| Listener {
            name,
            host,
            port,
            security_protocol,
        };
        listeners.into_iter().map(listener).collect()
    })
}

fn features() -> impl Strategy<Value = Vec<FeatureRange>> {
    let feature = (text(), any::<i16>(), any::<i16>());
    vec(feature.prop_map(|(name, min, max)| FeatureRange { name, min, max }), 0..3)
}

fn broker() -> impl Strategy<Value = Broker> {
    let identity = (id(), any::<i64>(), uuid(), option::of(text()), any::<(bool, bool, u64)>());
    let lists = (listeners(), features(), directories(), directories(), directories());
    (identity, lists).prop_map(|((id, epoch, incarnation, rack, flags), lists)| Broker {
        id,
        epoch: BrokerEpoch(epoch),
        incarnation: Incarnation(incarnation),
        marks: millrace_metadata::DirectoryMarks {
            above_limit: lists.3.clone(),
            cordoned: lists.4.clone(),
        },
        share: if flags.0 {
            millrace_metadata::Share::Awaited
        } else {
            millrace_metadata::Share::Given
        },
        listeners: lists.0,
        node_listener: rack.as_ref().map(|text| text.chars().rev().collect()),
        file_defaults: rack.iter().map(|text| (text.clone(), text.repeat(2))).collect(),
        rack,
        features: lists.1,
        directories: lists.2,
        degraded: DegradedDirectories { low_space: lists.3, slow_sync: lists.4 },
        fenced: flags.0,
        shutting_down: flags.1,
        registered_at: ImageVersion(flags.2),
        unknown: UnknownFields::default(),
    })
}

fn controller() -> impl Strategy<Value = ControllerRegistration> {
    (id(), uuid(), listeners(), features()).prop_map(|(id, incarnation, listeners, features)| {
        ControllerRegistration {
            id,
            incarnation: Incarnation(incarnation),
            listeners,
            features,
            unknown: UnknownFields::default(),
        }
    })
}

fn partition_id() -> impl Strategy<Value = PartitionId> {
    (uuid(), 0..i32::MAX).prop_map(|(topic, index)| PartitionId { topic: TopicId(topic), index })
}

fn change() -> impl Strategy<Value = PartitionChange> {
    let lists = || (option::of(ids()), option::of(ids()), option::of(ids()));
    let rest = (option::of(directories()), option::of(option::of(id())), any::<(bool, bool)>());
    let doubts = (ids(), ids(), ids()).prop_map(|(unverified, damaged, unusable)| Doubts {
        unverified,
        damaged,
        unusable,
    });
    (partition_id(), any::<(i32, i32)>(), lists(), lists(), rest, option::of(doubts)).prop_map(
        |(
            id,
            (partition_epoch, leader_epoch),
            first,
            second,
            (directories, leader, flags),
            doubts,
        )| {
            PartitionChange {
                id,
                partition_epoch: PartitionEpoch(partition_epoch),
                leader_epoch: LeaderEpoch(leader_epoch),
                leader,
                directories,
                replicas: first.0,
                isr: first.1,
                elr: first.2,
                last_known_elr: second.0,
                adding: second.1,
                removing: second.2,
                recovery: flags.0.then_some(Recovery::Recovering),
                durability: flags.1.then_some(Durability::PageCache),
                doubts,
                unknown: UnknownFields::default(),
            }
        },
    )
}

fn config() -> impl Strategy<Value = Record> {
    let kinds = [
        ResourceKind::Topic,
        ResourceKind::Broker,
        ResourceKind::ClientMetrics,
        ResourceKind::Group,
    ];
    (prop::sample::select(kinds.to_vec()), text(), text(), option::of(text())).prop_map(
        |(kind, resource, name, value)| Record::Config {
            resource: Resource { kind, name: resource },
            name,
            value,
        },
    )
}

fn record() -> impl Strategy<Value = Record> {
    let partition = (partition_id(), ids(), directories(), ids(), option::of(id()));
    let partition = partition.prop_map(|(id, replicas, directories, isr, leader)| {
        let partition =
            SharedState { replicas, directories, isr, leader, ..SharedState::default() }.into();
        Record::Partition { id, partition }
    });
    let event = (id(), any::<i64>(), directories(), 0..5);
    let event = event.prop_map(|(id, epoch, directories, kind)| {
        let epoch = BrokerEpoch(epoch);
        match kind {
            0 => Record::UnregisterBroker { id, epoch },
            1 => Record::FenceBroker { id, epoch },
            2 => Record::UnfenceBroker { id, epoch },
            3 => Record::ShutDownBroker { id, epoch },
            _ => Record::BrokerDirectories { id, epoch, directories },
        }
    });
    let topic = (uuid(), "[a-z0-9._-]{3,249}").prop_map(|(id, name)| Record::Topic {
        id: TopicId(id),
        name: TopicName::new(&name).unwrap(),
        unknown: UnknownFields::default(),
    });
    let producer_ids = (any::<i64>(), id(), any::<i64>());
    prop_oneof![
        text().prop_map(|id| Record::Cluster { id }),
        (text(), any::<i16>()).prop_map(|(name, level)| Record::FeatureLevel { name, level }),
        broker().prop_map(Record::RegisterBroker),
        controller().prop_map(Record::RegisterController),
        event,
        topic,
        uuid().prop_map(|id| Record::RemoveTopic { id: TopicId(id) }),
        partition,
        change().prop_map(Record::PartitionChange),
        config(),
        producer_ids.prop_map(|(next, broker, epoch)| Record::ProducerIds {
            next: ProducerId(next),
            broker,
            broker_epoch: BrokerEpoch(epoch),
        }),
    ]
}

fn read_snapshot(image: &Image) -> Image {
    Image::decode_snapshot(image.encode_snapshot()).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases::count(256),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_batch_that_is_written_can_be_read(
        based_on in any::<u64>(),
        records in vec(record(), 0..6),
    ) {
        let batch = Batch { based_on: ImageVersion(based_on), records };
        if let Ok(bytes) = batch.encode() {
            prop_assert!(bytes.len() <= MAX_METADATA_BATCH_BYTES);
            prop_assert_eq!(Batch::decode(bytes).unwrap(), batch);
        }
    }

    #[test]
    fn the_snapshot_of_what_was_written_can_be_read(
        settings in vec(config(), 0..6),
        controllers in vec(controller(), 0..3),
        brokers in vec(broker(), 0..3),
    ) {
        let brokers = (1..).zip(brokers).map(|(epoch, broker)| {
            Record::RegisterBroker(Broker { epoch: BrokerEpoch(epoch), ..broker })
        });
        let controllers = controllers.into_iter().map(Record::RegisterController);
        let records = brokers.chain(controllers).chain(settings).collect();
        let batch = Batch { based_on: ImageVersion(0), records };
        if batch.encode().is_ok() {
            let image = Image::default().apply(&batch, ImageVersion(1)).unwrap();
            prop_assert_eq!(read_snapshot(&image), image);
        }
    }
}

fn setting(name: String, bytes: usize) -> Record {
    Record::Config { resource: Resource::cluster(), name, value: Some("v".repeat(bytes)) }
}

#[test]
fn a_batch_grows_up_to_its_limit() {
    let records: Vec<Record> =
        (0..100).map(|n| setting(format!("s{n}"), MAX_METADATA_RECORD_BYTES / 2)).collect();
    let batch = |records: &[Record]| Batch { based_on: ImageVersion(0), records: records.to_vec() };
    let refusal = batch(&records).encode().unwrap_err();
    assert_eq!((refusal.what, refusal.limit), ("the batch", MAX_METADATA_BATCH_BYTES));
    let largest = batch(&records[..31]);
    assert_eq!(Batch::decode(largest.encode().unwrap()).unwrap(), largest);
    let refusal = batch(&[setting("s".into(), MAX_METADATA_RECORD_BYTES)]).encode().unwrap_err();
    assert_eq!((refusal.what, refusal.limit), ("Config", MAX_METADATA_RECORD_BYTES));
}

/// Earlier releases proposed batches of any size, and then refused to apply them.
#[test]
fn a_batch_above_the_limit_that_is_in_the_log_already_can_be_read() {
    let records: Vec<Record> =
        (0..20).map(|n| setting(format!("s{n}"), MAX_METADATA_RECORD_BYTES / 2)).collect();
    let encoded = Batch { based_on: ImageVersion(7), records: records.clone() }.encode().unwrap();
    // Two messages behind each other are one that holds the records of both.
    let batch = Batch::decode([&encoded[..], &encoded[..]].concat().into()).unwrap();
    assert_eq!(batch.records, [records.clone(), records].concat());
}
