//! Rewrites a syntax tree as Confluent's registry does for `normalize=true`.
//!
//! Names are qualified, and imports, options, fields and constants are sorted. Messages keep their
//! order, because records name them by index. A type that no file declares is an error, so this is
//! also the check of a new schema.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use super::names::{Names, joined};
use super::parse::{integer, map_type};
use super::scalar::Scalar;
use super::tree::{
    Enum, Extend, ExtensionRanges, Field, File, Label, Message, Origin, Range, Reserved, Setting,
    Syntax, Value,
};
use crate::error::SchemaError;
use crate::limits::MAX_SCHEMA_BYTES;

/// A message, enum or package whose contents are rewritten.
#[derive(Clone, Copy)]
struct Scope<'a> {
    names: &'a Names<'a>,
    name: &'a str,
    /// The length of all names that were qualified so far.
    name_bytes: &'a Cell<usize>,
}

/// `None` if the file is valid, but its qualified names are too long for a schema.
pub fn normalize(file: &File, names: &Names) -> Result<Option<File>, SchemaError> {
    let name_bytes = &Cell::new(0);
    let scope = Scope { names, name: &file.package, name_bytes };
    let mut normal = file.clone();
    normal.syntax = file.syntax.filter(|syntax| *syntax != Syntax::Proto2);
    normal.imports.sort();
    normal.imports.dedup();
    scope.message(&mut normal.body)?;
    for service in &mut normal.services {
        scope.options(&mut service.options);
        for method in &mut service.methods {
            method.request.type_name = scope.qualified(&method.request.type_name)?;
            method.response.type_name = scope.qualified(&method.response.type_name)?;
            scope.options(&mut method.options);
        }
    }
    Ok((name_bytes.get() <= MAX_SCHEMA_BYTES).then_some(normal))
}

