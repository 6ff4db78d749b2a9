//! Writes Protobuf's JSON mapping as a message. A field has the schema's name or its JSON name.
//!
//! Fields go by number, and proto3 leaves out defaults and packs numbers. So a key has the bytes,
//! and with them the partition, that Protobuf's libraries give it.

mod well_known;

use std::collections::{BTreeMap, BTreeSet};

use prost::encoding::WireType;

use super::message::{Form, is_null_value};
use super::schema::{Field, Kind, Message, Scalar, Schema, scalar_name};
use super::wire::FieldOccurrence;
use crate::document::{Json, Number, Shape, Wrong};
use crate::input::to_zigzag;
use crate::limits::MAX_DEPTH;
use crate::notation::read;
use crate::steps::Steps;

type Outcome<'a, T = ()> = Result<T, Wrong<'a>>;

/// The names that one step compares.
const NAMES_PER_STEP: usize = 16;

pub fn encode<'a>(
    schema: &'a Schema,
    message: &'a Message,
    json: Json<'a>,
) -> Outcome<'a, Vec<u8>> {
    Encoder { schema, steps: Steps::to_encode(json.raw().len()), depth: 0 }.message(message, json)
}

/// Like [`encode`], for JSON that names its message in `@type`.
pub fn encode_named<'a>(
    schema: &'a Schema,
    message: &'a Message,
    json: Json<'a>,
) -> Outcome<'a, Vec<u8>> {
    let mut encoder = Encoder { schema, steps: Steps::to_encode(json.raw().len()), depth: 0 };
    match json.get("value").filter(|_| Form::of(message).is_some()) {
        Some(value) => encoder.message(message, value),
        None => encoder.members_beside_type(message, json),
    }
}

struct Encoder<'a> {
    schema: &'a Schema,
    steps: Steps,
    depth: usize,
}

