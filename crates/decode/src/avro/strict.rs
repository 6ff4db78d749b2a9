//! The rules of Avro's specification that a new schema must follow, and that decoding does not need.

use std::collections::BTreeSet;

use super::encode::check_default;
use super::schema::{Field, PRIMITIVES, Schema, Type, TypeId, attribute, split_name, strings};
use crate::document::{Json, Wrong};
use crate::error::{Misfit, SchemaError};
use crate::steps::Steps;

/// Checks the schema's own types. Its references were checked when they were registered.
pub fn check(schema: &Schema) -> Result<(), SchemaError> {
    let mut defined = BTreeSet::new();
    let mut steps = Steps::to_encode(schema.json(schema.places[schema.root]).raw().len());
    for id in schema.root..schema.types.len() {
        let json = schema.json(schema.places[id]);
        let name = schema.name(id);
        if schema.names.contains_key(&id) {
            check_full_name(json, name)?;
            if PRIMITIVES.contains(&name) || !defined.insert(name) {
                return Err(json.invalid(format!("{name} is defined already; use it by its name")));
            }
        }
        match &schema.types[id] {
            Type::Named(definition) if *definition > id => {
                let why =
                    format!("{name} is defined further down; define it once, at its first use");
                return Err(json.invalid(why));
            }
            Type::Union(branches) => check_union(schema, branches)?,
            Type::Enum { symbols, .. } => check_enum(json, symbols)?,
            Type::Record(fields) => check_fields(schema, json, fields, &mut steps)?,
            _ => {}
        }
    }
    Ok(())
}

/// A namespace may have hyphens, because connectors derive namespaces from the names of topics.
fn check_full_name(json: Json, full: &str) -> Result<(), SchemaError> {
    let (namespace, name) = split_name(full);
    let is_allowed = |char: char| char.is_alphanumeric() || "_-.".contains(char);
    if !namespace.chars().all(is_allowed) {
        let why =
            format!("the namespace {namespace:?} is invalid; use names with dots between them");
        return Err(json.invalid(why));
    }
    json.get("aliases").map(strings).transpose()?;
    check_name(attribute(json, "name")?, name, &mut BTreeSet::new())
}

fn check_name<'a>(
    json: Json,
    name: &'a str,
    taken: &mut BTreeSet<&'a str>,
) -> Result<(), SchemaError> {
    let is_valid = name.starts_with(|char: char| !char.is_numeric())
        && name.chars().all(|char| char.is_alphanumeric() || char == '_');
    if !is_valid {
        let rule = "use letters, digits and underscores, and no digit at the beginning";
        return Err(json.invalid(format!("the name {name:?} is invalid; {rule}")));
    }
    if taken.insert(name) { Ok(()) } else { Err(json.invalid(format!("{name} occurs twice"))) }
}

fn check_union(schema: &Schema, branches: &[TypeId]) -> Result<(), SchemaError> {
    let mut taken = BTreeSet::new();
    for branch in branches {
        let json = schema.json(schema.places[*branch]);
        let name = schema.name(*branch);
        if matches!(schema.types[*branch], Type::Union(_)) {
            return Err(json.invalid("a union cannot be a branch of a union; merge the two"));
        }
        if !taken.insert(name) {
            return Err(json.invalid(format!("the union has {name} twice")));
        }
    }
    Ok(())
}

fn check_enum(json: Json, symbols: &[String]) -> Result<(), SchemaError> {
    let mut taken = BTreeSet::new();
    for (written, symbol) in attribute(json, "symbols")?.children().zip(symbols) {
        check_name(written, symbol, &mut taken)?;
    }
    match json.get_string("default") {
        Some(default) if !taken.contains(&*default) => {
            Err(json.invalid(format!("the default {default} is none of the symbols")))
        }
        _ => Ok(()),
    }
}

fn check_fields(
    schema: &Schema,
    json: Json,
    fields: &[Field],
    steps: &mut Steps,
) -> Result<(), SchemaError> {
    let mut taken = BTreeSet::new();
    for (written, field) in attribute(json, "fields")?.children().zip(fields) {
        check_name(attribute(written, "name")?, &field.name, &mut taken)?;
        written.get("aliases").map(strings).transpose()?;
        if let Some(order) = written.get("order")
            && !["ascending", "descending", "ignore"].contains(&&*order.text().to_lowercase())
        {
            return Err(order.invalid("expected ascending, descending or ignore"));
        }
        let Some(default) = field.default.map(|place| schema.json(place)) else { continue };
        check_default(schema, field.id, default, steps).map_err(|wrong| match wrong {
            Wrong::Final(_) => SchemaError::too_large(default.invalid("the default is too large")),
            Wrong::Value(..) => SchemaError::invalid(format!(
                "{}, as the default of the field {}",
                Misfit::from(wrong),
                field.name
            )),
        })?;
    }
    Ok(())
}
