//! Conversions between requests to the controller and the messages of `proto/control.proto`.

use bytes::Bytes;
use millrace_metadata::decide::{
    IsrChange, IsrMember, IsrRequest, LogList, LogsByDirectory, PartitionState, Registration,
};
use millrace_metadata::{ControllerRegistration, FeatureRange, Listener, Recovery, Refusal};
use millrace_model::{
    BrokerEpoch, BrokerId, DirectoryId, ErrorCode, Incarnation, LeaderEpoch, PartitionEpoch,
    PartitionId, TopicId, Uuid,
};
use millrace_rpc::proto::control as wire;
use millrace_rpc::proto::control::isr_outcome::Outcome;
use millrace_rpc::tonic::Status;

use crate::error::ForwardError;
use crate::options::Forwarded;
use crate::wire::Malformed;

pub(crate) fn encode_uuid(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(&id.0)
}

pub(crate) fn decode_uuid(bytes: &[u8]) -> Result<Uuid, Malformed> {
    bytes.try_into().map(Uuid).map_err(|_| Malformed("id of 16 bytes"))
}

pub(crate) fn encode_refusal(refusal: &Refusal) -> wire::Refused {
    wire::Refused { code: (refusal.code as i16).into(), message: refusal.message.clone() }
}

pub(crate) fn decode_refusal(refused: wire::Refused) -> Refusal {
    Refusal { code: decode_code(refused.code), message: refused.message }
}

pub(crate) fn decode_code(code: i32) -> ErrorCode {
    let code = i16::try_from(code).ok().and_then(ErrorCode::from_code);
    code.unwrap_or(ErrorCode::UnknownServerError)
}

fn encode_listener(listener: &Listener) -> wire::Listener {
    let Listener { name, host, port, security_protocol } = listener.clone();
    wire::Listener { name, host, port: port.into(), security_protocol: security_protocol.into() }
}

fn encode_feature(range: &FeatureRange) -> wire::FeatureRange {
    wire::FeatureRange { name: range.name.clone(), min: range.min.into(), max: range.max.into() }
}

pub(crate) fn encode_controller(node: &ControllerRegistration) -> wire::ControllerRegistration {
    wire::ControllerRegistration {
        incarnation: encode_uuid(node.incarnation.0),
        listeners: node.listeners.iter().map(encode_listener).collect(),
        features: node.features.iter().map(encode_feature).collect(),
    }
}

pub(crate) fn decode_controller(
    id: BrokerId,
    registration: wire::ControllerRegistration,
) -> Result<ControllerRegistration, Malformed> {
    let listeners = registration.listeners.into_iter().map(decode_listener);
    let features = registration.features.into_iter().map(decode_feature);
    Ok(ControllerRegistration {
        id,
        incarnation: Incarnation(decode_uuid(&registration.incarnation)?),
        listeners: listeners.collect::<Result<_, Malformed>>()?,
        features: features.collect::<Result<_, Malformed>>()?,
        unknown: Default::default(),
    })
}

pub(crate) fn encode_registration(registration: &Registration) -> wire::Registration {
    let defaults = registration.file_defaults.clone().into_iter();
    wire::Registration {
        incarnation: encode_uuid(registration.incarnation.0),
        listeners: registration.listeners.iter().map(encode_listener).collect(),
        rack: registration.rack.clone(),
        features: registration.features.iter().map(encode_feature).collect(),
        directories: registration.directories.iter().map(|d| encode_uuid(d.0)).collect(),
        clean_shutdown_epoch: registration.clean_shutdown_epoch.map(|epoch| epoch.get()),
        is_sealed: registration.is_sealed,
        can_list_logs: registration.logs == LogList::OnRequest,
        logs: match &registration.logs {
            LogList::Listed(logs) => Some(encode_logs(logs)),
            LogList::OnRequest => None,
        },
        has_offline_directories: registration.has_offline_directories,
        node_listener: registration.node_listener.clone(),
        file_defaults: defaults.map(|(name, value)| wire::FileDefault { name, value }).collect(),
    }
}

