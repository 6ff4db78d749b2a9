//! Metadata records with the names and fields of Kafka's schemas. Fields that only Millrace has
//! follow Kafka's.

use std::error::Error;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use millrace_metadata::{
    Acl, Broker, Doubts, ErasureRecord, FeatureRange, Job, JobRecord, Listener, Partition,
    PartitionChange, Record, Recovery, Resource, SecurityRecord, TierRecord,
};
use millrace_model::{
    BrokerEpoch, BrokerId, DirectoryId, Durability, PartitionId, Principal, Uuid,
};
use millrace_protocol::Reader;
use millrace_protocol::values::{RECORD_TYPES, Value};

/// The only frame version of Kafka's class `MetadataRecordSerde`.
const FRAME_VERSION: u32 = 1;

pub struct MetadataRecord {
    /// The schema's name without `Record`.
    pub name: &'static str,
    version: i16,
    pub data: Value,
}

impl MetadataRecord {
    /// Decodes the value of a record in Kafka's metadata log.
    pub fn of_kafka(value: &[u8]) -> Result<MetadataRecord, Box<dyn Error>> {
        let mut input = Reader::new(value);
        if input.unsigned_varint()? != FRAME_VERSION {
            return Err("it is not a metadata record".into());
        }
        let number = i16::try_from(input.unsigned_varint()?)?;
        let version = i16::try_from(input.unsigned_varint()?)?;
        // The records of tiered storage use the same numbers.
        let (name, decode) = RECORD_TYPES
            .iter()
            .filter(|schema| schema.number == number && !schema.name.starts_with("Remote"))
            .find_map(|schema| Some((schema.name.strip_suffix("Record")?, schema.decode)))
            .ok_or_else(|| format!("Unknown metadata id {number}"))?;
        Ok(MetadataRecord { name, version, data: decode(version, &mut input)? })
    }

    pub fn of_millrace(record: &Record) -> MetadataRecord {
        let (name, data) = fields(record);
        // The first version of Kafka's schema that has all the fields.
        let version = match name {
            "RegisterBroker" => 3,
            "BrokerRegistrationChange" | "Partition" | "PartitionChange" => 2,
            _ => 0,
        };
        MetadataRecord { name, version, data }
    }
}

impl From<MetadataRecord> for Value {
    fn from(record: MetadataRecord) -> Value {
        let mut name = String::new();
        for letter in record.name.chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_uppercase());
        }
        object! {"type": name + "_RECORD", "version": record.version, "data": record.data}
    }
}

