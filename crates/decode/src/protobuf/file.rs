//! A Protobuf schema as a registry keeps it: checked, as text, in its normal form, and as a descriptor.
//!
//! A new schema is first printed, and everything else is derived from that text. So the registry
//! reads records exactly as a client that fetches the text does.

use std::collections::BTreeSet;

use super::descriptor::{self, Layout};
use super::names::joined;
use super::normalize::normalize;
use super::parse::{Extent, parse};
use super::print::print;
use super::schema::{Counting, Schema, link};
use super::source::{Files, parse_stored};
use super::tree::{self, LAST_FIELD, Message};
use super::{built_in, legacy};
use crate::error::SchemaError;
use crate::limits::MAX_SCHEMA_BYTES;
use crate::source::{Checks, Referenced, total_bytes};

pub struct File {
    pub schema: Schema,
    pub text: String,
    pub given: Given,
}

/// The texts as they were given. What is seldom needed is derived from them on demand.
pub struct Given {
    text: String,
    references: Vec<(String, String)>,
    checks: Checks,
}

/// A schema's files, with what follows from the way in which its own file is written.
struct Parsed {
    files: Files,
    /// The text that a registry stores.
    text: String,
    extent: Extent,
    counting: Counting,
}

impl File {
    pub fn parse(
        text: &str,
        references: &[Referenced],
        checks: Checks,
    ) -> Result<File, SchemaError> {
        let parsed = Parsed::new(text, references, checks)?;
        let own = &parsed.files.own;
        let names = parsed.files.names()?;
        if checks == Checks::Strict {
            check_declarations(own)?;
            normalize(own, &names)?;
        }
        let schema = link(&parsed.files, &names, parsed.counting, &[]);
        let references =
            references.iter().map(|other| (other.name.to_owned(), other.text.to_owned()));
        let given = Given { text: text.to_owned(), references: references.collect(), checks };
        Ok(File { schema, text: parsed.text, given })
    }
}

impl Schema {
    /// Reads a stored file for the decoding of records. Its references may come in any order.
    pub fn parse(text: &str, references: &[Referenced]) -> Result<Schema, SchemaError> {
        let parsed = Parsed::of_stored(text, references)?;
        Ok(link(&parsed.files, &parsed.files.names()?, parsed.counting, &[]))
    }
}

impl Given {
    fn referenced(&self) -> Vec<Referenced<'_>> {
        self.references.iter().map(|(name, text)| Referenced { name, text }).collect()
    }

    /// `None` if a stored file cannot be normalized, or if the result exceeds a limit.
    pub fn normal_form(&self) -> Option<String> {
        let references = self.referenced();
        let parsed = Parsed::new(&self.text, &references, self.checks).ok()?;
        if parsed.extent == Extent::Declarations {
            return None;
        }
        let normal = normalize(&parsed.files.own, &parsed.files.names().ok()?).ok()??;
        let text = print(&normal, MAX_SCHEMA_BYTES)?;
        read_print(&text, &references).is_ok().then_some(text)
    }

    /// `None` for a stored file of which only the declarations can be read, such as an unknown edition.
    pub fn descriptor(&self) -> Option<Vec<u8>> {
        let parsed = Parsed::new(&self.text, &self.referenced(), self.checks).ok()?;
        let layout = match (parsed.extent, parsed.counting) {
            (Extent::Declarations, _) => return None,
            (_, Counting::Statements) => Layout::Confluent,
            (_, Counting::WithGroups | Counting::Everything) => Layout::Protoc,
        };
        let names = parsed.files.names().ok()?;
        let schema = link(&parsed.files, &names, parsed.counting, &built_in::FILES);
        Some(descriptor::write(&parsed.files, &names, &schema, layout).bytes)
    }

    /// Millrace 0.4.0 compared a file that it could not link by its text.
    pub fn legacy_identity(&self) -> String {
        legacy::identity(&self.text, &self.referenced()).unwrap_or_else(|| self.text.clone())
    }
}

impl Parsed {
    fn new(given: &str, references: &[Referenced], checks: Checks) -> Result<Parsed, SchemaError> {
        let file = match (descriptor::in_base64(given), checks) {
            (Some(bytes), _) => descriptor::read_as_confluent(&bytes)?,
            (None, Checks::Strict) => parse(given, Extent::Everything)?,
            (None, Checks::Forgiving) => return Parsed::of_stored(given, references),
        };
        let text = print(&file, MAX_SCHEMA_BYTES).ok_or_else(|| {
            SchemaError::too_large(format!(
                "with the registry's indentation, the file has over {MAX_SCHEMA_BYTES} bytes"
            ))
        })?;
        let files = Files::new(read_print(&text, references)?, references)?;
        Ok(Parsed { files, text, extent: Extent::Everything, counting: Counting::Statements })
    }

    fn of_stored(stored: &str, references: &[Referenced]) -> Result<Parsed, SchemaError> {
        let (own, extent) = parse_stored(stored)?;
        let printed = match extent {
            Extent::Everything => print(&own, MAX_SCHEMA_BYTES),
            Extent::Declarations => None,
        };
        // Only Millrace 0.4.0 has stored texts that are not in Confluent's layout.
        let counting = match printed.as_deref() == Some(stored) {
            true => Counting::Statements,
            false if legacy::counts_entries(stored) => Counting::Everything,
            false => Counting::WithGroups,
        };
        let text = printed
            .filter(|text| text == stored || read_print(text, references).is_ok())
            .unwrap_or_else(|| stored.to_owned());
        Ok(Parsed { files: Files::new(own, references)?, text, extent, counting })
    }
}

/// Parses a print. It may exceed a limit that its source did not, and then must not be stored.
fn read_print(text: &str, references: &[Referenced]) -> Result<tree::File, SchemaError> {
    total_bytes(text, references)?;
    parse(text, Extent::Everything)
}

/// Checks what parsing and normalizing do not.
fn check_declarations(file: &tree::File) -> Result<(), SchemaError> {
    let messages = file.body.messages.iter().map(|message| &message.name);
    let types = messages.chain(file.body.enums.iter().map(|declared| &declared.name));
    let services = file.services.iter().map(|service| &service.name);
    if let Some(name) = first_duplicate(types).or_else(|| first_duplicate(services)) {
        return Err(SchemaError::invalid(format!("the file declares {name} twice")));
    }
    check_numbers(&file.package, &file.body)
}

/// Confluent's registry accepts these mistakes, but no Protobuf library can use such a message.
fn check_numbers(name: &str, message: &Message) -> Result<(), SchemaError> {
    let invalid = |why: String| Err(SchemaError::invalid(format!("in {name}: {why}")));
    let mut numbers = message.fields.iter().map(|field| field.number);
    if let Some(number) = first_duplicate(numbers.clone()) {
        return invalid(format!("two fields have the number {number}; give each its own"));
    }
    if let Some(number) = numbers.find(|number| !(1..=LAST_FIELD).contains(number)) {
        return invalid(format!("the field number {number} is not between 1 and {LAST_FIELD}"));
    }
    message.messages.iter().try_for_each(|inner| check_numbers(&joined(name, &inner.name), inner))
}

fn first_duplicate<T: Ord + Copy>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let mut seen = BTreeSet::new();
    items.find(|item| !seen.insert(*item))
}
