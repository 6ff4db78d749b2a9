//! Nodes of different releases in one cluster.
//!
//! A node stops at a record whose type it does not know. So the first security record is written
//! only when all brokers and voters have registered as able to read it. The same batch finalizes
//! [`RECORDS_FEATURE`], and from then on an older node cannot register.

use millrace_model::{BrokerId, ErrorCode};

use super::{Decision, Draft, Refusal, all_or_nothing, refuse};
use crate::feature::{FeatureRange, RECORDS_FEATURE, SECURITY_RECORDS, names, supports};
use crate::image::Image;
use crate::record::{Record, SecurityRecord};

/// The first transactional producer creates this topic.
const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// Runs the steps of a decision that may write the first security record of the cluster.
///
/// Refuses with UNSUPPORTED_VERSION if a broker or one of `voters` could not read that record.
pub(super) fn if_all_can_read<T>(
    image: &Image,
    voters: &[BrokerId],
    steps: impl FnOnce(&mut Draft) -> Result<T, Refusal>,
) -> Decision<Result<T, Refusal>> {
    all_or_nothing(image, |draft| {
        let reply = steps(draft)?;
        if draft.image.has_security_records() && !image.has_security_records() {
            check_readers(image, voters)?;
        }
        Ok(reply)
    })
}

fn check_readers(image: &Image, voters: &[BrokerId]) -> Result<(), Refusal> {
    let brokers = image.brokers().map(|broker| (broker.id, Some(&broker.features)));
    let voters = voters.iter().map(|id| (*id, image.controller(*id).map(|node| &node.features)));
    for (id, features) in brokers.chain(voters) {
        let problem = match features {
            Some(features) if supports(features, RECORDS_FEATURE, SECURITY_RECORDS) => continue,
            Some(_) => "runs an older release; upgrade it, or unregister a broker that is gone",
            None => "has never registered; start it",
        };
        let why = format!(
            "All nodes must support ACLs, SCRAM users, delegation tokens and quotas before the \
             first one is stored, but node {id} {problem}."
        );
        return refuse(ErrorCode::UnsupportedVersion, why);
    }
    Ok(())
}

/// Refuses a broker without transactions once they are in use, at any `transaction.version`. It would
/// write no markers, and show aborted records to all consumers.
pub(super) fn check_transactions(image: &Image, features: &[FeatureRange]) -> Result<(), Refusal> {
    let in_use = image.topic_named(TRANSACTION_STATE_TOPIC).is_some();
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
        if !self.image.has_security_records() {
            self.push(Record::FeatureLevel {
                name: RECORDS_FEATURE.into(),
                level: SECURITY_RECORDS,
            });
        }
        self.push(Record::Security(record));
    }

    /// Checks the release of a node that registers with `features`.
    ///
    /// The first controller finalizes `transaction.version` before it knows the other nodes. Until
    /// the first transaction nothing depends on the level, so it gives way to a node that lacks it.
    pub(super) fn admit_release(&mut self, features: &[FeatureRange]) -> Result<(), Refusal> {
        let can_run = |name| supports(features, name, self.image.feature(name));
        if !can_run(RECORDS_FEATURE) {
            let why = "Unable to register because the cluster has stored ACLs, SCRAM users, \
                       delegation tokens or quotas, which this release cannot read; upgrade the node.";
            return refuse(ErrorCode::UnsupportedVersion, why);
        }
        if !can_run(names::TRANSACTION) && self.image.topic_named(TRANSACTION_STATE_TOPIC).is_none()
        {
            self.push(Record::FeatureLevel { name: names::TRANSACTION.into(), level: 0 });
        }
        Ok(())
    }
}