fn fields(record: &Record) -> (&'static str, Value) {
    let of_broker = |id: &BrokerId, epoch: &BrokerEpoch, field| {
        Value::Object(vec![
            ("brokerId", id.get().into()),
            ("brokerEpoch", epoch.get().into()),
            field,
        ])
    };
    let change = |id, epoch, field| ("BrokerRegistrationChange", of_broker(id, epoch, field));
    match record {
        Record::Cluster { id } => ("Cluster", object! {"clusterId": id.as_str()}),
        Record::NewCluster { id, voters } => {
            ("Cluster", object! {"clusterId": id.as_str(), "firstVoters": brokers(voters)})
        }
        Record::FeatureLevel { name, level } => {
            ("FeatureLevel", object! {"name": name.as_str(), "featureLevel": *level})
        }
        Record::RegisterBroker(broker) => ("RegisterBroker", registration(broker)),
        Record::UnregisterBroker { id, epoch } => {
            ("UnregisterBroker", object! {"brokerId": id.get(), "brokerEpoch": epoch.get()})
        }
        Record::FenceBroker { id, epoch } => change(id, epoch, ("fenced", Value::Integer(1))),
        Record::UnfenceBroker { id, epoch } => change(id, epoch, ("fenced", Value::Integer(-1))),
        Record::ShutDownBroker { id, epoch } => {
            change(id, epoch, ("inControlledShutdown", Value::Integer(1)))
        }
        Record::BrokerDirectories { id, epoch, directories: online } => {
            change(id, epoch, ("logDirs", directories(online)))
        }
        Record::RegisterController(controller) => (
            "RegisterController",
            object! {
                "controllerId": controller.id.get(),
                "incarnationId": controller.incarnation.to_string(),
                "zkMigrationReady": false,
                "endPoints": Value::from_iter(controller.listeners.iter().map(endpoint)),
                "features": Value::from_iter(controller.features.iter().map(feature)),
            },
        ),
        Record::UnregisterController { id } => {
            ("UnregisterController", object! {"controllerId": id.get()})
        }
        Record::Topic { id, name, .. } => {
            ("Topic", object! {"name": name.as_str(), "topicId": id.0})
        }
        Record::RemoveTopic { id } => ("RemoveTopic", object! {"topicId": id.0}),
        Record::Partition { id, partition: state } => ("Partition", partition(*id, state)),
        Record::PartitionChange(change) => ("PartitionChange", partition_change(change)),
        Record::StateChanges(changes) => (
            "StateChanges",
            object! {"examples": Value::from_iter(changes.iter().map(partition_change))},
        ),
        Record::ListChange { change, others } => ("ListChange", list_change(change, others)),
        Record::Config { resource, name, value } => ("Config", config(resource, name, value)),
        Record::SettingFromFiles { setting, value } => {
            ("SettingFromFiles", object! {"name": setting.name(), "value": value.as_deref()})
        }
        Record::ProducerIds { next, broker, broker_epoch } => {
            ("ProducerIds", of_broker(broker, broker_epoch, ("nextProducerId", next.get().into())))
        }
        Record::EpochJump { leader_epochs, producer_ids } => jump(*leader_epochs, *producer_ids),
        Record::Security(record) => security(record),
        Record::Tier(record) => tier(record),
        Record::Erasure(record) => erasure(record),
        Record::Job(record) => job(record),
        Record::Policy { name, policy } => {
            let rules = policy.iter().flat_map(|policy| policy.rules());
            let rules = Vec::from_iter(rules.map(|(rule, value)| format!("{rule} {value}")));
            ("Policy", object! {"name": name.as_str(), "rules": rules.join("; ")})
        }
    }
}

fn config(resource: &Resource, name: &str, value: &Option<String>) -> Value {
    object! {
        "resourceType": resource.kind.code(),
        "resourceName": resource.name.as_str(),
        "name": name,
        "value": value.as_deref(),
    }
}

fn jump(leader_epochs: i32, producer_ids: i64) -> (&'static str, Value) {
    ("EpochJump", object! {"leaderEpochs": leader_epochs, "producerIds": producer_ids})
}

/// The hashes of the keys are left out.
fn job(record: &JobRecord) -> (&'static str, Value) {
    let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
    let of_job = |job: &Job| {
        object! {
            "jobId": job.id,
            "title": job.title.as_str(),
            "automatic": job.is_automatic,
            "moves": job.moves,
            "dropped": job.dropped,
            "reason": job.reason.as_str(),
        }
    };
    match record {
        JobRecord::Job(job) => ("Job", of_job(job)),
        JobRecord::Moves(moves) => ("JobMoves", object! {"moves": count(moves.len())}),
        JobRecord::MovesEnded(ids) => ("JobMovesEnded", object! {"moves": count(ids.len())}),
        JobRecord::Outcome(outcome) => ("JobOutcome", of_job(&outcome.job)),
        JobRecord::Balancer(state) => ("Balancer", object! {"paused": state.is_paused}),
    }
}

fn erasure(record: &ErasureRecord) -> (&'static str, Value) {
    let count = |records: u64| i64::try_from(records).unwrap_or(i64::MAX);
    match record {
        ErasureRecord::Order(order) => {
            let topics = Vec::from_iter(order.topics.iter().map(|topic| topic.name.as_str()));
            let data = object! {
                "erasureId": order.id,
                "number": order.number,
                "principal": order.principal.as_str(),
                "orderedAt": order.ordered_at.get(),
                "completedAt": order.completed_at.map(|at| at.get()),
                "cancelled": order.is_cancelled,
                "topics": topics.join(",").as_str(),
                "keys": order.keys,
                "records": count(order.records),
            };
            ("Erasure", data)
        }
        ErasureRecord::Report(report) => (
            "ErasureReport",
            object! {
                "erasureId": report.id,
                "brokerId": report.broker.map(BrokerId::get),
                "tiers": count(report.tiers.len() as u64),
                "records": count(report.records),
            },
        ),
        ErasureRecord::Forgotten(id) => ("ErasureForgotten", object! {"erasureId": *id}),
        ErasureRecord::Topic(id) => ("ErasedTopic", object! {"topicId": id.0}),
        ErasureRecord::Fulfilled(id, up_to) => (
            "ErasureFulfilled",
            object! {"topicId": id.0, "number": up_to.number, "partitions": up_to.partitions},
        ),
    }
}

