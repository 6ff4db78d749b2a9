//! Writes JSON in Avro's binary encoding. A missing field gets its default.

mod union;

use std::str::FromStr;

use self::union::Ambiguity;
pub use self::union::is_in_doubt;
use super::number::parse_double;
use super::schema::{BytesMeaning, Field, IntegerMeaning, Schema, Type, TypeId};
use crate::document::{Json, Shape, Wrong};
use crate::error::Misfit;
use crate::input::write_signed;
use crate::limits::{MAX_DECIMAL_BYTES, MAX_DEPTH};
use crate::notation::{NANOS_PER_SECOND, read};
use crate::source::Notation;
use crate::steps::Steps;

type Outcome<'a> = Result<(), Wrong<'a>>;

/// Appends the value to `bytes`.
pub fn encode<'a>(
    schema: &'a Schema,
    json: Json<'a>,
    notation: Notation,
    bytes: &mut Vec<u8>,
) -> Result<(), Misfit> {
    let steps = &mut Steps::to_encode(json.raw().len());
    let mut encoder = Encoder::new(schema, Some(notation), steps, bytes);
    // The registry's serializers write a value that is only bytes without its length.
    if let Type::Bytes(None, meaning) = schema.types[schema.root] {
        let contents = encoder.contents(json, None, meaning);
        let contents = contents.ok_or_else(|| json.expected(encoder.wanted(schema.root)))?;
        bytes.extend(contents);
        return Ok(());
    }
    encoder.value(schema.root, json, 0)?;
    encoder.ambiguity.map_or(Ok(()), |ambiguity| Err(ambiguity.into()))
}

/// The bytes of a field's default, if it has one that fits its type.
pub(super) fn encode_default(schema: &Schema, field: &Field) -> Option<Vec<u8>> {
    let json = schema.json(field.default?);
    let steps = &mut Steps::to_encode(json.raw().len());
    let mut bytes = Vec::new();
    Encoder::new(schema, None, steps, &mut bytes).value(field.id, json, 0).ok()?;
    Some(bytes)
}

struct Encoder<'a, 'b> {
    schema: &'a Schema,
    /// `None` within a default, which has the standard notation but never names a branch.
    notation: Option<Notation>,
    steps: &'b mut Steps,
    bytes: &'b mut Vec<u8>,
    /// Set when only the verdict counts, because defaults can make many bytes from little text.
    skips_defaults: bool,
    /// Reported at the end, because the value may lie in a branch that turns out not to fit.
    ambiguity: Option<Ambiguity<'a>>,
}

impl<'a, 'b> Encoder<'a, 'b> {
    fn new(
        schema: &'a Schema,
        notation: Option<Notation>,
        steps: &'b mut Steps,
        bytes: &'b mut Vec<u8>,
    ) -> Encoder<'a, 'b> {
        Encoder { schema, notation, steps, bytes, skips_defaults: false, ambiguity: None }
    }

