//! Prints an Avro schema as Confluent's registry does with Apache Avro's Java library.
//!
//! The text has no spaces, and the attributes of the specification have one order. A named type is
//! defined at its first use, unless it is the top of a reference. Each name is as short as its place
//! allows. An attribute that has no meaning at its place, such as the `doc` of an `int`, is dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::legacy::legacy_identity;
use super::logical::logical_attributes;
use super::number::{self, write_double, write_value};
use super::schema::{Field, PRIMITIVES, Schema, Type, TypeId, qualified, split_name, split_within};
use crate::document::jackson::{self, Member, write_comma, write_key, write_string};
use crate::document::{Document, Json, Shape, Style};
use crate::limits::MAX_JSON_DEPTH;

/// The attributes of a field that are no properties.
const FIELD_ATTRIBUTES: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

/// A type with such a name, or with that of a primitive, is always named with its namespace.
const COMPLEX_TYPES: [&str; 6] = ["record", "enum", "array", "map", "union", "fixed"];

/// The text that a registry stores, and the normal form.
///
/// The schema stays as it is written if Java's print could not be read again: if it has over
/// `max_bytes`, nests too deeply, or would lose one of two different definitions of a name.
pub fn texts(schema: &Schema, max_bytes: usize) -> [String; 2] {
    let is_consistent = conflicting_definition(schema).is_none();
    // If the schema is a type that its references define, Confluent does not normalize the type.
    let top = schema.names.get(&schema.resolved(schema.root));
    let is_referenced = top.is_some_and(|name| name.first < schema.root);
    [Form::Stored, if is_referenced { Form::Stored } else { Form::Normal }].map(|form| {
        let mut printer = Printer::new(schema, form);
        for id in schema.referenced.iter().map(|id| schema.resolved(*id)) {
            let name = schema.names.get(&id);
            printer.defined.extend(name.map(|name| (name.first, split_name(&name.full).0)));
        }
        let is_printed = is_consistent && printer.any(schema.root, "", 0).is_some();
        let text = printer.text;
        if is_printed && text.len() <= max_bytes && Document::parse(text.as_str().into()).is_ok() {
            text
        } else {
            schema.source(schema.root).print(Style::Compact)
        }
    })
}

/// Equal for two schemas that are equal in Java, and have the same docs, aliases and enum defaults.
/// It covers the referenced types, so a schema with references equals the same schema written out.
pub fn identity(schema: &Schema) -> String {
    if conflicting_definition(schema).is_some() {
        return legacy_identity(schema);
    }
    let mut printer = Printer::new(schema, Form::Identity);
    printer.any(schema.root, "", 0);
    let mut printed = 0;
    while let Some(id) = printer.numbered.get(printed).copied() {
        printer.definition(id, "", 0);
        printed += 1;
    }
    printer.text
}

/// The first of the schema's own types that differs from an earlier definition of its name.
pub fn conflicting_definition(schema: &Schema) -> Option<TypeId> {
    let mut printer = Printer::new(schema, Form::Structure);
    let mut structure = |id: TypeId| {
        printer.definition(id, "", 0);
        std::mem::take(&mut printer.text)
    };
    let mut originals = BTreeMap::new();
    let mut repeated = schema.names.range(schema.root..).filter(|(id, name)| name.first != **id);
    let conflict = repeated.find(|(id, name)| {
        structure(**id) != *originals.entry(name.first).or_insert_with(|| structure(name.first))
    });
    conflict.map(|(id, _)| *id)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// Confluent's `canonicalString()`.
    Stored,
    /// Confluent's `normalize()`: sorted, and with each default converted to the type of its field.
    Normal,
    /// Sorted, and with a number in place of each named type. The definitions are printed apart.
    Identity,
    /// As `Identity`, but without what Java's `Schema.equals` ignores: docs, aliases, enum defaults.
    Structure,
}

