//! The encoding of the records for ACLs, SCRAM users, delegation tokens and quotas.
//!
//! Unknown fields are not kept here. A node must not enforce a rule that it understands in part, so
//! a new field needs a new version of its record.

use std::sync::Arc;

use millrace_model::{Operation, PatternKind, Permission, Principal, ResourceKind, Timestamp};
use prost::Message;

use super::Decoded;
use crate::acl::Acl;
use crate::credential::{DelegationToken, ScramMechanism, ScramUser};
use crate::quota::{EntityKind, QuotaEntity, QuotaKind, QuotaValue};
use crate::record::SecurityRecord;

#[derive(Clone, PartialEq, Message)]
struct AclMessage {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(int32, tag = "2")]
    pattern: i32,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    principal: String,
    #[prost(string, tag = "5")]
    host: String,
    #[prost(int32, tag = "6")]
    operation: i32,
    #[prost(int32, tag = "7")]
    permission: i32,
}

/// A removal has only the name and the mechanism.
#[derive(Clone, PartialEq, Message)]
struct UserMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int32, tag = "2")]
    mechanism: i32,
    #[prost(uint32, tag = "3")]
    iterations: u32,
    #[prost(bytes = "vec", tag = "4")]
    salt: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    stored_key: Vec<u8>,
    #[prost(bytes = "vec", tag = "6")]
    server_key: Vec<u8>,
}

/// A removal has only the id.
#[derive(Clone, PartialEq, Message)]
struct KeyMessage {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct TokenMessage {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    owner: String,
    #[prost(string, tag = "3")]
    requester: String,
    #[prost(string, repeated, tag = "4")]
    renewers: Vec<String>,
    #[prost(int64, tag = "5")]
    issued_at: i64,
    #[prost(int64, tag = "6")]
    expires_at: i64,
    #[prost(int64, tag = "7")]
    max_expires_at: i64,
}

#[derive(Clone, PartialEq, Message)]
struct QuotaMessage {
    #[prost(message, repeated, tag = "1")]
    entity: Vec<EntityPart>,
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(double, optional, tag = "3")]
    value: Option<f64>,
}

#[derive(Clone, PartialEq, Message)]
struct EntityPart {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, optional, tag = "2")]
    name: Option<String>,
}

pub(super) fn payload_of(record: &SecurityRecord) -> Vec<u8> {
    match record {
        SecurityRecord::Acl(acl) | SecurityRecord::RemoveAcl(acl) => AclMessage {
            kind: acl.kind.code().into(),
            pattern: acl.pattern.code().into(),
            name: acl.name.clone(),
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation.code().into(),
            permission: acl.permission.code().into(),
        }
        .encode_to_vec(),
        SecurityRecord::ScramUser(user) => UserMessage {
            name: user.name.clone(),
            mechanism: user.mechanism.code().into(),
            iterations: user.iterations,
            salt: user.salt.clone(),
            stored_key: user.stored_key.expose().to_vec(),
            server_key: user.server_key.expose().to_vec(),
        }
        .encode_to_vec(),
        SecurityRecord::RemoveScramUser { name, mechanism } => {
            let name = name.clone();
            let mechanism = mechanism.code().into();
            UserMessage { name, mechanism, ..Default::default() }.encode_to_vec()
        }
        SecurityRecord::DecoyKey(key) => KeyMessage { key: key.expose().to_vec() }.encode_to_vec(),
        SecurityRecord::DelegationToken(token) => TokenMessage {
            id: token.id.clone(),
            owner: token.owner.to_string(),
            requester: token.requester.to_string(),
            renewers: token.renewers.iter().map(Principal::to_string).collect(),
            issued_at: token.issued_at.get(),
            expires_at: token.expires_at.get(),
            max_expires_at: token.max_expires_at.get(),
        }
        .encode_to_vec(),
        SecurityRecord::RemoveDelegationToken { id } => {
            TokenMessage { id: id.clone(), ..Default::default() }.encode_to_vec()
        }
        SecurityRecord::Quota { entity, kind, value } => {
            let part =
                |(kind, name): (EntityKind, _)| EntityPart { kind: kind.name().into(), name };
            let entity = entity.0.clone().into_iter().map(part).collect();
            QuotaMessage { entity, kind: *kind as i32, value: value.map(QuotaValue::get) }
                .encode_to_vec()
        }
    }
}

