//! Reads what decoding needs of an Avro schema. The registry has checked the rest.
//!
//! The parser recurses along the JSON, whose depth serde_json limits, and never along a name.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::error::DecodeError;
use crate::limits::MAX_NAME_BYTES;

/// An index of [`Schema::types`].
pub type TypeId = usize;

/// The types of a schema and of its references.
pub struct Schema {
    pub(super) types: Vec<Type>,
    pub(super) root: TypeId,
}

pub enum Type {
    Null,
    Boolean,
    /// `int` or `long`, which are encoded alike.
    Integer(IntegerMeaning),
    Float,
    Double,
    String,
    /// `bytes`, or `fixed` with its size.
    Bytes(Option<u64>, BytesMeaning),
    Enum(Vec<String>),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Vec<(String, TypeId)>),
    /// A use of a record, enum or fixed by its name.
    Named(TypeId),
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
    Decimal { scale: i64 },
    BigDecimal,
    Uuid,
    Duration,
}

/// A namespace and a name in it.
type FullName<'a> = (&'a str, &'a str);

#[derive(Default)]
struct Parser<'a> {
    types: Vec<Type>,
    definitions: BTreeMap<FullName<'a>, TypeId>,
    /// The places in `types` that wait for the definition of a name.
    uses: Vec<(TypeId, FullName<'a>)>,
}

impl Schema {
    /// Reads a schema. Its references may come in any order.
    pub fn parse(text: &str, references: &[&str]) -> Result<Schema, DecodeError> {
        let documents = references.iter().chain([&text]).map(|text| text.parse());
        let documents: Vec<Value> = Result::from_iter(documents).map_err(DecodeError::schema)?;
        let mut parser = Parser::default();
        let mut root = 0;
        for document in &documents {
            root = parser.add(document, "")?;
        }
        let Parser { mut types, definitions, uses } = parser;
        for (id, (namespace, name)) in uses {
            // Java's parser also tries the name without a namespace.
            let found =
                [namespace, ""].into_iter().find_map(|space| definitions.get(&(space, name)));
            let undefined = || DecodeError::schema(format!("the type {name} is not defined"));
            types[id] = Type::Named(*found.ok_or_else(undefined)?);
        }
        Ok(Schema { types, root })
    }
}

impl<'a> Parser<'a> {
    fn add(&mut self, json: &'a Value, namespace: &'a str) -> Result<TypeId, DecodeError> {
        let id = self.types.len();
        self.types.push(Type::Null);
        if let Value::Array(branches) = json {
            let branches = branches.iter().map(|branch| self.add(branch, namespace));
            self.types[id] = Type::Union(branches.collect::<Result<_, _>>()?);
            return Ok(id);
        }
        self.types[id] = match json.as_str().map_or_else(|| text(json, "type"), Ok)? {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" | "long" => Type::Integer(integer_meaning(json)),
            "float" => Type::Float,
            "double" => Type::Double,
            "string" => Type::String,
            "bytes" => Type::Bytes(None, bytes_meaning(json, None)),
            "array" if json.is_object() => Type::Array(self.add(&json["items"], namespace)?),
            "map" if json.is_object() => Type::Map(self.add(&json["values"], namespace)?),
            kind @ ("record" | "error" | "enum" | "fixed") if json.is_object() => {
                let namespace = json["namespace"].as_str().unwrap_or(namespace);
                let name = full_name(text(json, "name")?, namespace)?;
                self.definitions.insert(name, id);
                self.definition(kind, json, name.0)?
            }
            name => {
                self.uses.push((id, full_name(name, namespace)?));
                return Ok(id);
            }
        };
        Ok(id)
    }

    fn definition(
        &mut self,
        kind: &str,
        json: &'a Value,
        namespace: &'a str,
    ) -> Result<Type, DecodeError> {
        let list = |key| json[key].as_array().ok_or_else(|| lacks(key));
        match kind {
            "fixed" => {
                let size = Some(json["size"].as_u64().ok_or_else(|| lacks("size"))?);
                Ok(Type::Bytes(size, bytes_meaning(json, size)))
            }
            "enum" => {
                let symbols = list("symbols")?.iter().map(|name| name.as_str().map(str::to_owned));
                Option::from_iter(symbols).map(Type::Enum).ok_or_else(|| lacks("symbols"))
            }
            _ => {
                let mut fields = Vec::new();
                for field in list("fields")? {
                    let name = text(field, "name")?.to_owned();
                    fields.push((name, self.add(&field["type"], namespace)?));
                }
                Ok(Type::Record(fields))
            }
        }
    }
}

fn full_name<'a>(name: &'a str, namespace: &'a str) -> Result<FullName<'a>, DecodeError> {
    let (namespace, name) = name.rsplit_once('.').unwrap_or((namespace, name));
    if namespace.len() + name.len() > MAX_NAME_BYTES {
        return Err(DecodeError::schema(format!("a name is too long: {namespace}.{name}")));
    }
    Ok((namespace, name))
}

fn text<'a>(json: &'a Value, key: &str) -> Result<&'a str, DecodeError> {
    json[key].as_str().ok_or_else(|| lacks(key))
}

fn lacks(key: &str) -> DecodeError {
    DecodeError::schema(format!("an attribute \"{key}\" is missing or invalid"))
}

/// The specification says to ignore an unknown logical type.
fn integer_meaning(json: &Value) -> IntegerMeaning {
    match json["logicalType"].as_str().unwrap_or_default() {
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

fn bytes_meaning(json: &Value, size: Option<u64>) -> BytesMeaning {
    match (json["logicalType"].as_str().unwrap_or_default(), size) {
        ("decimal", _) => BytesMeaning::Decimal { scale: json["scale"].as_i64().unwrap_or(0) },
        ("big-decimal", None) => BytesMeaning::BigDecimal,
        ("uuid", Some(16)) => BytesMeaning::Uuid,
        ("duration", Some(12)) => BytesMeaning::Duration,
        _ => BytesMeaning::Plain,
    }
}
