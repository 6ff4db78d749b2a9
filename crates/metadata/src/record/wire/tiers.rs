//! The encoding of the records of tiers.

use millrace_model::{
    LeaderEpoch, ObjectName, Offset, PartitionId, StoreClaim, StoreOwner, Tier, TierId, Timestamp,
    TopicId,
};
use prost::Message;

use super::Decoded;
use super::convert::uuid;
use crate::record::TierRecord;

/// The cluster's home, or the prefix of a tier.
#[derive(Clone, PartialEq, Message)]
struct Folder {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
struct TopicTier {
    #[prost(bytes = "vec", tag = "1")]
    topic: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    id: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
struct Pointer {
    #[prost(bytes = "vec", tag = "1")]
    topic: Vec<u8>,
    #[prost(int32, tag = "2")]
    index: i32,
    #[prost(bytes = "vec", tag = "3")]
    id: Vec<u8>,
    /// Absent if there is no manifest.
    #[prost(int32, optional, tag = "4")]
    manifest_epoch: Option<i32>,
    #[prost(uint64, tag = "5")]
    manifest_number: u64,
    #[prost(uint32, tag = "6")]
    checksum: u32,
    #[prost(int64, tag = "7")]
    start: i64,
    #[prost(int64, tag = "8")]
    end: i64,
    #[prost(sint32, tag = "9")]
    end_epoch: i32,
    #[prost(int64, tag = "10")]
    cleaned: i64,
    #[prost(uint64, tag = "11")]
    bytes: u64,
    #[prost(sint64, tag = "12")]
    expires_from: i64,
    #[prost(uint64, tag = "13")]
    key: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Owner {
    #[prost(uint64, tag = "1")]
    generation: u64,
    #[prost(fixed64, tag = "2")]
    token: u64,
    #[prost(bool, tag = "3")]
    is_adopting: bool,
    #[prost(uint32, tag = "4")]
    renewal_ms: u32,
}

pub(super) fn payload_of(record: &TierRecord) -> Vec<u8> {
    match record {
        &TierRecord::Owner(StoreOwner { claim, renewal_ms, is_adopting }) => {
            Owner { generation: claim.generation, token: claim.token, is_adopting, renewal_ms }
                .encode_to_vec()
        }
        TierRecord::HomeForgotten => Vec::new(),
        TierRecord::Home(name)
        | TierRecord::Removed { prefix: name }
        | TierRecord::Forgotten { prefix: name } => Folder { name: name.clone() }.encode_to_vec(),
        TierRecord::Topic { topic, id } => {
            TopicTier { topic: topic.0.0.to_vec(), id: id.map(|id| id.0.0.to_vec()) }
                .encode_to_vec()
        }
        TierRecord::Pointer { id, tier } => Pointer {
            topic: id.topic.0.0.to_vec(),
            index: id.index,
            id: tier.id.0.0.to_vec(),
            manifest_epoch: tier.manifest.map(|name| name.epoch.get()),
            manifest_number: tier.manifest.map_or(0, |name| name.number),
            checksum: tier.checksum,
            start: tier.start.get(),
            end: tier.end.get(),
            end_epoch: tier.end_epoch.get(),
            cleaned: tier.cleaned.get(),
            bytes: tier.bytes,
            expires_from: tier.expires_from.get(),
            key: tier.key,
        }
        .encode_to_vec(),
    }
}

/// Decodes the payload of a record whose type `number` is one of a tier.
pub(super) fn record_of(number: u32, payload: &[u8]) -> Decoded<TierRecord> {
    Ok(match number {
        27 => TierRecord::Home(Folder::decode(payload)?.name),
        28 => {
            let TopicTier { topic, id } = Message::decode(payload)?;
            let id = id.as_deref().map(uuid).transpose()?.map(TierId);
            TierRecord::Topic { topic: TopicId(uuid(&topic)?), id }
        }
        29 => decode_pointer(&Pointer::decode(payload)?)?,
        30 => TierRecord::Removed { prefix: Folder::decode(payload)?.name },
        31 => TierRecord::Forgotten { prefix: Folder::decode(payload)?.name },
        37 => {
            let Owner { generation, token, is_adopting, renewal_ms } = Message::decode(payload)?;
            TierRecord::Owner(StoreOwner {
                claim: StoreClaim { generation, token },
                renewal_ms,
                is_adopting,
            })
        }
        _ => TierRecord::HomeForgotten,
    })
}

fn decode_pointer(pointer: &Pointer) -> Decoded<TierRecord> {
    let name = |epoch| ObjectName { epoch: LeaderEpoch(epoch), number: pointer.manifest_number };
    let tier = Tier {
        id: TierId(uuid(&pointer.id)?),
        manifest: pointer.manifest_epoch.map(name),
        checksum: pointer.checksum,
        start: Offset(pointer.start),
        end: Offset(pointer.end),
        end_epoch: LeaderEpoch(pointer.end_epoch),
        cleaned: Offset(pointer.cleaned),
        bytes: pointer.bytes,
        expires_from: Timestamp(pointer.expires_from),
        key: pointer.key,
    };
    let id = PartitionId { topic: TopicId(uuid(&pointer.topic)?), index: pointer.index };
    Ok(TierRecord::Pointer { id, tier })
}
