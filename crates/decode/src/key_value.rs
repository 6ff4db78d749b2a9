//! Compares keys by their values, whichever version of a schema they were written with.
//!
//! The order of members, spaces, and the spelling of numbers and strings do not count. A field with its default equals
//! a missing field, and a field's alias equals its name. Where versions disagree, the newest one decides.

use std::collections::{BTreeMap, BTreeSet};

use crate::document::{Document, Json, Shape, Style, quoted, write_key, write_list};
use crate::error::Misfit;
use crate::limits::MAX_KEY_DEPTH;
use crate::notation::read::has_lone_surrogate;

/// Longer numbers are compared as text, because the parser of numbers rounds them.
const MAX_NUMBER_BYTES: usize = 37;

/// The names with which Avro's JSON marks a primitive branch of a union, as in `{"long":5}`.
const BRANCHES: [&str; 6] = ["int", "long", "float", "double", "string", "bytes"];

/// The defaults and aliases of the fields of a key, from all versions of its schema.
#[derive(Debug, Default)]
pub struct KeyFields {
    /// The default of this field, as a comparable text.
    default: Option<String>,
    /// The fields inside this one, by their newest names.
    members: BTreeMap<String, KeyFields>,
    /// The newest name for each older name.
    renamed: BTreeMap<String, String>,
}

/// A key in a form that is equal for equal keys. It has the text of each simple value, by its path.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyValue {
    /// The fields that have no default in any version.
    required: BTreeMap<String, String>,
    /// The fields that differ from their default.
    optional: BTreeMap<String, String>,
}

impl KeyFields {
    /// The value of a key that a schema has printed as JSON.
    ///
    /// # Errors
    /// If the text is not JSON.
    pub fn value(&self, json: &str) -> Result<KeyValue, Misfit> {
        let mut value = KeyValue::default();
        let document = Document::of_record(json.as_bytes())?;
        value.add(document.root(), Some(self), String::new(), false);
        Ok(value)
    }

    /// A printed key without the fields that have their default, so that it fits the versions that lack them.
    /// If it was encoded from the JSON `given`, the fields that the encoder has filled in are left out too.
    ///
    /// # Errors
    /// If a text is not JSON.
    pub fn shortened(&self, json: &str, given: &str) -> Result<String, Misfit> {
        let document = Document::of_record(json.as_bytes())?;
        let given = Document::of_record(given.as_bytes())?;
        let mut text = String::new();
        write_shortened(document.root(), Some(given.root()), Some(self), &mut text);
        Ok(text)
    }

    /// Adds a field of an older version than those added so far. Returns its entry.
    pub(crate) fn add(
        &mut self,
        name: &str,
        aliases: &[String],
        default: Option<&str>,
    ) -> &mut KeyFields {
        let newest = self.renamed.get(name).map_or(name, String::as_str).to_owned();
        for alias in aliases.iter().filter(|alias| !self.members.contains_key(*alias)) {
            self.renamed.entry(alias.clone()).or_insert_with(|| newest.clone());
        }
        let field = self.members.entry(newest).or_default();
        if field.default.is_none() {
            let document = default.and_then(|text| Document::of_record(text.as_bytes()).ok());
            field.default = document.map(|document| document.root().print(Style::Comparable));
        }
        field
    }

    /// Adds the properties of a JSON Schema.
    pub(crate) fn add_properties(&mut self, schema: Json) {
        self.add_properties_within(schema, MAX_KEY_DEPTH);
    }

    fn add_properties_within(&mut self, schema: Json, depth: usize) {
        let properties = schema.get("properties").filter(|_| depth > 0);
        for (name, property) in properties.into_iter().flat_map(Json::members) {
            let field = self.add(&name.text(), &[], property.get("default").map(Json::raw));
            field.add_properties_within(property, depth - 1);
        }
    }

    /// The newest name and the entry of a member of `object`.
    fn member<'a>(&'a self, name: &'a str, object: Json) -> (&'a str, Option<&'a KeyFields>) {
        // A version that has both names has two fields.
        let newest = self.renamed.get(name).filter(|newest| object.get(newest).is_none());
        let name = newest.map_or(name, String::as_str);
        (name, self.members.get(name))
    }

    fn is_default(&self, json: Json) -> bool {
        self.default.as_ref().is_some_and(|default| *default == json.print(Style::Comparable))
    }
}

impl KeyValue {
    /// The paths of the fields that have no default.
    pub fn required_fields(&self) -> BTreeSet<&str> {
        self.required.keys().map(String::as_str).collect()
    }

    /// This key with only some of its [required fields](KeyValue::required_fields).
    #[must_use]
    pub fn reduced_to(&self, fields: &BTreeSet<&str>) -> KeyValue {
        let mut reduced = self.clone();
        reduced.required.retain(|path, _| fields.contains(path.as_str()));
        reduced
    }