impl<'a> Encoder<'a> {
    fn message(&mut self, message: &'a Message, json: Json<'a>) -> Outcome<'a, Vec<u8>> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(Wrong::Final("values nest too deeply"));
        }
        let mut bytes = Vec::new();
        if !self.well_known(message, json, &mut bytes)? {
            self.members(message, json, None, &mut bytes)?;
        }
        self.depth -= 1;
        Ok(bytes)
    }

    fn members_beside_type(
        &mut self,
        message: &'a Message,
        json: Json<'a>,
    ) -> Outcome<'a, Vec<u8>> {
        let mut bytes = Vec::new();
        self.members(message, json, Some("@type"), &mut bytes)?;
        Ok(bytes)
    }

    fn members(
        &mut self,
        message: &'a Message,
        json: Json<'a>,
        skipped: Option<&str>,
        bytes: &mut Vec<u8>,
    ) -> Outcome<'a> {
        let mut given = BTreeMap::new();
        let mut oneofs = BTreeSet::new();
        for (name, value) in shaped(json, Shape::Object, &message.full_name)?.by_name() {
            self.steps.take(1 + message.fields.len() / NAMES_PER_STEP)?;
            let field =
                message.fields.iter().find(|field| field.name == name || field.json_name == name);
            match field {
                None if skipped == Some(&name) => {}
                None if name.parse::<u32>().is_ok() => {
                    let why = "{} has no field of this number, and an unknown field cannot be written from JSON";
                    return Err(Wrong::Value(value, why, &message.full_name));
                }
                None => {
                    return Err(Wrong::Value(value, "{} has no such field", &message.full_name));
                }
                Some(field) if value.is(Shape::Null) && !self.holds_null(field) => {}
                Some(field) if given.contains_key(&field.number) => {
                    return Err(Wrong::Value(value, "the field {} is given twice", &field.name));
                }
                Some(field) if field.oneof.is_some_and(|oneof| !oneofs.insert(oneof)) => {
                    return Err(Wrong::Value(value, "another field of its oneof is set", ""));
                }
                Some(field) => drop(given.insert(field.number, (field, value))),
            }
        }
        let mut required =
            message.fields.iter().filter(|field| field.is_required).take(message.required_fields);
        if let Some(field) = required.find(|field| !given.contains_key(&field.number)) {
            return Err(Wrong::Value(json, "the field {} is missing", &field.name));
        }
        given.into_values().try_for_each(|(field, value)| self.field(field, value, bytes))
    }

    fn field(&mut self, field: &Field, json: Json<'a>, bytes: &mut Vec<u8>) -> Outcome<'a> {
        let whole = FieldOccurrence {
            number: field.number,
            wire_type: WireType::LengthDelimited,
            ..FieldOccurrence::DEFAULT
        };
        match field.kind {
            _ if !field.is_repeated => {
                self.single(field, json, !field.is_implicit || field.oneof.is_some(), bytes)?
            }
            Kind::Message(id) if self.schema.messages[id].is_map_entry => {
                for (key, value) in shaped(json, Shape::Object, "an object")?.members() {
                    let mut entry = Vec::new();
                    for (field, json) in self.schema.messages[id].fields.iter().zip([key, value]) {
                        self.single(field, json, true, &mut entry)?;
                    }
                    FieldOccurrence { bytes: &entry, ..whole }.write(bytes);
                }
            }
            kind => {
                let wire_type = kind.wire_type();
                let mut packed = Vec::new();
                for element in shaped(json, Shape::Array, "an array")?.children() {
                    if field.is_packed && wire_type != WireType::LengthDelimited {
                        FieldOccurrence { wire_type, bits: self.bits(kind, element)?, ..whole }
                            .write_value(&mut packed);
                    } else {
                        self.single(field, element, true, bytes)?;
                    }
                }
                if !packed.is_empty() {
                    FieldOccurrence { bytes: &packed, ..whole }.write(bytes);
                }
            }
        }
        Ok(())
    }

    fn single(
        &mut self,
        field: &Field,
        json: Json<'a>,
        keeps_default: bool,
        bytes: &mut Vec<u8>,
    ) -> Outcome<'a> {
        let (bits, contents) = match field.kind {
            Kind::Message(id) => (1, self.message(&self.schema.messages[id], json)?),
            Kind::Scalar(Scalar::String) => {
                (0, shaped(json, Shape::String, "string")?.text().as_bytes().to_vec())
            }
            Kind::Scalar(Scalar::Bytes) => {
                let contents = json.string().and_then(|text| read::base64(&text));
                (0, contents.ok_or_else(|| json.expected("bytes in Base64"))?)
            }
            kind => (self.bits(kind, json)?, Vec::new()),
        };
        let wire_type = if field.is_group { WireType::StartGroup } else { field.kind.wire_type() };
        if keeps_default || bits != 0 || !contents.is_empty() {
            FieldOccurrence { number: field.number, wire_type, bits, bytes: &contents }
                .write(bytes);
        }
        Ok(())
    }

    fn bits(&mut self, kind: Kind, json: Json<'a>) -> Outcome<'a, u64> {
        match kind {
            Kind::Scalar(scalar) => {
                scalar_bits(scalar, json).ok_or_else(|| json.expected(scalar_name(scalar)))
            }
            Kind::Enum(_) if json.is(Shape::Null) && is_null_value(self.schema, kind) => Ok(0),
            Kind::Enum(id) => {
                let number = self.schema.enums[id].numbers.get(&*json.text()).copied();
                let number =
                    number.or_else(|| Number::parse(&json.text())?.integer()?.try_into().ok());
                Ok(number.ok_or_else(|| json.expected("one of the enum's names"))? as u64)
            }
            _ => Err(Wrong::Value(json, "no file of the schema defines this field's type", "")),
        }
    }
}

/// A number may stand in quotes, as the keys of maps and long integers do.
fn scalar_bits(scalar: Scalar, json: Json) -> Option<u64> {
    let text = json.text();
    let integer = || Number::parse(&text)?.integer();
    let float = if Number::parse(&text).is_some() { &text } else { json.raw() };
    Some(match scalar {
        Scalar::Bool => text.parse::<bool>().ok()?.into(),
        Scalar::Float => read::float::<f32>(float)?.to_bits().into(),
        Scalar::Double => read::float::<f64>(float)?.to_bits(),
        Scalar::Int32 | Scalar::Sfixed32 => i32::try_from(integer()?).ok()? as u64,
        Scalar::Int64 | Scalar::Sfixed64 => i64::try_from(integer()?).ok()?.cast_unsigned(),
        Scalar::Uint32 | Scalar::Fixed32 => u32::try_from(integer()?).ok()?.into(),
        Scalar::Sint32 => to_zigzag(i32::try_from(integer()?).ok()?.into()),
        Scalar::Sint64 => to_zigzag(integer()?.try_into().ok()?),
        _ => integer()?.try_into().ok()?,
    })
}

fn shaped<'a>(json: Json<'a>, shape: Shape, what: &'a str) -> Outcome<'a, Json<'a>> {
    if json.is(shape) { Ok(json) } else { Err(json.expected(what)) }
}
