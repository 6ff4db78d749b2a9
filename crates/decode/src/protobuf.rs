//! Protobuf in its JSON mapping, with the names of fields as the schema writes them. A field that
//! the schema lacks is shown under its number, so a message without a schema is no special case.

mod built_in;
mod compatible;
mod descriptor;
mod encode;
mod features;
mod file;
mod legacy;
mod message;
mod names;
mod normalize;
mod parse;
mod print;
mod scalar;
mod schema;
mod source;
mod tree;
mod validate;
mod wire;

use std::collections::BTreeMap;

pub use self::compatible::cannot_read;
pub use self::descriptor::without_edition;
pub use self::encode::{encode, encode_named};
pub use self::file::{File, Given};
use self::message::Decoder;
pub use self::message::{may_be_message, named_message, to_json};
pub use self::schema::{Message, Schema};
pub use self::validate::validate;
use crate::error::{DecodeError, DecodeResult, Misfit, Stop, shortened};
use crate::input::{Input, write_signed};
use crate::limits::MAX_RECOUNTED_MESSAGES;
use crate::output::{Decoded, Format};

/// Decodes what follows the registry's header: the indexes of a message, and the message.
pub fn decode(schema: &Schema, body: &[u8], max_bytes: usize) -> Result<Decoded, DecodeError> {
    let mut input = Input(body);
    let mut decoder = Decoder::new(schema, max_bytes);
    let outcome = select(schema, &mut input).and_then(|message| decoder.whole(message, input.0));
    decoder.output.finish(Format::Protobuf, outcome)
}

/// Decodes a message whose indexes stand in a header of its record. No indexes mean the first
/// message.
pub fn decode_apart(
    schema: &Schema,
    indexes: &[u8],
    body: &[u8],
    max_bytes: usize,
) -> Result<Decoded, DecodeError> {
    let mut indexes = Input(if indexes.is_empty() { &[0] } else { indexes });
    let mut decoder = Decoder::new(schema, max_bytes);
    let outcome = select(schema, &mut indexes).and_then(|message| decoder.whole(message, body));
    decoder.output.finish(Format::Protobuf, outcome)
}

/// Decodes a message of an unknown type.
pub fn decode_raw(bytes: &[u8], max_bytes: usize) -> Result<Decoded, DecodeError> {
    let schema = Schema::default();
    let mut decoder = Decoder::new(&schema, max_bytes);
    let outcome = decoder.whole(&Message::default(), bytes);
    decoder.output.finish(Format::Protobuf, outcome)
}

/// The message after its indexes.
pub fn skip_indexes(body: &[u8]) -> Option<&[u8]> {
    let mut input = Input(body);
    for _ in 0..input.signed().ok()?.cast_unsigned() {
        input.signed().ok()?;
    }
    Some(input.0)
}

/// The full names of the messages at the top of the file.
pub fn message_names(schema: &Schema) -> Vec<&str> {
    schema.top_level.iter().map(|id| schema.messages[*id].full_name.as_str()).collect()
}

/// Appends the indexes of the message `name`, with or without its package, or of the first message.
pub fn write_indexes(
    schema: &Schema,
    name: Option<&str>,
    bytes: &mut Vec<u8>,
) -> Result<(), Misfit> {
    let unknown = || {
        Misfit(shortened(format!("the schema has no message {}", name.unwrap_or("")).trim_end()))
    };
    let wanted = match name {
        Some(name) => {
            schema.message(name).or_else(|| schema.message(&format!("{}.{name}", schema.package)))
        }
        None => schema.top_level.first().map(|id| &schema.messages[*id]),
    };
    let wanted = &wanted.ok_or_else(unknown)?.full_name;
    let rest = |id: usize| wanted.strip_prefix(&schema.messages[id].full_name);
    let leads_there =
        |id: &usize| rest(*id).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let mut indexes = Vec::new();
    let mut choices = &schema.top_level;
    loop {
        let index = choices.iter().position(leads_there).ok_or_else(unknown)?;
        indexes.push(index);
        if rest(choices[index]) == Some("") {
            break;
        }
        choices = &schema.messages[choices[index]].nested;
    }
    if indexes != [0] {
        write_signed(indexes.len() as i64, bytes);
    }
    indexes.into_iter().for_each(|index| write_signed(index as i64, bytes));
    Ok(())
}

/// The nested messages that need an index to be told apart, each with that index.
pub fn nested_indexes(schema: &Schema) -> BTreeMap<&str, usize> {
    let mut indexes = BTreeMap::new();
    for outer in &schema.messages {
        let nested = outer.nested.iter().map(|id| &schema.messages[*id]).enumerate();
        let written = Vec::from_iter(nested.filter(|(_, inner)| !inner.is_map_entry));
        if written.len() > 1 {
            indexes.extend(written.into_iter().map(|(index, inner)| (&*inner.full_name, index)));
        }
    }
    indexes
}

/// Follows the indexes from the top of the file to a nested message. No index means the first.
pub fn select<'a>(schema: &'a Schema, input: &mut Input) -> DecodeResult<&'a Message> {
    let mut chosen = *schema.top_level.first().ok_or(Stop::Invalid("the schema has no message"))?;
    for level in 0..input.signed()?.cast_unsigned() {
        chosen = if level == 0 {
            *input.choice(&schema.top_level)?
        } else {
            let found = nested(schema, &schema.messages[chosen], input.signed()? as usize);
            found.ok_or(Stop::Invalid("an index is not in the schema"))?
        };
    }
    Ok(&schema.messages[chosen])
}

/// Clients differ in whether an index counts the entries of maps. Where only one way of counting
/// gives a message, that way holds.
fn nested(schema: &Schema, outer: &Message, index: usize) -> Option<usize> {
    let is_written = |id: &usize| !schema.messages[*id].is_map_entry;
    match outer.nested[..] {
        [only] if index < outer.nested_count => Some(only),
        _ if is_written(outer.nested.get(index)?) => Some(outer.nested[index]),
        _ => {
            outer.nested.iter().copied().take(MAX_RECOUNTED_MESSAGES).filter(is_written).nth(index)
        }
    }
}
