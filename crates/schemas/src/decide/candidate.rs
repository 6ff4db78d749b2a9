//! The schema in the body of a call, and which stored version is the same (SCHEMA-10).

use millrace_decode::limits::MAX_REFERENCES;
use millrace_decode::{Definition, SchemaType};
use millrace_model::set_of;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::{Draft, definition_of, referenced};
use crate::limits::{MAX_ANNOTATION_BYTES, MAX_NAME_BYTES};
use crate::refusal::{Code, Refusal, Result};
use crate::registry::{missing_reference, too_many_references};
use crate::schema::{Reference, Schema, Version, annotation, digest};

const EXAMPLE: &str = r#"{"schemaType": "AVRO", "schema": "{\"type\": \"string\"}"}"#;

/// A schema that a caller has sent.
pub struct Candidate {
    /// As it would be stored.
    pub schema: Schema,
    pub definition: Definition,
    pub normal_digest: u128,
    /// Why it cannot be a new version. An adopted or imported version may have the same flaw.
    pub flaw: Option<Refusal>,
    /// The id that the caller has chosen.
    pub id: Option<i32>,
    /// The number that the caller has chosen for the version.
    pub number: Option<i32>,
    has_own_metadata: bool,
    has_own_rules: bool,
}

#[derive(Deserialize)]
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

impl<'a> Draft<'a> {
    /// Reads and parses the schema of the body.
    pub(super) fn candidate(&mut self) -> Result<Candidate> {
        let body: Body<'_> = self.read_body(Code::InvalidSchema, EXAMPLE)?;
        // Clients send 0 or -1 for none.
        let id = body.id.filter(|id| *id > 0);
        let number = body.version.filter(|number| *number > 0);
        let has_own_metadata = body.metadata.is_some() || id.is_some();
        let has_own_rules = body.rule_set.is_some() || id.is_some();
        let mut schema = self.sent_schema(body, id.is_none())?;
        self.settle_references(&mut schema.references)?;
        let subject = &self.route.subject;
        let references = referenced(self.registry.resolve(subject, &schema.references)?);
        let (definition, flaw) = match Definition::parse(schema.kind, &schema.text, &references) {
            Ok(definition) => (definition, None),
            Err(flaw) => match Definition::parse_stored(schema.kind, &schema.text, &references) {
                Ok(definition) => (definition, Some(flaw.into())),
                Err(_) => return Err(flaw.into()),
            },
        };
        let is_descriptor =
            schema.kind == SchemaType::Protobuf && !schema.text.contains([';', '{']);
        let normalizes = id.is_none() && self.registry.config_of(subject).normalize == Some(true);
        if self.route.flag("normalize")? || normalizes {
            schema.text = definition.normal_form().to_owned();
            schema.references.sort();
        } else if id.is_none() || is_descriptor {
            // An import keeps its text, and so its GUID.
            schema.text = definition.text().to_owned();
        }
        let normal_digest = digest(definition.normal_form());
        Ok(Candidate {
            schema,
            definition,
            normal_digest,
            flaw,
            id,
            number,
            has_own_metadata,
            has_own_rules,
        })
    }

    /// If it `inherits`, the latest version gives what the body leaves out: metadata, rules, or the schema itself.
    fn sent_schema(&self, body: Body<'_>, inherits: bool) -> Result<Schema> {
        let latest = self.registry.versions_of(&self.route.subject, false).next_back();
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
            text,
            references: body.references.unwrap_or_default(),
            metadata,
            rule_set,
        })
    }

    /// Requires the right to read each reference, and gives those to the latest version their number.
    fn settle_references(&mut self, references: &mut [Reference]) -> Result<()> {
        let owner = &self.route.subject;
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

    /// The last of `versions` with the candidate's text, or else with its normal form.
    pub(super) fn find_same(
        &self,
        candidate: &Candidate,
        versions: impl IntoIterator<Item = &'a Version>,
    ) -> Option<&'a Version> {
        let sent = &candidate.schema;
        let references = set_of(&sent.references);
        let alike = Vec::from_iter(versions.into_iter().filter(|Version { schema, .. }| {
            schema.kind == sent.kind
                && set_of(&schema.references) == references
                && (!candidate.has_own_metadata || schema.metadata == sent.metadata)
                && (!candidate.has_own_rules || schema.rule_set == sent.rule_set)
        }));
        let by_text = alike.iter().copied().rfind(|version| version.schema.text == sent.text);
        by_text.or_else(|| {
            alike
                .into_iter()
                .rfind(|version| self.normal_digest(version) == candidate.normal_digest)
        })
    }

    /// A version that does not parse is like no other.
    fn normal_digest(&self, version: &Version) -> u128 {
        let parse = || {
            definition_of(self.registry, version).map_or(0, |parsed| digest(parsed.normal_form()))
        };
        *version.normal_digest.get_or_init(parse)
    }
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
        Ok([value @ Value::Object(_)]) => Ok(annotation(value)),
        _ => Err(Code::InvalidSchema.because(format!(
            "Invalid schema: {name} is no JSON object, or is nested too deeply."
        ))),
    }
}