fn tier(record: &TierRecord) -> (&'static str, Value) {
    match record {
        TierRecord::Home(home) => ("TierHome", object! {"home": home.as_str()}),
        TierRecord::Topic { topic, id } => {
            ("TopicTier", object! {"topicId": topic.0, "tierId": id.map(|id| id.0)})
        }
        TierRecord::Pointer { id, tier } => (
            "Tier",
            object! {
                "partitionId": id.index,
                "topicId": id.topic.0,
                "tierId": tier.id.0,
                "manifest": tier.manifest.map(|name| name.to_string()),
                "checksum": tier.checksum,
                "start": tier.start.get(),
                "end": tier.end.get(),
                "endEpoch": tier.end_epoch.get(),
                "cleaned": tier.cleaned.get(),
                "bytes": i64::try_from(tier.bytes).unwrap_or(i64::MAX),
                "expiresFrom": tier.expires_from.get(),
                "key": (tier.key != 0).then(|| format!("{:016x}", tier.key)),
            },
        ),
        TierRecord::Owner(owner) => (
            "TierOwner",
            object! {
                "generation": i64::try_from(owner.claim.generation).unwrap_or(i64::MAX),
                "token": format!("{:016x}", owner.claim.token),
                "renewalMs": owner.renewal_ms,
                "isAdopting": owner.is_adopting,
            },
        ),
        TierRecord::HomeForgotten => ("TierHomeForgotten", object! {}),
        TierRecord::Removed { prefix } => ("TierRemoved", object! {"prefix": prefix.as_str()}),
        TierRecord::Forgotten { prefix } => ("TierForgotten", object! {"prefix": prefix.as_str()}),
    }
}

fn security(record: &SecurityRecord) -> (&'static str, Value) {
    match record {
        SecurityRecord::Acl(entry) => ("AccessControlEntry", acl(entry)),
        SecurityRecord::RemoveAcl(entry) => ("RemoveAccessControlEntry", acl(entry)),
        SecurityRecord::ScramUser(user) => (
            "UserScramCredential",
            object! {
                "name": user.name.as_str(),
                "mechanism": user.mechanism.code(),
                "salt": Bytes::copy_from_slice(&user.salt),
                "storedKey": Bytes::copy_from_slice(user.stored_key.expose()),
                "serverKey": Bytes::copy_from_slice(user.server_key.expose()),
                "iterations": user.iterations,
            },
        ),
        SecurityRecord::RemoveScramUser { name, mechanism } => (
            "RemoveUserScramCredential",
            object! {"name": name.as_str(), "mechanism": mechanism.code()},
        ),
        SecurityRecord::DecoyKey(_) => ("DecoyKey", object! {}),
        SecurityRecord::DelegationToken(token) => (
            "DelegationToken",
            object! {
                "owner": token.owner.as_str(),
                "requester": token.requester.as_str(),
                "renewers": Value::from_iter(token.renewers.iter().map(Principal::as_str)),
                "issueTimestamp": token.issued_at.get(),
                "maxTimestamp": token.max_expires_at.get(),
                "expirationTimestamp": token.expires_at.get(),
                "tokenId": token.id.as_str(),
            },
        ),
        SecurityRecord::RemoveDelegationToken { id } => {
            ("RemoveDelegationToken", object! {"tokenId": id.as_str()})
        }
        SecurityRecord::Quota { entity, kind, value } => {
            let parts = entity.0.iter().map(|(kind, name)| {
                object! {"entityType": kind.name(), "entityName": name.as_deref()}
            });
            let quota = object! {
                "entity": Value::from_iter(parts),
                "key": kind.name(),
                "value": value.map_or(0.0, |value| value.get()),
                "remove": value.is_none(),
            };
            ("ClientQuota", quota)
        }
    }
}

