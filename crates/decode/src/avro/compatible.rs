//! Whether the schema resolution of Avro's specification succeeds for every value of a writer.
//!
//! The verdicts are those of Apache Avro's `SchemaCompatibility`, except for the scale of a decimal.
//!
//! The check works through a list of pairs of types, and compares each pair once. Several branches
//! of a reader's union may match one name, such as `a.Event` and `b.Event`. The check then tries the
//! best branch, and starts again without that branch if it fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::discriminant;

use super::schema::{BytesMeaning, Field, Schema, Type, TypeId, split_name, split_within};
use crate::steps::{Exhausted, Findings, Steps};

/// What a pair costs: it stays in memory until the check ends.
const PAIR_STEPS: usize = 16;

/// A type of the reader and a type of the writer.
type Pair = (TypeId, TypeId);

/// Where a pair was met.
#[derive(Clone, Copy, Default)]
struct Path<'a> {
    /// The reader's record and field.
    names: [&'a str; 2],
    /// The nearest branch on the way here that is one of several candidates.
    attempt: Option<Pair>,
}

struct Check<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    steps: &'a mut Steps,
    seen: BTreeSet<Pair>,
    failed_attempts: BTreeSet<Pair>,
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
        failed_attempts: BTreeSet::new(),
        waiting: VecDeque::new(),
        findings: Findings::default(),
    };
    loop {
        let failed_before = check.failed_attempts.len();
        check.later(reader.root, writer.root, Path::default())?;
        while let Some((read, written, path)) = check.waiting.pop_front() {
            check.pair(read, written, path)?;
        }
        if check.failed_attempts.len() == failed_before {
            return Ok(check.findings);
        }
        check.seen.clear();
        check.findings = Findings::default();
    }
}

impl<'a> Check<'a> {
    fn refuse(&mut self, code: &str, path: Path, what: std::fmt::Arguments) {
        self.failed_attempts.extend(path.attempt);
        self.findings.add(code, &path.names, what);
    }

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
            return self.union(branches, written, path);
        }
        let (code, remedy) = match self.matches(read, written)? {
            Match::Same | Match::Converted => return self.contents(read, written, path),
            Match::OtherName => ("NAME_MISMATCH", "keep the name, or list it under \"aliases\""),
            Match::OtherType => ("TYPE_MISMATCH", "keep the type, or add a field of another name"),
        };
        self.refuse(code, path, format_args!("{ours} cannot read {theirs}; {remedy}"));
        Ok(())
    }

    fn union(
        &mut self,
        branches: &[TypeId],
        written: TypeId,
        path: Path<'a>,
    ) -> Result<(), Exhausted> {
        let mut candidates = Vec::new();
        for branch in branches {
            let quality = self.matches(self.reader.resolved(*branch), written)?;
            candidates.extend((quality <= Match::Converted).then_some((quality, *branch)));
        }
        let Some(&(_, best)) = candidates.iter().min() else {
            let theirs = self.writer.name(written);
            let what = format_args!("the reader's union lacks {theirs}; keep that branch");
            self.refuse("MISSING_UNION_BRANCH", path, what);
            return Ok(());
        };
        let has_choice = candidates.len() > 1 && self.writer.names.contains_key(&written);
        candidates.retain(|(_, branch)| !self.failed_attempts.contains(&(*branch, written)));
        match candidates.into_iter().min().filter(|_| has_choice) {
            Some((_, branch)) => {
                self.later(branch, written, Path { attempt: Some((branch, written)), ..path })
            }
            None => self.later(best, written, path),
        }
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
                // In Apache Avro, no alias leads from a type with a namespace to a type without one.
                let is_alias = |alias: &String| {
                    split_within(alias, namespace) == wanted
                        && (namespace.is_empty() || !wanted.0.is_empty())
                };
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
            (Type::Record(ours), Type::Record(theirs)) => {
                self.fields(ours, theirs, Path { names: [name, ""], ..path })?;
            }
            (Type::Bytes(Some(ours), _), Type::Bytes(Some(theirs), _)) if ours != theirs => {
                let what =
                    format_args!("{ours} bytes cannot read {theirs}; keep the size of {name}");
                self.refuse("FIXED_SIZE_MISMATCH", path, what);
            }
            (
                Type::Bytes(_, BytesMeaning::Decimal { scale: ours, .. }),
                Type::Bytes(_, BytesMeaning::Decimal { scale: theirs, .. }),
            ) if ours != theirs => {
                let what = format_args!("the scale {ours} misreads the scale {theirs}; keep it");
                self.refuse("TYPE_MISMATCH", path, what);
            }
            (Type::Enum { symbols: ours, has_default: false }, Type::Enum { symbols, .. }) => {
                ours.iter().chain(symbols).try_for_each(|symbol| self.steps.scan(symbol))?;
                let mut known = BTreeSet::<&String>::new();
                known.extend(ours);
                for symbol in symbols.iter().filter(|symbol| !known.contains(symbol)) {
                    let what = format_args!(
                        "the reader's {name} lacks {symbol}; keep it, or give the enum a default"
                    );
                    self.refuse("MISSING_ENUM_SYMBOLS", path, what);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn fields(
        &mut self,
        ours: &'a [Field],
        theirs: &[Field],
        record: Path<'a>,
    ) -> Result<(), Exhausted> {
        let mut written = BTreeMap::new();
        for field in theirs {
            self.steps.scan(&field.name)?;
            written.insert(&field.name, field.id);
        }
        for field in ours {
            let path = Path { names: [record.names[0], &field.name], ..record };
            field.aliases.iter().chain([&field.name]).try_for_each(|name| self.steps.scan(name))?;
            let aliases = BTreeSet::from_iter(&field.aliases);
            let names = aliases.into_iter().chain([&field.name]);
            let mut sources = names.filter_map(|name| written.get_key_value(name));
            match (sources.next(), sources.next()) {
                (Some((_, id)), None) => self.later(field.id, *id, path)?,
                (Some((alias, _)), Some((other, _))) => {
                    let what = format_args!(
                        "the writer has both {alias} and {other}; remove the alias {alias}"
                    );
                    self.refuse("AMBIGUOUS_FIELD_ALIAS", path, what);
                }
                (None, _) if field.default.is_none() => {
                    let what = format_args!("the writer lacks this field; give it a default");
                    self.refuse("READER_FIELD_MISSING_DEFAULT_VALUE", path, what);
                }
                (None, _) => {}
            }
        }
        Ok(())
    }
}
