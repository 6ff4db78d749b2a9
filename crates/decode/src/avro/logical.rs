//! Which logical types Java recognizes. It prints their attributes before the other properties.

use super::number::integer;
use super::schema::{BytesMeaning, IntegerMeaning, Schema, Type, TypeId};
use crate::document::Json;

/// A type with one of these properties has no logical type in Java.
const JAVA_CLASSES: [&str; 4] =
    ["avro.java.string", "java-class", "java-key-class", "java-element-class"];

/// The attributes that define the logical type of a type; none if the logical type is invalid.
pub fn logical_attributes(schema: &Schema, id: TypeId) -> &'static [&'static str] {
    let json = schema.source(id);
    let Some(name) = json.get_string("logicalType") else { return &[] };
    if JAVA_CLASSES.iter().any(|key| json.get_string(key).is_some()) {
        return &[];
    }
    let is_for_int = matches!(&*name, "date" | "time-millis");
    let is_valid = match &schema.types[id] {
        Type::Bytes(size, BytesMeaning::Decimal { .. }) => return decimal_attributes(json, *size),
        Type::Bytes(_, meaning) => !matches!(meaning, BytesMeaning::Plain),
        Type::Int(_) => is_for_int,
        Type::Long(meaning) => !is_for_int && !matches!(meaning, IntegerMeaning::Plain),
        Type::String => name == "uuid",
        // Confluent adds the logical types `map` and `variant`.
        Type::Array(items) if name == "map" => match &schema.types[schema.resolved(*items)] {
            Type::Record(fields) => fields.iter().map(|field| &field.name).eq(["key", "value"]),
            _ => false,
        },
        Type::Record(fields) if name == "variant" => {
            fields.len() == 2
                && fields.iter().all(|field| {
                    matches!(&*field.name, "metadata" | "value")
                        && matches!(schema.types[field.id], Type::Bytes(None, _))
                })
        }
        _ => false,
    };
    if is_valid { &["logicalType"] } else { &[] }
}

fn decimal_attributes(json: Json, size: Option<u64>) -> &'static [&'static str] {
    let digits = |bytes: u64| (std::f64::consts::LOG10_2 * (8.0 * bytes as f64 - 1.0)) as i32;
    let precisions = 1..=size.map_or(i32::MAX, digits);
    let precision =
        json.get("precision").and_then(integer).filter(|given| precisions.contains(given));
    match (precision, json.get("scale").map_or(Some(0), integer)) {
        (Some(_), Some(0)) => &["logicalType", "precision"],
        (Some(precision), Some(scale)) if (1..=precision).contains(&scale) => {
            &["logicalType", "precision", "scale"]
        }
        _ => &[],
    }
}