/// Millrace knows an ACL by its content, so the id is a hash of that.
fn acl(acl: &Acl) -> Value {
    let hash =
        |half: u8| BuildHasherDefault::<DefaultHasher>::new().hash_one((half, acl.to_string()));
    object! {
        "id": Uuid((u128::from(hash(0)) << 64 | u128::from(hash(1))).to_be_bytes()),
        "resourceType": acl.kind.code(),
        "resourceName": acl.name.as_str(),
        "patternType": acl.pattern.code(),
        "principal": acl.principal.as_str(),
        "host": acl.host.as_str(),
        "operation": acl.operation.code(),
        "permissionType": acl.permission.code(),
    }
}

fn registration(broker: &Broker) -> Value {
    object! {
        "brokerId": broker.id.get(),
        "isMigratingZkBroker": false,
        "incarnationId": broker.incarnation.to_string(),
        "brokerEpoch": broker.epoch.get(),
        "endPoints": Value::from_iter(broker.listeners.iter().map(endpoint)),
        "features": Value::from_iter(broker.features.iter().map(feature)),
        "rack": broker.rack.as_deref(),
        "fenced": broker.fenced,
        "inControlledShutdown": broker.shutting_down,
        "logDirs": directories(&broker.directories),
    }
}

fn endpoint(listener: &Listener) -> Value {
    object! {
        "name": listener.name.as_str(),
        "host": listener.host.as_str(),
        "port": listener.port,
        "securityProtocol": listener.security_protocol,
    }
}

fn feature(range: &FeatureRange) -> Value {
    object! {
        "name": range.name.as_str(),
        "minSupportedVersion": range.min,
        "maxSupportedVersion": range.max,
    }
}

fn partition(id: PartitionId, partition: &Partition) -> Value {
    let if_any = |ids: &[BrokerId]| (!ids.is_empty()).then(|| brokers(ids));
    without_nulls(object! {
        "partitionId": id.index,
        "topicId": id.topic.0,
        "replicas": brokers(&partition.replicas),
        "isr": brokers(&partition.isr),
        "removingReplicas": brokers(&partition.removing),
        "addingReplicas": brokers(&partition.adding),
        "leader": partition.leader.map_or(-1, BrokerId::get),
        "leaderRecoveryState": (partition.recovery == Recovery::Recovering).then_some(1_i8),
        "leaderEpoch": partition.leader_epoch.get(),
        "partitionEpoch": partition.partition_epoch.get(),
        "directories": directories(&partition.directories),
        "eligibleLeaderReplicas": if_any(&partition.elr),
        "lastKnownElr": if_any(&partition.last_known_elr),
        "durability": partition.durability.as_str(),
        "doubts": (partition.doubts != Doubts::default()).then(|| doubts(&partition.doubts)),
    })
}

fn partition_change(change: &PartitionChange) -> Value {
    without_nulls(object! {
        "partitionId": change.id.index,
        "topicId": change.id.topic.0,
        "isr": change.isr.as_deref().map(brokers),
        "leader": change.leader.map(|leader| leader.map_or(-1, BrokerId::get)),
        "replicas": change.replicas.as_deref().map(brokers),
        "removingReplicas": change.removing.as_deref().map(brokers),
        "addingReplicas": change.adding.as_deref().map(brokers),
        "leaderRecoveryState": change.recovery.map(|state| i8::from(state == Recovery::Recovering)),
        "directories": change.directories.as_deref().map(directories),
        "eligibleLeaderReplicas": change.elr.as_deref().map(brokers),
        "lastKnownElr": change.last_known_elr.as_deref().map(brokers),
        "leaderEpoch": change.leader_epoch.get(),
        "partitionEpoch": change.partition_epoch.get(),
        "durability": change.durability.map(Durability::as_str),
        "doubts": change.doubts.as_ref().map(doubts),
    })
}

fn doubts(doubts: &Doubts) -> Value {
    object! {
        "unverified": brokers(&doubts.unverified),
        "damaged": brokers(&doubts.damaged),
        "unusable": brokers(&doubts.unusable),
    }
}

fn list_change(change: &PartitionChange, others: &[PartitionId]) -> Value {
    let others = others.iter().map(|id| object! {"topicId": id.topic.0, "partitionId": id.index});
    object! {"change": partition_change(change), "otherPartitions": Value::from_iter(others)}
}

fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|(_, value)| *value != Value::Null);
    }
    object
}

fn brokers(ids: &[BrokerId]) -> Value {
    ids.iter().map(|id| id.get()).collect()
}

fn directories(ids: &[DirectoryId]) -> Value {
    ids.iter().map(|id| id.0).collect()
}
