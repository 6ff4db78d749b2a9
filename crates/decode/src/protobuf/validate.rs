//! Whether bytes are a message of a Protobuf schema. Each byte is read once.
//!
//! A field that the schema lacks passes, because Protobuf's libraries hand such fields on.

use std::collections::BTreeSet;

use prost::encoding::{WireType, decode_key};

use super::schema::{Field, Kind, Message, Scalar, Schema};
use super::wire::FieldOccurrence;
use crate::error::{DecodeResult, Misfit, Stop, deeper};
use crate::input::{Input, require, utf8};

pub fn validate(schema: &Schema, message: &Message, body: &[u8]) -> Result<(), Misfit> {
    let mut walk = Walk { schema, unknown: &Message::default(), path: Vec::new() };
    walk.message(message, &mut Input(body), None, 0)
        .map_err(|stop| Misfit::of_bytes(&walk.path, stop))
}

struct Walk<'a> {
    schema: &'a Schema,
    unknown: &'a Message,
    /// Filled while a failure returns.
    path: Vec<&'a str>,
}

impl<'a> Walk<'a> {
    /// Reads up to the end of `group`, or else of the input.
    fn message(
        &mut self,
        message: &'a Message,
        input: &mut Input,
        group: Option<u32>,
        depth: usize,
    ) -> DecodeResult {
        let depth = deeper(depth)?;
        let mut required = BTreeSet::new();
        while group.is_some() || !input.0.is_empty() {
            let (number, wire_type) = decode_key(&mut input.0)
                .map_err(|_| Stop::Invalid("the tag of a field is invalid"))?;
            match (wire_type, message.field(number)) {
                (WireType::EndGroup, _) => {
                    require(group == Some(number), "a group ends that has not begun")?;
                    break;
                }
                (_, Some(field)) => {
                    required.extend(field.is_required.then_some(number));
                    self.field(field, wire_type, input, depth)
                        .inspect_err(|_| self.path.push(&field.name))?;
                }
                (WireType::StartGroup, None) => {
                    self.message(self.unknown, input, Some(number), depth)?
                }
                (_, None) => drop(FieldOccurrence::read(number, wire_type, input)?),
            }
        }
        if required.len() < message.required_fields {
            let is_missing =
                |field: &&Field| field.is_required && !required.contains(&field.number);
            self.path.extend(message.fields.iter().find(is_missing).map(|field| &*field.name));
            return Err(Stop::Invalid("a required field is missing"));
        }
        Ok(())
    }

    fn field(
        &mut self,
        field: &Field,
        wire_type: WireType,
        input: &mut Input,
        depth: usize,
    ) -> DecodeResult {
        let fits =
            field.accepts(wire_type) && field.is_group == (wire_type == WireType::StartGroup);
        require(fits, "the field is encoded as another type")?;
        let mut inner = Input(FieldOccurrence::read(field.number, wire_type, input)?.bytes);
        match field.kind {
            Kind::Message(id) if field.is_group => {
                self.message(&self.schema.messages[id], input, Some(field.number), depth)
            }
            Kind::Message(id) => self.message(&self.schema.messages[id], &mut inner, None, depth),
            Kind::Scalar(Scalar::String) if field.checks_utf8 => utf8(inner.0),
            Kind::Scalar(Scalar::String | Scalar::Bytes) => Ok(()),
            Kind::Undefined => Err(Stop::Invalid("no file of the schema defines the field's type")),
            packed => {
                while !inner.0.is_empty() {
                    FieldOccurrence::read(field.number, packed.wire_type(), &mut inner)?;
                }
                Ok(())
            }
        }
    }
}