impl Scope<'_> {
    fn invalid(self, why: &str) -> SchemaError {
        let place = if self.name.is_empty() { "the file" } else { self.name };
        SchemaError::invalid(format!("in {place}: {why}"))
    }

    /// Counts a name of the result. Beyond the limit only the check goes on, so the name is dropped.
    fn counted(self, name: String) -> String {
        self.name_bytes.set(self.name_bytes.get() + name.len());
        if self.name_bytes.get() <= MAX_SCHEMA_BYTES { name } else { String::new() }
    }

    fn qualified(self, name: &str) -> Result<String, SchemaError> {
        let found = self.names.find_type(self.name, name).map(|(full, _)| format!(".{full}"));
        found.map(|full| self.counted(full)).ok_or_else(|| {
            let remedy = "declare it, or add a reference to the file that does";
            self.invalid(&format!("the type {name} is not defined; {remedy}"))
        })
    }

    fn message(self, message: &mut Message) -> Result<(), SchemaError> {
        self.options(&mut message.options);
        sort_reserved(&mut message.reserved);
        self.fields(&mut message.fields)?;
        self.oneofs(message);
        self.extension_ranges(&mut message.extension_ranges);
        self.extends(&mut message.extends)?;
        for declared in &mut message.enums {
            let name = joined(self.name, &declared.name);
            Scope { name: &name, ..self }.enumeration(declared);
        }
        for inner in &mut message.messages {
            if inner.is_map_entry() {
                // Its field is now a `map<K, V>`, so the entry is no longer printed.
                inner.origin = Origin::Map;
            } else {
                let name = joined(self.name, &inner.name);
                Scope { name: &name, ..self }.message(inner)?;
            }
        }
        Ok(())
    }

    fn fields(self, fields: &mut [Field]) -> Result<(), SchemaError> {
        fields.sort_by_key(|field| field.number);
        for field in fields {
            self.options(&mut field.options);
            if Scalar::named(&field.type_name).is_some() || field.is_group {
                continue;
            }
            let Some((key, value)) = self.map_types(&field.type_name)? else {
                field.type_name = self.qualified(&field.type_name)?;
                continue;
            };
            // Confluent accepts a map whose values have an undefined type.
            let value = self.qualified(&value).unwrap_or_else(|_| self.counted(value));
            field.type_name = map_type(&key, &value).map_err(|why| self.invalid(&why))?;
            field.label = None;
        }
        Ok(())
    }

    /// The types of key and value, if `type_name` is `map<K, V>` or names the entry of a map.
    fn map_types(self, type_name: &str) -> Result<Option<(String, String)>, SchemaError> {
        let written = type_name.strip_prefix("map<").and_then(|rest| rest.strip_suffix('>'));
        if let Some((key, value)) = written.and_then(|types| types.split_once(", ")) {
            return Ok(Some((key.to_owned(), value.to_owned())));
        }
        let found = self.names.find_type(self.name, type_name);
        let Some(entry) = found.and_then(|(_, declared)| declared.entry) else { return Ok(None) };
        match entry {
            [Some(key), Some(value)] => Ok(Some((key.to_owned(), value.to_owned()))),
            _ => Err(self.invalid(&format!("the map entry {type_name} needs a key and a value"))),
        }
    }

    /// Sorts the oneofs by their lowest number, and drops the empty ones. The fields are sorted.
    fn oneofs(self, message: &mut Message) {
        let mut declared = take(&mut message.oneofs);
        let mut positions = BTreeMap::new();
        for index in message.fields.iter_mut().filter_map(|field| field.oneof.as_mut()) {
            let old = *index;
            *index = *positions.entry(old).or_insert_with(|| {
                self.options(&mut declared[old].options);
                message.oneofs.push(take(&mut declared[old]));
                message.oneofs.len() - 1
            });
        }
    }

    fn extension_ranges(self, statements: &mut Vec<ExtensionRanges>) {
        for ExtensionRanges { ranges, mut options } in take(statements) {
            self.options(&mut options);
            statements.extend(ranges.into_iter().map(|range| ExtensionRanges {
                ranges: vec![Range::of(range.first, range.last_number())],
                options: options.clone(),
            }));
        }
        statements.sort_by_key(|statement| statement.ranges[0].first);
    }

    /// Joins the blocks that extend one message.
    fn extends(self, extends: &mut Vec<Extend>) -> Result<(), SchemaError> {
        let mut positions = BTreeMap::new();
        for block in take(extends).into_iter().filter(|block| !block.fields.is_empty()) {
            let extendee = self.qualified(&block.extendee)?;
            let position = *positions.entry(extendee.clone()).or_insert_with(|| {
                extends.push(Extend { extendee, fields: Vec::new() });
                extends.len() - 1
            });
            extends[position].fields.extend(block.fields);
        }
        extends.iter_mut().try_for_each(|block| self.fields(&mut block.fields))
    }

    fn enumeration(self, declared: &mut Enum) {
        self.options(&mut declared.options);
        sort_reserved(&mut declared.reserved);
        declared
            .constants
            .sort_by(|one, other| (one.number, &one.name).cmp(&(other.number, &other.name)));
        declared.constants.iter_mut().for_each(|constant| self.options(&mut constant.options));
    }

    /// Sorts the options, and merges those that set parts of one known extension.
    fn options(self, options: &mut Vec<Setting>) {
        let mut by_name: BTreeMap<String, Vec<Setting>> = BTreeMap::new();
        for mut option in take(options) {
            if option.is_custom
                && let Some((name, _)) = self.names.find_extension(self.name, &option.name)
            {
                let name = self.counted(name);
                option = Setting { name, is_custom: true, value: without_parts(option.value) };
            }
            by_name.entry(option.name.clone()).or_default().push(option);
        }
        for (name, mut settings) in by_name {
            let extension = self.names.find_extension("", &name);
            if extension.is_some_and(|(_, field)| field.label != Some(Label::Repeated)) {
                settings = Vec::from_iter(merged(settings));
            }
            options.extend(settings.into_iter().map(|option| self.option(option)));
        }
    }

    fn option(self, option: Setting) -> Setting {
        let value = match option.value {
            Value::List(elements) => Value::List(self.values(elements)),
            value => self.value(value),
        };
        Setting { value, ..option }
    }

    fn values(self, elements: Vec<Value>) -> Vec<Value> {
        elements.into_iter().map(|element| self.value(element)).collect()
    }

    fn value(self, value: Value) -> Value {
        match value {
            Value::Number(word) => Value::Number(rounded(&word).unwrap_or(word)),
            Value::List(mut elements) if elements.len() == 1 => self.value(elements.remove(0)),
            Value::List(elements) => Value::List(self.values(elements)),
            Value::Map(entries) => {
                let mut sorted = BTreeMap::new();
                for (key, value) in entries {
                    if !matches!(&value, Value::List(elements) if elements.is_empty()) {
                        sorted.entry(self.key(key)).or_insert_with(|| self.value(value));
                    }
                }
                Value::Map(Vec::from_iter(sorted))
            }
            Value::Part(inner) => Value::Part(Box::new(self.option(*inner))),
            other => other,
        }
    }

    fn key(self, key: String) -> String {
        let name = key.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let found = name.and_then(|name| self.names.find_extension(self.name, name));
        found.map_or(key, |(full, _)| self.counted(format!("[{full}]")))
    }
}

