//! The schema in the body of a call.

use std::cell::OnceCell;

use millrace_decode::limits::MAX_REFERENCES;
use millrace_decode::{Definition, Referenced, SchemaType, without_edition};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::{Draft, referenced};
use crate::annotation::stored_text;
use crate::limits::{MAX_ANNOTATION_BYTES, MAX_NAME_BYTES};
use crate::refusal::{Code, Refusal, Result};
use crate::registry::{missing_reference, too_many_references};
use crate::schema::{Identity, Reference, Schema, Version, digest};
use crate::subject::Subject;

const EXAMPLE: &str = r#"{"schemaType": "AVRO", "schema": "{\"type\": \"string\"}"}"#;

const EDITIONS_NEED_UPGRADE: &str = "Invalid schema: a Protobuf edition needs level 11 of \
    millrace.records.version; finalize the upgrade, or use proto2 or proto3.";

/// A schema that a caller has sent.
pub struct Candidate {
    /// As it would be stored.
    pub schema: Schema,
    pub definition: Definition,
    pub identity: Identity,
    legacy_identity: OnceCell<u128>,
    /// The text as the caller has sent it.
    pub sent_text: String,
    /// Why it cannot be a new version. An adopted or imported version may have the same flaw.
    pub flaw: Option<Refusal>,
    /// The id that the caller has chosen.
    pub id: Option<i32>,
    /// The number that the caller has chosen for the version.
    pub number: Option<i32>,
    /// Whether the caller has sent version -1, which asks that the schema be the latest version.
    pub must_be_latest: bool,
    /// False if the metadata is that of the latest version, because the caller has sent none.
    pub has_own_metadata: bool,
    pub has_own_rules: bool,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body<'a> {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    #[serde(borrow)]
    metadata: Option<&'a RawValue>,
    #[serde(borrow)]
    rule_set: Option<&'a RawValue>,
    id: Option<i32>,
    version: Option<i32>,
}

impl Candidate {
    /// The digest of [`Definition::legacy_identity`].
    pub fn legacy_identity(&self) -> u128 {
        *self.legacy_identity.get_or_init(|| digest(&self.definition.legacy_identity()))
    }
}

