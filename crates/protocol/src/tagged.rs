//! Tagged fields the schema does not know (KIP-482), kept so that they survive.

use crate::writer::varint_bytes;
use crate::{DecodeError, Reader, Writer};

/// Unknown tagged fields of one struct, in the order in which they were read.
///
/// Held as the bytes they came in, so that many tiny ones cost no more memory than on the wire.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TaggedFields(Option<Box<Kept>>);

#[derive(Clone, Default, PartialEq, Eq)]
struct Kept {
    count: u32,
    /// Tag, size and value of each field, as on the wire.
    wire: Vec<u8>,
}

impl TaggedFields {
    /// How many fields there are.
    pub fn len(&self) -> u32 {
        self.0.as_ref().map_or(0, |kept| kept.count)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Adds a field. Tags must rise, and must lie above those the schema knows: Kafka writes them
    /// behind those, in this order.
    pub fn push(&mut self, tag: u32, value: &[u8]) {
        let kept = self.0.get_or_insert_default();
        kept.count += 1;
        for number in [tag, u32::try_from(value.len()).expect("a frame is below 4 GiB")] {
            let (bytes, length) = varint_bytes(number.into());
            kept.wire.extend_from_slice(&bytes[..length]);
        }
        kept.wire.extend_from_slice(value);
    }

    /// Each tag with its value.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut reader = Reader::new(self.0.as_ref().map_or(&[], |kept| &kept.wire));
        let fields = std::iter::from_fn(move || reader.tagged_field().ok());
        fields.map(|(tag, mut field)| (tag, field.rest()))
    }

    /// Reads a whole section whose struct knows no tags.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<TaggedFields, DecodeError> {
        let mut fields = TaggedFields::default();
        for _ in 0..reader.tagged_count()? {
            let (tag, mut field) = reader.tagged_field()?;
            fields.push(tag, field.rest());
        }
        Ok(fields)
    }

    /// Writes a whole section whose struct knows no tags.
    pub(crate) fn write(&self, writer: &mut Writer) {
        self.write_count(writer, 0);
        self.write_fields(writer);
    }

    /// Writes how many fields the section has, `known` ones included.
    pub(crate) fn write_count(&self, writer: &mut Writer, known: u32) {
        writer.unsigned_varint(self.len() + known);
    }

    /// Writes the fields themselves.
    pub(crate) fn write_fields(&self, writer: &mut Writer) {
        if let Some(kept) = &self.0 {
            writer.put(&kept.wire);
        }
    }
}

impl std::fmt::Debug for TaggedFields {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
