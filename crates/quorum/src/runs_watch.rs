//! The task that keeps this node's copies of the voters' runs current. On a node that is no controller it first
//! does the check that `survey` does on controllers.
//!
//! It only asks. A caller could be a second copy of a voter, and its list would accuse the real one later.

use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use millrace_model::Incarnation;

use crate::member::Member;
use crate::standing::Stage;
use crate::survey::{ask_for_runs, passes_clone_check};
use crate::types::RaftId;

/// The pause between two checks of a broker that has not passed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The pause before a voter that has not told its runs is asked again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until openraft stops.
pub(crate) async fn run(mut member: Member) {
    if !member.options.is_controller && !check_as_broker(&mut member).await {
        return;
    }
    let mut stages = member.standing.subscribe();
    let mut told = None;
    while let Some(status) = member.running_status() {
        let voters = Vec::from_iter(status.membership.voter_ids());
        // A controller registers anew after each start.
        let image = member.images.borrow_and_update().clone();
        let starts: Vec<Incarnation> = image.controllers().map(|known| known.incarnation).collect();
        drop(image);
        let wanted = (voters, starts);
        let is_trusted = *stages.borrow_and_update() == Stage::Trusted;
        let now = member.host.clock.now();
        let is_due = told.as_ref().is_none_or(|(before, retry_at)| {
            *before != wanted || Option::is_some_and(*retry_at, |at| at <= now)
        });
        if is_trusted && is_due {
            let has_all = ask_and_store(&member, wanted.0.clone()).await;
            told = Some((wanted, (!has_all).then_some(now + RETRY_INTERVAL)));
        }
        let retry_at = told.as_ref().and_then(|(_, retry_at)| *retry_at).filter(|_| is_trusted);
        tokio::select! {
            biased;
            changed = member.status.changed() => if changed.is_err() { return },
            changed = member.images.changed() => if changed.is_err() { return },
            _ = stages.changed() => {}
            () = tokio::time::sleep_until(retry_at.unwrap_or(now)), if retry_at.is_some() => {}
        }
    }
}

/// Returns whether all voters have told their runs.
async fn ask_and_store(member: &Member, voters: Vec<RaftId>) -> bool {
    let known = member.status.borrow().membership.clone();
    let others = voters.iter().filter(|voter| voter.node != member.peers.me.node);
    let answers = join_all(others.map(|voter| ask_for_runs(member, *voter, &known))).await;
    let check = member.clone_check.clone();
    let disk = member.host.disk.clone();
    member.host.tasks.blocking(move || check.store(&*disk, &voters)).await;
    !answers.contains(&false)
}

/// Asks the voters until this node has passed. Returns false if openraft stops first.
async fn check_as_broker(member: &mut Member) -> bool {
    while let Some(status) = member.running_status() {
        if *member.clone_check.has_passed.borrow() {
            return true;
        }
        let known = &*status.membership;
        let asking = known.voter_ids().map(|voter| ask_for_runs(member, voter, known));
        let mut asking = FuturesUnordered::from_iter(asking);
        let mut answers = 0;
        let is_majority = |answers: usize| 2 * answers > known.voter_ids().count();
        // A silent voter delays the start only if another one has spoken against this node.
        while !(is_majority(answers) && member.clone_check.is_undisputed())
            && let Some(has_told) = asking.next().await
        {
            answers += usize::from(has_told);
        }
        drop(asking);
        // The voters may be of a release, or behind a link, that this node cannot ask.
        let has_leader = known.log_id().is_some() && member.peers.liveness.live_leader().is_some();
        if (is_majority(answers) || has_leader) && passes_clone_check(member, known).await {
            member.clone_check.has_passed.send_replace(true);
            return true;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    false
}
