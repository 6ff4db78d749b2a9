//! The rights that depend on the state (SCHEMA-16). Only the asking broker can judge them, so a first round
//! collects the topics that matter, and a second one has the verdicts.

use std::collections::BTreeSet;

use crate::question::{Reply, Rights};
use crate::refusal::{Code, Refusal, Result};
use crate::registry::Registry;
use crate::schema::{SubjectVersion, digest};
use crate::subject::Subject;

/// The caller's rights, and what a call has asked about them.
pub struct Access<'a> {
    rights: Option<&'a Rights>,
    unjudged: BTreeSet<String>,
    denial: Option<Reply>,
    /// The topic by which the caller has last been let read a version.
    pub granted_by: Option<String>,
}

impl<'a> Access<'a> {
    pub fn new(rights: Option<&'a Rights>) -> Access<'a> {
        Access { rights, unjudged: BTreeSet::new(), denial: None, granted_by: None }
    }

    /// Whether the caller is known to have Describe for the subject.
    pub fn sees(&mut self, subject: &Subject) -> bool {
        let Some(rights) = self.rights else { return true };
        let is_allowed = rights.topics.contains(subject.topic());
        if !is_allowed && !rights.is_complete {
            self.unjudged.insert(subject.topic().to_owned());
        }
        is_allowed
    }

    /// Requires that the caller sees one of these versions, or a version that references it. Returns which one.
    pub fn require_any(&mut self, registry: &Registry, places: &[SubjectVersion]) -> Result<usize> {
        let mut open = Vec::from_iter(places.iter().cloned().enumerate());
        let mut seen = BTreeSet::new();
        let mut next = 0;
        while let Some((origin, place)) = open.get(next).cloned() {
            next += 1;
            if self.sees(&place.0) {
                self.granted_by = Some(place.0.topic().to_owned());
                return Ok(origin);
            }
            let referrers = registry.referrers_of(place).map(|version| version.place());
            open.extend(
                referrers.filter(|place| seen.insert(place.clone())).map(|place| (origin, place)),
            );
        }
        Err(self.deny(places.first().map(|(subject, _)| subject.topic().to_owned())))
    }

    /// Requires the right to choose ids.
    pub fn require_import(&mut self) -> Result<()> {
        if self.rights.is_none_or(|rights| rights.may_import) {
            Ok(())
        } else {
            Err(self.deny(None))
        }
    }

    /// The digest of the caller, if it has only a share of the registry's room.
    pub fn owner(&self) -> Option<u128> {
        self.rights.filter(|rights| !rights.may_import)?.principal.as_deref().map(digest)
    }

    /// The reply that replaces the call's own result, if there is one.
    pub fn objection(self) -> Option<Reply> {
        if self.unjudged.is_empty() { self.denial } else { Some(Reply::NeedsRights(self.unjudged)) }
    }

    fn deny(&mut self, topic: Option<String>) -> Refusal {
        self.denial = Some(Reply::Denied(topic));
        Code::Denied.because("The caller lacks a permission.")
    }
}
