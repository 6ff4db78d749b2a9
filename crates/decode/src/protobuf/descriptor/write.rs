//! Writes the descriptor of a syntax tree. The field numbers are those of `descriptor.proto`.

use prost::encoding::WireType;

use super::option::{Encoder, float};
use super::{EDITION, EDITIONS, SYNTAX};
use crate::protobuf::built_in::is_built_in_import;
use crate::protobuf::names::{Names, joined};
use crate::protobuf::parse::integer;
use crate::protobuf::print::escaped_bytes;
use crate::protobuf::scalar::Scalar;
use crate::protobuf::schema::Schema;
use crate::protobuf::source::Files;
use crate::protobuf::tree::{
    Enum, Field, ImportKind, LAST_FIELD, Label, Message, Origin, Range, Reserved, Service, Setting,
    Syntax, Value, Visibility, option,
};
use crate::protobuf::wire::FieldOccurrence;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// As Confluent's registry writes it. Names stay as they are written, and unknown imports are
    /// dropped. The messages that fields imply come last, so that indexes count as in the text.
    Confluent,
    /// As protoc and Millrace 0.4.0 write it: with full names, and in the order of the text.
    Protoc,
}

pub struct Written {
    pub bytes: Vec<u8>,
    /// Whether all types, imports and options are declared. An option that is not is left out.
    pub is_complete: bool,
}

struct Writer<'a> {
    names: &'a Names<'a>,
    encoder: Encoder<'a>,
    layout: Layout,
    is_proto3: bool,
    is_complete: bool,
}

/// The encoded fields of one descriptor.
#[derive(Default)]
struct Fields(Vec<u8>);

/// `schema` declares the options.
pub fn write(files: &Files, names: &Names, schema: &Schema, layout: Layout) -> Written {
    let file = &files.own;
    let encoder = Encoder::new(schema, names, layout == Layout::Protoc);
    let mut writer =
        Writer { names, encoder, layout, is_proto3: file.is_proto3(), is_complete: true };
    let mut fields = Fields::named("default");
    if !file.package.is_empty() {
        fields.bytes(2, &file.package);
    }
    let is_known = |path: &str| files.reference(path).is_some() || is_built_in_import(path);
    writer.is_complete = file.imports.iter().all(|(_, path)| is_known(path));
    let imports =
        file.imports.iter().filter(|(_, path)| layout == Layout::Protoc || is_known(path));
    imports.clone().for_each(|(_, path)| fields.bytes(3, path));
    writer.types(&file.package, &file.body, [4, 5], &mut fields);
    for service in &file.services {
        fields.bytes(6, writer.service(&file.package, service));
    }
    writer.extends(&file.package, &file.body, 7, &mut fields);
    writer.options(&file.package, "File", &file.body.options, 8, &mut fields);
    for (number, wanted) in [(10, ImportKind::Public), (11, ImportKind::Weak)] {
        let listed = (0..).zip(imports.clone()).filter(|(_, (kind, _))| *kind == wanted);
        listed.for_each(|(position, _)| fields.number(number, position));
    }
    match (file.syntax, layout) {
        (Some(Syntax::Proto3), _) => fields.bytes(SYNTAX, "proto3"),
        (Some(Syntax::Proto2), Layout::Confluent) => fields.bytes(SYNTAX, "proto2"),
        (Some(Syntax::Edition(edition)), _) => {
            fields.bytes(SYNTAX, EDITIONS);
            fields.number(EDITION, edition as i32);
        }
        _ => {}
    }
    Written { bytes: fields.0, is_complete: writer.is_complete }
}

impl Fields {
    fn named(name: &str) -> Fields {
        let mut fields = Fields::default();
        fields.bytes(1, name);
        fields
    }

    /// The end of a message's range lies one beyond its last number, and that of an enum's does not.
    fn range(range: Range, is_of_enum: bool) -> Fields {
        let mut fields = Fields::default();
        fields.number(1, range.first);
        let end = match range.last_number() {
            LAST_FIELD.. if is_of_enum && range.last.is_some() => i32::MAX,
            last if is_of_enum => last,
            last => last.min(LAST_FIELD) + 1,
        };
        fields.number(2, end);
        fields
    }

