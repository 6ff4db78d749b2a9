//! Splits a Protobuf message into its fields. This needs no schema.

use prost::encoding::{WireType, decode_key, encode_key, encode_varint};

use crate::error::{DecodeResult, Stop, deeper};
use crate::input::Input;
use crate::limits::MAX_FIELDS;

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub struct FieldOccurrence<'a> {
    pub number: u32,
    pub wire_type: WireType,
    /// The value if it is a number, else 0.
    pub bits: u64,
    /// The value if it has a length or is a group, else empty.
    pub bytes: &'a [u8],
}

impl<'a> FieldOccurrence<'a> {
    /// An item with the default value of any type.
    pub const DEFAULT: FieldOccurrence<'static> =
        FieldOccurrence { number: 0, wire_type: WireType::Varint, bits: 0, bytes: &[] };

    /// Reads a value. The marks of a group have none.
    pub fn read(
        number: u32,
        wire_type: WireType,
        input: &mut Input<'a>,
    ) -> DecodeResult<FieldOccurrence<'a>> {
        let mut item = FieldOccurrence { number, wire_type, ..FieldOccurrence::DEFAULT };
        match wire_type {
            WireType::Varint => item.bits = input.varint()?,
            WireType::SixtyFourBit => item.bits = u64::from_le_bytes(input.array()?),
            WireType::ThirtyTwoBit => item.bits = u32::from_le_bytes(input.array()?).into(),
            WireType::LengthDelimited => item.bytes = input.varint().and_then(|n| input.take(n))?,
            WireType::StartGroup | WireType::EndGroup => {}
        }
        Ok(item)
    }

    /// Appends the tag and the value.
    pub fn write(self, bytes: &mut Vec<u8>) {
        encode_key(self.number, self.wire_type, bytes);
        self.write_value(bytes);
    }

    pub fn write_value(self, bytes: &mut Vec<u8>) {
        match self.wire_type {
            WireType::Varint => encode_varint(self.bits, bytes),
            WireType::SixtyFourBit => bytes.extend(self.bits.to_le_bytes()),
            WireType::ThirtyTwoBit => bytes.extend((self.bits as u32).to_le_bytes()),
            WireType::LengthDelimited => {
                encode_varint(self.bytes.len() as u64, bytes);
                bytes.extend(self.bytes);
            }
            WireType::StartGroup | WireType::EndGroup => {
                bytes.extend(self.bytes);
                encode_key(self.number, WireType::EndGroup, bytes);
            }
        }
    }

    /// The occurrence that holds for a field that is not repeated.
    pub fn last(items: &[FieldOccurrence<'a>], number: u32) -> FieldOccurrence<'a> {
        items
            .iter()
            .rfind(|item| item.number == number)
            .copied()
            .unwrap_or(FieldOccurrence::DEFAULT)
    }
}

/// Counts the fields that are read for one record.
#[derive(Default)]
pub struct Splitter {
    fields_read: usize,
}

impl Splitter {
    /// The fields of a message, in their order. A message that occurs several times has the fields
    /// of all `parts`.
    pub fn split<'a>(
        &mut self,
        parts: &[FieldOccurrence<'a>],
    ) -> DecodeResult<Vec<FieldOccurrence<'a>>> {
        let mut items = Vec::new();
        for part in parts {
            let mut input = Input(part.bytes);
            while !input.0.is_empty() {
                items.push(self.next(&mut input, None, 0)?);
            }
        }
        Ok(items)
    }

    /// Reads a field, or the end of the open `group`.
    fn next<'a>(
        &mut self,
        input: &mut Input<'a>,
        group: Option<u32>,
        depth: usize,
    ) -> DecodeResult<FieldOccurrence<'a>> {
        self.fields_read += 1;
        if self.fields_read > MAX_FIELDS {
            return Err(Stop::Invalid("they have too many fields"));
        }
        let key = decode_key(&mut input.0).ok();
        let key =
            key.filter(|(number, kind)| *kind != WireType::EndGroup || group == Some(*number));
        let (number, wire_type) = key.ok_or(Stop::Invalid("the tag of a field is invalid"))?;
        let mut item = FieldOccurrence::read(number, wire_type, input)?;
        if wire_type == WireType::StartGroup {
            let start = input.0;
            while self.next(input, Some(number), deeper(depth)?)?.wire_type != WireType::EndGroup {
                item.bytes = &start[..start.len() - input.0.len()];
            }
        }
        Ok(item)
    }
}
