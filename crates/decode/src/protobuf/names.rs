//! Finds the types and extensions that names in a file mean.
//!
//! As in Confluent's registry, a file sees all its references and all built-in files, whether it
//! imports them or not.

use std::collections::BTreeMap;

use super::built_in;
use super::tree::{Field, File, Message, Origin};
use crate::error::SchemaError;
use crate::limits::{MAX_NAME_BYTES, MAX_NAME_PARTS};

/// The declarations of some files, by their full names.
#[derive(Default)]
pub struct Names<'a> {
    types: BTreeMap<String, Declaration<'a>>,
    extensions: BTreeMap<String, &'a Field>,
}

#[derive(Clone, Copy)]
pub struct Declaration<'a> {
    pub file: &'a File,
    pub is_enum: bool,
    /// For the entry of a map that the file writes out: the types of its fields `key` and `value`.
    pub entry: Option<[Option<&'a str>; 2]>,
}

impl<'a> Names<'a> {
    /// Of two declarations with one name, the later holds.
    pub fn of(files: impl IntoIterator<Item = &'a File>) -> Result<Names<'a>, SchemaError> {
        let mut names = Names::default();
        for file in files {
            names.add(file, &full_name("", &file.package)?, &file.body)?;
        }
        Ok(names)
    }

    fn add(&mut self, file: &'a File, scope: &str, owner: &'a Message) -> Result<(), SchemaError> {
        for field in owner.extends.iter().flat_map(|extend| &extend.fields) {
            self.extensions.insert(full_name(scope, &field.name)?, field);
        }
        for declared in &owner.enums {
            self.types.insert(
                full_name(scope, &declared.name)?,
                Declaration { file, is_enum: true, entry: None },
            );
        }
        for message in &owner.messages {
            let name = full_name(scope, &message.name)?;
            self.add(file, &name, message)?;
            if message.origin != Origin::Map {
                let type_of = |wanted: &str| {
                    let field = message.fields.iter().find(|field| field.name == wanted)?;
                    // The normal form repeats this name for each field that uses the entry.
                    (field.type_name.len() <= MAX_NAME_BYTES + 1).then_some(&*field.type_name)
                };
                let entry = message.is_map_entry().then(|| ["key", "value"].map(type_of));
                self.types.insert(name, Declaration { file, is_enum: false, entry });
            }
        }
        Ok(())
    }

    /// The message or enum that `name` means inside `scope`, with its full name.
    pub fn find_type(&self, scope: &str, name: &str) -> Option<(String, Declaration<'a>)> {
        search(scope, name, |full| {
            self.types.get(full).or_else(|| built_in::NAMES.types.get(full)).copied()
        })
    }

    /// The extension that `name` means inside `scope`, with its full name.
    pub fn find_extension(&self, scope: &str, name: &str) -> Option<(String, &'a Field)> {
        search(scope, name, |full| {
            self.extensions.get(full).or_else(|| built_in::NAMES.extensions.get(full)).copied()
        })
    }
}

/// Searches from the innermost scope outwards. A name that begins with a dot is complete.
fn search<T>(scope: &str, name: &str, get: impl Fn(&str) -> Option<T>) -> Option<(String, T)> {
    let (mut scope, name) = name.strip_prefix('.').map_or((scope, name), |name| ("", name));
    loop {
        let full = joined(scope, name);
        if let Some(found) = get(&full) {
            return Some((full, found));
        }
        if scope.is_empty() {
            return None;
        }
        scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer);
    }
}

pub fn joined(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

fn full_name(scope: &str, name: &str) -> Result<String, SchemaError> {
    let name = joined(scope, name);
    if name.len() > MAX_NAME_BYTES || name.split('.').count() > MAX_NAME_PARTS {
        return Err(SchemaError::too_large(format!("a name is too long: {name}")));
    }
    Ok(name)
}