    fn bytes(&mut self, number: u32, bytes: impl AsRef<[u8]>) {
        let wire_type = WireType::LengthDelimited;
        FieldOccurrence { number, wire_type, bits: 0, bytes: bytes.as_ref() }.write(&mut self.0);
    }

    fn number(&mut self, number: u32, value: i32) {
        let bits = i64::from(value).cast_unsigned();
        FieldOccurrence { number, bits, ..FieldOccurrence::DEFAULT }.write(&mut self.0);
    }

    fn visibility(&mut self, number: u32, visibility: Option<Visibility>) {
        if let Some(visibility) = visibility {
            self.number(number, visibility as i32);
        }
    }

    /// The reserved names follow the ranges, in the field after `number`.
    fn reserved(&mut self, number: u32, statements: &[Vec<Reserved>], is_of_enum: bool) {
        for item in statements.iter().flatten() {
            match item {
                Reserved::Numbers(range) => self.bytes(number, Fields::range(*range, is_of_enum).0),
                Reserved::Name(name) => self.bytes(number + 1, name),
            }
        }
    }
}

impl Writer<'_> {
    fn options(
        &mut self,
        scope: &str,
        kind: &str,
        options: &[Setting],
        number: u32,
        to: &mut Fields,
    ) {
        let is_option = |option: &&Setting| {
            option.is_custom
                || kind != "Field"
                || !["default", "json_name"].contains(&&*option.name)
        };
        let mut bytes = Vec::new();
        for option in options.iter().filter(is_option) {
            match self.encoder.option(scope, kind, option) {
                Some(encoded) => bytes.extend(encoded),
                None => self.is_complete = false,
            }
        }
        if !bytes.is_empty() {
            to.bytes(number, bytes);
        }
    }

    /// The name to write for a message or enum, and which of the two it is.
    fn named_type(&mut self, scope: &str, name: &str) -> (String, Option<Scalar>) {
        let Some((full_name, declaration)) = self.names.find_type(scope, name) else {
            self.is_complete = false;
            return (name.to_owned(), None);
        };
        let name =
            if self.layout == Layout::Protoc { format!(".{full_name}") } else { name.to_owned() };
        (name, Some(if declaration.is_enum { Scalar::Enum } else { Scalar::Message }))
    }

    fn types(&mut self, scope: &str, owner: &Message, numbers: [u32; 2], to: &mut Fields) {
        let mut messages = Vec::from_iter(&owner.messages);
        if self.layout == Layout::Confluent {
            messages.sort_by_key(|message| {
                (message.origin != Origin::Statement, message.origin == Origin::Map)
            });
        }
        for message in messages {
            to.bytes(numbers[0], self.message(&joined(scope, &message.name), message));
        }
        for declared in &owner.enums {
            to.bytes(numbers[1], self.enumeration(&joined(scope, &declared.name), declared));
        }
    }

    fn extends(&mut self, scope: &str, owner: &Message, number: u32, to: &mut Fields) {
        for extend in &owner.extends {
            let (extendee, _) = self.named_type(scope, &extend.extendee);
            for field in &extend.fields {
                let mut fields = self.field(scope, owner, field);
                fields.bytes(2, &extendee);
                to.bytes(number, fields.0);
            }
        }
    }

    fn message(&mut self, scope: &str, message: &Message) -> Vec<u8> {
        let mut fields = Fields::named(&message.name);
        // An optional field of proto3 has a oneof of its own, after the declared ones.
        let mut optional = Vec::new();
        for field in &message.fields {
            let mut described = self.field(scope, message, field);
            if self.is_proto3 && field.label == Some(Label::Optional) {
                described.number(9, (message.oneofs.len() + optional.len()) as i32);
                optional.push(format!("_{}", field.name));
            } else if let Some(index) = field.oneof {
                described.number(9, index as i32);
            }
            fields.bytes(2, described.0);
        }
        self.types(scope, message, [3, 4], &mut fields);
        for statement in &message.extension_ranges {
            for range in &statement.ranges {
                let mut range = Fields::range(*range, false);
                self.options(scope, "ExtensionRange", &statement.options, 3, &mut range);
                fields.bytes(5, range.0);
            }
        }
        self.extends(scope, message, 6, &mut fields);
        let map_entry = [Setting::standard("map_entry", Value::Word("true".to_owned()))];
        let options = if message.origin == Origin::Map { &map_entry } else { &message.options[..] };
        self.options(scope, "Message", options, 7, &mut fields);
        for oneof in &message.oneofs {
            let mut described = Fields::named(&oneof.name);
            self.options(scope, "Oneof", &oneof.options, 2, &mut described);
            fields.bytes(8, described.0);
        }
        optional.iter().for_each(|name| fields.bytes(8, Fields::named(name).0));
        fields.reserved(9, &message.reserved, false);
        fields.visibility(11, message.visibility);
        fields.0
    }

    fn field(&mut self, scope: &str, owner: &Message, field: &Field) -> Fields {
        let mut fields = Fields::named(&field.name);
        fields.number(3, field.number);
        let implied = field.implied.map(|position| &owner.messages[position]);
        let is_map = implied.is_some() && !field.is_group;
        fields.number(
            4,
            if is_map { Label::Repeated } else { field.label.unwrap_or(Label::Optional) } as i32,
        );
        let (type_name, scalar) = match (implied, Scalar::named(&field.type_name)) {
            (Some(inner), _) => (format!(".{}", joined(scope, &inner.name)), Some(Scalar::Message)),
            (None, Some(scalar)) => (String::new(), Some(scalar)),
            (None, None) => self.named_type(scope, &field.type_name),
        };
        if let Some(scalar) = if field.is_group { Some(Scalar::Group) } else { scalar } {
            fields.number(5, scalar as i32);
        }
        if !type_name.is_empty() {
            fields.bytes(6, type_name);
        }
        if let Some(default) =
            option(&field.options, "default").and_then(|value| default(scalar?, value))
        {
            fields.bytes(7, default);
        }
        self.options(scope, "Field", &field.options, 8, &mut fields);
        if let Some(name) = option(&field.options, "json_name").and_then(Value::bytes) {
            fields.bytes(10, name);
        }
        if self.is_proto3 && field.label == Some(Label::Optional) {
            fields.number(17, 1);
        }
        fields
    }

    fn enumeration(&mut self, scope: &str, declared: &Enum) -> Vec<u8> {
        let mut fields = Fields::named(&declared.name);
        for constant in &declared.constants {
            let mut value = Fields::named(&constant.name);
            value.number(2, constant.number);
            self.options(scope, "EnumValue", &constant.options, 3, &mut value);
            fields.bytes(2, value.0);
        }
        self.options(scope, "Enum", &declared.options, 3, &mut fields);
        fields.reserved(4, &declared.reserved, true);
        fields.visibility(6, declared.visibility);
        fields.0
    }

    fn service(&mut self, scope: &str, service: &Service) -> Vec<u8> {
        let mut fields = Fields::named(&service.name);
        for method in &service.methods {
            let mut described = Fields::named(&method.name);
            described.bytes(2, self.named_type(scope, &method.request.type_name).0);
            described.bytes(3, self.named_type(scope, &method.response.type_name).0);
            self.options(scope, "Method", &method.options, 4, &mut described);
            for (number, payload) in [(5, &method.request), (6, &method.response)] {
                if payload.is_stream {
                    described.number(number, 1);
                }
            }
            fields.bytes(2, described.0);
        }
        self.options(scope, "Service", &service.options, 3, &mut fields);
        fields.0
    }
}

/// A field's default as a descriptor has it.
fn default(scalar: Scalar, value: &Value) -> Option<Vec<u8>> {
    let text = match scalar {
        Scalar::String | Scalar::Bool | Scalar::Enum => return value.bytes().map(<[u8]>::to_vec),
        Scalar::Bytes => escaped_bytes(value.bytes()?),
        Scalar::Double => format!("{:?}", float(value.chars()?)?).to_lowercase(),
        Scalar::Float => format!("{:?}", float(value.chars()?)? as f32).to_lowercase(),
        _ => integer(value.chars()?)?.to_string(),
    };
    Some(text.strip_suffix(".0").filter(|_| scalar != Scalar::Bytes).unwrap_or(&text).into())
}
