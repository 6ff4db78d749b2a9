//! The preferred read replica of a consumer: one in its own rack, unless the leader is there (KIP-392,
//! Kafka class `RackAwareReplicaSelector`).

use std::cmp::Reverse;

use millrace_metadata::Image;
use millrace_model::{BrokerId, Offset};
use millrace_replication::{FollowerState, Replica, Role};

use crate::api::Context;
use crate::node::endpoint;

/// An in-sync replica in `rack` that has the offset `from`; `None` if the consumer should read here.
/// Only leaders name another replica, and only if `replica.selector.class` is set.
pub fn replica_near(
    context: &Context,
    image: &Image,
    replica: &Replica,
    rack: &str,
    from: Offset,
) -> Option<BrokerId> {
    if rack.is_empty() || !context.node.config().rack_aware_reads {
        return None;
    }
    let in_rack = |id: BrokerId| {
        endpoint(image, id, context.listener())
            .is_some_and(|(broker, _)| broker.rack.as_deref() == Some(rack))
    };
    if in_rack(context.node.id) {
        return None;
    }
    let state = replica.state();
    if !matches!(state.role, Role::Leader { serving: true }) || from < state.log_start {
        return None;
    }
    let has_offset = |follower: &&FollowerState| {
        follower.in_sync && follower.durable_end.is_some_and(|end| end >= from)
    };
    let near = state.followers.iter().filter(has_offset);
    let near = near.filter(|follower| in_rack(follower.broker));
    // The replica with the largest log end; among equals the one that was caught up last.
    let best = near.max_by_key(|follower| (follower.durable_end, Reverse(follower.behind_for)));
    best.map(|follower| follower.broker)
}
