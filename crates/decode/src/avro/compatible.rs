//! Whether the schema resolution of Avro's specification succeeds for every value of a writer.
//!
//! A reader chooses the branch of a union by kind and name alone. So the check never goes back: it
//! works through a list of pairs of types, and compares each pair once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::discriminant;

use super::schema::{BytesMeaning, Field, Schema, Type, TypeId, split_name};
use crate::steps::{Exhausted, Findings, Steps};

/// What a pair costs: it stays in memory until the check ends.
const PAIR_STEPS: usize = 16;

/// The reader's record and field in which a pair was met.
type Path<'a> = [&'a str; 2];

struct Check<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    steps: &'a mut Steps,
    seen: BTreeSet<(TypeId, TypeId)>,
    waiting: VecDeque<(TypeId, TypeId, Path<'a>)>,
    findings: Findings,
}

/// How well a reader's type matches a writer's, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Same,
    Converted,
    OtherName,
    OtherType,
}

pub fn cannot_read(
    reader: &Schema,
    writer: &Schema,
    steps: &mut Steps,
) -> Result<Findings, Exhausted> {
    let mut check = Check {
        reader,
        writer,
        steps,
        seen: BTreeSet::new(),
        waiting: VecDeque::new(),
        findings: Findings::default(),
    };
    check.later(reader.root, writer.root, ["", ""])?;
    while let Some((read, written, path)) = check.waiting.pop_front() {
        check.pair(read, written, path)?;
    }
    Ok(check.findings)
}

impl<'a> Check<'a> {
    fn later(&mut self, read: TypeId, written: TypeId, path: Path<'a>) -> Result<(), Exhausted> {
        let read = self.reader.resolved(read);
        let written = self.writer.resolved(written);
        if self.seen.insert((read, written)) {
            self.waiting.push_back((read, written, path));
        }
        self.steps.take(PAIR_STEPS)
    }

    fn pair(&mut self, read: TypeId, written: TypeId, path: Path<'a>) -> Result<(), Exhausted> {
        let ours = self.reader.name(read);
        let theirs = self.writer.name(written);
        if let Type::Union(branches) = &self.writer.types[written] {
            return branches.iter().try_for_each(|branch| self.later(read, *branch, path));
        }
        if let Type::Union(branches) = &self.reader.types[read] {
            let mut best = (Match::OtherType, 0);
            for branch in branches {
                best = best.min((self.matches(self.reader.resolved(*branch), written)?, *branch));
            }
            if best.0 <= Match::Converted {
                return self.later(best.1, written, path);
            }
            let what = format_args!("the reader's union lacks {theirs}; keep that branch");
            self.findings.add("MISSING_UNION_BRANCH", &path, what);
            return Ok(());
        }
        let (code, remedy) = match self.matches(read, written)? {
            Match::Same | Match::Converted => return self.contents(read, written, path),
            Match::OtherName => ("NAME_MISMATCH", "keep the name, or list it under \"aliases\""),
            Match::OtherType => ("TYPE_MISMATCH", "keep the type, or add a field of another name"),
        };
        self.findings.add(code, &path, format_args!("{ours} cannot read {theirs}; {remedy}"));
        Ok(())
    }

    fn matches(&mut self, read: TypeId, written: TypeId) -> Result<Match, Exhausted> {
        let ours = &self.reader.types[read];
        let theirs = &self.writer.types[written];
        let is_same_kind = discriminant(ours) == discriminant(theirs);
        self.steps.take(1)?;
        Ok(match (self.reader.names.get(&read), self.writer.names.get(&written)) {
            (None, None) if is_same_kind => Match::Same,
            (None, None) => match (theirs, ours) {
                (Type::Int(_), Type::Long(_))
                | (Type::Int(_) | Type::Long(_) | Type::Float, Type::Float | Type::Double)
                | (Type::String | Type::Bytes(..), Type::String | Type::Bytes(..)) => {
                    Match::Converted
                }
                _ => Match::OtherType,
            },
            (Some(own), Some(other)) if is_same_kind => {
                self.steps.take(own.aliases.len())?;
                self.steps.scan(&own.full)?;
                self.steps.scan(&other.full)?;
                let (namespace, name) = split_name(&own.full);
                let wanted = split_name(&other.full);
                let is_alias =
                    |alias: &String| *alias == other.full || (namespace, &**alias) == wanted;
                if own.full == other.full {
                    Match::Same
                } else if name == wanted.1 || own.aliases.iter().any(is_alias) {
                    Match::Converted
                } else {
                    Match::OtherName
                }
            }
            _ => Match::OtherType,
        })
    }

    fn contents(&mut self, read: TypeId, written: TypeId, path: Path<'a>) -> Result<(), Exhausted> {
        let name = self.reader.name(read);
        match (&self.reader.types[read], &self.writer.types[written]) {
            (Type::Array(ours), Type::Array(theirs)) | (Type::Map(ours), Type::Map(theirs)) => {
                self.later(*ours, *theirs, path)?;
            }
            (Type::Record(ours), Type::Record(theirs)) => self.fields(name, ours, theirs)?,
            (Type::Bytes(Some(ours), _), Type::Bytes(Some(theirs), _)) if ours != theirs => {
                let what =
                    format_args!("{ours} bytes cannot read {theirs}; keep the size of {name}");
                self.findings.add("FIXED_SIZE_MISMATCH", &path, what);
            }
            (
                Type::Bytes(_, BytesMeaning::Decimal { scale: ours, .. }),
                Type::Bytes(_, BytesMeaning::Decimal { scale: theirs, .. }),
            ) if ours != theirs => {
                let what = format_args!("the scale {ours} misreads the scale {theirs}; keep it");
                self.findings.add("TYPE_MISMATCH", &path, what);
            }
            (Type::Enum { symbols: ours, has_default: false }, Type::Enum { symbols, .. }) => {
                ours.iter().chain(symbols).try_for_each(|symbol| self.steps.scan(symbol))?;
                let mut known = BTreeSet::<&String>::new();
                known.extend(ours);
                for symbol in symbols.iter().filter(|symbol| !known.contains(symbol)) {
                    let what = format_args!(
                        "the reader's {name} lacks {symbol}; keep it, or give the enum a default"
                    );
                    self.findings.add("MISSING_ENUM_SYMBOLS", &path, what);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn fields(
        &mut self,
        record: &'a str,
        ours: &'a [Field],
        theirs: &[Field],
    ) -> Result<(), Exhausted> {
        let mut written = BTreeMap::new();
        for field in theirs {
            self.steps.scan(&field.name)?;
            written.insert(&field.name, field.id);
        }
        for field in ours {
            let path = [record, &field.name];
            let mut is_written = false;
            for name in [&field.name].into_iter().chain(&field.aliases) {
                self.steps.scan(name)?;
                if let Some(id) = written.get(name) {
                    self.later(field.id, *id, path)?;
                    is_written = true;
                    break;
                }
            }
            if !is_written && field.default.is_none() {
                let what = format_args!("the writer lacks this field; give it a default");
                self.findings.add("READER_FIELD_MISSING_DEFAULT_VALUE", &path, what);
            }
        }
        Ok(())
    }
}
