//! Sends a leader's heartbeats, and decides when a follower's election timeout counts.
//!
//! A follower stands for election by itself only once its leader is suspect. A follower that was paused waits a while
//! longer, because the leader may have been paused too.

use millrace_model::liveness::RAFT_HEARTBEAT_INTERVAL;
use tokio::time::MissedTickBehavior;

use crate::member::Member;
use crate::quorum_status::QuorumStatus;
use crate::standing::Stage;

/// Runs until openraft stops.
pub(crate) async fn run(mut member: Member) {
    while let Some(status) = member.running_status() {
        let next = match status.leads() {
            Some(_) => lead(&mut member).await,
            None => follow(&mut member, &status).await,
        };
        if next.is_none() {
            return;
        }
    }
}

/// Sends heartbeats while this node leads.
async fn lead(member: &mut Member) -> Option<()> {
    allow_elections(member, false);
    let mut due = tokio::time::interval(RAFT_HEARTBEAT_INTERVAL);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while member.status.borrow().leads().is_some() {
        tokio::select! {
            biased;
            changed = member.status.changed() => changed.ok()?,
            _ = due.tick() => {
                member.raft.trigger().heartbeat().await.ok()?;
                member.peers.liveness.heartbeats.send_replace(());
            }
        }
    }
    Some(())
}

/// Allows elections whenever the leader is suspect, until the status changes.
async fn follow(member: &mut Member, status: &QuorumStatus) -> Option<()> {
    let liveness = &member.peers.liveness;
    let mut heartbeats = liveness.heartbeats.subscribe();
    let mut stages = member.standing.subscribe();
    let suspect_after = member.options.times.earliest_election() / 2;
    let mut waits_until = member.host.clock.now();
    loop {
        let now = member.host.clock.now();
        let leader = liveness.last_leader().filter(|(id, _)| status.leader == Some(*id));
        let alive_until = leader.map_or(now, |(_, contact)| contact.expires_at(suspect_after));
        let alive_until = alive_until.max(waits_until);
        // Until this node is trusted, only `elections` makes it a candidate, and asks `standing` first.
        let is_trusted = *stages.borrow_and_update() == Stage::Trusted;
        allow_elections(member, is_trusted && alive_until <= now);
        tokio::select! {
            biased;
            changed = member.status.changed() => return changed.ok(),
            _ = heartbeats.changed() => {}
            _ = stages.changed() => {}
            () = tokio::time::sleep_until(alive_until), if alive_until > now => {
                let woken_at = member.host.clock.now();
                if woken_at > alive_until + suspect_after / 2 {
                    waits_until = woken_at + suspect_after;
                }
            }
        }
    }
}

fn allow_elections(member: &Member, are_allowed: bool) {
    let config = member.raft.runtime_config();
    // Setting the switch wakes openraft, even if the value stays the same.
    if config.is_elect_enabled() != are_allowed {
        config.elect(are_allowed);
    }
}
