//! Builds the syntax tree of a descriptor. The field numbers are those of `descriptor.proto`.
//!
//! The entry of a map becomes a `message` statement, so the printed text has the same nested
//! messages as the descriptor, in the same order.

use std::collections::{BTreeMap, BTreeSet};

use prost::encoding::WireType;

use super::option::Decoder;
use super::{EDITION, EDITIONS, SYNTAX, no_descriptor};
use crate::error::{SchemaError, Stop};
use crate::limits::{MAX_EXPANDED_PROTO_BYTES, MAX_NAME_PARTS};
use crate::protobuf::parse::{default_value, unescape};
use crate::protobuf::scalar::{Scalar, scalar_name};
use crate::protobuf::schema::Schema;
use crate::protobuf::tree::{
    Constant, Edition, Enum, Extend, ExtensionRanges, Field, File, ImportKind, Label, Message,
    Method, Oneof, Payload, Range, Reserved, Service, Setting, Syntax, Value, Visibility,
};
use crate::protobuf::wire::{FieldOccurrence, Splitter};

type Read<T> = Result<T, SchemaError>;

/// The fields of one descriptor: of a file, a message, a field and so on.
pub struct View<'a>(pub Vec<FieldOccurrence<'a>>);

struct Reader<'a> {
    decoder: Decoder<'a>,
    is_proto3: bool,
    is_edition: bool,
}

pub fn file(view: &View, schema: &Schema) -> Read<File> {
    let syntax = syntax(view)?;
    let reader = Reader {
        decoder: Decoder::new(schema),
        is_proto3: syntax == Some(Syntax::Proto3),
        is_edition: matches!(syntax, Some(Syntax::Edition(_))),
    };
    let [public, weak] = [10, 11].map(|number| {
        BTreeSet::from_iter(view.all(number, WireType::Varint).map(|field| field.bits))
    });
    let imports = (0..).zip(view.texts(3)).map(|(position, path)| match position {
        _ if public.contains(&position) => (ImportKind::Public, path),
        _ if weak.contains(&position) => (ImportKind::Weak, path),
        _ => (ImportKind::Plain, path),
    });
    let body = Message {
        messages: view.each(4, |message| reader.message(message, 1))?,
        enums: view.each(5, |declared| reader.enumeration(declared))?,
        extends: reader.extends(view, 7)?,
        options: reader.options(view, 8, "File")?,
        ..Message::default()
    };
    let services = view.each(6, |service| reader.service(service))?;
    Ok(File { syntax, package: view.text(2), imports: imports.collect(), body, services })
}

fn syntax(view: &View) -> Read<Option<Syntax>> {
    Ok(Some(match &*view.text(SYNTAX) {
        "" => return Ok(None),
        "proto2" => Syntax::Proto2,
        "proto3" => Syntax::Proto3,
        EDITIONS => {
            let number = view.number(EDITION);
            let known = Edition::ALL.into_iter().find(|edition| Some(*edition as i32) == number);
            Syntax::Edition(known.ok_or_else(|| SchemaError::invalid(Edition::UNKNOWN))?)
        }
        _ => return Err(SchemaError::invalid("the syntax must be proto2, proto3 or editions")),
    }))
}

impl<'a> View<'a> {
    pub fn of(bytes: &'a [u8]) -> Read<View<'a>> {
        let whole = FieldOccurrence { bytes, ..FieldOccurrence::DEFAULT };
        Splitter::default().split(&[whole]).map(View).map_err(|_| no_descriptor())
    }

    fn all(&self, number: u32, wire_type: WireType) -> impl Iterator<Item = FieldOccurrence<'a>> {
        self.0
            .iter()
            .copied()
            .filter(move |field| (field.number, field.wire_type) == (number, wire_type))
    }

    fn bytes(&self, number: u32) -> Option<&'a [u8]> {
        self.all(number, WireType::LengthDelimited).last().map(|field| field.bytes)
    }

    fn texts(&self, number: u32) -> impl Iterator<Item = String> {
        self.all(number, WireType::LengthDelimited)
            .map(|field| String::from_utf8_lossy(field.bytes).into())
    }

    pub fn text(&self, number: u32) -> String {
        self.texts(number).last().unwrap_or_default()
    }

    fn number(&self, number: u32) -> Option<i32> {
        self.all(number, WireType::Varint).last().map(|field| field.bits as i32)
    }

    fn is_set(&self, number: u32) -> bool {
        self.number(number).is_some_and(|value| value != 0)
    }

    fn each<T>(&self, number: u32, mut read: impl FnMut(&View<'a>) -> Read<T>) -> Read<Vec<T>> {
        self.all(number, WireType::LengthDelimited)
            .map(|field| read(&View::of(field.bytes)?))
            .collect()
    }

    /// The end of a message's range lies one `beyond` its last number, and that of an enum's does not.
    fn range(&self, beyond: i32) -> Range {
        Range::of(self.number(1).unwrap_or(0), self.number(2).unwrap_or(0).saturating_sub(beyond))
    }

    /// The reserved names follow the ranges, in the field after `number`.
    fn reserved(&self, number: u32, beyond: i32) -> Read<Vec<Vec<Reserved>>> {
        let mut statements =
            self.each(number, |range| Ok(vec![Reserved::Numbers(range.range(beyond))]))?;
        statements.extend(self.texts(number + 1).map(|name| vec![Reserved::Name(name)]));
        Ok(statements)
    }
}

