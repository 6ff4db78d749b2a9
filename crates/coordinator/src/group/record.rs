//! The records of `__consumer_offsets`, in Kafka's own format (classes
//! `GroupCoordinatorRecordHelpers` and `GroupCoordinatorRecordSerde`): a key that begins with the
//! record's type, and a value that begins with its version; no value is a tombstone.

use bytes::Bytes;
use millrace_protocol::{DecodeError, EncodeError, Message, Reader};

use crate::wire::{self, key_bytes, read_key, read_value, value_bytes};

/// Versions in which values are written, as by a Kafka 4.3 broker.
const OFFSET_COMMIT_VERSION: i16 = 4;
/// The only version of an offset's value that can say when it expires.
const OFFSET_COMMIT_WITH_EXPIRY_VERSION: i16 = 1;
const GROUP_METADATA_VERSION: i16 = 3;

/// Why a record could not be read.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// Its type is unknown: a newer version wrote it. It is skipped, as in Kafka.
    #[error("records of type {0} are not known")]
    Unknown(i16),
    /// The bytes do not match their type and version.
    #[error("cannot read a record of the group coordinator: {0}")]
    Decode(#[from] DecodeError),
}

macro_rules! records {
    ($($(#[$doc:meta])* $name:ident($key:ident, $value:ident), version $version:expr;)*) => {
        /// A record of the log: a key, and its new value or a tombstone.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Record {
            $($(#[$doc])* $name(wire::$key, Option<wire::$value>),)*
        }

        impl Record {
            /// The key's bytes.
            ///
            /// # Errors
            /// If a text is longer than the format can say.
            pub fn encode_key(&self) -> Result<Bytes, EncodeError> {
                match self {
                    $(Record::$name(key, _) => key_bytes(key),)*
                }
            }

            /// The value's bytes; `None` for a tombstone.
            ///
            /// # Errors
            /// If a text is longer than the format can say.
            pub fn encode_value(&self) -> Result<Option<Bytes>, EncodeError> {
                match self {
                    $(Record::$name(_, value) => value.as_ref()
                        .map(|value| value_bytes(value, $version(value)))
                        .transpose(),)*
                }
            }

            /// Reads a record of the log. Values of a newer version are read as the newest known
            /// one, for newer versions only add tagged fields (KIP-915).
            ///
            /// # Errors
            /// If the type is not known, or the bytes are not what type and version say.
            pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Record, RecordError> {
                let mut key = Reader::new(key);
                let kind = key.i16()?;
                Ok(match kind {
                    wire::LegacyOffsetCommitKey::API_KEY => legacy(&mut key, value)?,
                    $(wire::$key::API_KEY => {
                        Record::$name(read_key(&mut key)?, read_value(value)?)
                    })*
                    unknown => return Err(RecordError::Unknown(unknown)),
                })
            }
        }
    };
}

records! {
    /// An offset that a group has committed.
    OffsetCommit(OffsetCommitKey, OffsetCommitValue), version offset_commit_version;
    /// A classic group: its generation, its members and their assignment.
    GroupMetadata(GroupMetadataKey, GroupMetadataValue), version |_: &_| GROUP_METADATA_VERSION;
    /// A share group's member and its subscription.
    ShareGroupMemberMetadata(
        ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue), version first;
    /// A share group's epoch.
    ShareGroupMetadata(ShareGroupMetadataKey, ShareGroupMetadataValue), version first;
    /// The epoch of a share group's target assignment.
    ShareGroupTargetAssignmentMetadata(
        ShareGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataValue),
        version first;
    /// The target assignment of a share group's member.
    ShareGroupTargetAssignmentMember(
        ShareGroupTargetAssignmentMemberKey, ShareGroupTargetAssignmentMemberValue), version first;
    /// The epoch and the partitions of a share group's member.
    ShareGroupCurrentMemberAssignment(
        ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue),
        version first;
    /// The partitions for which a share group has a state, and its order to the state shard.
    ShareGroupStatePartitionMetadata(
        ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue), version first;
    /// A consumer group's epoch.
    ConsumerGroupMetadata(ConsumerGroupMetadataKey, ConsumerGroupMetadataValue), version first;
    /// Metadata of a consumer group's topics, written by Kafka before 4.1.
    ConsumerGroupPartitionMetadata(
        ConsumerGroupPartitionMetadataKey, ConsumerGroupPartitionMetadataValue), version first;
    /// A consumer group's member and its subscription.
    ConsumerGroupMemberMetadata(
        ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue), version first;
    /// The epoch of a consumer group's target assignment.
    ConsumerGroupTargetAssignmentMetadata(
        ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue),
        version first;
    /// A member's target assignment.
    ConsumerGroupTargetAssignmentMember(
        ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue),
        version first;
    /// The partitions that a member owns, and those it has yet to revoke.
    ConsumerGroupCurrentMemberAssignment(
        ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue),
        version first;
    /// The topics that match a regular expression of a consumer group.
    ConsumerGroupRegularExpression(
        ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue), version first;
    /// A streams group's epoch.
    StreamsGroupMetadata(StreamsGroupMetadataKey, StreamsGroupMetadataValue), version first;
    /// A streams group's member.
    StreamsGroupMemberMetadata(
        StreamsGroupMemberMetadataKey, StreamsGroupMemberMetadataValue), version first;
    /// The epoch of a streams group's target assignment.
    StreamsGroupTargetAssignmentMetadata(
        StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTargetAssignmentMetadataValue),
        version first;
    /// The target tasks of a streams group's member.
    StreamsGroupTargetAssignmentMember(
        StreamsGroupTargetAssignmentMemberKey, StreamsGroupTargetAssignmentMemberValue),
        version first;
    /// The tasks that a streams group's member holds, and those it has yet to revoke.
    StreamsGroupCurrentMemberAssignment(
        StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentValue),
        version first;
    /// A streams group's topology.
    StreamsGroupTopology(StreamsGroupTopologyKey, StreamsGroupTopologyValue), version first;
}

impl Record {
    /// Whether these bytes are the key of a [`Record::OffsetCommit`].
    pub fn is_offset_key(key: &[u8]) -> bool {
        key.starts_with(&wire::OffsetCommitKey::API_KEY.to_be_bytes())
    }
}

fn offset_commit_version(value: &wire::OffsetCommitValue) -> i16 {
    if value.expire_timestamp == -1 {
        OFFSET_COMMIT_VERSION
    } else {
        OFFSET_COMMIT_WITH_EXPIRY_VERSION
    }
}

fn first<T>(_: &T) -> i16 {
    0
}

/// Kafka 0.8 wrote offsets with keys of type 0; they mean the same as today's.
fn legacy(key: &mut Reader<'_>, value: Option<&[u8]>) -> Result<Record, DecodeError> {
    let key: wire::LegacyOffsetCommitKey = read_key(key)?;
    let key =
        wire::OffsetCommitKey { group: key.group, topic: key.topic, partition: key.partition };
    Ok(Record::OffsetCommit(key, read_value(value)?))
}
