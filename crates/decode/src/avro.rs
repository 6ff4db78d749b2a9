//! Avro's binary encoding as JSON. In the plain notation, a union shows the value of its branch
//! and names the branch only where that is in doubt, bytes are Base64, and logical types are written
//! as people write them.
//!
//! Each value writes at least one byte of text. So the limit of the text also ends an array that
//! claims billions of nulls.

mod compatible;
mod encode;
mod key_fields;
mod legacy;
mod logical;
mod number;
mod print;
mod schema;
mod strict;
mod validate;

pub use self::compatible::cannot_read;
pub use self::encode::encode;
pub use self::key_fields::add_key_fields;
pub use self::legacy::legacy_identity;
pub use self::print::{identity, texts};
pub use self::schema::Schema;
use self::schema::{BytesMeaning, IntegerMeaning, Type, TypeId};
pub use self::strict::check;
pub use self::validate::validate;
use crate::error::{DecodeError, DecodeResult, Stop, deeper};
use crate::input::Input;
use crate::notation::{self, NANOS_PER_SECOND};
use crate::output::{Decoded, Format, Output};
use crate::source::Notation;
use crate::steps::Steps;

/// Decodes what follows the registry's header.
pub fn decode(
    schema: &Schema,
    body: &[u8],
    notation: Notation,
    output: Output,
) -> Result<Decoded, DecodeError> {
    let mut decoder = Decoder { schema, notation, input: Input(body), output, steps_taken: 0 };
    let outcome = decoder.whole();
    decoder.output.finish(Format::Avro, outcome)
}

/// The full name of a value's type, if it has one. In a union it is that of the value's branch.
pub fn record_name<'a>(schema: &'a Schema, body: &[u8]) -> Option<&'a str> {
    let id = match &schema.types[schema.root] {
        Type::Union(branches) => *Input(body).choice(branches).ok()?,
        _ => schema.root,
    };
    Some(&schema.names.get(&schema.resolved(id))?.full)
}

struct Decoder<'a> {
    notation: Notation,
    schema: &'a Schema,
    input: Input<'a>,
    output: Output,
    /// The work of all checks whether a branch is in doubt.
    steps_taken: u64,
}

impl Decoder<'_> {
    fn whole(&mut self) -> DecodeResult {
        // The registry's serializers write a value that is only bytes without its length, whatever
        // its logical type.
        if let Type::Bytes(None, meaning) = self.schema.types[self.schema.root] {
            return write_bytes(&mut self.output, self.input.0, meaning, self.notation);
        }
        self.value(self.schema.root, 0)?;
        if self.input.0.is_empty() { Ok(()) } else { Err(Stop::Invalid("more follows the value")) }
    }

    fn value(&mut self, id: TypeId, depth: usize) -> DecodeResult {
        let Decoder { schema, notation, input, output, .. } = self;
        match &schema.types[id] {
            Type::Null => output.push("null"),
            Type::Boolean => output.display(&(input.array()? != [0])),
            Type::Float => output.float(f32::from_le_bytes(input.array()?)),
            Type::Double => output.float(f64::from_le_bytes(input.array()?)),
            Type::String => output.string(sized(input)?),
            Type::Enum { symbols, .. } => output.string(input.choice(symbols)?.as_bytes()),
            Type::Int(meaning) | Type::Long(meaning) => {
                let number = input.signed()?;
                match integer_notation(number, *meaning).filter(|_| *notation == Notation::Plain) {
                    Some(text) => output.quoted(&text),
                    None => output.display(&number),
                }
            }
            Type::Bytes(size, meaning) => {
                let bytes = if let Some(size) = size { input.take(*size)? } else { sized(input)? };
                write_bytes(output, bytes, *meaning, *notation)
            }
            Type::Named(definition) => self.value(*definition, depth),
            Type::Union(branches) => self.union(branches, depth),
            Type::Record(fields) => {
                output.push("{")?;
                for field in fields {
                    self.output.key(field.name.as_bytes())?;
                    self.value(field.id, deeper(depth)?)?;
                }
                self.output.push("}")
            }
            Type::Array(items) => self.blocks(["[", "]"], &|decoder| {
                decoder.output.element()?;
                decoder.value(*items, deeper(depth)?)
            }),
            Type::Map(values) => self.blocks(["{", "}"], &|decoder| {
                decoder.output.key(sized(&mut decoder.input)?)?;
                decoder.value(*values, deeper(depth)?)
            }),
        }
    }

    fn union(&mut self, branches: &[TypeId], depth: usize) -> DecodeResult {
        let position = Input(self.input.0).signed()? as usize;
        let branch = *self.input.choice(branches)?;
        let name = self.schema.name(branch);
        let start = self.output.text().len();
        let is_null = matches!(self.schema.types[branch], Type::Null);
        self.value(branch, deeper(depth)?)?;
        let needs_name = match self.notation {
            Notation::Standard => !is_null,
            // A whole key or value that is printed as `null` looks like a missing one.
            Notation::Plain if is_null => start == 0,
            Notation::Plain => self.is_in_doubt(branches, position, start),
        };
        if needs_name { self.output.wrap(start, name) } else { Ok(()) }
    }

    /// The checks of a record together may take the steps that encoding its text may take.
    fn is_in_doubt(&mut self, branches: &[TypeId], position: usize, start: usize) -> bool {
        let text = self.output.text();
        let allowed = Steps::to_encode(text.len()).0.saturating_sub(self.steps_taken);
        let steps = &mut Steps(allowed);
        let verdict = encode::is_in_doubt(self.schema, branches, position, &text[start..], steps);
        self.steps_taken += allowed - steps.0;
        verdict
    }

    fn blocks(
        &mut self,
        [open, close]: [&str; 2],
        item: &dyn Fn(&mut Self) -> DecodeResult,
    ) -> DecodeResult {
        self.output.push(open)?;
        loop {
            let count = self.input.signed()?;
            if count == 0 {
                return self.output.push(close);
            }
            if count < 0 {
                let _block_bytes = self.input.signed()?;
            }
            (0..count.unsigned_abs()).try_for_each(|_| item(self))?;
        }
    }
}

