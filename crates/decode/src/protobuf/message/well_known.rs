//! The messages that have a JSON form of their own.

use super::{Decoder, field_of};
use crate::error::DecodeResult;
use crate::notation;
use crate::protobuf::schema::{Kind, Message};
use crate::protobuf::wire::FieldOccurrence;

pub enum Form {
    Any,
    Timestamp,
    Duration,
    Decimal,
    FieldMask,
    /// The one field that is set; the first means null.
    Value,
    /// The value of the first field.
    Wrapper,
}

impl Form {
    pub fn of(message: &Message) -> Option<Form> {
        Some(match message.full_name.rsplit_once('.')? {
            ("confluent.type", "Decimal") => Form::Decimal,
            ("google.protobuf", name) => match name {
                "Any" => Form::Any,
                "Timestamp" => Form::Timestamp,
                "Duration" => Form::Duration,
                "FieldMask" => Form::FieldMask,
                "Value" => Form::Value,
                "Struct" | "ListValue" | "DoubleValue" | "FloatValue" | "Int64Value"
                | "UInt64Value" | "Int32Value" | "UInt32Value" | "BoolValue" | "StringValue"
                | "BytesValue" => Form::Wrapper,
                _ => return None,
            },
            _ => return None,
        })
    }
}

impl Decoder<'_> {
    /// Writes nothing and returns `None` if the message has no such form, or its value does not fit it.
    pub(super) fn well_known(
        &mut self,
        message: &Message,
        items: &[FieldOccurrence],
        depth: usize,
    ) -> Option<DecodeResult> {
        let form = Form::of(message)?;
        if items.iter().any(|item| field_of(message, item).is_none()) {
            return None;
        }
        let integer = |number| FieldOccurrence::last(items, number).bits.cast_signed();
        let text = match form {
            Form::Timestamp => notation::date_time(integer(1), integer(2))? + "Z",
            Form::Duration => notation::duration(integer(1), integer(2))?,
            Form::Decimal => notation::decimal(FieldOccurrence::last(items, 1).bytes, integer(3))?,
            Form::FieldMask => {
                let paths = Vec::from_iter(items.iter().map(|path| path.bytes)).join(&b',');
                return Some(self.output.string(&paths));
            }
            Form::Wrapper => return Some(self.field_alone(message, 1, items, depth)),
            Form::Value => {
                return Some(match items.last().map(|item| item.number) {
                    None | Some(1) => self.output.push("null"),
                    Some(number) => self.field_alone(message, number, items, depth),
                });
            }
            Form::Any => return (!items.is_empty()).then(|| self.any(items, depth)),
        };
        Some(self.output.quoted(&text))
    }

    fn any(&mut self, items: &[FieldOccurrence], depth: usize) -> DecodeResult {
        let url = FieldOccurrence::last(items, 1).bytes;
        let value = FieldOccurrence::last(items, 2);
        let name = str::from_utf8(url).ok().and_then(|url| url.rsplit('/').next());
        let message = match name.and_then(|name| self.schema.names.get(name)) {
            Some(Kind::Message(id)) => &self.schema.messages[*id],
            _ => &Message::default(),
        };
        self.output.push("{\"@type\":")?;
        self.output.string(url)?;
        if Form::of(message).is_some() {
            self.output.key(b"value")?;
            self.message(message, &[value], depth)?;
        } else {
            let items = self.splitter.split(&[value])?;
            self.members(message, items, depth)?;
        }
        self.output.push("}")
    }
}