    fn add(&mut self, json: Json, fields: Option<&KeyFields>, path: String, is_optional: bool) {
        let is_branch = |(name, value): &(Json, Json)| {
            json.size() == 3 && !value.is(Shape::Object) && BRANCHES.contains(&&*name.text())
        };
        let text = match (json.shape(), json.members().next().filter(is_branch)) {
            // So `{"long":5}` has all that `5` has, and one field more.
            (Shape::Object, Some((name, value))) => {
                self.insert(format!("{path}#"), name.text().into_owned(), is_optional);
                return self.add(value, None, path, is_optional);
            }
            (Shape::Object, None) => {
                for (name, value) in json.by_name() {
                    let (name, field) =
                        fields.map_or((&*name, None), |all| all.member(&name, json));
                    if !field.is_some_and(|field| field.is_default(value)) {
                        let has_default = field.is_some_and(|field| field.default.is_some());
                        let path = format!("{path}/{}", quoted(name));
                        self.add(value, field, path, is_optional || has_default);
                    }
                }
                if path.is_empty() {
                    return;
                }
                "{}".to_owned()
            }
            (Shape::Array, _) => {
                for (index, element) in json.children().enumerate() {
                    self.add(element, fields, format!("{path}/{index}"), is_optional);
                }
                format!("[{}]", json.children().count())
            }
            (Shape::Number, _) if json.raw().len() > MAX_NUMBER_BYTES => json.raw().to_owned(),
            // Printing would turn all invalid bytes into one character.
            (Shape::String, _) if has_lone_surrogate(json.raw()) => json.raw().to_owned(),
            _ => json.print(Style::Comparable),
        };
        self.insert(path, text, is_optional);
    }

    fn insert(&mut self, path: String, text: String, is_optional: bool) {
        let fields = if is_optional { &mut self.optional } else { &mut self.required };
        fields.insert(path, text);
    }
}

fn write_shortened(json: Json, given: Option<Json>, fields: Option<&KeyFields>, text: &mut String) {
    match (json.shape(), fields) {
        (Shape::Object, Some(fields)) => {
            // A given text that names the branch of a union has other members.
            let has_member = |(name, _): (Json, Json)| json.get(&name.text()).is_some();
            let given = given.filter(|given| given.members().all(has_member));
            text.push('{');
            for (name, value) in json.ordered(Style::Compact) {
                let field = fields.member(&name, json).1;
                let is_filled_in = given.is_some_and(|given| given.get(&name).is_none());
                if !is_filled_in && !field.is_some_and(|field| field.is_default(value)) {
                    write_key(&name, text);
                    write_shortened(value, given.and_then(|given| given.get(&name)), field, text);
                }
            }
            text.push('}');
        }
        (Shape::Array, Some(_)) => {
            write_list(json, text, &|element, text| write_shortened(element, None, fields, text));
        }
        _ => text.push_str(json.raw()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Definition, SchemaType};

    /// The fields of Avro records, the newest first.
    fn avro(versions: &[&str]) -> KeyFields {
        let parse = |fields: &&str| {
            let text = format!(r#"{{"type":"record","name":"Key","fields":[{fields}]}}"#);
            Definition::parse(SchemaType::Avro, &text, &[]).unwrap()
        };
        let versions = Vec::from_iter(versions.iter().map(parse));
        Definition::key_fields(&Vec::from_iter(&versions))
    }

    #[track_caller]
    fn check(fields: &KeyFields, pairs: &[(&str, &str, bool)]) {
        for (one, other, is_equal) in pairs {
            let values = [one, other].map(|json| fields.value(json).unwrap());
            assert_eq!(values[0] == values[1], *is_equal, "{one} and {other}");
        }
    }

    #[test]
    fn only_the_value_counts() {
        let long = "1".repeat(38);
        let pairs = [
            (r#"{"a":1,"b":"é"}"#, r#"{ "b": "\u00e9", "a": 1.0 }"#, true),
            (r#"{"a":1}"#, r#"{"a":"1"}"#, false),
            (r#"{"a":{"b":1}}"#, r#"{"a/b":1}"#, false),
            (r#"{"a":{}}"#, "{}", false),
            ("[1,2]", "[2,1]", false),
            ("[]", "{}", false),
            (r#"{"int":5}"#, r#"{"long":5}"#, false),
            ("9007199254740992", "9007199254740993", false),
            (&format!("{long}1"), &format!("{long}2"), false),
            (r#""\udcfe""#, r#""\udcff""#, false),
        ];
        check(&KeyFields::default(), &pairs);
    }

    #[test]
    fn a_default_equals_a_missing_field_and_an_alias_equals_its_name() {
        let fields = avro(&[
            r#"{"name":"student","aliases":["id"],"type":"int"},
               {"name":"region","type":"string","default":"eu"},
               {"name":"class","type":["null","int"],"default":null},
               {"name":"since","type":{"type":"int","logicalType":"date"},"default":0}"#,
            r#"{"name":"id","type":"int"},{"name":"region","type":"string","default":"us"}"#,
        ]);
        let newest = r#"{"student":17,"region":"eu","class":null,"since":"1970-01-01"}"#;
        let pairs = [
            (newest, r#"{"id":17}"#, true),
            (newest, r#"{"id":17,"region":"eu"}"#, true),
            (newest, r#"{"id":17,"region":"us"}"#, false),
            (newest, r#"{"id":18}"#, false),
        ];
        check(&fields, &pairs);
        assert_eq!(fields.shortened(newest, newest).unwrap(), r#"{"student":17}"#);
        let filled_in = fields.shortened(r#"{"id":17,"region":"us"}"#, r#"{"id":17}"#);
        assert_eq!(filled_in.unwrap(), r#"{"id":17}"#);
    }

    #[test]
    fn a_schema_that_contains_itself_has_an_end() {
        let fields = avro(&[r#"{"name":"a","type":["null","Key"],"default":null},
                               {"name":"b","type":["null","Key"],"default":null}"#]);
        check(
            &fields,
            &[(r#"{"a":{"a":null}}"#, r#"{"a":{}}"#, true), (r#"{"a":{}}"#, "{}", false)],
        );
    }
}