/// One statement for each item: the numbers by their start, and then the names.
fn sort_reserved(statements: &mut Vec<Vec<Reserved>>) {
    let mut items = take(statements).concat();
    // Confluent breaks a tie by the text of a range, which is `1..10`.
    items.sort_by_cached_key(|item| match item {
        Reserved::Numbers(Range { first, last: None }) => (*first, first.to_string()),
        Reserved::Numbers(Range { first, last: Some(last) }) => {
            (*first, format!("{first}..{last}"))
        }
        Reserved::Name(name) => (i32::MAX, name.clone()),
    });
    statements.extend(items.into_iter().map(|item| match item {
        Reserved::Numbers(range) => {
            vec![Reserved::Numbers(Range::of(range.first, range.last_number()))]
        }
        name @ Reserved::Name(_) => vec![name],
    }));
}

/// `.a.b = 1` becomes `{ a: { b: 1 } }`.
fn without_parts(value: Value) -> Value {
    match value {
        Value::Part(inner) => Value::Map(vec![(inner.name, without_parts(inner.value))]),
        other => other,
    }
}

/// The last setting, joined with the maps that directly precede it. The values of a key that
/// several maps have become a list without duplicates.
fn merged(mut settings: Vec<Setting>) -> Option<Setting> {
    let is_map = |option: &&Setting| matches!(option.value, Value::Map(_));
    let maps = settings.iter().rev().take_while(is_map).count();
    if maps < 2 {
        return settings.pop();
    }
    let mut by_key: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    let mut last = None;
    for mut option in settings.split_off(settings.len() - maps) {
        if let Value::Map(entries) = &mut option.value {
            take(entries)
                .into_iter()
                .for_each(|(key, value)| by_key.entry(key).or_default().push(value));
        }
        last = Some(option);
    }
    let entries = by_key.into_iter().map(|(key, mut values)| {
        if values.len() == 1 {
            return (key, values.remove(0));
        }
        let mut seen = BTreeSet::new();
        let elements = values.into_iter().flat_map(Value::into_elements);
        (key, Value::List(elements.filter(|element| seen.insert(element.clone())).collect()))
    });
    Some(Setting { value: Value::Map(entries.collect()), ..last? })
}

/// A number as Java's `DecimalFormat` prints it: without an exponent, and with at most three
/// decimal places. Java reads a number as a `float` if that keeps its digits.
fn rounded(word: &str) -> Option<String> {
    if !word.contains(['.', 'e', 'E', 'f', 'F']) || word.contains(['x', 'X']) {
        let is_bad_octal = word.trim_start_matches('-').starts_with('0')
            && !word.contains(['x', 'X'])
            && word.contains(['8', '9']);
        return integer(word).filter(|_| !is_bad_octal).map(|number| number.to_string());
    }
    let digits = word.strip_suffix(['f', 'F']).unwrap_or(word);
    let double = digits.parse::<f64>().ok().filter(|number| number.is_finite())?;
    let single = digits.parse::<f32>().ok().filter(|number| number.is_finite());
    let single =
        single.filter(|single| digits != word || format!("{single:e}") == format!("{double:e}"));
    let number = single.map_or(double, f64::from);
    let shortest = number.to_string();
    if shortest.split_once('.').is_none_or(|(_, places)| places.len() <= 3) {
        return Some(shortest);
    }
    Some(format!("{number:.3}").trim_end_matches('0').trim_end_matches('.').to_owned())
}
