//! Reads the messages that have a JSON form of their own.

use prost::encoding::WireType;

use super::{Encoder, Outcome};
use crate::document::{Json, Shape};
use crate::notation::read;
use crate::protobuf::message::{Form, is_null_value};
use crate::protobuf::schema::{Field, Kind, Message};
use crate::protobuf::wire::FieldOccurrence;

impl<'a> Encoder<'a> {
    /// Whether `null` is a value of the field, and not its absence.
    pub(super) fn holds_null(&self, field: &Field) -> bool {
        !field.is_repeated
            && match field.kind {
                Kind::Message(id) => {
                    matches!(Form::of(&self.schema.messages[id]), Some(Form::Value))
                }
                kind => is_null_value(self.schema, kind),
            }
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
            (Form::Decimal, Shape::String | Shape::Number) => write_decimal(json, None, bytes)?,
            (Form::Decimal, Shape::Object) => {
                let members = json.get("decimal").zip(json.get("precision"));
                let Some((decimal, precision)) = members.filter(|_| json.members().count() == 2)
                else {
                    return Ok(false);
                };
                write_decimal(decimal, Some(precision), bytes)?;
            }
            (Form::FieldMask, Shape::String) => {
                for path in json.text().split(',') {
                    write_sized(1, read::field_path(path).as_bytes(), bytes);
                }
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
        let contents = match json.get("value").filter(|_| Form::is_wrapped(message)) {
            Some(value) => self.message(message, value)?,
            None => self.members_beside_type(message, json)?,
        };
        write_sized(1, url.as_bytes(), bytes);
        write_sized(2, &contents, bytes);
        Ok(true)
    }
}

/// Without a `precision`, the decimal gets its count of digits, as in Java's `BigDecimal`.
fn write_decimal<'a>(
    json: Json<'a>,
    precision: Option<Json<'a>>,
    bytes: &mut Vec<u8>,
) -> Outcome<'a> {
    let decimal = read::decimal(&json.text(), None).ok_or_else(|| json.expected("a decimal"))?;
    let precision = match precision {
        Some(given) => given.integer::<u32>().ok_or_else(|| given.expected("uint32"))?.into(),
        None => decimal.precision.max(1) as i64,
    };
    write_sized(1, &decimal.unscaled, bytes);
    write_pair(2, [precision, decimal.scale], bytes);
    Ok(())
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