struct Printer<'a> {
    schema: &'a Schema,
    form: Form,
    text: String,
    /// The first definition of each name that needs no definition any more, and its printed namespace.
    defined: BTreeMap<TypeId, &'a str>,
    /// The named types that have a number, in the order of their numbers.
    numbered: Vec<TypeId>,
    /// The number for the first definition of each name.
    numbers: BTreeMap<TypeId, usize>,
    /// The fields of records by name, kept because a default may hold one record many times.
    field_types: BTreeMap<TypeId, Rc<BTreeMap<&'a str, TypeId>>>,
}

/// The methods that follow types return `None` if the text would nest too deeply.
impl<'a> Printer<'a> {
    fn new(schema: &'a Schema, form: Form) -> Printer<'a> {
        Printer {
            schema,
            form,
            text: String::new(),
            defined: BTreeMap::new(),
            numbered: Vec::new(),
            numbers: BTreeMap::new(),
            field_types: BTreeMap::new(),
        }
    }

    fn any(&mut self, id: TypeId, namespace: &'a str, depth: usize) -> Option<()> {
        if depth > MAX_JSON_DEPTH {
            return None;
        }
        let schema = self.schema;
        let id = schema.resolved(id);
        if schema.names.contains_key(&id) {
            return self.named(id, namespace, depth);
        }
        let properties = self.properties(id);
        let inner = match &schema.types[id] {
            Type::Union(branches) => {
                self.text.push('[');
                for branch in branches {
                    write_comma(&mut self.text);
                    self.any(*branch, namespace, depth + 1)?;
                }
                self.text.push(']');
                return Some(());
            }
            Type::Array(items) => Some(("items", *items)),
            Type::Map(values) => Some(("values", *values)),
            _ if properties.is_empty() => {
                write_string(schema.name(id), &mut self.text);
                return Some(());
            }
            _ => None,
        };
        self.text.push('{');
        self.string("type", schema.name(id));
        if let Some((key, inner)) = inner {
            write_key(key, &mut self.text);
            self.any(inner, namespace, depth + 1)?;
        }
        self.members(properties);
        self.text.push('}');
        Some(())
    }

    fn named(&mut self, id: TypeId, outer: &'a str, depth: usize) -> Option<()> {
        let name = &self.schema.names[&id];
        if matches!(self.form, Form::Identity | Form::Structure) {
            let number = self.numbers.entry(name.first).or_insert_with(|| {
                self.numbered.push(id);
                self.numbered.len()
            });
            self.text.push_str(&number.to_string());
        } else if let Some(namespace) = self.defined.get(&name.first) {
            write_string(&relative(namespace, split_name(&name.full).1, outer), &mut self.text);
        } else {
            self.definition(id, outer, depth)?;
        }
        Some(())
    }

    fn definition(&mut self, id: TypeId, outer: &'a str, depth: usize) -> Option<()> {
        let schema = self.schema;
        let json = schema.source(id);
        let (own, name) = split_name(schema.name(id));
        // Confluent's normal form moves a type without a namespace into the namespace around it.
        let is_moved = self.form == Form::Normal && own.is_empty() && !outer.is_empty();
        let namespace = if is_moved && !schema.definitions.contains_key(&qualified(name, outer)) {
            outer
        } else {
            own
        };
        self.defined.insert(schema.names[&id].first, namespace);
        let kind = json.get_string("type").unwrap_or_default();
        self.text.push('{');
        self.string(
            "type",
            if kind == "error" && self.form != Form::Stored { "record" } else { &kind },
        );
        self.string("name", name);
        if namespace != outer {
            self.string("namespace", namespace);
        }
        if self.form != Form::Normal || json.get_string("doc").is_some_and(|doc| !doc.is_empty()) {
            self.annotation(json, "doc");
        }
        match &schema.types[id] {
            Type::Record(fields) => {
                self.text.push_str(",\"fields\":[");
                for (written, field) in json.get("fields")?.children().zip(fields) {
                    self.field(written, field, namespace, depth + 2)?;
                }
                self.text.push(']');
            }
            Type::Bytes(Some(size), _) => self.text.extend([",\"size\":", &size.to_string()]),
            Type::Enum { symbols, .. } => {
                self.list("symbols", symbols);
                self.annotation(json, "default");
            }
            _ => {}
        }
        self.members(self.properties(id));
        self.type_aliases(id, namespace);
        self.text.push('}');
        Some(())
    }

    fn field(&mut self, json: Json, field: &Field, namespace: &'a str, depth: usize) -> Option<()> {
        write_comma(&mut self.text);
        self.text.push('{');
        self.string("name", &field.name);
        write_key("type", &mut self.text);
        self.any(field.id, namespace, depth + 1)?;
        self.annotation(json, "doc");
        self.default(field);
        let order = json.get_string("order").map(|order| order.to_lowercase());
        if let Some(order) = order.filter(|order| order != "ascending") {
            self.string("order", &order);
        }
        self.aliases(field.aliases.clone(), |alias| alias);
        let mut properties = jackson::members(json, self.form != Form::Stored);
        properties.retain(|(key, _)| !FIELD_ATTRIBUTES.contains(&&**key));
        self.members(properties);
        self.text.push('}');
        Some(())
    }

    fn default(&mut self, field: &Field) {
        let Some(default) = field.default.map(|place| self.schema.json(place)) else { return };
        let start = self.text.len();
        write_key("default", &mut self.text);
        let is_float = matches!(self.schema.types[field.id], Type::Float);
        match (number::quoted_default(self.schema, field), self.form) {
            (Some(number), Form::Normal) if is_float => {
                write_double(number::through_float(number), &mut self.text);
            }
            (Some(number), _) => write_double(number, &mut self.text),
            (None, Form::Normal) => {
                if !self.converted(field.id, default) {
                    self.text.truncate(start);
                }
            }
            (None, form) => write_value(default, form != Form::Stored, &mut self.text),
        }
    }

    /// Prints a default as a value of its type, which for a union is the first branch.
    /// Prints nothing and returns false if the type has no such value.
    fn converted(&mut self, id: TypeId, json: Json) -> bool {
        let schema = self.schema;
        let id = match &schema.types[id] {
            Type::Union(branches) => branches.first().copied().unwrap_or(id),
            _ => id,
        };
        let text = &mut self.text;
        match (&schema.types[schema.resolved(id)], json.shape()) {
            (_, Shape::Number) if number::is_integer(json) && json.integer::<i64>().is_none() => {
                return false;
            }
            (Type::Float, Shape::Number) => {
                write_double(number::through_float(number::double(json)), text);
            }
            (Type::Double, Shape::Number) => write_double(number::double(json), text),
            (Type::Int(_) | Type::Long(_), Shape::Number) if number::is_integer(json) => {
                write_value(json, true, text);
            }
            (Type::Bytes(..), Shape::String) => {
                write_string(&json.text().replace(|char| char > '\u{ff}', "?"), text);
            }
            (Type::String | Type::Enum { .. }, Shape::String) => write_value(json, true, text),
            (_, Shape::Number | Shape::String) => return false,
            (Type::Array(items), Shape::Array) => {
                text.push('[');
                for element in json.children() {
                    write_comma(&mut self.text);
                    self.converted_part(Some(*items), element);
                }
                self.text.push(']');
            }
            (Type::Map(values), Shape::Object) => self.converted_members(json, &|_| Some(*values)),
            (Type::Record(fields), Shape::Object) => {
                let by_name = || fields.iter().map(|field| (&*field.name, field.id)).collect();
                let types = Rc::clone(
                    self.field_types
                        .entry(schema.resolved(id))
                        .or_insert_with(|| Rc::new(by_name())),
                );
                self.converted_members(json, &|name| types.get(name).copied());
            }
            _ => write_value(json, true, text),
        }
        true
    }

    fn converted_members(&mut self, json: Json, type_of: &dyn Fn(&str) -> Option<TypeId>) {
        self.text.push('{');
        for (name, value) in jackson::members(json, true) {
            write_key(&name, &mut self.text);
            self.converted_part(type_of(&name), value);
        }
        self.text.push('}');
    }

    /// Confluent fails on a part of a default that it cannot convert. Here the part stays.
    fn converted_part(&mut self, id: Option<TypeId>, json: Json) {
        if !id.is_some_and(|id| self.converted(id, json)) {
            write_value(json, true, &mut self.text);
        }
    }

    /// The properties of a type, in the order of the form.
    fn properties(&self, id: TypeId) -> Vec<Member<'a>> {
        let owner = &self.schema.types[id];
        let mut properties = jackson::members(self.schema.source(id), self.form != Form::Stored);
        properties.retain(|(key, _)| owner.has_property(key));
        // Java's parser copies records and arrays, and a copy gets its logical type first.
        let is_copied =
            self.form == Form::Stored && matches!(owner, Type::Record(_) | Type::Array(_));
        if self.form == Form::Normal || is_copied {
            let leading = logical_attributes(self.schema, id);
            properties.sort_by_key(|(key, _)| {
                leading.iter().position(|name| name == key).unwrap_or(leading.len())
            });
        }
        properties
    }

