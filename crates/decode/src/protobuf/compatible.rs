//! Whether a reader's `.proto` file reads the records of a writer's.
//!
//! Messages are paired by name and fields by number. A message of a reference is compared if a
//! compared field has it as its type.

use std::collections::{BTreeMap, BTreeSet};

use super::schema::{Field, Kind, Message, Scalar, Schema, scalar_name};
use crate::steps::{Exhausted, Findings, Steps};

struct Check<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    waiting: Vec<(usize, usize)>,
    findings: Findings,
}

pub fn cannot_read(
    reader: &Schema,
    writer: &Schema,
    steps: &mut Steps,
) -> Result<Findings, Exhausted> {
    let mut check = Check { reader, writer, waiting: Vec::new(), findings: Findings::default() };
    if reader.package != writer.package {
        let what =
            format_args!("{:?} is not {:?}; keep the package", reader.package, writer.package);
        check.findings.add("PACKAGE_CHANGED", &[], what);
        return Ok(check.findings);
    }
    check.declared(&writer.top_level);
    let mut seen = BTreeSet::new();
    while let Some((read, written)) = check.waiting.pop() {
        if seen.insert((read, written)) {
            let ours = &reader.messages[read];
            let theirs = &writer.messages[written];
            steps.take(1 + ours.fields.len() + theirs.fields.len())?;
            check.fields(ours, theirs);
            check.oneofs(ours, theirs);
        }
    }
    Ok(check.findings)
}

impl Check<'_> {
    /// A record may be any message of the writer's own file.
    fn declared(&mut self, written: &[usize]) {
        for id in written {
            let message = &self.writer.messages[*id];
            match self.reader.names.get(&message.full_name) {
                _ if message.is_map_entry => {}
                Some(Kind::Message(read)) => {
                    self.waiting.push((*read, *id));
                    self.declared(&message.nested);
                }
                _ => {
                    let what = format_args!("the reader lacks this message; keep it");
                    self.findings.add("MESSAGE_REMOVED", &[&message.full_name], what);
                }
            }
        }
    }

    fn add(&mut self, code: &str, message: &Message, field: &Field, what: &str) {
        let what = format_args!("field {} {what}", field.number);
        self.findings.add(code, &[&message.full_name, &field.name], what);
    }

    fn fields(&mut self, ours: &Message, theirs: &Message) {
        for field in &theirs.fields {
            if field.is_required && ours.field(field.number).is_none() {
                self.add("REQUIRED_FIELD_REMOVED", theirs, field, "is required; keep it");
            }
        }
        for field in &ours.fields {
            let written = theirs.field(field.number);
            if field.is_required && written.is_none_or(|written| !written.is_required) {
                self.add("REQUIRED_FIELD_ADDED", ours, field, "may be absent; make it optional");
            }
            let Some(written) = written else { continue };
            if let Some(code) = self.change_of_type(field, written) {
                let read = described(self.reader, field);
                let written = described(self.writer, written);
                let what = format!("is {read}, which cannot read {written}; use a new number");
                self.add(code, ours, field, &what);
            }
        }
    }

    fn change_of_type(&mut self, ours: &Field, theirs: &Field) -> Option<&'static str> {
        match (ours.kind, theirs.kind) {
            _ if ours.is_group != theirs.is_group => Some("FIELD_KIND_CHANGED"),
            (Kind::Undefined, _) | (_, Kind::Undefined) => None,
            (Kind::Message(read), Kind::Message(written)) => {
                let ours = &self.reader.messages[read];
                let theirs = &self.writer.messages[written];
                let is_same =
                    has_same_name(ours, theirs) || ours.is_map_entry && theirs.is_map_entry;
                self.waiting.extend(is_same.then_some((read, written)));
                (!is_same).then_some("FIELD_NAMED_TYPE_CHANGED")
            }
            (Kind::Message(_), _) | (_, Kind::Message(_)) => Some("FIELD_KIND_CHANGED"),
            (read, written) if family(read) != family(written) => Some("FIELD_SCALAR_KIND_CHANGED"),
            (read, _) => (family(read) != Scalar::Bytes && !has_readable_label(ours, theirs))
                .then_some("FIELD_NUMERIC_LABEL_CHANGED"),
        }
    }

    fn oneofs(&mut self, ours: &Message, theirs: &Message) {
        let mut kept = BTreeSet::new();
        // For each oneof of the reader, the writer's oneof of the last field that both have.
        let mut origins = BTreeMap::new();
        for field in &ours.fields {
            let Some(oneof) = ours.oneof(field) else { continue };
            kept.insert(oneof);
            let Some(written) = theirs.field(field.number) else { continue };
            let origin = theirs.oneof(written);
            let code = match origins.insert(oneof, origin) {
                Some(None) if origin.is_none() => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                Some(other) if other != origin => "FIELD_MOVED_TO_EXISTING_ONEOF",
                _ => continue,
            };
            let what = "shares a oneof with a field that the writer may set too; keep them apart";
            self.add(code, ours, field, what);
        }
        for field in &theirs.fields {
            let oneof = theirs.oneof(field).filter(|oneof| kept.contains(oneof));
            if oneof.is_some()
                && ours.field(field.number).and_then(|read| ours.oneof(read)) != oneof
            {
                self.add("ONEOF_FIELD_REMOVED", theirs, field, "has left its oneof; keep it there");
            }
        }
    }
}

/// A field's message may move to another package. Confluent's `Decimal` may not, because it keeps a
/// number as bytes where Google's `Decimal` has text.
fn has_same_name(ours: &Message, theirs: &Message) -> bool {
    let is_decimal = |message: &Message| message.full_name == "confluent.type.Decimal";
    ours.local_name() == theirs.local_name() && is_decimal(ours) == is_decimal(theirs)
}

/// A list of numbers reads a single number, but a single number loses the elements of a list.
/// Confluent also refuses a list in place of a field with the label `optional` or `required`.
fn has_readable_label(ours: &Field, theirs: &Field) -> bool {
    let has_label = theirs.is_optional || !theirs.is_implicit && theirs.oneof.is_none();
    ours.is_repeated == theirs.is_repeated || ours.is_repeated && !has_label
}

/// The types of one family read each other's bytes.
fn family(kind: Kind) -> Scalar {
    match kind {
        Kind::Scalar(Scalar::String | Scalar::Bytes) => Scalar::Bytes,
        Kind::Scalar(Scalar::Sint32 | Scalar::Sint64) => Scalar::Sint64,
        Kind::Scalar(Scalar::Fixed32 | Scalar::Sfixed32) => Scalar::Fixed32,
        Kind::Scalar(Scalar::Fixed64 | Scalar::Sfixed64) => Scalar::Fixed64,
        Kind::Scalar(float @ (Scalar::Float | Scalar::Double)) => float,
        _ => Scalar::Int64,
    }
}

fn described(schema: &Schema, field: &Field) -> String {
    let name = match field.kind {
        _ if field.is_group => "group",
        Kind::Scalar(scalar) => scalar_name(scalar),
        Kind::Message(id) => &schema.messages[id].full_name,
        Kind::Enum(_) | Kind::Undefined => "enum",
    };
    [if field.is_repeated { "repeated " } else { "" }, name].concat()
}
