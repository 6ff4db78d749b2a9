//! Converts between the options of a syntax tree and their bytes in a descriptor.
//!
//! The options of a field are a message of the type `google.protobuf.FieldOptions`, and so on. A
//! [`Schema`] has these messages, with the custom options as their extensions.

use std::cell::Cell;
use std::collections::BTreeMap;

use prost::encoding::WireType;

use crate::error::{DecodeResult, Stop};
use crate::input::{Input, to_zigzag, zigzag};
use crate::limits::{MAX_EXPANDED_PROTO_BYTES, MAX_PROTO_DEPTH};
use crate::protobuf::names::Names;
use crate::protobuf::parse::integer;
use crate::protobuf::schema::{Field, Kind, Scalar, Schema};
use crate::protobuf::tree::{Setting, Value};
use crate::protobuf::wire::{FieldOccurrence, Splitter};

/// Decodes all options of one descriptor.
pub struct Decoder<'a> {
    schema: &'a Schema,
    bytes_left: Cell<usize>,
}

pub struct Encoder<'a> {
    schema: &'a Schema,
    names: &'a Names<'a>,
    /// Whether the entries of a map are written in the order of their keys.
    sorts_maps: bool,
    /// By the id of their message and their name.
    fields: BTreeMap<(usize, &'a str), &'a Field>,
}

/// The id of the message with the options of `kind`, such as `Field`.
fn options_message(schema: &Schema, kind: &str) -> Option<usize> {
    let Kind::Message(id) = schema.names.get(&format!("google.protobuf.{kind}Options"))? else {
        return None;
    };
    Some(*id)
}

impl<'a> Decoder<'a> {
    pub fn new(schema: &'a Schema) -> Decoder<'a> {
        Decoder { schema, bytes_left: Cell::new(MAX_EXPANDED_PROTO_BYTES) }
    }

    /// The options in the order of their numbers. Those that the schema does not declare are dropped.
    pub fn options(&self, kind: &str, parts: &[FieldOccurrence]) -> DecodeResult<Vec<Setting>> {
        let mut options = Vec::new();
        let Some(id) = options_message(self.schema, kind).filter(|_| !parts.is_empty()) else {
            return Ok(options);
        };
        for (key, values) in self.message(id, parts, 0)? {
            let name = key.trim_matches(['[', ']']);
            for value in values.into_elements() {
                self.count(name)?;
                options.push(Setting { name: name.to_owned(), is_custom: name != key, value });
            }
        }
        Ok(options)
    }

    /// Counts a name or value of the result. Gives [`Stop::Full`] at the limit.
    fn count(&self, text: &str) -> DecodeResult {
        let left = self.bytes_left.get().checked_sub(size_of::<Value>() + text.len());
        self.bytes_left.set(left.ok_or(Stop::Full)?);
        Ok(())
    }

    fn message(
        &self,
        id: usize,
        parts: &[FieldOccurrence],
        depth: usize,
    ) -> DecodeResult<Vec<(String, Value)>> {
        if depth > 2 * MAX_PROTO_DEPTH {
            return Err(Stop::Invalid("options nest too deeply"));
        }
        let mut items = Splitter::default().split(parts)?;
        items.sort_by_key(|item| item.number);
        let mut entries = Vec::new();
        for same in items.chunk_by(|one, other| one.number == other.number) {
            let Some(field) = self.schema.messages[id].field(same[0].number) else { continue };
            let same =
                Vec::from_iter(same.iter().copied().filter(|item| field.accepts(item.wire_type)));
            let has_presence =
                !field.is_implicit || field.oneof.is_some() || field.name.starts_with('[');
            let value = match (field.kind, same.last()) {
                (Kind::Undefined, _) | (_, None) => continue,
                (Kind::Message(inner), _) if field.is_repeated => {
                    let elements = same.chunks(1).map(|one| self.message(inner, one, depth + 1));
                    Value::List(
                        elements
                            .map(|entries| entries.map(Value::Map))
                            .collect::<Result<_, _>>()?,
                    )
                }
                (Kind::Message(inner), _) => Value::Map(self.message(inner, &same, depth + 1)?),
                (kind, _) if field.is_repeated => {
                    let elements = unpacked(&same, kind.wire_type())?.into_iter();
                    Value::List(
                        elements.map(|item| self.scalar(kind, item)).collect::<Result<_, _>>()?,
                    )
                }
                (_, Some(last)) if !has_presence && last.bits == 0 && last.bytes.is_empty() => {
                    continue;
                }
                (kind, Some(last)) => self.scalar(kind, *last)?,
            };
            self.count(&field.name)?;
            entries.push((field.name.clone(), value));
        }
        Ok(entries)
    }

    fn scalar(&self, kind: Kind, item: FieldOccurrence) -> DecodeResult<Value> {
        let value = decode_scalar(self.schema, kind, item);
        self.count(value.chars().unwrap_or_default())?;
        Ok(value)
    }
}

fn unpacked<'a>(
    items: &[FieldOccurrence<'a>],
    wire_type: WireType,
) -> DecodeResult<Vec<FieldOccurrence<'a>>> {
    let mut elements = Vec::new();
    for item in items {
        let mut packed = Input(item.bytes);
        if item.wire_type == wire_type {
            elements.push(*item);
        }
        while item.wire_type != wire_type && !packed.0.is_empty() {
            elements.push(FieldOccurrence::read(item.number, wire_type, &mut packed)?);
        }
    }
    Ok(elements)
}

