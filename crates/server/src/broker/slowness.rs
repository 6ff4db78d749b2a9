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
        let mut warned = verdict.slowness.inspect(|slowness| warn_of(*slowness));
        replicas.prepare_slow_hand_over(node.host.clock.now() + FOLLOWERS_LIMIT).await;
        session.confirm_hand_over(request);
        while let Ok(now) =
            health.wait_for(|now| has_news(now, request, warned)).await.map(|now| *now)
            && now.verdict.hands_over
            && now.request == request
        {
            warned = now.verdict.slowness.inspect(|slowness| warn_of(*slowness));
        }
        replicas.end_slow_hand_over();
        tracing::info!("this broker no longer counts as slow, and returns to the ISRs");
    }
}

/// Whether the hand-over of this `request` has ended, or another part is slow than in the last warning.
fn has_news(now: &BrokerHealth, request: u64, warned: Option<Slowness>) -> bool {
    let is_other_part =
        |slowness: Slowness| warned.is_none_or(|warned| warned.part != slowness.part);
    !now.verdict.hands_over
        || now.request != request
        || now.verdict.slowness.is_some_and(is_other_part)
}

fn warn_of(Slowness { part, time, usual }: Slowness) {
    let effect = "other brokers take over as leaders, and its replicas leave the ISRs that can spare them; no record is lost";
    match part {
        SlowPart::Disk => tracing::warn!(
            "a log directory is slow on this broker: a sync takes {time:.1?}, and {usual:.1?} on the other brokers; {effect}; look for other load on that disk"
        ),
        SlowPart::Network => tracing::warn!(
            "the network of this broker is slow: a round trip takes {time:.1?} instead of {usual:.1?}; {effect}; check the network, and whether the broker lacks CPU"
        ),
    }
}