/// Bytes after their length. A negative length is longer than any input.
#[inline]
fn sized<'a>(input: &mut Input<'a>) -> DecodeResult<&'a [u8]> {
    let length = input.signed()?;
    input.take(length.cast_unsigned())
}

fn integer_notation(number: i64, meaning: IntegerMeaning) -> Option<String> {
    let write = |notation: fn(i64, i64) -> Option<String>, per_second: i64| {
        let nanos = number.rem_euclid(per_second) * (NANOS_PER_SECOND / per_second);
        notation(number.div_euclid(per_second), nanos)
    };
    match meaning {
        IntegerMeaning::Plain => None,
        IntegerMeaning::Date => notation::date(number),
        IntegerMeaning::Time(per_second) => write(notation::time, per_second),
        IntegerMeaning::LocalTimestamp(per_second) => write(notation::date_time, per_second),
        IntegerMeaning::Timestamp(per_second) => {
            Some(write(notation::date_time, per_second)? + "Z")
        }
    }
}

fn write_bytes(
    output: &mut Output,
    bytes: &[u8],
    meaning: BytesMeaning,
    notation: Notation,
) -> DecodeResult {
    if notation == Notation::Standard {
        let characters = output.visible(bytes).iter().copied().map(char::from);
        return output.string(String::from_iter(characters).as_bytes());
    }
    match bytes_notation(bytes, meaning) {
        Some(text) => output.quoted(&text),
        None => output.base64(bytes),
    }
}

fn bytes_notation(bytes: &[u8], meaning: BytesMeaning) -> Option<String> {
    let input = &mut Input(bytes);
    match meaning {
        BytesMeaning::Plain => None,
        BytesMeaning::Decimal { scale, .. } => notation::decimal(bytes, scale),
        BytesMeaning::BigDecimal => notation::decimal(sized(input).ok()?, input.signed().ok()?),
        BytesMeaning::Uuid => Some(notation::uuid(u128::from_be_bytes(input.array().ok()?))),
        BytesMeaning::Duration => {
            let mut next = || input.array().ok().map(u32::from_le_bytes);
            let months = next()?;
            let days = next()?;
            let millis = next()?;
            Some(format!("P{months}M{days}DT{}.{:03}S", millis / 1_000, millis % 1_000))
        }
    }
}
