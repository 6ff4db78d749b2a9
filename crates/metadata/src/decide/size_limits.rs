//! Limits on partitions and replicas. Within them, the fence of a broker fits one batch.

use std::collections::BTreeMap;

use millrace_model::limits::{
    MAX_BROKER_STATES, MAX_CLUSTER_PARTITIONS, MAX_SINGLY_CHANGED_REPLICAS,
};
use millrace_model::{BrokerId, ErrorCode};

use super::{Refusal, refuse};
use crate::image::Image;

/// Refuses with POLICY_VIOLATION if new partitions with these replicas would exceed a limit.
pub(super) fn check_new_partitions(image: &Image, placed: &[Vec<BrokerId>]) -> Result<(), Refusal> {
    let wanted = image.partition_count() + placed.len();
    if wanted > MAX_CLUSTER_PARTITIONS {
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
    if wanted <= MAX_SINGLY_CHANGED_REPLICAS || states <= MAX_BROKER_STATES {
        return Ok(());
    }
    let why = format!(
        "Broker {broker} would have {wanted} replicas in {states} combinations of replica list, log \
         directories, ISR and replication settings, and at most {MAX_BROKER_STATES} are allowed; \
         use fewer distinct assignments, or add brokers."
    );
    refuse(ErrorCode::PolicyViolation, why)
}
