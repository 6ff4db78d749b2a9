//! The rule by which Millrace 0.4.0 took two texts for one version of a subject.
//!
//! That release compared the descriptors that protoc would build. It ignored the order of imports,
//! reserved ranges and fields, and whether the entry of a map was written out.

use super::descriptor::{self, Layout};
use super::parse::{Extent, parse};
use super::scalar::json_name;
use super::schema::{Counting, Schema, link};
use super::source::Files;
use super::tree::{Field, Message, Setting, Syntax, Value};
use super::{built_in, print};
use crate::limits::MAX_EXPANDED_PROTO_BYTES;
use crate::source::Referenced;

/// Millrace 0.4.0 ended a file with this comment if it printed the file from a descriptor in which
/// the entry of a map shifted the index of a message.
const COUNTS_ENTRIES: &str = "// The message indexes of records count the entries of maps.";

pub fn counts_entries(text: &str) -> bool {
    text.trim_end().ends_with(COUNTS_ENTRIES)
}

/// `None` if the file has a type or an option that nothing declares, if it grows too large, or if
/// it is an edition.
pub fn identity(given: &str, references: &[Referenced]) -> Option<String> {
    let sent = descriptor::in_base64(given);
    let own = match &sent {
        Some(bytes) => descriptor::read(bytes, &built_in::SCHEMA).ok()?,
        None => parse(given, Extent::Everything).ok()?,
    };
    if own.is_edition() {
        return None;
    }
    let mut files = Files::new(own, references).ok()?;
    let schema = known_options(&files)?;
    if let Some(bytes) = &sent {
        // Only now are the custom options known.
        files.own = descriptor::read(bytes, &schema).ok()?;
    }
    let written = descriptor::write(&files, &files.names().ok()?, &schema, Layout::Protoc);
    if !written.is_complete || written.bytes.len() > MAX_EXPANDED_PROTO_BYTES {
        return None;
    }
    let mut file = descriptor::read_unlimited(&written.bytes, &schema).ok()?;
    let keeps_order = if sent.is_some() {
        file.body.messages.iter().any(has_shifted_index)
    } else {
        counts_entries(given)
    };
    file.syntax = file.syntax.filter(|syntax| *syntax == Syntax::Proto3);
    if !keeps_order {
        file.imports.sort();
    }
    simplify(&mut file.body, keeps_order);
    let text = print::print(&file, MAX_EXPANDED_PROTO_BYTES)?;
    Some(format!("{keeps_order} {:?} {text}", file.imports))
}

/// The types of `files`, with the options that Millrace 0.4.0 knew. It dropped others from a descriptor.
fn known_options(files: &Files) -> Option<Schema> {
    let lacks_meta = !files.all().any(|file| file.has_import(built_in::META));
    let visible = &built_in::FILES[..built_in::FILES.len() - usize::from(lacks_meta)];
    let mut schema = link(files, &files.names().ok()?, Counting::Everything, visible);
    for message in &mut schema.messages {
        let newer = match &*message.full_name {
            "google.protobuf.FieldOptions" | "google.protobuf.EnumValueOptions" => {
                "feature_support"
            }
            "confluent.Meta" if files.reference(built_in::META).is_none() => "rules",
            _ => continue,
        };
        message.fields.retain(|field| field.name != newer);
    }
    Some(schema)
}

/// Whether an index could mean two nested messages, by whether it counts the entries of maps.
fn has_shifted_index(owner: &Message) -> bool {
    let is_written = |inner: &&Message| !inner.is_map_entry();
    let written = owner.messages.iter().filter(is_written).count();
    written > 1 && owner.messages.iter().take_while(is_written).count() < written
        || owner.messages.iter().any(has_shifted_index)
}

/// Removes the differences that did not count, and makes those visible that the print would hide.
fn simplify(message: &mut Message, keeps_order: bool) {
    if !keeps_order {
        message.reserved.sort();
        message.enums.iter_mut().for_each(|declared| declared.reserved.sort());
        message.extension_ranges.sort_by_key(|statement| statement.ranges[0]);
        if !message.fields.iter().any(|field| field.is_group) {
            message.fields.sort_by_key(|field| field.number);
        }
        message
            .messages
            .sort_by_cached_key(|inner| inner.is_map_entry().then(|| inner.name.clone()));
    }
    // A field names its oneof by the position in sorted order, because the name may be long.
    let names = Vec::from_iter(message.oneofs.iter().map(|oneof| oneof.name.clone()));
    message.oneofs.sort_by(|one, other| one.name.cmp(&other.name));
    let position = |name: &String| message.oneofs.partition_point(|oneof| oneof.name < *name);
    let positions = Vec::from_iter(names.iter().map(position));
    let extensions = message.extends.iter_mut().flat_map(|extend| &mut extend.fields);
    for field in message.fields.iter_mut().chain(extensions) {
        let Field { name, options, type_name, is_group, oneof, .. } = field;
        let implied = Setting::standard("json_name", Value::text(json_name(name).as_bytes()));
        options.retain(|option| *option != implied);
        if let Some(index) = oneof.take() {
            type_name.insert_str(0, &format!("oneof {} ", positions[index]));
        }
        type_name.push_str(if *is_group { " group" } else { "" });
    }
    message.messages.iter_mut().for_each(|inner| simplify(inner, keeps_order));
}
