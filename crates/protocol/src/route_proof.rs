//! The tagged field in which an MQTT gateway proves that a route grants its device the use of a topic (MQTT-12).

use crate::TaggedFields;

/// It is far above the tags of Kafka, and differs from those of `report`.
const TAG: u32 = 10_090;

/// Adds a proof to the tagged fields of an ApiVersions or DescribeErasures request.
pub fn add(fields: &mut TaggedFields, proof: &[u8]) {
    fields.push(TAG, proof);
}

/// The proof in the tagged fields of a request, if there is one.
pub fn find(fields: &TaggedFields) -> Option<&[u8]> {
    fields.iter().find(|(tag, _)| *tag == TAG).map(|(_, proof)| proof)
}