/// Decodes the payload of a record whose type `number` is that of a [`SecurityRecord`].
pub(super) fn record_of(number: u32, payload: &[u8]) -> Decoded<SecurityRecord> {
    Ok(match number {
        16 => SecurityRecord::Acl(Arc::new(decode_acl(payload)?)),
        17 => SecurityRecord::RemoveAcl(Arc::new(decode_acl(payload)?)),
        18 => SecurityRecord::ScramUser(Arc::new(decode_user(payload)?)),
        19 => {
            let ScramUser { name, mechanism, .. } = decode_user(payload)?;
            SecurityRecord::RemoveScramUser { name, mechanism }
        }
        20 => SecurityRecord::DelegationToken(Arc::new(decode_token(payload)?)),
        21 => SecurityRecord::RemoveDelegationToken { id: TokenMessage::decode(payload)?.id },
        22 => decode_quota(payload)?,
        _ => SecurityRecord::DecoyKey(KeyMessage::decode(payload)?.key.into()),
    })
}

fn known<T>(what: &str, code: i32, from_code: fn(i8) -> Option<T>) -> Decoded<T> {
    let value = i8::try_from(code).ok().and_then(from_code);
    Ok(value.ok_or_else(|| format!("{what} {code} is not known"))?)
}

fn decode_acl(payload: &[u8]) -> Decoded<Acl> {
    let acl = AclMessage::decode(payload)?;
    Ok(Acl {
        kind: known("resource kind", acl.kind, ResourceKind::from_code)?,
        pattern: known("pattern kind", acl.pattern, PatternKind::from_code)?,
        name: acl.name,
        principal: acl.principal,
        host: acl.host,
        operation: known("operation", acl.operation, Operation::from_code)?,
        permission: known("permission", acl.permission, Permission::from_code)?,
    })
}

fn decode_user(payload: &[u8]) -> Decoded<ScramUser> {
    let user = UserMessage::decode(payload)?;
    Ok(ScramUser {
        name: user.name,
        mechanism: known("mechanism", user.mechanism, ScramMechanism::from_code)?,
        iterations: user.iterations,
        salt: user.salt,
        stored_key: user.stored_key.into(),
        server_key: user.server_key.into(),
    })
}

fn decode_token(payload: &[u8]) -> Decoded<DelegationToken> {
    let token = TokenMessage::decode(payload)?;
    let principal = |text: String| Principal::parse(&text).ok_or("a principal has no type");
    Ok(DelegationToken {
        id: token.id,
        owner: principal(token.owner)?,
        requester: principal(token.requester)?,
        renewers: token.renewers.into_iter().map(principal).collect::<Result<_, _>>()?,
        issued_at: Timestamp(token.issued_at),
        expires_at: Timestamp(token.expires_at),
        max_expires_at: Timestamp(token.max_expires_at),
    })
}

fn decode_quota(payload: &[u8]) -> Decoded<SecurityRecord> {
    let QuotaMessage { entity, kind, value } = Message::decode(payload)?;
    let parts = entity.into_iter().map(|part| Some((EntityKind::parse(&part.kind)?, part.name)));
    let entity = QuotaEntity(parts.collect::<Option<_>>().ok_or("an entity type is not known")?);
    let from_code = |code| QuotaKind::VALUES.into_iter().find(|kind| *kind as i8 == code);
    let kind = known("quota", kind, from_code)?;
    let value = value.map(|value| QuotaValue::new(value).ok_or("the quota is not above zero"));
    Ok(SecurityRecord::Quota { entity, kind, value: value.transpose()? })
}
