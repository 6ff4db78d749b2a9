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
    UninterpretedOption,
};

use super::built_in;
use super::simplify::simplify;
use crate::error::SchemaError;
use crate::limits::{MAX_NAME_BYTES, MAX_NAME_PARTS};
use crate::source::Referenced;

/// Ends a file that was printed from a descriptor, if entries of maps make an index ambiguous.
/// Python's and Go's clients send descriptors, and count such entries in a record's indexes.
pub const COUNTS_ENTRIES: &str = "// The message indexes of records count the entries of maps.";

/// The types of a file and of its references.
#[derive(Default)]
pub struct Schema {
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<Enum>,
    /// Messages and enums by their full names.
    pub(super) names: BTreeMap<String, Kind>,
    /// The messages at the top of the file.
    pub(super) top_level: Vec<usize>,
    pub(super) package: String,
    /// The first message of the file in which a map precedes a nested message.
    pub index_ambiguity: Option<String>,
}

#[derive(Default)]
pub struct Enum {
    pub names: BTreeMap<i32, String>,
    pub numbers: BTreeMap<String, i32>,
}

#[derive(Default)]
pub struct Message {
    pub full_name: String,
    /// Sorted by number.
    pub fields: Vec<Field>,
    pub required_fields: usize,
    oneofs: Vec<String>,
    /// The messages that the text declares inside this one.
    pub nested: Vec<usize>,
    /// Those, and the entries of its maps.
    pub nested_count: usize,
    pub is_map_entry: bool,
}

pub struct Field {
    pub number: u32,
    pub name: String,
    pub json_name: String,
    pub kind: Kind,
    pub is_repeated: bool,
    pub is_required: bool,
    pub is_group: bool,
    pub is_packed: bool,
    pub is_proto3: bool,
    /// Whether `oneof` only stands for the word `optional`.
    is_optional: bool,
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
    counts_entries: bool,
    /// Of the file that is being added.
    is_proto3: bool,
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
    pub fn parse(text: &str, references: &[Referenced]) -> Result<Schema, SchemaError> {
        let mut linker = Linker::new(text);
        linker.add_file(built_in::TYPES.clone())?;
        for text in references.iter().map(|reference| reference.text).chain([text]) {
            let file = File::from_source("schema", &simplify(text)?);
            linker.add_file(file.map_err(SchemaError::invalid)?.into())?;
        }
        linker.link()
    }

    /// Links parsed files. The last is the schema's own, and has `text`.
    pub fn link(files: Vec<FileDescriptorProto>, text: &str) -> Result<Schema, SchemaError> {
        let mut linker = Linker::new(text);
        // An `Any` may hold a well-known type that no file imports.
        if files.iter().any(|file| file.name() == "google/protobuf/any.proto") {
            linker.add_file(built_in::TYPES.clone())?;
        }
        files.into_iter().try_for_each(|file| linker.add_file(file))?;
        linker.link()
    }

    /// About the bytes of memory that do not follow from the size of the text.
    pub fn weight(&self) -> usize {
        let fields: usize = self.messages.iter().map(|message| message.fields.len()).sum();
        let types = self.names.keys().map(|name| 2 * name.len() + size_of::<Message>());
        2 * fields * size_of::<Field>() + types.sum::<usize>()
    }

