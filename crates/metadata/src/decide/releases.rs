//! The level of `millrace.records.version`, and nodes of different releases in one cluster.
//!
//! A node stops at a record whose type it does not know. So the level rises only when all brokers and voters have
//! registered as able to run it, and from then on a node without that level cannot register.
//!
//! Every decision may assume [`OLDEST_LEVEL`], because the controller raises older metadata to it first. The operator
//! finalizes [`RELEASE_0_6`]. A new cluster does that by itself, unless a node of 0.5.0 registers before.

use millrace_model::{BrokerId, ErrorCode, release};

use super::{Decision, Draft, Refusal, all_or_nothing, refuse};
use crate::feature::{
    FeatureRange, InUse, OLDEST_LEVEL, RECORDS_IN_USE, RELEASE_0_6, names, supports,
};
use crate::image::Image;
use crate::record::{Record, SecurityRecord};

/// Raises the stored metadata of an older release to [`OLDEST_LEVEL`], and fences the brokers that have registered
/// without that level. They stay fenced until they register again. The reply lists the brokers that were fenced.
///
/// The brokers are fenced together, as after a power cut, so none of them loses its place in the ELR to another one.
/// Their epochs stay, so a clean shutdown under the older release still counts.
///
/// Nothing changes if the cluster has that level, or is not formed yet.
pub fn raise_to_oldest_level(image: &Image) -> Decision<Vec<BrokerId>> {
    if image.cluster_id().is_none() || image.feature(names::RECORDS) >= OLDEST_LEVEL {
        return Decision::unchanged(Vec::new());
    }
    let mut draft = Draft::of(image);
    let fenced = draft.raise_to_oldest_level();
    draft.finish(fenced)
}

/// Records that the voters are about to change, which ends the way back to `kraft.version` 0.
///
/// Refuses with UNSUPPORTED_VERSION at `kraft.version` 0.
pub fn begin_voter_change(image: &Image) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        if image.feature(names::KRAFT) == 0 {
            let why = "The voters cannot change at kraft.version 0; upgrade all nodes, then run: \
                       kafka-features.sh upgrade --feature kraft.version=1";
            return refuse(ErrorCode::UnsupportedVersion, why);
        }
        draft.note_use(InUse::VoterChanges);
        Ok(())
    })
}

impl<T> Decision<T> {
    /// If this decision forms a cluster at the newest `metadata.version`, lets that cluster finalize
    /// `millrace.records.version` by itself once all `voters` have registered.
    pub fn with_first_voters(mut self, voters: Vec<BrokerId>) -> Decision<T> {
        let newest =
            Record::FeatureLevel { name: names::METADATA_VERSION.into(), level: release::LATEST };
        if let Some(Record::Cluster { id }) = self.records.first()
            && self.records.contains(&newest)
            && !voters.is_empty()
        {
            self.records[0] = Record::NewCluster { id: id.clone(), voters };
        }
        self
    }
}

impl<T> Decision<Result<T, Refusal>> {
    /// Refuses with UNSUPPORTED_VERSION if one of `voters` has never registered, so that its release
    /// is not known.
    pub fn if_registered(self, image: &Image, voters: &[BrokerId]) -> Self {
        let unknown = voters.iter().find(|id| image.controller(**id).is_none());
        let Some(id) = unknown.filter(|_| self.reply.is_ok()) else { return self };
        let why = format!("Controller {id} is a voter but has never registered; start it.");
        Decision::unchanged(refuse(ErrorCode::UnsupportedVersion, why))
    }
}

/// Refuses a node with these `features` if it cannot run the cluster's level of `millrace.records.version`.
pub(super) fn check_level(image: &Image, features: &[FeatureRange]) -> Result<(), Refusal> {
    // A cluster that is not formed yet has no level.
    let level = image.feature(names::RECORDS).max(OLDEST_LEVEL);
    if supports(features, names::RECORDS, level) {
        return Ok(());
    }
    let why = format!(
        "Unable to register because the cluster runs level {level} of {}, which this release does \
         not support; upgrade the node.",
        names::RECORDS
    );
    refuse(ErrorCode::UnsupportedVersion, why)
}

impl Draft {
    /// See [`raise_to_oldest_level`].
    pub(super) fn raise_to_oldest_level(&mut self) -> Vec<BrokerId> {
        let stored = self.image.feature(names::RECORDS);
        self.raise_feature(names::RECORDS, OLDEST_LEVEL);
        // Levels 1 to 3 had the meaning of `InUse`. Higher levels have stored that value apart.
        if stored <= InUse::VoterChanges as i16 {
            self.raise_feature(RECORDS_IN_USE, stored);
        }
        let outdated = self.image.brokers().filter(|broker| broker.is_outdated());
        self.fence_together(&Vec::from_iter(outdated.map(|broker| broker.id)))
    }

    /// Finalizes a new cluster once its first voters and a broker have registered. All registered nodes support the
    /// newest level, or the image would have no first voters.
    pub(super) fn finalize_if_new(&mut self) {
        let Some(voters) = self.image.first_voters() else { return };
        let has_broker = self.image.brokers().next().is_some();
        if has_broker && voters.iter().all(|id| self.image.controller(*id).is_some()) {
            self.raise_feature(names::RECORDS, RELEASE_0_6);
        }
    }

    /// Adds a security record, and before the first one the feature that announces it.
    pub(super) fn push_security(&mut self, record: SecurityRecord) {
        self.note_use(InUse::Security);
        self.push(Record::Security(record));
    }

    /// Records that the cluster is about to use `what`.
    pub(super) fn note_use(&mut self, what: InUse) {
        self.raise_feature(RECORDS_IN_USE, what as i16);
    }

    /// Sets a feature to `level` if it is lower.
    pub(super) fn raise_feature(&mut self, name: &str, level: i16) {
        if self.image.feature(name) < level {
            self.push(Record::FeatureLevel { name: name.into(), level });
            if name == names::RECORDS && level == RELEASE_0_6 {
                // From this level on, replicas that are being added do not raise the size that an ISR needs.
                self.change_states(|_, state| !state.adding.is_empty(), |_| ());
            }
        }
    }
}
