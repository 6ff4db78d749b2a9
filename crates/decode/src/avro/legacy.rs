//! Which Avro schemas Millrace 0.4.0 took for one version. It compared the JSON as written, apart from
//! the order of attributes, the qualification of names, and the spelling of an integer default.

use std::collections::BTreeSet;

use super::schema::{PRIMITIVES, Schema, Type, split_name};
use crate::document::{Json, Style, quoted, write_key, write_list};

pub fn legacy_identity(schema: &Schema) -> String {
    let mut text = String::new();
    write_type(schema, schema.source(schema.root), "", &mut text);
    text
}

fn write_type(schema: &Schema, json: Json, outer: &str, text: &mut String) {
    let document = schema.places[schema.root].0;
    let id = schema.places.partition_point(|place| *place < (document, json.index));
    let (namespace, name) = split_name(schema.name(id));
    let inner = match schema.types[id] {
        Type::Union(_) => {
            return write_list(json, text, &|branch, text| write_type(schema, branch, outer, text));
        }
        Type::Named(_) => return text.push_str(&quoted(relative(schema.name(id), outer))),
        _ if json.members().count() <= 1 => return text.push_str(&quoted(name)),
        Type::Array(_) => "items",
        Type::Map(_) => "values",
        Type::Record(_) => "fields",
        Type::Bytes(Some(_), _) => "size",
        _ => "type",
    };
    let is_named = schema.names.contains_key(&id);
    text.extend([&quoted(schema.name(id)), "{"]);
    for (key, value) in json.by_name() {
        match &*key {
            "name" | "namespace" if is_named => {}
            "aliases" if is_named => write_aliases(value, namespace, text),
            "size" if inner == key => write_integer(&key, value, text),
            "fields" if inner == key => {
                write_list(value, text, &|field, text| write_field(schema, field, namespace, text));
            }
            "items" | "values" if inner == key => write_type(schema, value, outer, text),
            _ => text.extend([quoted(&key), value.print(Style::Sorted)]),
        }
    }
    text.push('}');
}

fn write_field(schema: &Schema, json: Json, namespace: &str, text: &mut String) {
    text.push('{');
    for (key, value) in json.by_name() {
        match &*key {
            "order" if value.string().is_none_or(|order| order == "ascending") => {}
            "aliases" => write_aliases(value, "", text),
            "default" => write_integer(&key, value, text),
            "type" => write_type(schema, value, namespace, text),
            _ => text.extend([quoted(&key), value.print(Style::Sorted)]),
        }
    }
    text.push('}');
}

fn write_integer(key: &str, json: Json, text: &mut String) {
    write_key(key, text);
    let integer = json.integer::<i64>().map(|integer| integer.to_string());
    text.push_str(&integer.unwrap_or_else(|| json.print(Style::Sorted)));
}

fn write_aliases(json: Json, namespace: &str, text: &mut String) {
    let aliases = json.children().map(|alias| quoted(relative(&alias.text(), namespace)));
    text.extend(BTreeSet::from_iter(aliases).iter().flat_map(|alias| ["@", alias]));
}

fn relative<'a>(full: &'a str, namespace: &str) -> &'a str {
    let (own, name) = split_name(full);
    if own == namespace && !PRIMITIVES.contains(&name) { name } else { full }
}
