//! Reads an Avro schema and its references into one list of types.
//!
//! The parser recurses along the JSON, whose depth is limited, and never along a name.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::document::{Document, Json, Shape};
use crate::error::SchemaError;
use crate::limits::{MAX_ALIAS_BYTES, MAX_NAME_BYTES};
use crate::source::Referenced;

pub const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "string", "bytes"];

/// The attributes of a type that Apache Avro does not keep as properties, whatever the type is.
const RESERVED: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];

/// An index of [`Schema::types`].
pub type TypeId = usize;

/// A document of [`Schema::documents`], and a value in it.
pub type Place = (usize, usize);

/// The types of a schema and of its references.
#[derive(Default)]
pub struct Schema {
    pub(super) types: Vec<Type>,
    /// The types from this one on are the schema's own.
    pub(super) root: TypeId,
    /// The names of records, enums and fixed types.
    pub(super) names: BTreeMap<TypeId, Name>,
    /// The last definition of each full name.
    pub(super) definitions: BTreeMap<String, TypeId>,
    /// Where each type is written, in ascending order.
    pub(super) places: Vec<Place>,
    /// The type that each reference has at its top.
    pub(super) referenced: Vec<TypeId>,
    /// The first of the schema's own uses of a name that only Millrace resolves.
    pub(super) unreachable_use: Option<TypeId>,
    documents: Vec<Document<'static>>,
}

pub enum Type {
    Null,
    Boolean,
    Int(IntegerMeaning),
    Long(IntegerMeaning),
    Float,
    Double,
    String,
    /// `bytes`, or `fixed` with its size.
    Bytes(Option<u64>, BytesMeaning),
    Enum {
        symbols: Vec<String>,
        has_default: bool,
    },
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Vec<Field>),
    /// A use of a record, enum or fixed by its name.
    Named(TypeId),
}

pub struct Name {
    pub full: String,
    /// The first type of this full name. A schema may repeat a definition.
    pub first: TypeId,
    /// As they are written.
    pub aliases: Vec<String>,
}

pub struct Field {
    pub name: String,
    pub id: TypeId,
    pub aliases: Vec<String>,
    pub default: Option<Place>,
}

/// The logical type of an integer. A time has its units per second.
#[derive(Clone, Copy)]
pub enum IntegerMeaning {
    Plain,
    Date,
    Time(i64),
    Timestamp(i64),
    LocalTimestamp(i64),
}

/// The logical type of bytes.
#[derive(Clone, Copy)]
pub enum BytesMeaning {
    Plain,
    Decimal { scale: i64, precision: usize },
    BigDecimal,
    Uuid,
    Duration,
}

#[derive(Default)]
struct Parser {
    schema: Schema,
    /// What the aliases so far count towards [`MAX_ALIAS_BYTES`].
    alias_bytes: usize,
    /// The types that wait for the definition of a name, each with the record around it.
    uses: Vec<(TypeId, Option<TypeId>)>,
}

impl Schema {
    /// Reads a schema. Its references may come in any order.
    pub fn parse(text: &str, references: &[Referenced]) -> Result<Schema, SchemaError> {
        let mut parser = Parser::default();
        for source in references.iter().chain([&Referenced { name: "", text }]) {
            parser.add_document(source.text).map_err(|error| error.within(source.name))?;
        }
        let Parser { mut schema, uses, .. } = parser;
        schema.referenced.truncate(references.len());
        for (id, outer) in uses {
            let json = schema.source(id);
            let name = type_name(json)?;
            let in_namespace = schema.definitions.get(&qualified(&name, schema.namespace(outer)));
            // Java's parser also tries the name without a namespace, among the types it has read.
            let bare = schema.definitions.get(&*name);
            let known_bare = bare.filter(|bare| schema.is_defined_before(**bare, id));
            let earlier = in_namespace.filter(|found| schema.names[found].first < id);
            let reachable = earlier.or(known_bare).or(in_namespace);
            let is_unreachable = reachable.is_none() || name.starts_with('.');
            let Some(found) = reachable.or(bare) else {
                let why = format!("the type {name} is not defined; define it, or add a reference");
                let source = references.get(schema.places[id].0);
                return Err(json.invalid(why).within(source.map_or("", |source| source.name)));
            };
            schema.types[id] = Type::Named(*found);
            if is_unreachable && id >= schema.root {
                schema.unreachable_use.get_or_insert(id);
            }
        }
        Ok(schema)
    }

