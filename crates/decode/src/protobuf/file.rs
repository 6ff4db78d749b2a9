//! A `.proto` file as a registry keeps it: checked, as text, in its normal form, and as a descriptor.
//!
//! The library's linker sees only files that were parsed from guarded text. So a client's descriptor
//! is first printed, and then treated as any text.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use prost::Message;
use prost::encoding::WireType;
use protox::prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use protox::prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage};

use super::built_in::{self, DESCRIPTOR};
use super::print::{Order, print};
use super::schema::{Schema, counts_entries};
use super::simplify::guarded;
use super::strict;
use super::wire::{FieldOccurrence, Splitter};
use crate::error::SchemaError;
use crate::limits::{MAX_LOCATIONS, MAX_PROTO_FILE_BYTES};
use crate::notation::read;
use crate::source::{Checks, Referenced};

/// The name of the schema's own file.
const OWN: &str = "default";

/// The fields of a descriptor that list imports.
const IMPORTS: [u32; 3] = [3, 10, 11];

/// The field of a descriptor with lines and comments.
const LOCATIONS: u32 = 9;

pub struct File {
    pub schema: Schema,
    pub text: String,
    pub normal_form: String,
    /// `None` for a stored file that breaks the rules of the language.
    pub descriptor: Option<Vec<u8>>,
}

#[derive(Default)]
struct Linker<'a> {
    references: &'a [Referenced<'a>],
    drops_custom_options: bool,
    pool: DescriptorPool,
    /// The files that an import of each file makes visible. Empty while that file is linked.
    exports: BTreeMap<String, BTreeSet<String>>,
    /// As they were parsed, each after its imports.
    files: Vec<FileDescriptorProto>,
}

impl File {
    pub fn parse(
        given: &str,
        references: &[Referenced],
        checks: Checks,
    ) -> Result<File, SchemaError> {
        let mut linker = Linker { references, ..Linker::default() };
        let text = match descriptor_in(given) {
            Some(descriptor) => linker.text_of(&descriptor)?,
            None => given.to_owned(),
        };
        let linked = linker.finish(&text);
        // Some clients register this built-in file too. Imports always get the built-in one.
        let is_descriptor_file = || {
            Schema::parse(&text, &[])
                .is_ok_and(|schema| schema.message("google.protobuf.FileDescriptorProto").is_some())
        };
        if linked.is_ok() || checks == Checks::Strict && !is_descriptor_file() {
            return linked;
        }
        // Other registries accept options that no file declares, and more.
        let linker = Linker { references, drops_custom_options: true, ..Linker::default() };
        let (schema, descriptor) = match linker.finish(&text) {
            Ok(file) => (file.schema, file.descriptor),
            Err(_) => (Schema::parse(&text, references)?, None),
        };
        Ok(File { schema, normal_form: text.clone(), text, descriptor })
    }
}

