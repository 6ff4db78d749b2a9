//! Which stored version has the schema that a caller has sent (SCHEMA-10).

use std::collections::BTreeMap;

use millrace_decode::SchemaType;
use millrace_model::set_of;
use serde_json::{Value, json};

use super::candidate::Candidate;
use super::{Draft, definition_of};
use crate::annotation::Metadata;
use crate::limits::MAX_LISTED_CONFLICTS;
use crate::schema::{Identity, Origin, Schema, Version, digest, without_empty};

impl<'a> Draft<'a> {
    /// The version among `versions` that has the candidate's schema.
    pub(super) fn find_same(
        &self,
        candidate: &Candidate,
        versions: &[&'a Version],
    ) -> Option<&'a Version> {
        let from = |origin| versions.iter().copied().filter(move |old| old.origin == origin);
        // An id is part of a key's bytes, so a text that found a version of 0.4.0 must keep finding that one.
        self.find_respelled(candidate, from(Origin::Legacy))
            .or_else(|| self.find_exact(candidate, versions, false))
            .or_else(|| self.find_exact(candidate, versions, true))
            .or_else(|| {
                let has_same_indexes = |old: &&Version| {
                    self.identity(old).is_some_and(|old| old.indexes == candidate.identity.indexes)
                };
                self.find_respelled(candidate, from(Origin::Adopted).filter(has_same_indexes))
            })
    }

