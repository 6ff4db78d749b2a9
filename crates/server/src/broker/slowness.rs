//! What a broker does when the controller finds it slow (REPL-37).

use std::sync::Arc;

use millrace_data_path::node::Node;
use millrace_model::sickness::{SlowPart, Slowness};
use millrace_quorum::{BrokerHealth, ControllerSession};

use super::FOLLOWERS_LIMIT;

/// Prepares a hand-over of the leaderships whenever the controller asks for one.
pub(super) async fn follow_verdicts(node: Arc<Node>, session: Arc<ControllerSession>) {
    let replicas = &node.broker().replicas;
    let mut health = session.health();
    while let Ok(BrokerHealth { verdict, request }) =
        health.wait_for(|now| now.verdict.hands_over).await.map(|now| *now)
    {
        if let Some(slowness) = verdict.slowness {
            warn_of(slowness);
        }
        replicas.prepare_slow_hand_over(node.host.clock.now() + FOLLOWERS_LIMIT).await;
        session.confirm_hand_over(request);
        let has_ended = |now: &BrokerHealth| !now.verdict.hands_over || now.request != request;
        if health.wait_for(has_ended).await.is_ok() {
            replicas.end_slow_hand_over();
            tracing::info!("this broker no longer counts as slow, and returns to the ISRs");
        }
    }
}

fn warn_of(Slowness { part, time, usual }: Slowness) {
    let effect = "other brokers take over as leaders, and its replicas leave the ISRs that can spare them; no record is lost";
    match part {
        SlowPart::Disk => tracing::warn!(
            "a log directory is slow on this broker: a sync takes {time:.1?}, and {usual:.1?} on the other brokers; {effect}; look for other load on that disk"
        ),
        SlowPart::Network => tracing::warn!(
            "the network of this broker is slow: a round trip takes {time:.1?} instead of {usual:.1?}; {effect}; check the network"
        ),
    }
}