    pub(super) fn json(&self, place: Place) -> Json<'_> {
        self.documents[place.0].at(place.1)
    }

    /// The JSON that defines or names a type.
    pub(super) fn source(&self, id: TypeId) -> Json<'_> {
        self.json(self.places[id])
    }

    /// Whether a named type is written in another document than the type `user`, or ends before it.
    pub(super) fn is_defined_before(&self, definition: TypeId, user: TypeId) -> bool {
        let first = self.names[&definition].first;
        let (document, index) = self.places[first];
        document != self.places[user].0 || index + self.source(first).size() <= self.places[user].1
    }

    /// The definition that a type stands for.
    pub(super) fn resolved(&self, id: TypeId) -> TypeId {
        if let Type::Named(definition) = self.types[id] { definition } else { id }
    }

    /// The full name of a named type, and else the name of its kind.
    pub(super) fn name(&self, id: TypeId) -> &str {
        match self.types[id] {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int(_) => "int",
            Type::Long(_) => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes(None, _) => "bytes",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            _ => &self.names[&self.resolved(id)].full,
        }
    }

    /// About the bytes of memory that do not follow from the size of the text.
    pub fn weight(&self) -> usize {
        let names: usize = self.names.values().map(|name| name.full.len()).sum();
        2 * names + self.types.len() * size_of::<Type>()
    }

    fn namespace(&self, record: Option<TypeId>) -> &str {
        record.map_or("", |id| split_name(&self.names[&id].full).0)
    }
}

impl Type {
    /// Whether Apache Avro keeps an attribute of this type as a property, such as `logicalType`.
    pub fn has_property(&self, key: &str) -> bool {
        !(RESERVED.contains(&key) || key == "default" && matches!(self, Type::Enum { .. }))
    }
}

impl Parser {
    fn add_document(&mut self, text: &str) -> Result<(), SchemaError> {
        let document = Document::with_comments(text)?;
        self.schema.root = self.add(document.root(), None)?;
        self.schema.referenced.push(self.schema.root);
        self.schema.documents.push(document);
        Ok(())
    }

    fn place(&self, json: Json) -> Place {
        (self.schema.documents.len(), json.index)
    }

    fn add(&mut self, json: Json, outer: Option<TypeId>) -> Result<TypeId, SchemaError> {
        let id = self.schema.types.len();
        self.schema.types.push(Type::Null);
        self.schema.places.push(self.place(json));
        if json.is(Shape::Array) {
            let mut branches = Vec::new();
            for branch in json.children() {
                branches.push(self.add(branch, outer)?);
            }
            self.schema.types[id] = Type::Union(branches);
            return Ok(id);
        }
        let is_object = json.is(Shape::Object);
        self.schema.types[id] = match &*type_name(json)? {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Int(integer_meaning(json)),
            "long" => Type::Long(integer_meaning(json)),
            "float" => Type::Float,
            "double" => Type::Double,
            "string" => Type::String,
            "bytes" => Type::Bytes(None, bytes_meaning(json, None)),
            "array" if is_object => Type::Array(self.add(attribute(json, "items")?, outer)?),
            "map" if is_object => Type::Map(self.add(attribute(json, "values")?, outer)?),
            kind @ ("record" | "error" | "enum" | "fixed") if is_object => {
                self.add_name(id, json, outer)?;
                self.definition(id, kind, json)?
            }
            _ => {
                self.uses.push((id, outer));
                return Ok(id);
            }
        };
        Ok(id)
    }

    fn add_name(
        &mut self,
        id: TypeId,
        json: Json,
        outer: Option<TypeId>,
    ) -> Result<(), SchemaError> {
        let namespace = json.get_string("namespace");
        let namespace = namespace.as_deref().unwrap_or_else(|| self.schema.namespace(outer));
        let full = qualified(&string(attribute(json, "name")?)?, namespace);
        if full.len() > MAX_NAME_BYTES {
            let why = json.invalid(format!("a name has over {MAX_NAME_BYTES} bytes"));
            return Err(SchemaError::too_large(why));
        }
        let aliases = aliases(json);
        self.alias_bytes += aliases.len() * full.len();
        if self.alias_bytes > MAX_ALIAS_BYTES {
            return Err(SchemaError::too_large(json.invalid("the types have too many aliases")));
        }
        let previous = self.schema.definitions.insert(full.clone(), id);
        let first = previous.map_or(id, |previous| self.schema.names[&previous].first);
        self.schema.names.insert(id, Name { full, first, aliases });
        Ok(())
    }