    fn value(&mut self, id: TypeId, json: Json<'a>, depth: usize) -> Outcome<'a> {
        if depth > MAX_DEPTH {
            return Err(Wrong::Final("values nest too deeply"));
        }
        self.steps.take(1)?;
        let id = self.schema.resolved(id);
        match (&self.schema.types[id], json.shape()) {
            (Type::Union(branches), _) => self.union(id, branches, json, depth + 1),
            (Type::Record(fields), Shape::Object) => self.record(fields, json, depth + 1),
            (Type::Array(inner), Shape::Array) | (Type::Map(inner), Shape::Object) => {
                let width = if json.is(Shape::Object) { 2 } else { 1 };
                let count = json.children().count() / width;
                self.steps.take(count)?;
                write_signed(count as i64, self.bytes);
                for (position, child) in json.children().enumerate() {
                    if width == 2 && position % 2 == 0 {
                        self.steps.scan(child.raw())?;
                        write_sized(child.text().as_bytes(), self.bytes);
                    } else {
                        self.value(*inner, child, depth + 1)?;
                    }
                }
                self.bytes.extend((count > 0).then_some(0));
                Ok(())
            }
            (_, Shape::Array | Shape::Object) => Err(json.expected(self.wanted(id))),
            (simple, _) => {
                self.steps.scan(json.raw())?;
                if let Type::Enum { symbols, .. } = simple {
                    self.steps.take(symbols.len() / 8)?;
                }
                self.simple(simple, json).ok_or_else(|| json.expected(self.wanted(id)))
            }
        }
    }

    fn simple(&mut self, simple: &Type, json: Json) -> Option<()> {
        match simple {
            Type::Null if json.is(Shape::Null) => {}
            Type::Boolean => self.bytes.push(json.boolean()?.into()),
            Type::Int(meaning) => {
                write_signed(i32::try_from(self.integer(json, *meaning)?).ok()?.into(), self.bytes);
            }
            Type::Long(meaning) => write_signed(self.integer(json, *meaning)?, self.bytes),
            Type::Float => self.bytes.extend(self.float::<f32>(json)?.to_le_bytes()),
            Type::Double => self.bytes.extend(self.float::<f64>(json)?.to_le_bytes()),
            Type::String => write_sized(json.string()?.as_bytes(), self.bytes),
            Type::Bytes(None, meaning) => {
                write_sized(&self.contents(json, None, *meaning)?, self.bytes)
            }
            Type::Bytes(Some(size), meaning) => {
                let contents = self.contents(json, Some(*size), *meaning)?;
                self.bytes.extend((contents.len() as u64 == *size).then_some(contents)?);
            }
            Type::Enum { symbols, .. } => {
                let name = json.string()?;
                write_signed(symbols.iter().position(|symbol| *symbol == name)? as i64, self.bytes);
            }
            _ => return None,
        }
        Some(())
    }

    /// Checks the names first, so that a wrong branch of a union fails before its values are read.
    fn record(&mut self, fields: &'a [Field], json: Json<'a>, depth: usize) -> Outcome<'a> {
        json.members().try_for_each(|(key, _)| self.steps.scan(key.raw()))?;
        let mut members = json.by_name();
        let mut values = Vec::new();
        for field in fields {
            let given = members.remove(field.name.as_str());
            let default = || field.default.map(|place| self.schema.json(place));
            let missing = Wrong::Value(json, "the field {} is missing", &field.name);
            values.push((field, given.or_else(default).ok_or(missing)?, given.is_none()));
            self.steps.take(given.is_none().into())?;
        }
        if let Some(unknown) = members.into_values().next().filter(|_| self.notation.is_some()) {
            return Err(Wrong::Value(unknown, "the schema has no such field", ""));
        }
        for (field, value, is_default) in values {
            if is_default && self.skips_defaults {
                continue;
            }
            let notation = self.notation;
            self.notation = notation.filter(|_| !is_default);
            let outcome = self.value(field.id, value, depth);
            self.notation = notation;
            outcome.map_err(
                |wrong| if is_default { unfit_default(wrong, json, field) } else { wrong },
            )?;
        }
        Ok(())
    }

    fn is_plain(&self) -> bool {
        self.notation == Some(Notation::Plain)
    }

    /// Apache Avro also reads a default that has its number in quotes, such as `"0.0"`.
    fn float<T: FromStr + Into<f64> + Copy>(&self, json: Json) -> Option<T> {
        let quoted = || parse_double(&json.string().filter(|_| self.notation.is_none())?);
        read::float(json.raw()).or_else(|| read::float(&quoted()?.to_string()))
    }

    fn integer(&self, json: Json, meaning: IntegerMeaning) -> Option<i64> {
        let Some(text) = json.string().filter(|_| self.is_plain()) else { return json.integer() };
        let ((seconds, nanos), per_second) = match meaning {
            IntegerMeaning::Plain => return None,
            IntegerMeaning::Date => return read::date(&text),
            IntegerMeaning::Time(units) => (read::time(&text)?, units),
            IntegerMeaning::Timestamp(units) => (read::timestamp(&text)?, units),
            IntegerMeaning::LocalTimestamp(units) => (read::date_time(&text)?, units),
        };
        let unit = NANOS_PER_SECOND / per_second;
        let units = i128::from(seconds) * i128::from(per_second) + i128::from(nanos / unit);
        units.try_into().ok().filter(|_| nanos % unit == 0)
    }

