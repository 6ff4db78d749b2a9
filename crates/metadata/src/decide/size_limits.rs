//! Limits on partitions and replicas. Within them, the fence of a broker fits one batch.

use std::collections::BTreeMap;

use millrace_model::limits::{
    MAX_BROKER_STATES, MAX_CLUSTER_PARTITIONS, MAX_SINGLY_CHANGED_REPLICAS,
};
use millrace_model::{BrokerId, ErrorCode};

use super::{Refusal, refuse};
use crate::feature::{RECORDS_FEATURE, SHARED_STATES};
use crate::image::Image;

/// Refuses with POLICY_VIOLATION if new partitions with these replicas would exceed a limit.
pub(super) fn check_new_partitions(image: &Image, placed: &[Vec<BrokerId>]) -> Result<(), Refusal> {
    let wanted = image.partition_count() + placed.len();
    if image.shares_states() && wanted > MAX_CLUSTER_PARTITIONS {
        let why = format!(
            "The cluster would have {wanted} partitions, and at most {MAX_CLUSTER_PARTITIONS} are \
             allowed; delete topics first."
        );
        return refuse(ErrorCode::PolicyViolation, why);
    }
    let mut added = BTreeMap::new();
    for broker in placed.iter().flatten() {
        *added.entry(*broker).or_insert(0) += 1;
    }
    added.into_iter().try_for_each(|(broker, count)| check_new_replicas(image, broker, count))
}

/// Refuses with POLICY_VIOLATION if `broker` may not get this many more replicas.
pub(super) fn check_new_replicas(
    image: &Image,
    broker: BrokerId,
    added: usize,
) -> Result<(), Refusal> {
    let wanted = image.load(broker).replicas + added;
    let states = image.state_count_on(broker);
    let why = if wanted <= MAX_SINGLY_CHANGED_REPLICAS {
        return Ok(());
    } else if !image.shares_states() {
        format!(
            "Broker {broker} would have {wanted} replicas, and at most \
             {MAX_SINGLY_CHANGED_REPLICAS} are allowed until the upgrade is finalized; run: \
             kafka-features.sh upgrade --feature {RECORDS_FEATURE}={SHARED_STATES}"
        )
    } else if states > MAX_BROKER_STATES {
        format!(
            "Broker {broker} would have {wanted} replicas in {states} combinations of replica \
             list, log directories, ISR and replication settings, and at most {MAX_BROKER_STATES} \
             are allowed; use fewer distinct assignments, or add brokers."
        )
    } else {
        return Ok(());
    };
    refuse(ErrorCode::PolicyViolation, why)
}
