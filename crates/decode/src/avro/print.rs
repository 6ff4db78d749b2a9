//! Prints an Avro schema without spaces, with the attributes of the specification in one order, and
//! with each name as short as its place allows. A primitive without attributes is its bare name.

use std::collections::BTreeSet;

use super::schema::{PRIMITIVES, Schema, Type, TypeId, split_name};
use crate::document::{Json, Style, quoted, write_key, write_list};

/// `style` orders the attributes that the specification does not know, and the members of defaults.
pub fn print(schema: &Schema, style: Style) -> String {
    let mut text = String::new();
    Printer { schema, style }.any(schema.json(schema.places[schema.root]), "", &mut text);
    text
}

struct Printer<'a> {
    schema: &'a Schema,
    style: Style,
}

impl Printer<'_> {
    fn any(&self, json: Json, namespace: &str, text: &mut String) {
        let Schema { places, root, types, .. } = self.schema;
        let id = places.partition_point(|place| *place < (places[*root].0, json.index));
        match &types[id] {
            Type::Union(_) => {
                write_list(json, text, &|branch, text| self.any(branch, namespace, text))
            }
            Type::Named(_) => text.push_str(&quoted(relative(self.schema.name(id), namespace))),
            Type::Record(_) => self.named(id, "fields", namespace, text),
            Type::Enum { .. } => self.named(id, "symbols", namespace, text),
            Type::Bytes(Some(_), _) => self.named(id, "size", namespace, text),
            _ if json.members().count() <= 1 => text.push_str(&quoted(self.schema.name(id))),
            other => {
                let known: &[&str] = match other {
                    Type::Array(_) => &["type", "items"],
                    Type::Map(_) => &["type", "values"],
                    _ => &["type"],
                };
                text.push('{');
                self.copy(json, &["type"], text);
                known[1..].iter().for_each(|key| self.inner(json, key, namespace, text));
                self.others(json, known, text);
                text.push('}');
            }
        }
    }

    fn named(&self, id: TypeId, contents: &str, outer: &str, text: &mut String) {
        let json = self.schema.json(self.schema.places[id]);
        let (namespace, name) = split_name(self.schema.name(id));
        text.push('{');
        self.copy(json, &["type"], text);
        text.extend([",\"name\":", &quoted(name)]);
        if namespace != outer {
            text.extend([",\"namespace\":", &quoted(namespace)]);
        }
        self.copy(json, &["doc"], text);
        match json.get(contents).filter(|_| contents == "fields") {
            Some(fields) => {
                write_key(contents, text);
                write_list(fields, text, &|field, text| self.field(field, namespace, text));
            }
            None => self.copy(json, &[contents], text),
        }
        self.others(json, &["type", "name", "namespace", "doc", contents, "aliases"], text);
        aliases(json, namespace, text);
        text.push('}');
    }

    fn field(&self, json: Json, namespace: &str, text: &mut String) {
        text.push('{');
        self.copy(json, &["name"], text);
        self.inner(json, "type", namespace, text);
        self.copy(json, &["doc", "default"], text);
        if json.get_string("order").is_some_and(|order| order != "ascending") {
            self.copy(json, &["order"], text);
        }
        aliases(json, "", text);
        self.others(json, &["name", "type", "doc", "default", "order", "aliases"], text);
        text.push('}');
    }

    fn inner(&self, json: Json, key: &str, namespace: &str, text: &mut String) {
        if let Some(inner) = json.get(key) {
            write_key(key, text);
            self.any(inner, namespace, text);
        }
    }

    fn copy(&self, json: Json, keys: &[&str], text: &mut String) {
        for (key, value) in keys.iter().filter_map(|key| Some((key, json.get(key)?))) {
            write_key(key, text);
            // Java's serializers write the default 0 of a double as 0.0.
            match value.integer::<i64>().filter(|_| self.style == Style::Sorted) {
                Some(number) => text.push_str(&number.to_string()),
                None => value.write(self.style, text),
            }
        }
    }

    fn others(&self, json: Json, known: &[&str], text: &mut String) {
        for (key, value) in json.ordered(self.style) {
            if !known.contains(&&*key) {
                write_key(&key, text);
                value.write(self.style, text);
            }
        }
    }
}

fn aliases(json: Json, namespace: &str, text: &mut String) {
    let written = json.get("aliases").into_iter().flat_map(Json::children);
    let mut names = BTreeSet::new();
    names.extend(written.map(|alias| quoted(relative(&alias.text(), namespace))));
    if !names.is_empty() {
        text.extend([",\"aliases\":[", &Vec::from_iter(names).join(","), "]"]);
    }
}

fn relative<'a>(full: &'a str, namespace: &str) -> &'a str {
    let (own, name) = split_name(full);
    if own == namespace && !PRIMITIVES.contains(&name) { name } else { full }
}
