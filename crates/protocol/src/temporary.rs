//! The tagged field by which our commands say that a change is only temporary.
//!
//! A restore creates topics without retention, and a repair removes a replica to copy it again. Topic policies allow
//! both, if the request has this field and its sender has Alter on the cluster.

use crate::TaggedFields;

/// It is far above the tags of Kafka, and differs from those of `report`.
const TAG: u32 = 10_080;

/// The tagged fields of a CreateTopics or AlterPartitionReassignments request whose change is temporary.
pub fn mark() -> TaggedFields {
    let mut fields = TaggedFields::default();
    fields.push(TAG, &[]);
    fields
}

/// Whether a request with these tagged fields makes a temporary change.
pub fn is_marked(fields: &TaggedFields) -> bool {
    fields.iter().any(|(tag, _)| tag == TAG)
}