fn decode_listener(listener: wire::Listener) -> Result<Listener, Malformed> {
    let wire::Listener { name, host, port, security_protocol } = listener;
    let port = u16::try_from(port).map_err(|_| Malformed("port"))?;
    Ok(Listener { name, host, port, security_protocol: decode_i16(security_protocol)? })
}

fn decode_feature(range: wire::FeatureRange) -> Result<FeatureRange, Malformed> {
    Ok(FeatureRange { name: range.name, min: decode_i16(range.min)?, max: decode_i16(range.max)? })
}

fn decode_i16(number: i32) -> Result<i16, Malformed> {
    i16::try_from(number).map_err(|_| Malformed("16-bit number"))
}

pub(crate) fn decode_registration(
    id: BrokerId,
    cluster_id: &str,
    registration: wire::Registration,
) -> Result<Registration, Malformed> {
    let listeners = registration.listeners.into_iter().map(decode_listener);
    let features = registration.features.into_iter().map(decode_feature);
    let defaults = registration.file_defaults.into_iter();
    Ok(Registration {
        id,
        cluster_id: cluster_id.to_owned(),
        incarnation: Incarnation(decode_uuid(&registration.incarnation)?),
        listeners: listeners.collect::<Result<_, Malformed>>()?,
        rack: registration.rack,
        features: features.collect::<Result<_, Malformed>>()?,
        directories: decode_directories(&registration.directories)?,
        has_offline_directories: registration.has_offline_directories,
        node_listener: registration.node_listener.clone(),
        file_defaults: defaults.map(|default| (default.name, default.value)).collect(),
        clean_shutdown_epoch: registration.clean_shutdown_epoch.map(BrokerEpoch),
        is_sealed: registration.is_sealed,
        logs: match registration.logs {
            Some(listed) => LogList::Listed(decode_logs(listed)?),
            None => LogList::OnRequest,
        },
    })
}

pub(crate) fn encode_assignment(
    id: PartitionId,
    directory: DirectoryId,
) -> wire::DirectoryAssignment {
    wire::DirectoryAssignment {
        topic: encode_uuid(id.topic.0),
        partition: id.index,
        directory: encode_uuid(directory.0),
    }
}

fn encode_logs(logs: &LogsByDirectory) -> wire::LogList {
    let logs = logs
        .iter()
        .flat_map(|(directory, ids)| ids.iter().map(|id| encode_assignment(*id, *directory)));
    wire::LogList { logs: logs.collect() }
}

fn decode_logs(listed: wire::LogList) -> Result<LogsByDirectory, Malformed> {
    let mut logs = LogsByDirectory::new();
    for log in listed.logs {
        let directory = DirectoryId(decode_uuid(&log.directory)?);
        logs.entry(directory).or_default().push(decode_partition(&log.topic, log.partition)?);
    }
    Ok(logs)
}

pub(crate) fn decode_directories(directories: &[Bytes]) -> Result<Vec<DirectoryId>, Malformed> {
    directories.iter().map(|id| decode_uuid(id).map(DirectoryId)).collect()
}

pub(crate) fn encode_isr_request(request: &IsrRequest) -> wire::AlterPartitionsRequest {
    let member = |m: &IsrMember| wire::IsrMember { broker: m.broker.get(), epoch: m.epoch.get() };
    let change = |change: &IsrChange| wire::IsrChange {
        topic: encode_uuid(change.id.topic.0),
        partition: change.id.index,
        leader_epoch: change.leader_epoch.get(),
        partition_epoch: change.partition_epoch.get(),
        isr: change.isr.iter().map(member).collect(),
        recovering: change.recovery == Recovery::Recovering,
        confirms_fsync: change.confirms_fsync,
    };
    wire::AlterPartitionsRequest {
        broker_epoch: request.broker_epoch.get(),
        changes: request.changes.iter().map(change).collect(),
    }
}

fn decode_recovery(recovering: bool) -> Recovery {
    if recovering { Recovery::Recovering } else { Recovery::Recovered }
}