    fn definition(&mut self, id: TypeId, kind: &str, json: Json) -> Result<Type, SchemaError> {
        match kind {
            "fixed" => {
                let size = attribute(json, "size")?;
                let size =
                    size.integer().ok_or_else(|| size.invalid("expected a count of bytes"))?;
                Ok(Type::Bytes(Some(size), bytes_meaning(json, Some(size))))
            }
            "enum" => {
                let symbols = strings(attribute(json, "symbols")?)?;
                Ok(Type::Enum { symbols, has_default: json.get_string("default").is_some() })
            }
            _ => {
                let mut fields = Vec::new();
                for field in list(attribute(json, "fields")?)?.children() {
                    fields.push(Field {
                        name: string(attribute(field, "name")?)?.into_owned(),
                        id: self.add(attribute(field, "type")?, Some(id))?,
                        aliases: aliases(field),
                        default: field.get("default").map(|default| self.place(default)),
                    });
                }
                Ok(Type::Record(fields))
            }
        }
    }
}

/// The full name that `name` means within `namespace`.
pub fn qualified(name: &str, namespace: &str) -> String {
    match split_within(name, namespace) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}.{name}"),
    }
}

/// The namespace that `name` has within `namespace`, and the rest of the name.
pub fn split_within<'a>(name: &'a str, namespace: &'a str) -> (&'a str, &'a str) {
    name.rsplit_once('.').unwrap_or((namespace, name))
}

/// The namespace of a full name, and the rest.
pub fn split_name(full: &str) -> (&str, &str) {
    split_within(full, "")
}

fn type_name(json: Json<'_>) -> Result<Cow<'_, str>, SchemaError> {
    let name = if json.is(Shape::Object) { attribute(json, "type")? } else { json };
    name.string().ok_or_else(|| name.invalid("expected the name of a type, in double quotes"))
}

pub fn attribute<'a>(json: Json<'a>, key: &str) -> Result<Json<'a>, SchemaError> {
    json.get(key).ok_or_else(|| json.invalid(format!("the attribute \"{key}\" is missing")))
}

fn string(json: Json<'_>) -> Result<Cow<'_, str>, SchemaError> {
    json.string().ok_or_else(|| json.invalid("expected a string"))
}

fn list(json: Json) -> Result<Json, SchemaError> {
    if json.is(Shape::Array) { Ok(json) } else { Err(json.invalid("expected an array")) }
}

pub fn strings(json: Json) -> Result<Vec<String>, SchemaError> {
    list(json)?.children().map(|name| string(name).map(Cow::into_owned)).collect()
}

fn aliases(json: Json) -> Vec<String> {
    let names = json.get("aliases").into_iter().flat_map(Json::children);
    names.map(|name| name.text().into_owned()).collect()
}

/// The specification says to ignore an unknown logical type.
fn integer_meaning(json: Json) -> IntegerMeaning {
    match &*json.get_string("logicalType").unwrap_or_default() {
        "date" => IntegerMeaning::Date,
        "time-millis" => IntegerMeaning::Time(1_000),
        "time-micros" => IntegerMeaning::Time(1_000_000),
        "timestamp-millis" => IntegerMeaning::Timestamp(1_000),
        "timestamp-micros" => IntegerMeaning::Timestamp(1_000_000),
        "timestamp-nanos" => IntegerMeaning::Timestamp(1_000_000_000),
        "local-timestamp-millis" => IntegerMeaning::LocalTimestamp(1_000),
        "local-timestamp-micros" => IntegerMeaning::LocalTimestamp(1_000_000),
        "local-timestamp-nanos" => IntegerMeaning::LocalTimestamp(1_000_000_000),
        _ => IntegerMeaning::Plain,
    }
}

fn bytes_meaning(json: Json, size: Option<u64>) -> BytesMeaning {
    match (&*json.get_string("logicalType").unwrap_or_default(), size) {
        ("decimal", _) => BytesMeaning::Decimal {
            scale: json.get("scale").and_then(Json::integer).unwrap_or(0),
            precision: json.get("precision").and_then(Json::integer).unwrap_or(usize::MAX),
        },
        ("big-decimal", None) => BytesMeaning::BigDecimal,
        ("uuid", Some(16)) => BytesMeaning::Uuid,
        ("duration", Some(12)) => BytesMeaning::Duration,
        _ => BytesMeaning::Plain,
    }
}