fn decode_scalar(schema: &Schema, kind: Kind, item: FieldOccurrence) -> Value {
    let bits = item.bits;
    Value::Number(match kind {
        Kind::Enum(id) => match schema.enums[id].names.get(&(bits as i32)) {
            Some(name) => return Value::Word(name.clone()),
            None => (bits as i32).to_string(),
        },
        Kind::Scalar(Scalar::String) => return Value::text(item.bytes),
        Kind::Scalar(Scalar::Bytes) => return Value::Bytes(item.bytes.to_vec()),
        Kind::Scalar(Scalar::Bool) => return Value::Word((bits != 0).to_string()),
        Kind::Scalar(Scalar::Double) => format!("{:?}", f64::from_bits(bits)),
        Kind::Scalar(Scalar::Float) => format!("{:?}", f32::from_bits(bits as u32)),
        Kind::Scalar(Scalar::Sint32 | Scalar::Sint64) => zigzag(bits).to_string(),
        Kind::Scalar(Scalar::Int32 | Scalar::Sfixed32) => (bits as i32).to_string(),
        Kind::Scalar(Scalar::Int64 | Scalar::Sfixed64) => bits.cast_signed().to_string(),
        _ => bits.to_string(),
    })
}

/// A floating-point number, which may also be written as `0x10`, `1.5f` or `inf`.
pub fn float(word: &str) -> Option<f64> {
    let whole = integer(word).filter(|number| *number != 0).map(|number| number as f64);
    whole.or_else(|| word.parse().ok()).or_else(|| word.strip_suffix(['f', 'F'])?.parse().ok())
}

impl<'a> Encoder<'a> {
    pub fn new(schema: &'a Schema, names: &'a Names<'a>, sorts_maps: bool) -> Encoder<'a> {
        let messages = schema.messages.iter().enumerate();
        let fields = messages.flat_map(|(id, message)| {
            message.fields.iter().map(move |field| ((id, field.name.as_str()), field))
        });
        Encoder { schema, names, sorts_maps, fields: fields.collect() }
    }

    /// The bytes of one option of `kind`, or `None` if it is not declared or its value does not fit.
    pub fn option(&self, scope: &str, kind: &str, option: &Setting) -> Option<Vec<u8>> {
        self.setting(scope, options_message(self.schema, kind)?, option)
    }

    fn setting(&self, scope: &str, id: usize, setting: &Setting) -> Option<Vec<u8>> {
        match setting {
            Setting { name, is_custom: true, value } => {
                self.entry(scope, id, &format!("[{name}]"), value)
            }
            Setting { name, value, .. } => self.entry(scope, id, name, value),
        }
    }

    fn entry(&self, scope: &str, id: usize, key: &str, value: &Value) -> Option<Vec<u8>> {
        let name = match key.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(name) => format!("[{}]", self.names.find_extension(scope, name)?.0),
            None => key.to_owned(),
        };
        // A group goes by the name of its type, which is its own name with capitals.
        let find = |name: &str| self.fields.get(&(id, name)).copied();
        let field =
            find(&name).or_else(|| find(&name.to_lowercase()).filter(|field| field.is_group))?;
        let elements = match value {
            Value::List(elements) => elements,
            single => std::slice::from_ref(single),
        };
        let is_sorted = self.sorts_maps
            && matches!(field.kind, Kind::Message(inner) if self.schema.messages[inner].is_map_entry);
        let mut values = Vec::new();
        for element in elements {
            values.push(match (field.kind, element) {
                (Kind::Message(inner), Value::Part(part)) => (0, self.setting(scope, inner, part)?),
                (Kind::Message(inner), Value::Map(entries)) => {
                    let parts =
                        entries.iter().map(|(key, value)| self.entry(scope, inner, key, value));
                    let mut parts = parts.collect::<Option<Vec<_>>>()?;
                    if is_sorted {
                        parts.sort();
                    }
                    (0, parts.concat())
                }
                (Kind::Scalar(Scalar::String | Scalar::Bytes), _) => (0, element.bytes()?.to_vec()),
                (kind, _) => (self.bits(kind, element.chars()?)?, Vec::new()),
            });
        }
        if is_sorted {
            values.sort();
        }
        let wire_type = if field.is_group { WireType::StartGroup } else { field.kind.wire_type() };
        let mut bytes = Vec::new();
        for (bits, contents) in values {
            FieldOccurrence { number: field.number, wire_type, bits, bytes: &contents }
                .write(&mut bytes);
        }
        Some(bytes)
    }

    fn bits(&self, kind: Kind, word: &str) -> Option<u64> {
        Some(match kind {
            Kind::Message(_) | Kind::Undefined => return None,
            Kind::Enum(id) => {
                let named =
                    self.schema.enums[id].numbers.get(word).map(|number| i128::from(*number));
                named.or_else(|| integer(word))? as u64
            }
            Kind::Scalar(Scalar::Bool) => match word {
                "true" | "True" | "t" | "1" => 1,
                "false" | "False" | "f" | "0" => 0,
                _ => return None,
            },
            Kind::Scalar(Scalar::Double) => float(word)?.to_bits(),
            Kind::Scalar(Scalar::Float) => (float(word)? as f32).to_bits().into(),
            Kind::Scalar(Scalar::Sint32 | Scalar::Sint64) => to_zigzag(integer(word)? as i64),
            Kind::Scalar(_) => integer(word)? as u64,
        })
    }
}
