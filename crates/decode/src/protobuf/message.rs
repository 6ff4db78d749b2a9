//! Writes the fields of a message. As in Protobuf's parsers, the last value of a field, oneof or map
//! key holds, and the occurrences of a message are merged.

mod round_trip;
mod well_known;

use std::collections::BTreeMap;
use std::slice;

use prost::encoding::WireType;

pub use self::round_trip::{named_message, to_json};
pub use self::well_known::{Form, is_null_value};
use super::schema::{Field, Kind, Message, Scalar, Schema};
use super::wire::{FieldOccurrence, Splitter};
use crate::error::{DecodeResult, Stop, deeper};
use crate::input::{Input, zigzag};
use crate::limits::MAX_EXAMINED_FIELDS;
use crate::output::Output;
use crate::plain::is_text;
use crate::source::{JsonStyle, Notation};
use crate::steps::Steps;

/// Whether to try bytes of an unknown type as a message. Much text is a valid message by chance,
/// but a newline at its start is more likely the tag of field 1.
pub fn may_be_message(bytes: &[u8]) -> bool {
    bytes.starts_with(b"\n") || !is_text(bytes)
}

/// Decodes one record.
pub struct Decoder<'a> {
    schema: &'a Schema,
    splitter: Splitter,
    style: JsonStyle,
    /// Limits the search for fields whose default value is printed.
    steps: Steps,
    pub output: Output,
}

impl<'a> Decoder<'a> {
    pub fn new(schema: &'a Schema, max_bytes: usize) -> Decoder<'a> {
        Decoder {
            schema,
            splitter: Splitter::default(),
            style: Notation::Plain.into(),
            steps: Steps(MAX_EXAMINED_FIELDS),
            output: Output::new(max_bytes),
        }
    }

    pub fn whole(&mut self, message: &Message, bytes: &[u8]) -> DecodeResult {
        self.message(message, &[FieldOccurrence { bytes, ..FieldOccurrence::DEFAULT }], 0)
    }

    fn message(
        &mut self,
        message: &Message,
        parts: &[FieldOccurrence],
        depth: usize,
    ) -> DecodeResult {
        let items = self.splitter.split(parts)?;
        let depth = deeper(depth)?;
        self.well_known(message, &items, depth)
            .unwrap_or_else(|| self.object(message, items, depth))
    }

    fn object(
        &mut self,
        message: &Message,
        items: Vec<FieldOccurrence>,
        depth: usize,
    ) -> DecodeResult {
        self.output.push("{")?;
        self.members(message, items, depth)?;
        self.output.push("}")
    }

    fn members(
        &mut self,
        message: &Message,
        mut items: Vec<FieldOccurrence>,
        depth: usize,
    ) -> DecodeResult {
        drop_replaced(message, &mut items);
        let member = |item: &FieldOccurrence| (item.number, field_of(message, item).is_some());
        items.sort_by_key(member);
        let prints_defaults =
            self.style.has_json_names && self.style.notation == Notation::Standard;
        let declared = if prints_defaults { &message.fields[..] } else { &[] };
        self.steps.take(declared.len())?;
        let mut defaults = declared.iter().filter(|field| has_implicit_default(field)).peekable();
        for items in items.chunk_by(|one, other| member(one) == member(other)) {
            if let Some(field) = field_of(message, &items[0]) {
                while let Some(lacking) = defaults.next_if(|next| next.number < field.number) {
                    self.member(lacking, &[], depth)?;
                }
                defaults.next_if(|next| next.number == field.number);
                self.member(field, items, depth)?;
            } else if !prints_defaults {
                self.output.key(items[0].number.to_string().as_bytes())?;
                self.field(Kind::Undefined, items.len() > 1, items, depth)?;
            }
        }
        defaults.try_for_each(|lacking| self.member(lacking, &[], depth))
    }

    fn member(&mut self, field: &Field, items: &[FieldOccurrence], depth: usize) -> DecodeResult {
        let name = if self.style.has_json_names { &field.json_name } else { &field.name };
        self.output.key(name.as_bytes())?;
        self.field(field.kind, field.is_repeated, items, depth)
    }

    /// Writes the value of the field with this number, or its default.
    fn field_alone(
        &mut self,
        message: &Message,
        number: u32,
        items: &[FieldOccurrence],
        depth: usize,
    ) -> DecodeResult {
        let field = message.field(number).ok_or(Stop::Invalid("the schema lacks a field"))?;
        let is_meant =
            |item: &FieldOccurrence| item.number == number && field.accepts(item.wire_type);
        let items = Vec::from_iter(items.iter().copied().filter(is_meant));
        self.field(field.kind, field.is_repeated, &items, depth)
    }

    fn field(
        &mut self,
        kind: Kind,
        is_repeated: bool,
        items: &[FieldOccurrence],
        depth: usize,
    ) -> DecodeResult {
        let messages = &self.schema.messages;
        match kind {
            _ if !is_repeated => self.value(kind, items, depth),
            Kind::Message(id) if messages[id].is_map_entry => self.map(&messages[id], items, depth),
            _ => self.list(kind, items, depth),
        }
    }

    fn list(&mut self, kind: Kind, items: &[FieldOccurrence], depth: usize) -> DecodeResult {
        self.output.push("[")?;
        let mut element =
            |item| self.output.element().and_then(|()| self.value(kind, &[item], depth));
        for item in items {
            if item.wire_type == WireType::LengthDelimited && item.wire_type != kind.wire_type() {
                let mut packed = Input(item.bytes);
                while !packed.0.is_empty() {
                    element(FieldOccurrence::read(item.number, kind.wire_type(), &mut packed)?)?;
                }
            } else {
                element(*item)?;
            }
        }
        self.output.push("]")
    }

    fn map(&mut self, entry: &Message, items: &[FieldOccurrence], depth: usize) -> DecodeResult {
        let Some(Kind::Scalar(key_type)) = entry.field(1).map(|key| key.kind) else {
            return Err(Stop::Invalid("the schema has a map without a valid key"));
        };
        let mut entries = BTreeMap::new();
        for item in items {
            let fields = self.splitter.split(slice::from_ref(item))?;
            let key = FieldOccurrence::last(&fields, 1);
            entries.insert((key.bits, key.bytes), fields.into_boxed_slice());
        }
        self.output.push("{")?;
        for ((bits, bytes), fields) in entries {
            match key_type {
                Scalar::String => self.output.key(bytes)?,
                _ => self.output.key(integer(key_type, bits).as_bytes())?,
            }
            self.field_alone(entry, 2, &fields, deeper(depth)?)?;
        }
        self.output.push("}")
    }

    fn value(&mut self, kind: Kind, items: &[FieldOccurrence], depth: usize) -> DecodeResult {
        let last = items.last().copied().unwrap_or(FieldOccurrence::DEFAULT);
        match kind {
            Kind::Message(id) => self.message(&self.schema.messages[id], items, depth),
            Kind::Scalar(scalar) => write_scalar(&mut self.output, scalar, last),
            Kind::Enum(_) if last.bits == 0 && is_null_value(self.schema, kind) => {
                self.output.push("null")
            }
            Kind::Enum(id) => match self.schema.enums[id].names.get(&(last.bits as i32)) {
                Some(name) => self.output.string(name.as_bytes()),
                None => write_scalar(&mut self.output, Scalar::Int32, last),
            },
            Kind::Undefined => self.undefined(last, depth),
        }
    }

    /// Fixed numbers are shown in hexadecimal, because they may be integers or floats.
    fn undefined(&mut self, item: FieldOccurrence, depth: usize) -> DecodeResult {
        let FieldOccurrence { wire_type, bits, bytes, .. } = item;
        let is_nested = match wire_type {
            WireType::Varint => return self.output.display(&bits.cast_signed()),
            WireType::ThirtyTwoBit => return self.output.quoted(&format_args!("{bits:#010x}")),
            WireType::SixtyFourBit => return self.output.quoted(&format_args!("{bits:#018x}")),
            WireType::LengthDelimited => may_be_message(bytes),
            WireType::StartGroup | WireType::EndGroup => true,
        };
        if is_nested
            && let Ok(depth) = deeper(depth)
            && let Ok(items) = self.splitter.split(&[item])
        {
            return self.object(&Message::default(), items, depth);
        }
        if is_text(bytes) { self.output.string(bytes) } else { self.output.base64(bytes) }
    }
}

/// A field with an unexpected encoding counts as unknown.
fn field_of<'a>(message: &'a Message, item: &FieldOccurrence) -> Option<&'a Field> {
    message.field(item.number).filter(|field| field.accepts(item.wire_type))
}