    /// A version of any subject in the context whose id a new version with this schema must share.
    pub(super) fn twin(&self, candidate: &Candidate) -> Option<&'a Version> {
        let schema = &candidate.schema;
        let context = &self.route.subject.context;
        self.legacy_twin(candidate).or_else(|| {
            let mut same = self.registry.with_guid(schema.guid());
            let twin =
                same.find(|old| old.subject.context == *context && old.schema.is_same(schema))?;
            let holders = self.registry.with_id(context, twin.id);
            holders.iter().all(|holder| holder.schema.is_same(schema)).then_some(twin)
        })
    }

    /// The version whose id 0.4.0 would give this schema, so that equal keys of a new topic and of an old one
    /// have equal bytes. Beyond the text as it was sent, only the subject itself and the subjects of keys are
    /// searched, because each version must be parsed.
    fn legacy_twin(&self, candidate: &Candidate) -> Option<&'a Version> {
        let subject = &self.route.subject;
        let as_sent = Schema { text: candidate.sent_text.clone(), ..candidate.schema.clone() };
        let annotations = as_sent.annotations();
        let keys = self.legacy_versions().take_while(|_| subject.is_key());
        let near = (keys.filter(|old| old.subject.is_key()))
            .chain(self.registry.versions_of(subject, true))
            .chain(self.registry.with_guid(as_sent.guid()));
        // An ambiguous version that is deleted was given up, as doctor advises.
        let is_given_up = |old: &Version| {
            old.is_deleted && self.identity(old).is_some_and(|old| old.ambiguous_message.is_some())
        };
        let usable = near.filter(|old| {
            old.origin == Origin::Legacy
                && old.subject.context == subject.context
                && old.schema.annotations() == annotations
                && !is_given_up(old)
        });
        self.find_respelled(candidate, usable)
    }

    /// The versions of 0.4.0 whose ids disagree with today's rule in a way that can harm, for `doctor`.
    pub(super) fn legacy_conflicts(&mut self) -> Value {
        let mut conflicts = Vec::new();
        let mut first_keys = BTreeMap::new();
        for version in self.legacy_versions().filter(|version| !version.is_deleted) {
            let schema = &version.schema;
            let may_be_ambiguous = schema.kind == SchemaType::Protobuf
                && (schema.text.contains("map") || schema.text.contains("group"));
            if !(may_be_ambiguous || version.subject.is_key())
                || !self.access.sees(&version.subject)
            {
                continue;
            }
            let Some(identity) = self.identity(version) else { continue };
            let mut conflict = json!({"subject": version.subject.to_string(), "version": version.number, "id": version.id});
            if let Some(message) = &identity.ambiguous_message {
                conflict["ambiguousMessage"] = message.as_str().into();
                conflicts.push(conflict);
            } else if version.subject.is_key() {
                let same =
                    (&version.subject.context, self.legacy_identity(version), &schema.references);
                let first = *first_keys.entry((same, schema.annotations())).or_insert(version);
                if first.id != version.id && first.subject != version.subject {
                    conflict["sameAs"] =
                        json!({"subject": first.subject.to_string(), "id": first.id});
                    conflicts.push(conflict);
                }
            }
        }
        conflicts.into_iter().take(MAX_LISTED_CONFLICTS).collect()
    }

    /// Confluent's rule. If it `inherits`, the candidate has the metadata and rules of the latest version.
    fn find_exact(
        &self,
        candidate: &Candidate,
        versions: &[&'a Version],
        inherits: bool,
    ) -> Option<&'a Version> {
        let sent = &candidate.schema;
        let metadata = sent.metadata.as_deref().filter(|_| inherits || candidate.has_own_metadata);
        let sent_metadata = Metadata::of(metadata);
        let rules = sent.annotations().1.filter(|_| inherits || candidate.has_own_rules);
        // Java's Avro serializer sends no references, and writes the referenced types out.
        let alike = Vec::from_iter(versions.iter().copied().filter(|old| {
            old.schema.kind == sent.kind
                && (sent.references.is_empty() || old.schema.references == sent.references)
                && sent_metadata.finds(&Metadata::of(old.schema.metadata.as_deref()), old.number)
                && old.schema.annotations().1 == rules
        }));
        let is_equal = |old: &&Version| {
            old.schema.text == sent.text
                && old.schema.references == sent.references
                && old.schema.metadata.is_some() == metadata.is_some()
        };
        let is_equivalent = |old: &&Version| self.has_identity(old, candidate);
        alike.iter().copied().rfind(is_equal).or_else(|| alike.into_iter().rfind(is_equivalent))
    }

    /// The rule of 0.4.0, which is close to Karapace's: any spelling, and any metadata if the caller has sent none.
    fn find_respelled(
        &self,
        candidate: &Candidate,
        versions: impl Iterator<Item = &'a Version>,
    ) -> Option<&'a Version> {
        let sent = &candidate.schema;
        let references = set_of(&sent.references);
        let agree = |is_sent: bool, ours: &Option<String>, theirs: &Option<String>| {
            !is_sent || without_empty(ours.as_deref()) == without_empty(theirs.as_deref())
        };
        let alike = Vec::from_iter(versions.filter(|Version { schema, .. }| {
            schema.kind == sent.kind
                && set_of(&schema.references) == references
                && agree(candidate.has_own_metadata, &sent.metadata, &schema.metadata)
                && agree(candidate.has_own_rules, &sent.rule_set, &schema.rule_set)
        }));
        let last = |test: &dyn Fn(&&Version) -> bool| alike.iter().copied().rfind(test);
        let is_respelled =
            |old: &&Version| self.legacy_identity(old) == Some(candidate.legacy_identity());
        last(&|old| old.schema.text == candidate.sent_text)
            .or_else(|| last(&|old| old.schema.text == sent.text && is_respelled(old)))
            .or_else(|| last(&|old| is_respelled(old) && self.has_identity(old, candidate)))
            .or_else(|| last(&is_respelled))
    }

    fn legacy_versions(&self) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.registry.all().filter(|version| version.origin == Origin::Legacy)
    }

    fn has_identity(&self, version: &Version, candidate: &Candidate) -> bool {
        self.identity(version).is_some_and(|known| known.exact == candidate.identity.exact)
    }

    fn legacy_identity(&self, version: &Version) -> Option<u128> {
        *version.legacy_identity.get_or_init(|| {
            definition_of(self.registry, version).ok().map(|old| digest(&old.legacy_identity()))
        })
    }

    /// `None` for a version that does not parse, which is like no other.
    fn identity<'v>(&self, version: &'v Version) -> Option<&'v Identity> {
        let parse = || definition_of(self.registry, version).ok().as_ref().map(Identity::of);
        version.identity.get_or_init(parse).as_ref()
    }
}