    fn type_aliases(&mut self, id: TypeId, printed_namespace: &str) {
        let name = &self.schema.names[&id];
        let own = split_name(&name.full).0;
        let is_identity = self.form == Form::Identity;
        let aliases = name.aliases.iter().map(|alias| match split_within(alias, own) {
            ("", name) if !own.is_empty() => format!(".{name}"),
            ("", name) => name.to_owned(),
            (namespace, name) => format!("{namespace}.{name}"),
        });
        self.aliases(Vec::from_iter(aliases), |alias| {
            if is_identity {
                alias
            } else {
                let (namespace, name) = split_within(&alias, printed_namespace);
                relative(namespace, name, printed_namespace)
            }
        });
    }

    /// Prints each alias once, as `spelling` writes it.
    fn aliases(&mut self, mut aliases: Vec<String>, spelling: impl Fn(String) -> String) {
        if aliases.is_empty() || self.form == Form::Structure {
            return;
        }
        if self.form != Form::Stored {
            aliases.sort();
        }
        let mut seen = BTreeSet::new();
        let key = |alias: String| if self.form == Form::Normal { spelling(alias) } else { alias };
        aliases.retain(|alias| seen.insert(key(alias.clone())));
        self.list("aliases", &Vec::from_iter(aliases.into_iter().map(spelling)));
    }

    /// Copies a string that Java's `Schema.equals` ignores. Java drops any other kind of value.
    fn annotation(&mut self, json: Json, key: &str) {
        if let Some(value) = json.get_string(key).filter(|_| self.form != Form::Structure) {
            self.string(key, &value);
        }
    }

    fn members(&mut self, members: Vec<Member>) {
        for (key, value) in members {
            write_key(&key, &mut self.text);
            write_value(value, self.form != Form::Stored, &mut self.text);
        }
    }

    fn string(&mut self, key: &str, value: &str) {
        write_key(key, &mut self.text);
        write_string(value, &mut self.text);
    }

    fn list(&mut self, key: &str, values: &[String]) {
        write_key(key, &mut self.text);
        self.text.push('[');
        for value in values {
            write_comma(&mut self.text);
            write_string(value, &mut self.text);
        }
        self.text.push(']');
    }
}

/// How a name is written within the namespace `outer`.
fn relative(namespace: &str, name: &str, outer: &str) -> String {
    let is_reserved = PRIMITIVES.contains(&name) || COMPLEX_TYPES.contains(&name);
    if namespace.is_empty() || namespace == outer && !is_reserved {
        name.to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}