    pub fn message(&self, full_name: &str) -> Option<&Message> {
        let Kind::Message(id) = self.names.get(full_name)? else { return None };
        Some(&self.messages[*id])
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
    /// The name of the oneof in which the text declares `field`.
    pub fn oneof(&self, field: &Field) -> Option<&str> {
        let index = usize::try_from(field.oneof.filter(|_| !field.is_optional)?).ok()?;
        self.oneofs.get(index).map(String::as_str)
    }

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
    fn new(text: &str) -> Linker {
        Linker { counts_entries: counts_entries(text), ..Linker::default() }
    }

    fn add_file(&mut self, file: FileDescriptorProto) -> Result<(), SchemaError> {
        let package = full_name("", file.package())?;
        self.is_proto3 = file.syntax() == "proto3";
        self.schema.index_ambiguity = None;
        self.schema.top_level = self.add_types(&package, file.message_type, file.enum_type)?;
        let extensions = file.extension.into_iter().map(|field| declare(field, self.is_proto3));
        self.pending.push((package.clone(), None, extensions.collect()));
        self.schema.package = package;
        Ok(())
    }

    fn add_types(
        &mut self,
        scope: &str,
        messages: Vec<DescriptorProto>,
        enums: Vec<EnumDescriptorProto>,
    ) -> Result<Vec<usize>, SchemaError> {
        for declared in enums {
            let kind = Kind::Enum(self.schema.enums.len());
            self.schema.names.insert(full_name(scope, declared.name())?, kind);
            // Of several names for a number, the first holds.
            let mut values = Enum::default();
            for value in declared.value.iter().rev() {
                values.names.insert(value.number(), value.name().to_owned());
                values.numbers.insert(value.name().to_owned(), value.number());
            }
            self.schema.enums.push(values);
        }
        let mut written = Vec::new();
        for declared in messages {
            let full_name = full_name(scope, declared.name())?;
            let is_map_entry = is_map_entry(&declared);
            let nested_count = declared.nested_type.len();
            let is_entry = |inner: &&DescriptorProto| {
                inner.options.as_ref().is_some_and(|set| set.map_entry())
            };
            let mut rest = declared.nested_type.iter().skip_while(|inner| !is_entry(inner));
            if rest.any(|inner| !is_entry(&inner)) {
                self.schema.index_ambiguity.get_or_insert_with(|| full_name.clone());
            }
            let nested = self.add_types(&full_name, declared.nested_type, declared.enum_type)?;
            let id = self.schema.messages.len();
            // The parser makes an entry for each `map<K, V>`, which the text does not declare.
            let is_implied = declared.options.is_some_and(|options| options.map_entry());
            written.extend((!is_implied || self.counts_entries).then_some(id));
            let fields = declared.field.into_iter().chain(declared.extension);
            let fields = fields.map(|field| declare(field, self.is_proto3));
            self.pending.push((full_name.clone(), Some(id), fields.collect()));
            self.schema.names.insert(full_name.clone(), Kind::Message(id));
            self.schema.messages.push(Message {
                full_name,
                fields: Vec::new(),
                required_fields: 0,
                oneofs: declared.oneof_decl.into_iter().filter_map(|oneof| oneof.name).collect(),
                nested,
                nested_count,
                is_map_entry,
            });
        }
        Ok(written)
    }

    fn link(self) -> Result<Schema, SchemaError> {
        let Linker { mut schema, pending, .. } = self;
        for (scope, message, fields) in pending {
            for Declared { mut field, type_name, extendee } in fields {
                field.kind = type_name.map_or(field.kind, |name| schema.resolve(&scope, &name));
                let mut owner = message.map(Kind::Message);
                if let Some(extendee) = extendee {
                    field.name = format!("[{}]", full_name(&scope, &field.name)?);
                    field.json_name.clone_from(&field.name);
                    owner = Some(schema.resolve(&scope, &extendee));
                }
                if let Some(Kind::Message(id)) = owner {
                    schema.messages[id].fields.push(field);
                }
            }
        }
        for message in &mut schema.messages {
            message.fields.sort_unstable_by_key(|field| field.number);
            message.required_fields =
                message.fields.iter().filter(|field| field.is_required).count();
        }
        Ok(schema)
    }
}

fn declare(declared: FieldDescriptorProto, is_proto3: bool) -> Declared {
    let options = declared.options.as_ref();
    let packed =
        options.and_then(|set| set.packed.or_else(|| flag(&set.uninterpreted_option, "packed")));
    let field = Field {
        number: declared.number().cast_unsigned(),
        name: declared.name().to_owned(),
        kind: Kind::Scalar(declared.r#type()),
        is_repeated: declared.label() == Label::Repeated,
        json_name: declared.json_name.clone().unwrap_or_else(|| json_name(declared.name())),
        is_required: declared.label() == Label::Required,
        is_group: declared.r#type() == Scalar::Group,
        is_packed: packed.unwrap_or(is_proto3),
        is_proto3,
        is_optional: declared.proto3_optional(),
        oneof: declared.oneof_index,
    };
    Declared { field, type_name: declared.type_name, extendee: declared.extendee }
}

pub fn counts_entries(text: &str) -> bool {
    text.trim_end().ends_with(COUNTS_ENTRIES)
}

/// A registry may write the entry of a map out, with its option.
pub fn is_map_entry(declared: &DescriptorProto) -> bool {
    let options = declared.options.as_ref();
    options.is_some_and(|set| {
        set.map_entry() || flag(&set.uninterpreted_option, "map_entry") == Some(true)
    })
}

fn flag(options: &[UninterpretedOption], name: &str) -> Option<bool> {
    let is_meant = |option: &&UninterpretedOption| {
        option.name.iter().all(|part| part.name_part == name && !part.is_extension)
    };
    options.iter().find(is_meant).map(|option| option.identifier_value() == "true")
}

/// `order_id` becomes `orderId`.
pub fn json_name(name: &str) -> String {
    let mut words = name.split('_');
    let mut result = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        result.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        result.push_str(letters.as_str());
    }
    result
}

/// The word of the language for a type.
pub fn scalar_name(scalar: Scalar) -> &'static str {
    const BY_NUMBER: [&str; 18] = [
        "double", "float", "int64", "uint64", "int32", "fixed64", "fixed32", "bool", "string",
        "group", "message", "bytes", "uint32", "enum", "sfixed32", "sfixed64", "sint32", "sint64",
    ];
    BY_NUMBER[scalar as usize - 1]
}

pub fn full_name(scope: &str, name: &str) -> Result<String, SchemaError> {
    let name = if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
    if name.len() > MAX_NAME_BYTES || name.split('.').count() > MAX_NAME_PARTS {
        return Err(SchemaError::too_large(format!("a name is too long: {name}")));
    }
    Ok(name)
}
