//! Chooses the branch of a union for a JSON value.
//!
//! An object whose only key names a branch, such as `{"string":"a"}`, means that branch if its value
//! fits. Any other value is tried against the branches. The decoder asks [`is_in_doubt`] before it
//! prints a value without a name, so both sides follow one rule.

use super::{Encoder, Outcome};
use crate::avro::schema::{Schema, Type, TypeId, split_name};
use crate::document::{Document, Json, Shape, Wrong};
use crate::error::Misfit;
use crate::input::write_signed;
use crate::source::Notation;
use crate::steps::Steps;

/// A value that fits two branches of its union.
#[derive(Clone, Copy)]
pub struct Ambiguity<'a> {
    value: Json<'a>,
    names: [&'a str; 2],
}

/// One way to read a value as a union.
#[derive(Clone, Copy)]
struct Reading<'a> {
    /// A reading counts only if none with a lower rank fits.
    rank: u8,
    position: usize,
    value: Json<'a>,
}

/// The rank of a reading by the full name of a branch. A name without its namespace comes next.
const BY_FULL_NAME: u8 = 0;
/// The best rank of a value without a name.
const BY_VALUE: u8 = 2;

impl From<Ambiguity<'_>> for Misfit {
    fn from(Ambiguity { value, names: [one, other] }: Ambiguity) -> Misfit {
        let remedy = format!("name the branch, as in {{\"{other}\": ...}}");
        Misfit::ambiguous(&value.path(), &format!("it fits both {one} and {other}; {remedy}"))
    }
}

/// Whether `text`, a value of the branch at `position` in the plain notation, could be read as
/// anything else. The answer is also yes if the check runs out of `steps`.
pub fn is_in_doubt(
    schema: &Schema,
    branches: &[TypeId],
    position: usize,
    text: &str,
    steps: &mut Steps,
) -> bool {
    if steps.take(branches.len()).is_err() {
        return true;
    }
    if !may_have_rival(schema, branches, position, text) {
        return false;
    }
    let document = steps.take(text.len() / 4).ok().and_then(|()| Document::parse(text.into()).ok());
    let Some(document) = document else { return true };
    let bytes = &mut Vec::new();
    let mut encoder = Encoder::new(schema, Some(Notation::Plain), steps, bytes);
    encoder.skips_defaults = true;
    let own_rank = encoder.rank(branches[position], document.root());
    let is_rival = |reading: &Reading| {
        reading.rank < BY_VALUE || reading.rank <= own_rank && reading.position != position
    };
    encoder.readings(branches, document.root()).into_iter().filter(is_rival).any(|rival| {
        !matches!(encoder.value(branches[rival.position], rival.value, 0), Err(Wrong::Value(..)))
    })
}

/// A quick test that spares most values, such as those of `["null", T]`, the parser.
fn may_have_rival(schema: &Schema, branches: &[TypeId], position: usize, text: &str) -> bool {
    let others = branches.iter().enumerate().filter(|(other, _)| *other != position);
    let mut others = others.map(|(_, branch)| &schema.types[schema.resolved(*branch)]);
    match text.as_bytes().first() {
        Some(b'{') => {
            let first_key = text.split('"').nth(1).unwrap_or_default();
            others.any(|other| matches!(other, Type::Record(_) | Type::Map(_)))
                || branches.iter().any(|id| name_rank(schema.name(*id), first_key).is_some())
        }
        Some(b'"' | b'-' | b'0'..=b'9') => others.any(|other| !matches!(other, Type::Null)),
        // A union has at most one branch for each of null, booleans and arrays.
        _ => false,
    }
}

fn name_rank(full_name: &str, key: &str) -> Option<u8> {
    if full_name == key {
        return Some(BY_FULL_NAME);
    }
    (split_name(full_name).1 == key).then_some(BY_FULL_NAME + 1)
}

impl<'a> Encoder<'a, '_> {
    /// Writes the best reading that fits. The plain notation also notes a second one of equal rank.
    pub(super) fn union(
        &mut self,
        id: TypeId,
        branches: &[TypeId],
        json: Json<'a>,
        depth: usize,
    ) -> Outcome<'a> {
        let schema = self.schema;
        self.steps.take(branches.len())?;
        json.members().take(1).try_for_each(|(key, _)| self.steps.scan(key.raw()))?;
        let is_null = |branch: &TypeId| matches!(schema.types[*branch], Type::Null);
        let is_optional = branches.len() == 2 && branches.iter().any(is_null);
        let mut furthest = (json.index, json.expected(self.wanted(id)));
        let mut chosen: Option<Reading> = None;
        for reading in self.readings(branches, json) {
            if chosen.is_some_and(|chosen| chosen.rank < reading.rank || !self.is_plain()) {
                break;
            }
            let branch = branches[reading.position];
            let start = self.bytes.len();
            let earlier_ambiguity = self.ambiguity;
            write_signed(reading.position as i64, self.bytes);
            match (self.value(branch, reading.value, depth), chosen) {
                (Ok(()), None) => chosen = Some(reading),
                (Ok(()), Some(first)) => {
                    let names = [branches[first.position], branch].map(|id| schema.name(id));
                    self.ambiguity = Some(Ambiguity { value: json, names });
                    break;
                }
                (Err(wrong @ Wrong::Value(at, ..)), _) => {
                    let is_meant = is_optional && !is_null(&branch);
                    if at.index > furthest.0 || at.index == furthest.0 && is_meant {
                        furthest = (at.index, wrong);
                    }
                    self.bytes.truncate(start);
                    self.ambiguity = earlier_ambiguity;
                }
                (Err(last), _) => return Err(last),
            }
        }
        chosen.map(drop).ok_or(furthest.1)
    }

    /// All readings of `json`, the best rank first.
    fn readings(&self, branches: &[TypeId], json: Json<'a>) -> Vec<Reading<'a>> {
        let mut members = json.members().filter(|_| self.notation.is_some());
        let only = members.next().filter(|_| members.next().is_none());
        let only = only.map(|(key, value)| (key.text(), value));
        let mut readings = Vec::new();
        for (position, branch) in branches.iter().enumerate() {
            readings.push(Reading { rank: self.rank(*branch, json), position, value: json });
            if let Some((key, value)) = &only
                && let Some(rank) = name_rank(self.schema.name(*branch), key)
            {
                readings.push(Reading { rank, position, value: *value });
            }
        }
        readings.sort_by_key(|reading| reading.rank);
        readings
    }

    /// In the plain notation, `5` is an integer and `5.0` is a float if the union has both. Otherwise
    /// floats come last, because they may round a number that another branch keeps.
    fn rank(&self, branch: TypeId, json: Json) -> u8 {
        let is_float = || json.is(Shape::Number) && json.raw().contains(['.', 'e', 'E']);
        let is_integer = || json.is(Shape::Number) && !is_float();
        BY_VALUE
            + match (&self.schema.types[branch], self.is_plain()) {
                (Type::Int(_) | Type::Long(_), true) => u8::from(is_float()),
                (Type::Float | Type::Double, true) => u8::from(is_integer()),
                (Type::Double, false) => 1,
                (Type::Float, false) => 2,
                _ => 0,
            }
    }
}
