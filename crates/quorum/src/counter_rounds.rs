//! The task that raises a controller's counter, and collects those of the other voters. See `counters`.
//!
//! It stores nothing before the node has caught up. Otherwise an older copy would pass as current at its next start.

use futures::future::join_all;
use millrace_host::log_limited;

use crate::member::Member;
use crate::quorum_status::QuorumStatus;
use crate::survey;

/// Runs until openraft stops.
pub(crate) async fn run(mut member: Member) {
    while let Some(status) = caught_up_among_others(&mut member).await {
        // A slow disk does not lengthen the interval.
        let next_round = member.host.clock.now() + member.options.timing.counter_interval;
        store(&member, &status).await;
        tokio::time::sleep_until(next_round).await;
        let Some(status) = member.running_status() else { return };
        if status.is_voter() {
            let known = &*status.membership;
            let others = known.voter_ids().filter(|voter| voter.node != status.me.node);
            join_all(others.map(|voter| survey::ask_for_counters(&member, voter, known))).await;
            member.counters.raise();
        }
    }
}

/// Waits until this node is trusted, and another node is a voter. Returns `None` if openraft stops first.
async fn caught_up_among_others(member: &mut Member) -> Option<QuorumStatus> {
    let mut stages = member.standing.subscribe();
    loop {
        let status = member.running_status()?;
        let has_others = status.membership.voter_ids().any(|voter| voter.node != status.me.node);
        if has_others && member.standing.is_trusted() {
            return Some(status);
        }
        tokio::select! {
            biased;
            changed = member.status.changed() => changed.ok()?,
            _ = stages.changed() => {}
        }
    }
}

/// A node must run on a full disk too. It then keeps reporting the counters that it stored last.
async fn store(member: &Member, status: &QuorumStatus) {
    let voters = Vec::from_iter(status.membership.voter_ids());
    let counters = member.counters.clone();
    let disk = member.host.disk.clone();
    if let Err(error) = member.host.tasks.blocking(move || counters.store(&*disk, &voters)).await {
        let path = member.options.metadata_dir.display();
        log_limited!(
            warn,
            path,
            %error,
            "cannot store the counters by which controllers recognize an older copy of a node; \
             check the disk of {path}, and its free space"
        );
    }
}