impl Reader<'_> {
    fn options(&self, owner: &View, number: u32, kind: &str) -> Read<Vec<Setting>> {
        let parts = Vec::from_iter(owner.all(number, WireType::LengthDelimited));
        self.decoder.options(kind, &parts).map_err(|stop| match stop {
            Stop::Full => SchemaError::too_large(format!(
                "the options of the descriptor take over {MAX_EXPANDED_PROTO_BYTES} bytes"
            )),
            Stop::Invalid(_) => no_descriptor(),
        })
    }

    fn visibility(&self, view: &View, number: u32) -> Option<Visibility> {
        let number = view.number(number).filter(|_| self.is_edition)?;
        Visibility::ALL.into_iter().find(|visibility| *visibility as i32 == number)
    }

    fn message(&self, view: &View, depth: usize) -> Read<Message> {
        if depth > MAX_NAME_PARTS {
            return Err(SchemaError::too_large(format!(
                "messages nest over {MAX_NAME_PARTS} levels"
            )));
        }
        let mut message = Message {
            name: view.text(1),
            visibility: self.visibility(view, 11),
            fields: view.each(2, |field| self.field(field))?,
            messages: view.each(3, |inner| self.message(inner, depth + 1))?,
            enums: view.each(4, |declared| self.enumeration(declared))?,
            extension_ranges: view.each(5, |range| {
                let options = self.options(range, 3, "ExtensionRange")?;
                Ok(ExtensionRanges { ranges: vec![range.range(1)], options })
            })?,
            extends: self.extends(view, 6)?,
            options: self.options(view, 7, "Message")?,
            reserved: view.reserved(9, 1)?,
            ..Message::default()
        };
        let declared = view.each(8, |oneof| {
            Ok(Oneof { name: oneof.text(1), options: self.options(oneof, 2, "Oneof")? })
        })?;
        // The oneofs that only stand for the word `optional` have no fields here, and are dropped.
        let used = Vec::from_iter(BTreeSet::from_iter(
            message.fields.iter().filter_map(|field| field.oneof),
        ));
        for index in &used {
            message.oneofs.push(declared.get(*index).ok_or_else(no_descriptor)?.clone());
        }
        for field in &mut message.fields {
            field.oneof = field.oneof.and_then(|index| used.binary_search(&index).ok());
        }
        Ok(message)
    }

    fn field(&self, view: &View) -> Read<Field> {
        let scalar = view.number(5).and_then(Scalar::numbered).unwrap_or(Scalar::Double);
        let type_name = view.texts(6).last().unwrap_or_else(|| scalar_name(scalar).to_owned());
        let is_optional = view.is_set(17);
        let oneof = view.number(9).filter(|_| !is_optional && view.bytes(2).is_none());
        let label = match view.number(4) {
            _ if oneof.is_some() => None,
            _ if is_optional => Some(Label::Optional),
            Some(3) => Some(Label::Repeated),
            _ if self.is_proto3 => None,
            Some(2) => Some(Label::Required),
            _ if self.is_edition => None,
            _ => Some(Label::Optional),
        };
        let mut options = self.options(view, 8, "Field")?;
        if let Some(default) = view.bytes(7).filter(|_| !self.is_proto3) {
            let written = match scalar {
                Scalar::String => Value::text(default),
                Scalar::Bytes => Value::Text(unescape(&view.text(7)).ok_or_else(no_descriptor)?),
                // Wire cannot parse `1e+20`.
                _ => Value::Word(view.text(7).replace('+', "")),
            };
            options.push(Setting::standard("default", default_value(&type_name, &written)));
        }
        options
            .extend(view.bytes(10).map(|name| Setting::standard("json_name", Value::text(name))));
        Ok(Field {
            label,
            type_name,
            name: view.text(1),
            number: view.number(3).unwrap_or(0),
            options,
            oneof: oneof.map(|index| index as usize),
            implied: None,
            is_group: scalar == Scalar::Group,
        })
    }

    /// One block for each message that is extended.
    fn extends(&self, owner: &View, number: u32) -> Read<Vec<Extend>> {
        let mut extends = Vec::new();
        let mut positions = BTreeMap::new();
        for (extendee, field) in
            owner.each(number, |field| Ok((field.text(2), self.field(field)?)))?
        {
            let position = *positions.entry(extendee.clone()).or_insert_with(|| {
                extends.push(Extend { extendee, fields: Vec::new() });
                extends.len() - 1
            });
            extends[position].fields.push(Field { oneof: None, ..field });
        }
        Ok(extends)
    }

    fn enumeration(&self, view: &View) -> Read<Enum> {
        let constants = view.each(2, |value| {
            let options = self.options(value, 3, "EnumValue")?;
            Ok(Constant { name: value.text(1), number: value.number(2).unwrap_or(0), options })
        })?;
        let options = self.options(view, 3, "Enum")?;
        Ok(Enum {
            name: view.text(1),
            visibility: self.visibility(view, 6),
            options,
            constants,
            reserved: view.reserved(4, 0)?,
        })
    }

    fn service(&self, view: &View) -> Read<Service> {
        let methods = view.each(2, |method| {
            Ok(Method {
                name: method.text(1),
                request: Payload { type_name: method.text(2), is_stream: method.is_set(5) },
                response: Payload { type_name: method.text(3), is_stream: method.is_set(6) },
                options: self.options(method, 4, "Method")?,
            })
        })?;
        Ok(Service { name: view.text(1), options: self.options(view, 3, "Service")?, methods })
    }
}
