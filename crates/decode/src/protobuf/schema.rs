//! What the decoding, encoding and validation of records need of `.proto` files.
//!
//! A field whose type no file defines keeps its name, and its value is shown as without a schema.

mod link;

use std::collections::BTreeMap;

use prost::encoding::WireType;

pub use self::link::{Counting, link};
pub use super::scalar::{Scalar, json_name, scalar_name};

/// The types of a file and of its references.
#[derive(Default)]
pub struct Schema {
    /// Whether the schema's own file is an edition.
    pub is_edition: bool,
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<Enum>,
    /// Messages and enums by their full names.
    pub(super) names: BTreeMap<String, Kind>,
    /// The messages at the top of the file.
    pub(super) top_level: Vec<usize>,
    pub(super) package: String,
    /// The first message of the file in which a map or group precedes a nested message.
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
    /// The length of the package in `full_name`, with its dot.
    package_bytes: usize,
    /// Sorted by number.
    pub fields: Vec<Field>,
    pub required_fields: usize,
    oneofs: Vec<String>,
    /// The messages inside this one that the indexes of a record count.
    pub nested: Vec<usize>,
    /// All messages inside this one, with the entries of its maps.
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
    /// Whether a record that lacks the field means its default value, as in proto3.
    pub is_implicit: bool,
    pub checks_utf8: bool,
    /// Whether `oneof` only stands for the word `optional`.
    pub is_optional: bool,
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

impl Schema {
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
}

impl Message {
    /// The full name without the package.
    pub fn local_name(&self) -> &str {
        &self.full_name[self.package_bytes..]
    }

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
