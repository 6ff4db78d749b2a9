//! Reads the messages that have a JSON form of their own.

use prost::encoding::WireType;

use super::{Encoder, Outcome};
use crate::document::{Json, Shape};
use crate::notation::read;
use crate::protobuf::message::Form;
use crate::protobuf::schema::{Field, Kind, Message};
use crate::protobuf::wire::FieldOccurrence;

impl<'a> Encoder<'a> {
    /// Whether `null` is a value of the field, and not its absence.
    pub(super) fn holds_null(&self, field: &Field) -> bool {
        let Kind::Message(id) = field.kind else { return false };
        !field.is_repeated && matches!(Form::of(&self.schema.messages[id]), Some(Form::Value))
    }

    /// Returns false if the message has no such form, or is given as an object of its fields.
    pub(super) fn well_known(
        &mut self,
        message: &'a Message,
        json: Json<'a>,
        bytes: &mut Vec<u8>,
    ) -> Outcome<'a, bool> {
        let Some(form) = Form::of(message) else { return Ok(false) };
        let field = |number| message.field(number).ok_or_else(|| json.expected(&message.full_name));
        match (form, json.shape()) {
            (Form::Wrapper, _) => self.field(field(1)?, json, bytes)?,
            (Form::Value, Shape::Null) => {
                FieldOccurrence { number: 1, ..FieldOccurrence::DEFAULT }.write(bytes)
            }
            (Form::Value, Shape::Number) => self.field(field(2)?, json, bytes)?,
            (Form::Value, Shape::String) => self.field(field(3)?, json, bytes)?,
            (Form::Value, Shape::Boolean) => self.field(field(4)?, json, bytes)?,
            (Form::Value, Shape::Object) => self.field(field(5)?, json, bytes)?,
            (Form::Value, Shape::Array) => self.field(field(6)?, json, bytes)?,
            (Form::Any, _) => return self.any(json, bytes),
            (Form::Timestamp, Shape::String) => {
                let wrong = json.expected("a time like \"2026-12-21T06:30:00.250Z\"");
                write_pair(1, read::timestamp(&json.text()).ok_or(wrong)?.into(), bytes);
            }
            (Form::Duration, Shape::String) => {
                let wrong = json.expected("a duration like \"1.5s\"");
                write_pair(1, read::duration(&json.text()).ok_or(wrong)?.into(), bytes);
            }
            (Form::Decimal, Shape::String | Shape::Number) => {
                let decimal =
                    read::decimal(&json.text(), None).ok_or_else(|| json.expected("a decimal"))?;
                write_sized(1, &decimal.unscaled, bytes);
                write_pair(2, [decimal.precision as i64, decimal.scale], bytes);
            }
            (Form::FieldMask, Shape::String) => {
                json.text().split(',').for_each(|path| write_sized(1, path.as_bytes(), bytes));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn any(&mut self, json: Json<'a>, bytes: &mut Vec<u8>) -> Outcome<'a, bool> {
        let Some(named) = json.get("@type") else { return Ok(false) };
        let url = named.text();
        let message = url.rsplit('/').next().and_then(|name| self.schema.message(name));
        let message =
            message.ok_or_else(|| named.expected("the URL of a message of the schema"))?;
        let mut contents = Vec::new();
        match json.get("value").filter(|_| Form::of(message).is_some()) {
            Some(value) => contents = self.message(message, value)?,
            None => self.members(message, json, Some("@type"), &mut contents)?,
        }
        write_sized(1, url.as_bytes(), bytes);
        write_sized(2, &contents, bytes);
        Ok(true)
    }
}

/// Writes the integer fields `first` and the one after it.
fn write_pair(first: u32, values: [i64; 2], bytes: &mut Vec<u8>) {
    for (number, value) in (first..).zip(values).filter(|(_, value)| *value != 0) {
        FieldOccurrence { number, bits: value.cast_unsigned(), ..FieldOccurrence::DEFAULT }
            .write(bytes);
    }
}

fn write_sized(number: u32, contents: &[u8], bytes: &mut Vec<u8>) {
    if !contents.is_empty() {
        FieldOccurrence { number, wire_type: WireType::LengthDelimited, bits: 0, bytes: contents }
            .write(bytes);
    }
}