pub(crate) fn decode_partition(topic: &[u8], index: i32) -> Result<PartitionId, Malformed> {
    Ok(PartitionId { topic: TopicId(decode_uuid(topic)?), index })
}

pub(crate) fn decode_isr_request(
    broker: BrokerId,
    request: &wire::AlterPartitionsRequest,
) -> Result<IsrRequest, Malformed> {
    let changes = request.changes.iter().map(|change| {
        let members = change.isr.iter().map(|member| IsrMember {
            broker: BrokerId(member.broker),
            epoch: BrokerEpoch(member.epoch),
        });
        Ok(IsrChange {
            id: decode_partition(&change.topic, change.partition)?,
            leader_epoch: LeaderEpoch(change.leader_epoch),
            partition_epoch: PartitionEpoch(change.partition_epoch),
            isr: members.collect(),
            recovery: decode_recovery(change.recovering),
            confirms_fsync: change.confirms_fsync,
        })
    });
    Ok(IsrRequest {
        broker,
        broker_epoch: BrokerEpoch(request.broker_epoch),
        changes: changes.collect::<Result<_, Malformed>>()?,
    })
}

pub(crate) fn encode_isr_outcome(outcome: &Result<PartitionState, ErrorCode>) -> wire::IsrOutcome {
    let outcome = match outcome {
        Ok(state) => Outcome::Granted(wire::PartitionState {
            leader: state.leader.map(|leader| leader.get()),
            leader_epoch: state.leader_epoch.get(),
            partition_epoch: state.partition_epoch.get(),
            isr: state.isr.iter().map(|broker| broker.get()).collect(),
            recovering: state.recovery == Recovery::Recovering,
        }),
        Err(code) => Outcome::Code((*code as i16).into()),
    };
    wire::IsrOutcome { outcome: Some(outcome) }
}

pub(crate) fn decode_isr_outcome(outcome: wire::IsrOutcome) -> Result<PartitionState, ErrorCode> {
    match outcome.outcome {
        Some(Outcome::Granted(state)) => Ok(PartitionState {
            leader: state.leader.map(BrokerId),
            leader_epoch: LeaderEpoch(state.leader_epoch),
            partition_epoch: PartitionEpoch(state.partition_epoch),
            isr: state.isr.into_iter().map(BrokerId).collect(),
            recovery: decode_recovery(state.recovering),
        }),
        Some(Outcome::Code(code)) => Err(decode_code(code)),
        None => Err(ErrorCode::UnknownServerError),
    }
}

pub(crate) fn forward_error_status(error: &ForwardError) -> Status {
    match error {
        ForwardError::NoController => Status::aborted(error.to_string()),
        ForwardError::Unconfirmed(why) => Status::deadline_exceeded(why),
        ForwardError::TooLarge(_) => Status::resource_exhausted(error.to_string()),
        ForwardError::Unsupported(why) => Status::unimplemented(why),
    }
}

pub(crate) fn decode_forwarded(request: wire::ForwardRequest) -> Result<Forwarded, Status> {
    Ok(Forwarded {
        api_key: decode_i16(request.api_key)?,
        api_version: decode_i16(request.api_version)?,
        principal: request.principal,
        by_token: request.by_token,
        listener: request.listener,
        security_protocol: decode_i16(request.security_protocol)?,
        client_id: request.client_id,
        client_address: request.client_address,
        body: request.body,
        deadline_ms: request.deadline_ms,
    })
}

pub(crate) fn encode_forwarded(request: &Forwarded) -> wire::ForwardRequest {
    wire::ForwardRequest {
        api_key: request.api_key.into(),
        api_version: request.api_version.into(),
        principal: request.principal.clone(),
        by_token: request.by_token,
        listener: request.listener.clone(),
        security_protocol: request.security_protocol.into(),
        client_id: request.client_id.clone(),
        client_address: request.client_address.clone(),
        body: request.body.clone(),
        deadline_ms: request.deadline_ms,
    }
}
