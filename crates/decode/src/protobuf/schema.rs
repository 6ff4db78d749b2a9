//! Links what decoding needs of `.proto` files. protox parses them, and limits their nesting.
//!
//! Imports and options are not evaluated: the registry has checked them. A field whose type no file
//! defines keeps its name, and its value is shown as without a schema.

use std::collections::BTreeMap;

use prost::encoding::WireType;
use protox::file::File;
use protox::prost_reflect::prost_types::field_descriptor_proto::Label;
pub use protox::prost_reflect::prost_types::field_descriptor_proto::Type as Scalar;
use protox::prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use super::simplify::simplify;
use crate::error::DecodeError;
use crate::limits::{MAX_NAME_BYTES, MAX_NAME_PARTS};

/// A registry knows these types, so schemas have no references to them.
const BUILT_IN: &str = include_str!("built_in.proto");

/// The types of a file and of its references.
#[derive(Default)]
pub struct Schema {
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<BTreeMap<i32, String>>,
    /// Messages and enums by their full names.
    pub(super) names: BTreeMap<String, Kind>,
    /// The messages at the top of the file.
    pub(super) top_level: Vec<usize>,
}

#[derive(Default)]
pub struct Message {
    pub full_name: String,
    /// Sorted by number.
    fields: Vec<Field>,
    /// The messages that the text declares inside this one.
    pub nested: Vec<usize>,
    pub is_map_entry: bool,
}

pub struct Field {
    number: u32,
    pub name: String,
    pub kind: Kind,
    pub is_repeated: bool,
    pub oneof: Option<i32>,
}

/// The type of a field. Numbers are indexes of the lists in [`Schema`].
#[derive(Clone, Copy)]
pub enum Kind {
    Scalar(Scalar),
    Enum(usize),
    Message(usize),
    Undefined,
}

#[derive(Default)]
struct Linker {
    schema: Schema,
    /// Fields and extensions that wait for all types to be known, with their scope and message.
    pending: Vec<(String, Option<usize>, Vec<Declared>)>,
}

struct Declared {
    field: Field,
    type_name: Option<String>,
    extendee: Option<String>,
}

impl Schema {
    /// Reads a file. Its references may come in any order.
    pub fn parse(text: &str, references: &[&str]) -> Result<Schema, DecodeError> {
        let mut linker = Linker::default();
        for text in [BUILT_IN].iter().chain(references) {
            linker.add_file(text)?;
        }
        linker.schema.top_level = linker.add_file(text)?;
        linker.link()
    }

    /// Looks for a type from the innermost scope outwards.
    fn resolve(&self, scope: &str, name: &str) -> Kind {
        let ends = [scope.len()].into_iter().chain(scope.rmatch_indices('.').map(|(at, _)| at));
        let mut scoped = ends.map(|end| format!("{}.{name}", &scope[..end]));
        let found = scoped.find_map(|full_name| self.names.get(&full_name));
        let found = found.or_else(|| self.names.get(name.trim_start_matches('.')));
        found.copied().unwrap_or(Kind::Undefined)
    }
}

impl Message {
    pub fn field(&self, number: u32) -> Option<&Field> {
        self.fields.get(self.fields.binary_search_by_key(&number, |field| field.number).ok()?)
    }
}

impl Kind {
    /// How one value is encoded.
    pub fn wire_type(self) -> WireType {
        match self {
            Kind::Scalar(Scalar::Double | Scalar::Fixed64 | Scalar::Sfixed64) => {
                WireType::SixtyFourBit
            }
            Kind::Scalar(Scalar::Float | Scalar::Fixed32 | Scalar::Sfixed32) => {
                WireType::ThirtyTwoBit
            }
            Kind::Scalar(Scalar::String | Scalar::Bytes) | Kind::Message(_) | Kind::Undefined => {
                WireType::LengthDelimited
            }
            Kind::Scalar(_) | Kind::Enum(_) => WireType::Varint,
        }
    }
}

