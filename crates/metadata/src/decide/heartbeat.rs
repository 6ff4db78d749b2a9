//! Heartbeats: they keep a session alive, and carry what a broker wants (KIP-631).

use std::time::Duration;

use millrace_model::sickness::HealthVerdict;

use super::controlled_shutdown::{LONGEST_REJOIN_WAIT, has_to_wait};
use super::{Decision, Draft, Refusal, check_broker_epoch};
use crate::broker::Broker;
use crate::heartbeat::Heartbeat;
use crate::image::Image;
use crate::sessions::Sessions;

/// The broker's state after its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// Whether the broker's image holds its own registration.
    pub caught_up: bool,
    /// Whether the broker is fenced.
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub shutting_down: bool,
    /// The broker may stop: it leads nothing any more.
    pub should_stop: bool,
    /// Whether the broker is slow.
    pub health: HealthVerdict,
}

/// Renews the broker's session and records its offline and degraded directories. Fences or shuts
/// down the broker on request, and unfences it once its image holds its registration.
///
/// Refuses with STALE_BROKER_EPOCH if the epoch is not the broker's current one.
pub fn heartbeat(
    image: &Image,
    sessions: &mut Sessions,
    beat: &Heartbeat,
    now: Duration,
) -> Decision<Result<HeartbeatReply, Refusal>> {
    if let Err(refusal) = check_broker_epoch(image, beat.id, beat.epoch) {
        return Decision::unchanged(Err(refusal));
    }
    sessions.note_heartbeat(image, beat, now);
    let mut draft = Draft::of(image);
    draft.fail_directories(beat.id, &beat.offline_directories);
    draft.update_degraded(sessions, beat, now);
    draft.update_marks(beat);
    let should_stop = draft.next_state(sessions, beat, now);
    let Broker { fenced, shutting_down, registered_at, .. } = *draft.broker(beat.id);
    let caught_up = beat.image_version >= registered_at;
    let health = sessions.health_verdict(&draft.image, draft.broker(beat.id), now);
    draft.finish(Ok(HeartbeatReply { caught_up, fenced, shutting_down, should_stop, health }))
}

impl Draft {
    /// Fences, unfences or shuts down (Kafka method `calculateNextBrokerState`). Returns whether the
    /// broker may stop.
    fn next_state(&mut self, sessions: &mut Sessions, beat: &Heartbeat, now: Duration) -> bool {
        let id = beat.id;
        let broker = self.broker(id);
        if broker.fenced {
            let wants_to_serve = !beat.wants_shutdown && !beat.wants_fence;
            if wants_to_serve && broker.can_be_unfenced_at(beat.image_version) {
                self.unfence(id);
            }
            return beat.wants_shutdown;
        }
        if beat.wants_fence {
            self.fence(id);
            return beat.wants_shutdown;
        }
        let stops = beat.wants_shutdown || broker.shutting_down;
        if stops && self.may_stop(sessions, beat, now) {
            self.fence(id);
            return true;
        }
        false
    }

    /// Hands over the broker's leaderships. The broker may stop once all other brokers have applied
    /// the handover, so that none of them sends a client to it.
    fn may_stop(&mut self, sessions: &mut Sessions, beat: &Heartbeat, now: Duration) -> bool {
        let led_before = self.image.load(beat.id).leaders;
        let stops_since = sessions.of(beat.id, beat.epoch, now).stops_since;
        let awaits_rejoins = beat.measurements.is_some()
            && stops_since.is_some_and(|since| now < since + LONGEST_REJOIN_WAIT);
        self.hand_over(beat.id, awaits_rejoins);
        if has_to_wait(&self.image, beat.id, awaits_rejoins)
            || self.image.load(beat.id).leaders < led_before
        {
            return false;
        }
        let session = sessions.of(beat.id, beat.epoch, now);
        let handed_over = *session.handed_over.get_or_insert_with(|| self.image.version());
        sessions.known_to_all(&self.image, beat.id, now) >= handed_over
    }
}
