//! What the controller answers a broker at once, without a decision. So a broker's session does not depend
//! on how long decisions take.

use std::time::Duration;

use super::{Heartbeat, HeartbeatReply, Refusal, check_broker_epoch};
use crate::image::Image;
use crate::sessions::Sessions;

/// Renews the broker's session. Returns whether the heartbeat asks for a change, so that
/// [`super::heartbeat`] must decide it.
pub fn note_heartbeat(
    image: &Image,
    sessions: &mut Sessions,
    beat: &Heartbeat,
    now: Duration,
) -> bool {
    let Some(broker) = image.broker(beat.id).filter(|broker| broker.epoch == beat.epoch) else {
        return false;
    };
    sessions.note_heartbeat(image, beat, now);
    let wants_to_serve = !beat.wants_shutdown && !beat.wants_fence;
    let changes_state = if broker.fenced {
        wants_to_serve && broker.can_be_unfenced_at(beat.image_version)
    } else {
        !wants_to_serve || broker.shutting_down
    };
    changes_state
        || broker.directories.iter().any(|online| beat.offline_directories.contains(online))
        || beat.degraded.among(&broker.directories).low_space != broker.degraded.low_space
        || beat.marks.among(&broker.directories) != broker.marks
        || (sessions.has_slow_report(broker) && !sessions.due_slow_reports(image, now).is_empty())
}

/// The broker's state in `image`. A broker that wants to stop may do so once it is fenced.
///
/// # Errors
/// STALE_BROKER_EPOCH if the epoch is not the broker's current one.
pub fn heartbeat_reply(
    image: &Image,
    sessions: &Sessions,
    beat: &Heartbeat,
    now: Duration,
) -> Result<HeartbeatReply, Refusal> {
    check_broker_epoch(image, beat.id, beat.epoch)?;
    let broker = image.broker(beat.id).expect("a broker with an epoch is registered");
    Ok(HeartbeatReply {
        caught_up: beat.image_version >= broker.registered_at,
        fenced: broker.fenced,
        shutting_down: broker.shutting_down,
        should_stop: broker.fenced && beat.wants_shutdown,
        health: sessions.health_verdict(image, broker, now),
    })
}
