//! The messages that have a JSON form of their own.

use super::{Decoder, field_of};
use crate::error::{DecodeResult, Stop};
use crate::notation::{self, read};
use crate::protobuf::schema::{Kind, Message, Schema};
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

    /// Whether an `Any` has the message in its member `value`, and not as further members.
    pub fn is_wrapped(message: &Message) -> bool {
        Form::of(message).is_some_and(|form| !matches!(form, Form::Decimal))
    }
}

/// Whether the type is the enum whose only value is written as `null`.
pub fn is_null_value(schema: &Schema, kind: Kind) -> bool {
    let Kind::Enum(id) = kind else { return false };
    matches!(schema.names.get("google.protobuf.NullValue"), Some(Kind::Enum(known)) if *known == id)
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
            // As an object of its fields, a `Struct` or `Value` would be read as other contents.
            let takes_any_object =
                matches!(form, Form::Value) || message.full_name == "google.protobuf.Struct";
            let why = Stop::Invalid("a google.protobuf.Struct or Value has an unknown field");
            return (takes_any_object && self.output.is_exact).then_some(Err(why));
        }
        let integer = |number| FieldOccurrence::last(items, number).bits.cast_signed();
        let text = match form {
            Form::Timestamp => notation::date_time(integer(1), integer(2))? + "Z",
            Form::Duration => notation::duration(integer(1), integer(2))?,
            Form::Decimal => return self.decimal(items),
            Form::FieldMask => {
                let paths =
                    items.iter().map(|path| notation::field_path(str::from_utf8(path.bytes).ok()?));
                paths.collect::<Option<Vec<String>>>()?.join(",")
            }
            Form::Wrapper => return Some(self.field_alone(message, 1, items, depth)),
            Form::Value => {
                return Some(match items.last().map(|item| item.number) {
                    None | Some(1) => self.output.push("null"),
                    Some(2)
                        if self.output.is_exact
                            && !f64::from_bits(integer(2).cast_unsigned()).is_finite() =>
                    {
                        Err(Stop::Invalid(
                            "a google.protobuf.Value is NaN or infinite, and would become a string",
                        ))
                    }
                    Some(number) => self.field_alone(message, number, items, depth),
                });
            }
            Form::Any if items.is_empty() => return Some(self.output.push("{}")),
            Form::Any => return Some(self.any(items, depth)),
        };
        Some(self.output.quoted(&text))
    }

    /// The text `"12.50"` implies the precision 4. An exact text states any other precision.
    fn decimal(&mut self, items: &[FieldOccurrence]) -> Option<DecodeResult> {
        let [value, precision, scale] =
            [1, 2, 3].map(|number| FieldOccurrence::last(items, number));
        let text = notation::decimal(value.bytes, scale.bits.cast_signed())
            .filter(|_| !self.style.has_json_names)?;
        if !self.output.is_exact {
            return Some(self.output.quoted(&text));
        }
        let implied =
            read::decimal(&text, None).filter(|implied| implied.unscaled == value.bytes)?;
        Some(if precision.bits == implied.precision.max(1) as u64 {
            self.output.quoted(&text)
        } else {
            self.output
                .display(&format_args!(r#"{{"decimal":"{text}","precision":{}}}"#, precision.bits))
        })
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
        if Form::is_wrapped(message) {
            self.output.key(b"value")?;
            self.message(message, &[value], depth)?;
        } else {
            let items = self.splitter.split(&[value])?;
            self.members(message, items, depth)?;
        }
        self.output.push("}")
    }
}
