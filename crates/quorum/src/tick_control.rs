//! Turns openraft's timer off while it is not needed.
//!
//! The timer ticks many times a second on every voter, which would be most of an idle cluster's
//! processor time. A leader needs it only for heartbeats, which this task triggers instead. A follower
//! needs it only once its leader is suspect.
//!
//! A follower that was paused keeps the timer off a while longer. The leader may have been paused too.

use millrace_model::liveness::RAFT_HEARTBEAT_INTERVAL;
use tokio::time::MissedTickBehavior;

use crate::member::Member;
use crate::quorum_status::QuorumStatus;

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
    let mut due = tokio::time::interval(RAFT_HEARTBEAT_INTERVAL);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while member.status.borrow().leads().is_some() {
        tokio::select! {
            biased;
            changed = member.status.changed() => changed.ok()?,
            _ = due.tick() => {
                member.raft.runtime_config().tick(false);
                member.raft.trigger().heartbeat().await.ok()?;
                member.peers.liveness.heartbeats.send_replace(());
            }
        }
    }
    Some(())
}

/// Runs the timer whenever the leader is suspect, until the status changes.
async fn follow(member: &mut Member, status: &QuorumStatus) -> Option<()> {
    let liveness = &member.peers.liveness;
    let mut heartbeats = liveness.heartbeats.subscribe();
    let suspect_after = member.options.times.earliest_election() / 2;
    let mut waits_until = member.host.clock.now();
    loop {
        let now = member.host.clock.now();
        let leader = liveness.last_leader().filter(|(id, _)| status.leader == Some(*id));
        let alive_until = leader.map_or(now, |(_, contact)| contact.expires_at(suspect_after));
        let alive_until = alive_until.max(waits_until);
        member.raft.runtime_config().tick(alive_until <= now);
        tokio::select! {
            biased;
            changed = member.status.changed() => return changed.ok(),
            _ = heartbeats.changed() => {}
            () = tokio::time::sleep_until(alive_until), if alive_until > now => {
                let woken_at = member.host.clock.now();
                if woken_at > alive_until + suspect_after / 2 {
                    waits_until = woken_at + suspect_after;
                }
            }
        }
    }
}