    fn contents(&self, json: Json, size: Option<u64>, meaning: BytesMeaning) -> Option<Vec<u8>> {
        if !self.is_plain() {
            return json.string()?.chars().map(|char| u8::try_from(char).ok()).collect();
        }
        let mut bytes = Vec::new();
        match meaning {
            BytesMeaning::Plain => return read::base64(&json.string()?),
            BytesMeaning::Uuid => bytes.extend(read::uuid(&json.string()?)?.to_be_bytes()),
            BytesMeaning::Decimal { scale, precision } => {
                let decimal = read::decimal(&json.text(), Some(scale));
                let unscaled = decimal.filter(|decimal| decimal.precision <= precision)?.unscaled;
                let size = size.unwrap_or(0).min(MAX_DECIMAL_BYTES as u64) as usize;
                let sign = if unscaled[0] < 0x80 { 0 } else { 0xff };
                bytes.resize(size.saturating_sub(unscaled.len()), sign);
                bytes.extend(unscaled);
            }
            BytesMeaning::BigDecimal => {
                let decimal = read::decimal(&json.text(), None)?;
                write_sized(&decimal.unscaled, &mut bytes);
                write_signed(decimal.scale, &mut bytes);
            }
            BytesMeaning::Duration => {
                let text = json.string()?;
                let (months, rest) = text.strip_prefix('P')?.split_once('M')?;
                let (days, rest) = rest.strip_suffix('S')?.split_once("DT")?;
                let (seconds, nanos) =
                    read::seconds(rest).filter(|(_, nanos)| nanos % 1_000_000 == 0)?;
                let millis = seconds.checked_mul(1_000)?.checked_add(nanos / 1_000_000)?;
                let parts = [months.parse().ok()?, days.parse().ok()?, millis.try_into().ok()?];
                bytes.extend(parts.into_iter().flat_map(u32::to_le_bytes));
            }
        }
        Some(bytes)
    }

    /// What a person must write for a type.
    fn wanted(&self, id: TypeId) -> &'a str {
        let name = self.schema.name(id);
        match self.schema.types[id] {
            Type::Union(_) => "a value of one of the union's branches",
            Type::Enum { .. } => "one of the enum's symbols",
            _ if !self.is_plain() => name,
            Type::Int(meaning) | Type::Long(meaning) => match meaning {
                IntegerMeaning::Plain => name,
                IntegerMeaning::Date => "a date like \"2026-12-21\"",
                IntegerMeaning::Time(_) => "a time like \"06:30:00.250\"",
                IntegerMeaning::Timestamp(_) => "a time like \"2026-12-21T06:30:00.250Z\"",
                IntegerMeaning::LocalTimestamp(_) => "a time like \"2026-12-21T06:30:00.250\"",
            },
            Type::Bytes(None, BytesMeaning::Plain) => "bytes in Base64",
            Type::Bytes(_, BytesMeaning::Plain) => "bytes of the fixed size, in Base64",
            Type::Bytes(_, BytesMeaning::Uuid) => "a UUID",
            Type::Bytes(_, BytesMeaning::Duration) => "a duration like \"P1M2DT3.000S\"",
            Type::Bytes(..) => "a decimal within the precision and scale of the schema",
            _ => name,
        }
    }
}

/// A registry accepts some defaults that are no value of their type, such as an unknown symbol.
fn unfit_default<'a>(wrong: Wrong<'a>, record: Json<'a>, field: &'a Field) -> Wrong<'a> {
    let why = "the field {} is missing, and its default in the schema does not fit its type";
    if matches!(wrong, Wrong::Value(..)) { Wrong::Value(record, why, &field.name) } else { wrong }
}

fn write_sized(contents: &[u8], bytes: &mut Vec<u8>) {
    write_signed(contents.len() as i64, bytes);
    bytes.extend_from_slice(contents);
}
