//! Stored records as named values, for commands that print them. A [`Value`] is displayed as the
//! JSON of Kafka's generated `JsonConverter` classes: fields in the order of the schema, and tagged
//! fields only if they are set.

use std::fmt::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_model::Uuid;

pub use self::generated::RECORD_TYPES;
use crate::{Decode, DecodeError, Reader};

/// A record, or one of its fields.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// No value.
    Null,
    /// A flag.
    Bool(bool),
    /// An integer of any width.
    Integer(i64),
    /// Displayed as by Java's `Double.toString`.
    Float(f64),
    /// A text or an id.
    Text(String),
    /// Displayed in base64.
    Bytes(Bytes),
    /// An array.
    List(Vec<Value>),
    /// A struct's fields, in order.
    Object(Vec<(&'static str, Value)>),
}

/// A schema that is neither a request, a response nor a header.
pub struct RecordType {
    /// For instance `OffsetCommitKey`.
    pub name: &'static str,
    /// The number that stands for the type in its log; -1 if there is none.
    pub number: i16,
    /// Reads a record of this version.
    pub decode: fn(i16, &mut Reader<'_>) -> Result<Value, DecodeError>,
}

/// Reads a record of the schema `name`.
///
/// # Errors
/// If there is no such schema or version, or the bytes are no such record.
pub fn decode(name: &str, version: i16, input: &mut Reader<'_>) -> Result<Value, DecodeError> {
    let found = RECORD_TYPES.iter().find(|record| record.name == name);
    let unknown = DecodeError::UnsupportedVersion { message: "an unknown record", version };
    (found.ok_or(unknown)?.decode)(version, input)
}

impl Value {
    /// A field of an object; null if there is none.
    pub fn get(&self, name: &str) -> &Value {
        let Value::Object(fields) = self else { return &Value::Null };
        fields.iter().find(|field| field.0 == name).map_or(&Value::Null, |field| &field.1)
    }

    /// A field of an object, to be changed; `None` if there is none.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        let Value::Object(fields) = self else { return None };
        fields.iter_mut().find(|field| field.0 == name).map(|field| &mut field.1)
    }

    /// The elements of a list; none for any other value.
    pub fn items(&self) -> &[Value] {
        if let Value::List(items) = self { items } else { &[] }
    }

    /// The number, if this is an integer that fits `T`.
    pub fn integer<T: TryFrom<i64>>(&self) -> Option<T> {
        if let Value::Integer(number) = self { T::try_from(*number).ok() } else { None }
    }

    /// A text without quotes, and any other value as JSON.
    pub fn unquoted(&self) -> String {
        if let Value::Text(text) = self { text.clone() } else { self.to_string() }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |place| if place == 0 { "" } else { "," };
        match self {
            Value::Null => f.write_str("null"),
            Value::Bool(flag) => flag.fmt(f),
            Value::Integer(number) => number.fmt(f),
            Value::Float(number) => write_float(*number, f),
            Value::Text(text) => write_text(text, f),
            Value::Bytes(bytes) => write!(f, "\"{}\"", BASE64_STANDARD.encode(bytes)),
            Value::List(items) => {
                f.write_char('[')?;
                for (place, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(place))?;
                }
                f.write_char(']')
            }
            Value::Object(fields) => {
                f.write_char('{')?;
                for (place, (name, value)) in fields.iter().enumerate() {
                    write!(f, "{}\"{name}\":{value}", comma(place))?;
                }
                f.write_char('}')
            }
        }
    }
}

fn write_float(number: f64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let scientific = format!("{number:E}");
    if !number.is_finite() {
        write_text(&scientific.replace("inf", "Infinity"), f)
    } else if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        write!(f, "{number:?}")
    } else if scientific.contains('.') {
        f.write_str(&scientific)
    } else {
        f.write_str(&scientific.replace('E', ".0E"))
    }
}

fn write_text(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => write!(f, "{}", character.escape_default()),
            '\x08' => f.write_str("\\b"),
            '\x0c' => f.write_str("\\f"),
            ..' ' => write!(f, "\\u{:04X}", u32::from(character)),
            _ => f.write_char(character),
        }?;
    }
    f.write_char('"')
}

/// A type that fields of records have.
trait Field {
    fn value(&self, version: i16) -> Value;
}

macro_rules! scalars {
    ($($($type:ty)* => $convert:expr;)*) => {$($(
        impl From<$type> for Value {
            fn from(value: $type) -> Value {
                $convert(value.into())
            }
        }

        impl Field for $type {
            fn value(&self, _: i16) -> Value {
                Value::from(Clone::clone(self))
            }
        }
    )*)*};
}

scalars! {
    bool => Value::Bool;
    i8 i16 u16 i32 u32 i64 => Value::Integer;
    f64 => Value::Float;
    String => Value::Text;
    &str => Value::Text;
    Bytes => Value::Bytes;
    Uuid => |id: Uuid| Value::Text(id.to_string());
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::Null, Into::into)
    }
}

impl<T: Into<Value>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Value {
        Value::List(items.into_iter().map(Into::into).collect())
    }
}

impl<T: Field> Field for Vec<T> {
    fn value(&self, version: i16) -> Value {
        self.iter().map(|item| item.value(version)).collect()
    }
}

impl<T: Field> Field for Option<T> {
    fn value(&self, version: i16) -> Value {
        self.as_ref().map(|value| value.value(version)).into()
    }
}

fn read<T: Field + for<'a> Decode<'a>>(
    version: i16,
    input: &mut Reader<'_>,
) -> Result<Value, DecodeError> {
    Ok(T::decode(input, version)?.value(version))
}

#[allow(clippy::all, unused_mut, unused_variables, reason = "alike for every schema")]
mod generated {
    use super::{Field, RecordType, Value, read};
    use crate::messages;

    include!(concat!(env!("OUT_DIR"), "/values.rs"));
}