impl Draft<'_> {
    /// Reads and parses the schema of the body, for this subject.
    pub(super) fn candidate(&mut self, subject: &Subject) -> Result<Candidate> {
        let body: Body<'_> = self.read_body(Code::InvalidSchema, EXAMPLE)?;
        if let Some(stored) = self.edition_stored_as_proto2(subject, &body) {
            return Ok(stored);
        }
        let mut candidate = self.candidate_of(subject, body)?;
        if candidate.definition.is_edition() && !self.has_editions {
            candidate.flaw = Some(Code::InvalidSchema.because(EDITIONS_NEED_UPGRADE));
        }
        Ok(candidate)
    }

    /// The descriptor of an edition as proto2, if a release before 0.6.0 has given it an id in that form.
    /// An id is part of a key's bytes, so the descriptor keeps it (SCHEMA-11).
    fn edition_stored_as_proto2(
        &mut self,
        subject: &Subject,
        body: &Body<'_>,
    ) -> Option<Candidate> {
        if body.id.is_some_and(|id| id > 0) || body.version.is_some_and(|number| number != 0) {
            return None;
        }
        let schema = Some(without_edition(body.schema.as_deref()?)?);
        let candidate = self.candidate_of(subject, Body { schema, ..body.clone() }).ok()?;
        let versions = Vec::from_iter(self.registry.versions_of(subject, false));
        let is_key = |version: &Version| version.subject.is_key() && !version.is_deleted;
        let has_id = self.find_same(&candidate, &versions).is_some()
            || subject.is_key() && self.twin(&candidate).is_some_and(is_key);
        has_id.then_some(candidate)
    }

    fn candidate_of(&mut self, subject: &Subject, body: Body<'_>) -> Result<Candidate> {
        // Clients send 0 or -1 for no id, and 0 for no version.
        let id = body.id.filter(|id| *id > 0);
        let number = body.version.filter(|number| *number > 0);
        let must_be_latest = body.version == Some(-1);
        let has_own_metadata = body.metadata.is_some() || id.is_some();
        let has_own_rules = body.rule_set.is_some() || id.is_some();
        let mut schema = self.sent_schema(subject, body, id.is_none())?;
        self.settle_references(subject, &mut schema.references)?;
        let config = self.registry.config_of(subject);
        let sent_text = schema.text.trim_start_matches('\u{feff}').to_owned();
        let sent_references = schema.references.clone();
        let references = referenced(self.registry.resolve(subject, &sent_references)?);
        let (definition, flaw) = parse(schema.kind, &sent_text, &references)?;
        let mut identity = Identity::of(&definition);
        let is_descriptor = schema.kind == SchemaType::Protobuf && !sent_text.contains([';', '{']);
        if self.route.flag("normalize")? || (id.is_none() && config.normalize == Some(true)) {
            definition.normal_form().clone_into(&mut schema.text);
            schema.references.sort();
            schema.references.dedup();
            let normal = Definition::parse_stored(schema.kind, &schema.text, &references)?;
            identity.exact = digest(&normal.identity());
        } else if id.is_none() || is_descriptor {
            // An import keeps its text, and so its GUID.
            definition.text().clone_into(&mut schema.text);
            if flaw.is_some() {
                // Nothing has checked yet that the printed text can be read.
                Definition::parse_stored(schema.kind, &schema.text, &references)?;
            }
        }
        Ok(Candidate {
            schema,
            definition,
            identity,
            legacy_identity: OnceCell::new(),
            sent_text,
            flaw: flaw.filter(|_| config.validate_new_schemas != Some(false)),
            id,
            number,
            must_be_latest,
            has_own_metadata,
            has_own_rules,
        })
    }

    /// If it `inherits`, the latest version gives what the body leaves out: metadata, rules, or the schema itself.
    fn sent_schema(&self, subject: &Subject, body: Body<'_>, inherits: bool) -> Result<Schema> {
        let latest = self.registry.versions_of(subject, false).next_back();
        let latest = latest.filter(|_| inherits).map(|version| &*version.schema);
        let metadata = read_annotation(
            "metadata",
            body.metadata,
            latest.and_then(|old| old.metadata.as_ref()),
        )?;
        let rule_set = read_annotation(
            "ruleSet",
            body.rule_set,
            latest.and_then(|old| old.rule_set.as_ref()),
        )?;
        let Some(text) = body.schema.filter(|text| !text.trim().is_empty()) else {
            let latest = latest.filter(|_| body.metadata.or(body.rule_set).is_some());
            let empty = || {
                Code::InvalidSchema.because(format!(
                    "Invalid schema: the body has none; send JSON such as {EXAMPLE}."
                ))
            };
            return Ok(Schema { metadata, rule_set, ..latest.ok_or_else(empty)?.clone() });
        };
        let name = body.schema_type.unwrap_or_default();
        let kind = SchemaType::from_name(name.trim()).ok_or_else(|| {
            Code::InvalidSchema.because(format!(
                "Invalid schema: schemaType is '{name:.40}'; write AVRO, PROTOBUF or JSON."
            ))
        })?;
        Ok(Schema {
            kind,
            text: if kind == SchemaType::Protobuf { without_lone_cr(&text) } else { text },
            references: body.references.unwrap_or_default(),
            metadata,
            rule_set,
        })
    }

    /// Requires the right to read each reference, and gives those to the latest version their number.
    fn settle_references(&mut self, owner: &Subject, references: &mut [Reference]) -> Result<()> {
        if references.len() > MAX_REFERENCES {
            return Err(too_many_references());
        }
        if references.iter().any(|one| one.name.len().max(one.subject.len()) > MAX_NAME_BYTES) {
            return Err(Code::TooLarge.because(format!(
                "The name or the subject of a reference has more than {MAX_NAME_BYTES} bytes."
            )));
        }
        // All are asked before one fails, so that one round collects all topics.
        let verdicts = references
            .iter()
            .map(|one| self.access.require_any(self.registry, &[one.place(owner)]));
        Vec::from_iter(verdicts).into_iter().try_for_each(|verdict| verdict.map(drop))?;
        for reference in references.iter_mut().filter(|one| one.version == -1) {
            let place = reference.place(owner);
            let latest = self.registry.versions_of(&place.0, false).next_back();
            reference.version =
                latest.ok_or_else(|| missing_reference(&reference.name, &place))?.number;
        }
        Ok(())
    }
}

/// A `//` comment of Protobuf ends only at LF, so it would swallow the rest of a file whose lines end
/// with CR. This changes new texts and not the parser, so that stored texts keep their meaning.
fn without_lone_cr(text: &str) -> String {
    Vec::from_iter(text.split("\r\n").map(|part| part.replace('\r', "\n"))).join("\r\n")
}

/// The schema, and the reason if only a stored version may be like it.
fn parse(
    kind: SchemaType,
    text: &str,
    references: &[Referenced],
) -> Result<(Definition, Option<Refusal>)> {
    let mut flaw: Refusal = match Definition::parse(kind, text, references) {
        Ok(definition) => return Ok((definition, None)),
        Err(flaw) => flaw.into(),
    };
    let Ok(definition) = Definition::parse_stored(kind, text, references) else { return Err(flaw) };
    flaw.message +=
        ". To register it as it is, set validateNewSchemas to false in the subject's config.";
    Ok((definition, Some(flaw)))
}

fn read_annotation(
    name: &str,
    sent: Option<&RawValue>,
    inherited: Option<&String>,
) -> Result<Option<String>> {
    let Some(text) = sent.map(RawValue::get) else { return Ok(inherited.cloned()) };
    if text.len() > MAX_ANNOTATION_BYTES {
        return Err(Code::TooLarge
            .because(format!("{name} has more than {MAX_ANNOTATION_BYTES} bytes; shorten it.")));
    }
    // In its record it lies one level deeper, and must still be readable there.
    match serde_json::from_str::<[Value; 1]>(&format!("[{text}]")) {
        Ok([value @ Value::Object(_)]) => Ok(Some(stored_text(value))),
        _ => Err(Code::InvalidSchema.because(format!(
            "Invalid schema: {name} is no JSON object, or is nested too deeply."
        ))),
    }
}
