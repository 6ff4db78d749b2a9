//! Protobuf in its JSON mapping, with the names of fields as the schema writes them. A field that
//! the schema lacks is shown under its number, so a message without a schema is no special case.

mod message;
mod schema;
mod simplify;
mod wire;

use self::message::Decoder;
pub use self::message::may_be_message;
use self::schema::Message;
pub use self::schema::Schema;
use crate::error::{DecodeError, DecodeResult, Stop};
use crate::input::Input;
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

/// Follows the indexes from the top of the file to a nested message. No index means the first.
fn select<'a>(schema: &'a Schema, input: &mut Input) -> DecodeResult<&'a Message> {
    let mut choices = &schema.top_level;
    let mut chosen = choices.first().ok_or(Stop::Invalid("the schema has no message"))?;
    for _ in 0..input.signed()?.cast_unsigned() {
        chosen = input.choice(choices)?;
        choices = &schema.messages[*chosen].nested;
    }
    Ok(&schema.messages[*chosen])
}
