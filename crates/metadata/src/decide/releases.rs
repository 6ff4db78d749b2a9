//! Nodes of different releases in one cluster.
//!
//! A node stops at a record whose type it does not know. So the first record of a newer type is written
//! only when all brokers and voters have registered as able to read it. The same batch finalizes
//! [`RECORDS_FEATURE`], and from then on an older node cannot register.
//!
//! [`SHARED_STATES`] is never raised by a first use. The operator finalizes it, or a new cluster does
//! once its first voters and a broker have registered, and no older node has. So the first use
//! of [`TIERS_AND_ERASURE`], which lies above it, is refused until then. [`VERIFIED_REPLICAS`],
//! [`EPOCH_JUMPS`], [`STORE_OWNERS`], [`NUMBERED_ERASURES`] and [`RELEASE_0_6`] are raised in the same two
//! ways. So is [`SCHEMA_REGISTRY`], which its first use also raises from the level below.

use millrace_model::topic_names::{GROUP_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use millrace_model::{BrokerId, ErrorCode, release};

use super::{Decision, Draft, Refusal, all_or_nothing, refuse};
use crate::feature::{
    EPOCH_JUMPS, FeatureRange, KAFKA_4_4_RECORDS, LEVEL_OF_KAFKA_4_3, NUMBERED_ERASURES,
    RECORDS_FEATURE, RECORDS_IN_USE, RELEASE_0_6, SCHEMA_REGISTRY, SECURITY_RECORDS, SHARED_STATES,
    STORE_OWNERS, TIERS_AND_ERASURE, VERIFIED_REPLICAS, VOTER_CHANGES, names, supports,
};
use crate::image::Image;
use crate::record::{Record, SecurityRecord};

/// Records that the voters are about to change, which ends the way back to `kraft.version` 0.
/// `voters` are those after the change.
///
/// Refuses with UNSUPPORTED_VERSION at `kraft.version` 0, or if a broker or one of `voters` could
/// not follow the cluster's first change.
pub fn begin_voter_change(image: &Image, voters: &[BrokerId]) -> Decision<Result<(), Refusal>> {
    if_all_can_read(image, voters, |draft| {
        if image.feature(names::KRAFT) == 0 {
            let why = "The voters cannot change at kraft.version 0; upgrade all nodes, then run: \
                       kafka-features.sh upgrade --feature kraft.version=1";
            return refuse(ErrorCode::UnsupportedVersion, why);
        }
        draft.announce_records(VOTER_CHANGES);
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

/// Runs the steps of a decision that may write the cluster's first record of a newer type.
///
/// Refuses with UNSUPPORTED_VERSION if a broker or one of `voters` could not read that record.
pub(super) fn if_all_can_read<T>(
    image: &Image,
    voters: &[BrokerId],
    steps: impl FnOnce(&mut Draft) -> Result<T, Refusal>,
) -> Decision<Result<T, Refusal>> {
    all_or_nothing(image, |draft| {
        let reply = steps(draft)?;
        let level = draft.image.feature(RECORDS_FEATURE);
        if level > image.feature(RECORDS_FEATURE) {
            check_readers(image, voters, level)?;
        }
        Ok(reply)
    })
}

pub(super) fn check_readers(image: &Image, voters: &[BrokerId], level: i16) -> Result<(), Refusal> {
    let brokers = image.brokers().map(|broker| (broker.id, Some(&broker.features)));
    let voters = voters.iter().map(|id| (*id, image.controller(*id).map(|node| &node.features)));
    for (id, features) in brokers.chain(voters) {
        let problem = match features {
            Some(features) if supports(features, RECORDS_FEATURE, level) => continue,
            Some(_) => {
                "runs an older release; upgrade it, or unregister a broker that was removed permanently"
            }
            None => "has never registered; start it",
        };
        let why = format!(
            "All nodes must support {} before the first one is stored, but node {id} {problem}.",
            records_of(level)
        );
        return refuse(ErrorCode::UnsupportedVersion, why);
    }
    Ok(())
}

/// What a level of [`RECORDS_FEATURE`] adds, for messages.
fn records_of(level: i16) -> &'static str {
    match level {
        SECURITY_RECORDS => "ACLs, SCRAM users, delegation tokens and quotas",
        KAFKA_4_4_RECORDS => "address ranges in ACLs and removals of controllers",
        VOTER_CHANGES => "changes of the voters",
        SHARED_STATES => "dormant replicas",
        TIERS_AND_ERASURE => "tiers and erasures",
        VERIFIED_REPLICAS => "verified replicas",
        EPOCH_JUMPS => "jumps of leader epochs",
        STORE_OWNERS => "owners of stores",
        SCHEMA_REGISTRY => "schemas",
        NUMBERED_ERASURES => "numbered erasures",
        _ => "the data formats of release 0.6.0",
    }
}

/// Refuses a broker without transactions once they are in use, at any `transaction.version`. It would
/// write no markers, and show aborted records to all consumers.
pub(super) fn check_transactions(image: &Image, features: &[FeatureRange]) -> Result<(), Refusal> {
    let in_use = image.topic_named(TRANSACTION_STATE).is_some();
    if in_use && !supports(features, names::TRANSACTION, 1) {
        let why = "Unable to register because the cluster uses transactions, which this release \
                   does not have; upgrade the broker.";
        return refuse(ErrorCode::UnsupportedVersion, why);
    }
    Ok(())
}

impl Draft {
    /// Adds a security record, and before the first one the feature that announces it.
    pub(super) fn push_security(&mut self, record: SecurityRecord) {
        self.announce_records(SECURITY_RECORDS);
        self.push(Record::Security(record));
    }

    /// Notes that the records of `level` are in use, which raises [`RECORDS_FEATURE`] if it is lower.
    pub(super) fn announce_records(&mut self, level: i16) {
        if self.image.records_in_use() < level {
            let name = if self.image.shares_states() { RECORDS_IN_USE } else { RECORDS_FEATURE };
            self.push(Record::FeatureLevel { name: name.into(), level });
        }
    }

    /// Raises [`RECORDS_FEATURE`] to [`SHARED_STATES`]. All nodes must support that level.
    fn share_states(&mut self) {
        let in_use = self.image.records_in_use();
        self.push(Record::FeatureLevel { name: RECORDS_FEATURE.into(), level: SHARED_STATES });
        self.announce_records(in_use);
    }

    /// Raises [`RECORDS_FEATURE`] to a level from [`SHARED_STATES`] on, which all nodes support.
    pub(super) fn finalize_records(&mut self, level: i16) {
        if !self.image.shares_states() {
            self.share_states();
        }
        if self.image.feature(RECORDS_FEATURE) < level {
            self.push(Record::FeatureLevel { name: RECORDS_FEATURE.into(), level });
        }
    }

    /// Raises [`RECORDS_FEATURE`] to [`TIERS_AND_ERASURE`] if it is lower. A refusal adds no record.
    pub(super) fn require_tiers_and_erasure(&mut self) -> Result<(), Refusal> {
        self.check_tiers_and_erasure()?;
        self.finalize_records(TIERS_AND_ERASURE);
        Ok(())
    }

    /// Refuses with UNSUPPORTED_VERSION if a node is older, or the operator has not finalized
    /// [`SHARED_STATES`].
    pub(super) fn check_tiers_and_erasure(&self) -> Result<(), Refusal> {
        if self.image.has_tiers_and_erasure() {
            return Ok(());
        }
        let controllers = Vec::from_iter(self.image.controllers().map(|node| node.id));
        check_readers(&self.image, &controllers, TIERS_AND_ERASURE)?;
        if self.image.shares_states() {
            return Ok(());
        }
        let why = format!(
            "Tiers and erasures need a finalized upgrade, after which you cannot downgrade to an \
             older release; run: kafka-features.sh upgrade --feature \
             {RECORDS_FEATURE}={SHARED_STATES}"
        );
        refuse(ErrorCode::UnsupportedVersion, why)
    }

    /// Finalizes a new cluster once its first voters and a broker have registered.
    pub(super) fn finalize_if_new(&mut self) {
        let Some(voters) = self.image.first_voters() else { return };
        let has_broker = self.image.brokers().next().is_some();
        let all_can_read = |level: &i16| check_readers(&self.image, voters, *level).is_ok();
        let levels = [
            RELEASE_0_6,
            NUMBERED_ERASURES,
            SCHEMA_REGISTRY,
            STORE_OWNERS,
            EPOCH_JUMPS,
            VERIFIED_REPLICAS,
            SHARED_STATES,
        ];
        let level = levels.into_iter().find(all_can_read);
        if let Some(level) = level.filter(|_| has_broker) {
            self.finalize_records(level);
        }
    }

    /// Checks the release of a node that registers with `features`.
    ///
    /// The first controller finalizes features before it knows the other nodes. While no record
    /// depends on a level, it gives way to a node that lacks it.
    pub(super) fn admit_release(&mut self, features: &[FeatureRange]) -> Result<(), Refusal> {
        let can_run = |name| supports(features, name, self.image.feature(name));
        let records = self.image.feature(RECORDS_FEATURE);
        if !can_run(RECORDS_FEATURE) {
            let why = format!(
                "Unable to register because the cluster needs support for {}, which this release \
                 lacks; upgrade the node.",
                records_of(records)
            );
            return refuse(ErrorCode::UnsupportedVersion, why);
        }
        let lowers_metadata = records < KAFKA_4_4_RECORDS
            && self.image.feature(names::METADATA_VERSION) > LEVEL_OF_KAFKA_4_3
            && !can_run(names::METADATA_VERSION)
            && supports(features, names::METADATA_VERSION, LEVEL_OF_KAFKA_4_3);
        let lowers_share =
            !can_run(names::SHARE) && self.image.topic_named(SHARE_GROUP_STATE).is_none();
        let lowers_kraft = !can_run(names::KRAFT);
        let lowers_streams =
            !can_run(names::STREAMS) && self.image.topic_named(GROUP_OFFSETS).is_none();
        if !can_run(names::TRANSACTION) && self.image.topic_named(TRANSACTION_STATE).is_none() {
            self.push(Record::FeatureLevel { name: names::TRANSACTION.into(), level: 0 });
        }
        if lowers_streams {
            self.push(Record::FeatureLevel { name: names::STREAMS.into(), level: 0 });
        }
        if lowers_kraft {
            self.push(Record::FeatureLevel { name: names::KRAFT.into(), level: 0 });
        }
        if lowers_share {
            self.push(Record::FeatureLevel { name: names::SHARE.into(), level: 0 });
        }
        if lowers_metadata {
            let name = names::METADATA_VERSION.into();
            self.push(Record::FeatureLevel { name, level: LEVEL_OF_KAFKA_4_3 });
        }
        Ok(())
    }
}
