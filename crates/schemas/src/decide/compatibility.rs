//! Compares a schema with the earlier versions of its subject, as the subject's level says (SCHEMA-12).

use millrace_decode::limits::MAX_COMPATIBILITY_STEPS;
use millrace_model::Planted;
use serde_json::{Value, json};

use super::candidate::Candidate;
use super::{Draft, definition_of, warn};
use crate::limits::PARSED_BYTES_IN_STEP;
use crate::refusal::{Code, Result};
use crate::schema::Version;
use crate::settings::{Level, Policy};

impl<'a> Draft<'a> {
    /// Says whether the body's schema is compatible: with the version of the path, or as a registration must be.
    pub(super) fn check(&mut self) -> Result<Value> {
        let earlier = if self.route.item.is_empty() {
            self.predecessors()
        } else if self.route.version()?.is_none() {
            // Any schema may be the first.
            Vec::from_iter(self.named_version(false).ok())
        } else {
            vec![self.named_version(false)?]
        };
        let parsed = self.candidate(&self.route.subject);
        let parsed = parsed.and_then(|mut parsed| parsed.flaw.take().map_or(Ok(parsed), Err));
        // Millrace's own commands send `warn`, and get the error, since they advise differently on it.
        let lists_errors = self.route.flag("verbose")? && !self.route.flag("warn")?;
        let candidate = match parsed {
            Err(why) if lists_errors && why.code == Code::InvalidSchema => {
                return Ok(json!({"is_compatible": false, "messages": [why.message]}));
            }
            parsed => parsed?,
        };
        let conflicts = self.conflicts(&candidate, &earlier)?;
        let mut answer = json!({"is_compatible": conflicts.is_empty()});
        if self.route.flag("verbose")? {
            answer["messages"] = conflicts.into();
        }
        if self.route.flag("warn")? {
            warn(&mut answer, &candidate.definition);
        }
        Ok(answer)
    }

    pub(super) fn require_compatible(&self, candidate: &Candidate) -> Result<()> {
        let conflicts = self.conflicts(candidate, &self.predecessors())?;
        if conflicts.is_empty() {
            return Ok(());
        }
        // Clients match the beginning of this message.
        Err(Code::Incompatible.because(format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{}\", whose level is {}. {}",
            self.route.subject,
            json!(self.level()).as_str().unwrap_or_default(),
            conflicts.join(" ")
        )))
    }

    fn level(&self) -> Level {
        self.registry.config_of(&self.route.subject).compatibility_level.unwrap_or_default()
    }

    /// The versions with which a new one must be compatible, the latest first.
    fn predecessors(&self) -> Vec<&'a Version> {
        let versions = self.registry.versions_of(&self.route.subject, false);
        if Planted::ChecksFirstVersion.is_here() {
            return versions.take(1).collect();
        }
        versions.rev().take(if self.level().is_transitive() { usize::MAX } else { 1 }).collect()
    }

    /// The conflicts with the first of the `earlier` versions that has any.
    fn conflicts(&self, candidate: &Candidate, earlier: &[&Version]) -> Result<Vec<String>> {
        let level = self.level();
        let is_lenient = self.registry.config_of(&self.route.subject).compatibility_policy
            == Some(Policy::Lenient);
        let new = &candidate.definition;
        let mut steps = MAX_COMPATIBILITY_STEPS;
        let mut conflicts = Vec::new();
        for version in earlier.iter().filter(|_| level != Level::None) {
            let number = version.number;
            self.charge_parsing(version, &mut steps)?;
            let old = match definition_of(self.registry, version) {
                Ok(old) => old,
                Err(why) => {
                    return Ok(vec![format!(
                        "Version {number} cannot be compared, so delete it or set the level NONE. {}",
                        why.message
                    )]);
                }
            };
            let mut note = |what: String, reasons: Vec<String>| {
                conflicts.extend(
                    reasons.iter().map(|why| format!("{what}: {}.", why.trim_end_matches('.'))),
                );
            };
            if level.is_backward() {
                note(
                    format!("It cannot read the records of version {number}"),
                    new.cannot_read(&old, is_lenient, &mut steps)?,
                );
            }
            if level.is_forward() {
                note(
                    format!("Version {number} cannot read its records"),
                    old.cannot_read(new, is_lenient, &mut steps)?,
                );
            }
            if !conflicts.is_empty() {
                break;
            }
        }
        Ok(conflicts)
    }

    fn charge_parsing(&self, version: &Version, steps: &mut u64) -> Result<()> {
        let references =
            self.registry.resolve(&version.subject, &version.schema.references).unwrap_or_default();
        let bytes = version.bytes() + references.iter().map(|(_, text)| text.len()).sum::<usize>();
        let why = "The subject has too many versions to compare; delete old ones, or choose a level that is not transitive.";
        *steps = steps
            .checked_sub((bytes / PARSED_BYTES_IN_STEP) as u64)
            .ok_or_else(|| Code::TooLarge.because(why))?;
        Ok(())
    }
}
