//! The rules that Apache Avro's Java parser has for a new schema, and that decoding does not need.
//!
//! The rules are wider here for what Connect's converter writes and Java's deserializer reads: letters
//! of any alphabet, hyphens in a namespace, and the default `"NaN"` of an optional `double`.

use std::collections::BTreeSet;

use super::number::{integer, is_integer, quoted_default};
use super::print::conflicting_definition;
use super::schema::{Field, PRIMITIVES, Schema, Type, TypeId, attribute, split_name, strings};
use crate::document::{Json, Shape};
use crate::error::SchemaError;
use crate::limits::MAX_DEPTH;
use crate::steps::{Exhausted, Steps};

/// Checks the schema's own types. Its references were checked when they were registered.
pub fn check(schema: &Schema) -> Result<(), SchemaError> {
    if let Some(id) = conflicting_definition(schema) {
        let name = schema.name(id);
        let why = format!("{name} is defined already, and differently; rename one of the two");
        return Err(schema.source(id).invalid(why));
    }
    if let Some(id) = schema.unreachable_use {
        let name = schema.name(id);
        let why = format!("Java cannot find the type {name} from here; give the type a namespace");
        return Err(schema.source(id).invalid(why));
    }
    let steps = Steps::to_encode(schema.source(schema.root).raw().len());
    let mut defaults = Defaults { schema, steps };
    for id in schema.root..schema.types.len() {
        let json = schema.source(id);
        if schema.names.contains_key(&id) {
            check_full_name(json, schema.name(id))?;
        }
        match &schema.types[id] {
            Type::Union(branches) => check_union(schema, branches)?,
            Type::Enum { symbols, .. } => check_enum(json, symbols)?,
            Type::Bytes(Some(_), _) => check_size(attribute(json, "size")?)?,
            container @ (Type::Array(_) | Type::Map(_)) => check_properties(json, container)?,
            record @ Type::Record(fields) => {
                check_properties(json, record)?;
                check_fields(json, fields)?;
                fields.iter().try_for_each(|field| defaults.check(field))?;
            }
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
    if PRIMITIVES.contains(&full) {
        return Err(json.invalid(format!("{full} is a primitive type; choose another name")));
    }
    if let Some(aliases) = json.get("aliases") {
        for (written, alias) in aliases.children().zip(strings(aliases)?) {
            check_name(written, split_name(&alias).1, &mut BTreeSet::new())?;
        }
    }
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
        let json = schema.source(*branch);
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

fn check_size(size: Json) -> Result<(), SchemaError> {
    // Java's largest array.
    match integer::<i32>(size) {
        Some(bytes) if bytes <= i32::MAX - 8 => Ok(()),
        _ => Err(size.invalid("expected a count of bytes below 2 GiB, written with digits only")),
    }
}

/// Java cannot read a record, array or map that has an integer of over 64 bits in a property.
fn check_properties(json: Json, owner: &Type) -> Result<(), SchemaError> {
    let properties = json.members().filter(|(key, _)| owner.has_property(&key.text()));
    let mut values = Vec::from_iter(properties.map(|(_, value)| value));
    while let Some(value) = values.pop() {
        if is_integer(value) && integer::<i64>(value).is_none() {
            return Err(value.invalid("the integer has over 64 bits; write it as a string"));
        }
        values.extend(value.children());
    }
    Ok(())
}

fn check_fields(json: Json, fields: &[Field]) -> Result<(), SchemaError> {
    let mut taken = BTreeSet::new();
    for (written, field) in attribute(json, "fields")?.children().zip(fields) {
        check_name(attribute(written, "name")?, &field.name, &mut taken)?;
        written.get("aliases").map(strings).transpose()?;
        if let Some(order) = written.get("order")
            && !["ascending", "descending", "ignore"].contains(&&*order.text().to_lowercase())
        {
            return Err(order.invalid("expected ascending, descending or ignore"));
        }
    }
    Ok(())
}

/// Checks defaults as Java does, by their kind of JSON. So any string passes for an enum or a fixed.
struct Defaults<'a> {
    schema: &'a Schema,
    steps: Steps,
}

impl Defaults<'_> {
    fn check(&mut self, field: &Field) -> Result<(), SchemaError> {
        let Some(default) = field.default.map(|place| self.schema.json(place)) else {
            return Ok(());
        };
        let remedy = match self.schema.types[field.id] {
            Type::Named(definition) if !self.schema.is_defined_before(definition, field.id) => {
                "define the type before this field"
            }
            _ => "correct the default, or remove it",
        };
        match self.has_default(field, 0) {
            Ok(true) => Ok(()),
            Ok(false) => Err(default.invalid(format!(
                "the default of the field {} does not fit the type {}; {remedy}",
                field.name,
                self.schema.name(field.id)
            ))),
            Err(Exhausted) => {
                Err(SchemaError::too_large(default.invalid("the default is too large")))
            }
        }
    }

    fn has_default(&mut self, field: &Field, depth: usize) -> Result<bool, Exhausted> {
        let Some(default) = field.default.map(|place| self.schema.json(place)) else {
            return Ok(false);
        };
        if matches!(self.schema.types[field.id], Type::Float | Type::Double) {
            self.steps.scan(default.raw())?;
        }
        Ok(quoted_default(self.schema, field).is_some() || self.fits(field.id, default, depth)?)
    }

    fn fits(&mut self, id: TypeId, json: Json, depth: usize) -> Result<bool, Exhausted> {
        if depth > MAX_DEPTH {
            return Err(Exhausted);
        }
        self.steps.take(1)?;
        let schema = self.schema;
        match (&schema.types[id], json.shape()) {
            // Until a definition has ended, Java takes its name for a record.
            (Type::Named(definition), shape) => Ok((shape == Shape::Object
                || schema.is_defined_before(*definition, id))
                && self.fits(*definition, json, depth)?),
            (Type::Union(branches), _) => {
                for branch in branches {
                    if self.fits(*branch, json, depth + 1)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            (Type::Array(items), Shape::Array) => self.all_fit(*items, json.children(), depth + 1),
            (Type::Map(values), Shape::Object) => {
                self.all_fit(*values, json.members().map(|(_, value)| value), depth + 1)
            }
            (Type::Record(fields), Shape::Object) => self.record_fits(fields, json, depth + 1),
            (number @ (Type::Int(_) | Type::Long(_)), Shape::Number) => {
                self.steps.scan(json.raw())?;
                let is_long = matches!(number, Type::Long(_)) && integer::<i64>(json).is_some();
                Ok(is_long || integer::<i32>(json).is_some())
            }
            (Type::Float | Type::Double, Shape::String) => {
                Ok(matches!(json.raw(), r#""NaN""# | r#""Infinity""# | r#""-Infinity""#))
            }
            (Type::Null, Shape::Null)
            | (Type::Boolean, Shape::Boolean)
            | (Type::Float | Type::Double, Shape::Number)
            | (Type::String | Type::Bytes(..) | Type::Enum { .. }, Shape::String) => Ok(true),
            _ => Ok(false),
        }
    }

    fn all_fit<'a>(
        &mut self,
        id: TypeId,
        values: impl Iterator<Item = Json<'a>>,
        depth: usize,
    ) -> Result<bool, Exhausted> {
        for value in values {
            if !self.fits(id, value, depth)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn record_fits(
        &mut self,
        fields: &[Field],
        json: Json,
        depth: usize,
    ) -> Result<bool, Exhausted> {
        json.members().try_for_each(|(key, _)| self.steps.scan(key.raw()))?;
        let members = json.by_name();
        for field in fields {
            let fits = match members.get(field.name.as_str()) {
                Some(value) => self.fits(field.id, *value, depth)?,
                None => self.has_default(field, depth)?,
            };
            if !fits {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