impl Field {
    /// Whether a value of this field can be encoded so. Repeated numbers may be packed.
    pub fn accepts(&self, wire_type: WireType) -> bool {
        match (self.kind, wire_type) {
            (Kind::Undefined, _) | (Kind::Message(_), WireType::StartGroup) => true,
            (_, WireType::LengthDelimited) if self.is_repeated => true,
            _ => self.kind.wire_type() == wire_type,
        }
    }
}

impl Linker {
    /// Returns the messages at the top of the file.
    fn add_file(&mut self, text: &str) -> Result<Vec<usize>, DecodeError> {
        let file = File::from_source("schema", &simplify(text)?).map_err(DecodeError::schema)?;
        let file = FileDescriptorProto::from(file);
        let package = full_name("", file.package())?;
        let top_level = self.add_types(&package, file.message_type, file.enum_type)?;
        self.pending.push((package, None, file.extension.into_iter().map(declare).collect()));
        Ok(top_level)
    }

    fn add_types(
        &mut self,
        scope: &str,
        messages: Vec<DescriptorProto>,
        enums: Vec<EnumDescriptorProto>,
    ) -> Result<Vec<usize>, DecodeError> {
        for declared in enums {
            let kind = Kind::Enum(self.schema.enums.len());
            self.schema.names.insert(full_name(scope, declared.name())?, kind);
            // Of several names for a number, the first holds.
            let values = declared.value.iter().rev();
            self.schema.enums.push(values.map(|v| (v.number(), v.name().to_owned())).collect());
        }
        let mut written = Vec::new();
        for declared in messages {
            let full_name = full_name(scope, declared.name())?;
            let nested = self.add_types(&full_name, declared.nested_type, declared.enum_type)?;
            let id = self.schema.messages.len();
            let options = declared.options.unwrap_or_default();
            // The parser makes an entry for each `map<K, V>`, which the registry's indexes do not
            // count. A registry may also write such an entry out, with its option.
            let mut option_names = options.uninterpreted_option.iter().flat_map(|set| &set.name);
            let is_map_entry =
                options.map_entry() || option_names.any(|name| name.name_part == "map_entry");
            written.extend((!options.map_entry()).then_some(id));
            let fields = declared.field.into_iter().chain(declared.extension).map(declare);
            self.pending.push((full_name.clone(), Some(id), fields.collect()));
            self.schema.names.insert(full_name.clone(), Kind::Message(id));
            self.schema.messages.push(Message {
                full_name,
                fields: Vec::new(),
                nested,
                is_map_entry,
            });
        }
        Ok(written)
    }

    fn link(self) -> Result<Schema, DecodeError> {
        let Linker { mut schema, pending } = self;
        for (scope, message, fields) in pending {
            for Declared { mut field, type_name, extendee } in fields {
                field.kind = type_name.map_or(field.kind, |name| schema.resolve(&scope, &name));
                let mut owner = message.map(Kind::Message);
                if let Some(extendee) = extendee {
                    field.name = format!("[{}]", full_name(&scope, &field.name)?);
                    owner = Some(schema.resolve(&scope, &extendee));
                }
                if let Some(Kind::Message(id)) = owner {
                    schema.messages[id].fields.push(field);
                }
            }
        }
        for message in &mut schema.messages {
            message.fields.sort_unstable_by_key(|field| field.number);
        }
        Ok(schema)
    }
}

fn declare(declared: FieldDescriptorProto) -> Declared {
    let field = Field {
        number: declared.number().cast_unsigned(),
        name: declared.name().to_owned(),
        kind: Kind::Scalar(declared.r#type()),
        is_repeated: declared.label() == Label::Repeated,
        oneof: declared.oneof_index,
    };
    Declared { field, type_name: declared.type_name, extendee: declared.extendee }
}

fn full_name(scope: &str, name: &str) -> Result<String, DecodeError> {
    let name = if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
    if name.len() > MAX_NAME_BYTES || name.split('.').count() > MAX_NAME_PARTS {
        return Err(DecodeError::schema(format!("a name is too long: {name}")));
    }
    Ok(name)
}