/// Whether a record that lacks the field means its default value. A message, a member of a oneof
/// and a field of proto2 are unset instead.
fn has_implicit_default(field: &Field) -> bool {
    let is_plain = field.is_implicit
        && field.oneof.is_none()
        && matches!(field.kind, Kind::Scalar(_) | Kind::Enum(_));
    let is_extension = field.name.starts_with('[');
    (field.is_repeated || is_plain) && !is_extension
}

/// Removes the items that another field of the same oneof follows.
fn drop_replaced(message: &Message, items: &mut Vec<FieldOccurrence>) {
    let mut last_fields = BTreeMap::new();
    items.reverse();
    items.retain(|item| {
        let Some(oneof) = field_of(message, item).and_then(|field| field.oneof) else {
            return true;
        };
        let last = last_fields.entry(oneof).or_insert(Some(item.number));
        last.take_if(|number| *number != item.number);
        last.is_some()
    });
    items.reverse();
}

fn write_scalar(
    output: &mut Output,
    scalar: Scalar,
    FieldOccurrence { bits, bytes, .. }: FieldOccurrence,
) -> DecodeResult {
    match scalar {
        Scalar::String => output.string(bytes),
        Scalar::Bytes => output.base64(bytes),
        Scalar::Double => output.float(f64::from_bits(bits)),
        Scalar::Float => output.float(f32::from_bits(bits as u32)),
        Scalar::Int64 | Scalar::Uint64 | Scalar::Sint64 | Scalar::Fixed64 | Scalar::Sfixed64 => {
            output.quoted(&integer(scalar, bits))
        }
        _ => output.push(&integer(scalar, bits)),
    }
}

fn integer(scalar: Scalar, bits: u64) -> String {
    let low = bits as u32;
    match scalar {
        Scalar::Bool => (bits != 0).to_string(),
        Scalar::Int32 | Scalar::Sfixed32 => low.cast_signed().to_string(),
        Scalar::Uint32 | Scalar::Fixed32 => low.to_string(),
        Scalar::Sint32 => zigzag(low.into()).to_string(),
        Scalar::Sint64 => zigzag(bits).to_string(),
        Scalar::Int64 | Scalar::Sfixed64 => bits.cast_signed().to_string(),
        _ => bits.to_string(),
    }
}