impl Linker<'_> {
    fn finish(mut self, text: &str) -> Result<File, SchemaError> {
        let file = parse_text(text)?;
        let imports = FileDescriptorProto {
            dependency: file.dependency.clone(),
            public_dependency: file.public_dependency.clone(),
            weak_dependency: file.weak_dependency.clone(),
            ..FileDescriptorProto::default()
        };
        self.add(OWN, file)?;
        let linked = self.pool.get_file_by_name(OWN).expect("the file was added").encode_to_vec();
        let descriptor = [without(&linked, &IMPORTS)?, imports.encode_to_vec()].concat();
        let order = if counts_entries(text) { Order::Declared } else { Order::Normal };
        let normal_form = print(&self.reflected(&descriptor)?, order);
        let schema = Schema::link(self.files, text)?;
        Ok(File { schema, text: text.to_owned(), normal_form, descriptor: Some(descriptor) })
    }

    fn text_of(&mut self, descriptor: &[u8]) -> Result<String, SchemaError> {
        let descriptor = without(descriptor, &[LOCATIONS])?;
        if descriptor.len() > 2 * MAX_PROTO_FILE_BYTES {
            let why = format!("the descriptor has over {} bytes", 2 * MAX_PROTO_FILE_BYTES);
            return Err(SchemaError::too_large(why));
        }
        let file = FileDescriptorProto::decode(&descriptor[..]).map_err(|_| no_descriptor())?;
        if !["", "proto2", "proto3"].contains(&file.syntax()) {
            return Err(SchemaError::invalid("editions are not supported; use proto2 or proto3"));
        }
        self.import_all(&file)?;
        let text = print(&self.reflected(&descriptor)?, Order::Declared);
        if !text.contains("extend ") {
            return Ok(text);
        }
        // The file may declare options that it uses itself. Only its linked form can name them.
        let mut second = Linker { references: self.references, ..Linker::default() };
        second.add(OWN, parse_text(&text)?)?;
        Ok(print(&second.reflected(&descriptor)?, Order::Declared))
    }

    /// A descriptor with the custom options that the linked files declare.
    fn reflected(&self, descriptor: &[u8]) -> Result<DynamicMessage, SchemaError> {
        let plain = FileDescriptorProto::default().descriptor();
        let extended = self.pool.get_message_by_name(plain.full_name());
        let extended = extended.filter(|kind| kind.parent_file().name() == DESCRIPTOR);
        DynamicMessage::decode(extended.unwrap_or(plain), descriptor).map_err(|_| no_descriptor())
    }

    fn import_all(&mut self, file: &FileDescriptorProto) -> Result<(), SchemaError> {
        for (position, name) in file.dependency.iter().enumerate() {
            let invalid = |why| SchemaError::invalid(format!("the import {name:?} {why}"));
            match self.exports.get(name) {
                _ if name == OWN => return Err(invalid("has a reserved name; rename it")),
                Some(_) if file.dependency[..position].contains(name) => {
                    return Err(invalid("occurs twice"));
                }
                Some(exports) if exports.is_empty() => return Err(invalid("forms a circle")),
                Some(_) => continue,
                None => {}
            }
            let referenced = self.references.iter().find(|reference| reference.name == name);
            let imported = match (referenced, built_in::file(name)) {
                (None, Some(known)) => known,
                (_, Some(known)) if name == DESCRIPTOR => known,
                (Some(source), _) => parse_text(source.text).map_err(|error| error.within(name))?,
                (None, None) => return Err(invalid("is unknown; add a reference of that name")),
            };
            self.add(name, imported).map_err(|error| error.within(name))?;
        }
        Ok(())
    }

    fn add(&mut self, name: &str, mut file: FileDescriptorProto) -> Result<(), SchemaError> {
        self.exports.insert(name.to_owned(), BTreeSet::new());
        self.import_all(&file)?;
        // The library can take exponential time for public imports, so it gets them as direct ones.
        let mut exports = BTreeSet::from([name.to_owned()]);
        let mut visible = BTreeSet::new();
        for (position, import) in (0..).zip(&file.dependency) {
            visible.extend(self.exports[import].iter().cloned());
            if file.public_dependency.contains(&position) {
                exports.extend(self.exports[import].iter().cloned());
            }
        }
        self.exports.insert(name.to_owned(), exports);
        file.name = Some(name.to_owned());
        file.dependency = Vec::from_iter(visible);
        file.public_dependency.clear();
        file.weak_dependency.clear();
        if self.drops_custom_options {
            file.service.clear();
            keep_standard(file.options.as_mut().map(|set| &mut set.uninterpreted_option));
            drop_custom_options(&mut file.message_type, &mut file.enum_type);
        }
        let locations = file.source_code_info.take();
        // The library asserts some rules instead of checking them. A failed linker is not used again.
        let link = AssertUnwindSafe(|| self.pool.add_file_descriptor_proto(file.clone()));
        let broken = |_| SchemaError::invalid("the file cannot be linked; check it with protoc");
        if let Err(error) = catch_unwind(link).map_err(broken)? {
            file.source_code_info = locations.filter(|known| known.location.len() <= MAX_LOCATIONS);
            let again = self.pool.add_file_descriptor_proto(file).err();
            let line = again.and_then(|again| again.line());
            let place = line.map(|line| format!("at line {}: ", line + 1)).unwrap_or_default();
            return Err(SchemaError::invalid(format!("{place}{error}")));
        }
        self.files.push(file);
        Ok(())
    }
}

fn parse_text(text: &str) -> Result<FileDescriptorProto, SchemaError> {
    let file = protox::file::File::from_source(OWN, &guarded(text)?).map_err(|error| {
        // Only this form of the error has the place, as `NAME:LINE:COLUMN: ...`.
        let located = format!("{error:?}");
        let mut numbers = located.split(':').skip(1).map_while(|part| part.parse::<u32>().ok());
        SchemaError::invalid(match (numbers.next(), numbers.next()) {
            (Some(line), Some(column)) => format!("at line {line}, column {column}: {error}"),
            _ => error.to_string(),
        })
    })?;
    strict::check(file.file_descriptor_proto())?;
    Ok(file.into())
}

/// The bytes of a text that is Base64, which no `.proto` file with a statement is.
fn descriptor_in(text: &str) -> Option<Vec<u8>> {
    read::base64(&text.trim().replace(['\r', '\n'], ""))
}

fn no_descriptor() -> SchemaError {
    SchemaError::invalid("the text is neither a .proto file nor a file's descriptor in Base64")
}

/// A descriptor without some of its fields.
fn without(descriptor: &[u8], numbers: &[u32]) -> Result<Vec<u8>, SchemaError> {
    let items = Splitter::default()
        .split(&[FieldOccurrence { bytes: descriptor, ..FieldOccurrence::DEFAULT }]);
    let mut kept = Vec::new();
    for item in items.map_err(|_| no_descriptor())? {
        // No version of descriptors has other fields, but a word may be Base64 by chance.
        if item.number > 15 && item.wire_type != WireType::LengthDelimited {
            return Err(no_descriptor());
        }
        if !numbers.contains(&item.number) {
            item.write(&mut kept);
        }
    }
    Ok(kept)
}

fn drop_custom_options(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
    for declared in enums {
        keep_standard(declared.options.as_mut().map(|set| &mut set.uninterpreted_option));
        declared.value.iter_mut().for_each(|value| value.options = None);
    }
    for declared in messages {
        keep_standard(declared.options.as_mut().map(|set| &mut set.uninterpreted_option));
        declared.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        for field in &mut declared.field {
            keep_standard(field.options.as_mut().map(|set| &mut set.uninterpreted_option));
        }
        drop_custom_options(&mut declared.nested_type, &mut declared.enum_type);
    }
}

/// Keeps the options that decide how records are read.
fn keep_standard(options: Option<&mut Vec<UninterpretedOption>>) {
    let is_kept = |name: &str| ["packed", "map_entry", "allow_alias"].contains(&name);
    if let Some(options) = options {
        options.retain(|option| option.name.iter().all(|part| is_kept(&part.name_part)));
    }
}
