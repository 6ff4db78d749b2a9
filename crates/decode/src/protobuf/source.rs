//! The syntax trees of a schema and of its references.

use super::names::Names;
use super::parse::{Extent, parse};
use super::tree::{File, ImportKind, Message};
use crate::error::SchemaError;
use crate::source::Referenced;

#[derive(Default)]
pub struct Files {
    pub own: File,
    /// Each with the name under which it is imported.
    pub references: Vec<(String, File)>,
}

impl Files {
    /// A reference that cannot be parsed is an error only if a file imports it.
    pub fn new(own: File, references: &[Referenced]) -> Result<Files, SchemaError> {
        let mut files = Files { own, references: Vec::new() };
        let mut failures = Vec::new();
        for Referenced { name, text } in references {
            match parse_stored(text) {
                Ok((file, _)) => files.references.push(((*name).to_owned(), file)),
                Err(error) => failures.push((name, error)),
            }
        }
        match failures.into_iter().find(|(name, _)| files.all().any(|file| file.has_import(name))) {
            Some((name, error)) => Err(error.within(name)),
            None => Ok(files),
        }
    }

    /// The references, and then the schema's own file.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &File> {
        self.references.iter().map(|(_, file)| file).chain([&self.own])
    }

    pub fn names(&self) -> Result<Names<'_>, SchemaError> {
        Names::of(self.all())
    }

    pub fn reference(&self, name: &str) -> Option<&File> {
        self.references.iter().find(|(known, _)| known == name).map(|(_, file)| file)
    }

    /// The file whose messages the indexes of a record count. As in Confluent's clients, a file that
    /// has nothing but one public import stands for the imported file.
    pub fn exported(&self) -> &File {
        let File { imports, body: Message { messages, enums, extends, .. }, services, .. } =
            &self.own;
        let is_empty = messages.len() + enums.len() + extends.len() + services.len() == 0;
        match &imports[..] {
            [(ImportKind::Public, name)] if is_empty => self.reference(name).unwrap_or(&self.own),
            _ => &self.own,
        }
    }
}

/// Parses as much as possible of a text that a registry has accepted.
pub fn parse_stored(text: &str) -> Result<(File, Extent), SchemaError> {
    match parse(text, Extent::Everything) {
        Ok(file) => Ok((file, Extent::Everything)),
        Err(_) => Ok((parse(text, Extent::Declarations)?, Extent::Declarations)),
    }
}
