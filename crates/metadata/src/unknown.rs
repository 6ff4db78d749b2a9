//! Fields that a newer release wrote: kept as bytes, and written again.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::DecodeError;
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// Encoded fields that this build does not know, in the order of their tags; mostly none.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnknownFields(Option<Arc<Vec<u8>>>);

impl UnknownFields {
    /// The encoded fields.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Collects the fields of `payload` with a tag above `known_up_to`.
    pub(crate) fn beyond(known_up_to: u32, payload: &[u8]) -> Result<UnknownFields, DecodeError> {
        fields_by_tag(payload, known_up_to).map(UnknownFields::from_fields)
    }

    /// The fields of both. If both hold a tag, `newer` wins.
    #[must_use]
    pub(crate) fn merged_with(&self, newer: &UnknownFields) -> UnknownFields {
        if newer.0.is_none() {
            return self.clone();
        }
        let parse = |bytes| fields_by_tag(bytes, 0).expect("the fields were parsed when read");
        let mut fields = parse(self.as_bytes());
        fields.extend(parse(newer.as_bytes()));
        UnknownFields::from_fields(fields)
    }

    fn from_fields(fields: BTreeMap<u32, Vec<u8>>) -> UnknownFields {
        UnknownFields(
            (!fields.is_empty()).then(|| Arc::new(fields.into_values().flatten().collect())),
        )
    }
}

fn fields_by_tag(mut rest: &[u8], known_up_to: u32) -> Result<BTreeMap<u32, Vec<u8>>, DecodeError> {
    let mut fields: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
    while !rest.is_empty() {
        let start = rest;
        let (tag, wire_type) = decode_key(&mut rest)?;
        skip_field(wire_type, tag, &mut rest, DecodeContext::default())?;
        if tag > known_up_to {
            fields.entry(tag).or_default().extend(&start[..start.len() - rest.len()]);
        }
    }
    Ok(fields)
}
