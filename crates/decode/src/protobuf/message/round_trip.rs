//! Says in the JSON of a record which message of its file the record is, where that is in doubt.
//!
//! The form is that of an `Any`: `{"@type":"type.googleapis.com/shop.Cancelled","id":7}`.

use super::{Decoder, Form};
use crate::document::{Document, Json, Shape, Wrong, quoted};
use crate::error::DecodeError;
use crate::limits::MAX_OUTPUT_BYTES;
use crate::output::{Decoded, Format, Output};
use crate::protobuf::schema::{Message, Schema};
use crate::protobuf::{encode, write_indexes};
use crate::source::{JsonStyle, Notation};

/// A whole record as JSON.
pub fn to_json(
    schema: &Schema,
    message: &Message,
    body: &[u8],
    style: JsonStyle,
) -> Result<Decoded, DecodeError> {
    let mut decoder = Decoder::new(schema, MAX_OUTPUT_BYTES);
    decoder.style = style;
    decoder.output = Output::for_record(style.notation);
    let outcome = decoder.whole(message, body);
    let mut decoded = decoder.output.finish(Format::Protobuf, outcome)?;
    let text = &decoded.text;
    if style.notation == Notation::Plain
        && !decoded.truncated
        && (style.names_every_message || is_in_doubt(schema, message, text))
    {
        let url = quoted(&format!("type.googleapis.com/{}", message.full_name));
        decoded.text = match text.strip_prefix('{').filter(|_| Form::of(message).is_none()) {
            Some("}") => format!("{{\"@type\":{url}}}"),
            Some(members) => format!("{{\"@type\":{url},{members}"),
            None => format!("{{\"@type\":{url},\"value\":{text}}}"),
        };
    }
    Ok(decoded)
}

/// The message of the file that the member `@type` names, and its indexes.
pub fn named_message<'a>(schema: &'a Schema, json: Json) -> Option<(&'a Message, Vec<u8>)> {
    let url = json.get("@type").filter(|url| url.is(Shape::String))?.text();
    let message = schema.message(url.rsplit('/').next()?)?;
    let mut indexes = Vec::new();
    write_indexes(schema, Some(&message.full_name), &mut indexes).ok()?;
    Some((message, indexes))
}

/// Whether `text` could be written as another message. The first message of the file needs no name,
/// because it is the default.
fn is_in_doubt(schema: &Schema, message: &Message, text: &str) -> bool {
    let top_level = || schema.top_level.iter().map(|id| &schema.messages[*id]);
    let is_own = |other: &Message| other.full_name == message.full_name;
    let is_first = top_level().next().is_some_and(is_own);
    if is_first && Form::of(message).is_none() {
        return false;
    }
    let Ok(document) = Document::parse(text.into()) else { return true };
    let json = document.root();
    let fits = |other| !matches!(encode(schema, other, json), Err(Wrong::Value(..)));
    named_message(schema, json).is_some()
        || !is_first && top_level().filter(|other| !is_own(other)).any(fits)
}
