//! Adding, removing and moving a voter, on the active controller (KIP-853).
//!
//! The error codes are those of Kafka's `AddVoterHandler`, `RemoveVoterHandler` and
//! `UpdateVoterHandler`. Unlike these, a change is refused if no majority would answer after it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use millrace_metadata::{Image, Refusal, decide};
use millrace_model::{ErrorCode, NodeAddress};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, timeout_at};

use crate::controller::Priority;
use crate::error::DecideError;
use crate::member::Member;
use crate::membership::{MembershipChange, RaftChange};
use crate::types::RaftId;
use crate::{Quorum, QuorumInner, elections, hello};

/// How long a change waits for a node that has just started.
const READY_LIMIT: Duration = Duration::from_secs(5);

/// How often a change checks a node that has just started, until [`READY_LIMIT`].
const READY_INTERVAL: Duration = Duration::from_millis(20);

/// A change of one voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChange {
    /// The observer, which must answer at this address, becomes a voter.
    Add(RaftId, NodeAddress),
    /// The voter becomes an observer.
    Remove(RaftId),
    /// The voter, which must answer at this address, is called there from now on.
    Move(RaftId, NodeAddress),
}

impl Quorum {
    /// Changes the voters; resolves when the change is committed.
    ///
    /// # Errors
    /// - NOT_CONTROLLER: ask the active controller. One that is to be removed hands over and answers so.
    /// - UNSUPPORTED_VERSION at `kraft.version` 0; DUPLICATE_VOTER; VOTER_NOT_FOUND.
    /// - INVALID_REQUEST if the node cannot vote, or if no majority would answer.
    /// - REQUEST_TIMED_OUT if the node is not ready, or if the outcome is not known at `deadline`.
    // Not an `async fn`, or each crate that calls it would compile openraft again.
    #[inline(never)]
    pub fn change_voters(
        &self,
        change: VoterChange,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let changing = async {
                match change {
                    VoterChange::Add(id, place) => add(&self.0, id, &place, deadline).await,
                    VoterChange::Remove(id) => remove(&self.0, id, deadline).await,
                    VoterChange::Move(id, place) => relocate(&self.0, id, place).await,
                }
            };
            timeout_at(deadline, changing).await.map_err(unconfirmed)?
        })
    }
}

async fn add(
    inner: &QuorumInner,
    id: RaftId,
    place: &NodeAddress,
    deadline: Instant,
) -> Result<(), Refusal> {
    let member = &inner.member;
    // The node may still have to join, which is a change too. So the wait lies between two checks.
    check_is_new(&begin(inner).await?, id)?;
    let log_end = member.raft.metrics().borrow_watched().last_log_index;
    let patience = patience(member, deadline);
    while let Err(refusal) = check_ready(member, id, place, log_end).await {
        if !inner.is_active() {
            return Err(ErrorCode::NotController.into());
        } else if refusal.code != ErrorCode::RequestTimedOut || member.host.clock.now() >= patience
        {
            return Err(refusal);
        }
        tokio::time::sleep(READY_INTERVAL).await;
    }
    let change = begin(inner).await?;
    check_is_new(&change, id)?;
    prepare(inner, &(&change.voters() | &[id].into()), deadline).await?;
    change.commit(vec![RaftChange::AddVoterIds([id].into())]).await.map_err(unconfirmed)?;
    tracing::info!(%id, "added a voter");
    Ok(())
}

async fn remove(inner: &QuorumInner, id: RaftId, deadline: Instant) -> Result<(), Refusal> {
    let change = begin(inner).await?;
    let place = recorded_address(&change, id)?;
    let after = &change.voters() - &[id].into();
    if after.is_empty() {
        let why = format!("Controller {} is the only voter; add another one first.", id.node);
        return Err(Refusal::new(ErrorCode::VoterNotFound, why));
    }
    let live = prepare(inner, &after, deadline).await?;
    if id == inner.member.peers.me {
        elections::hand_over(&inner.member, &live).await;
        return Err(ErrorCode::NotController.into());
    }
    let steps =
        vec![RaftChange::RemoveVoters([id].into()), RaftChange::AddNodes([(id, place)].into())];
    change.commit(steps).await.map_err(unconfirmed)?;
    tracing::info!(%id, "removed a voter");
    Ok(())
}

async fn relocate(inner: &QuorumInner, id: RaftId, place: NodeAddress) -> Result<(), Refusal> {
    let change = begin(inner).await?;
    if recorded_address(&change, id)? != place {
        hello::ask_at(&inner.member.peers, id, &place).await.ok_or_else(|| silent(id, &place))?;
        let step = RaftChange::SetNodes([(id, place.clone())].into());
        change.commit(vec![step]).await.map_err(unconfirmed)?;
        tracing::info!(%id, address = %place, "recorded the new address of a voter");
    }
    Ok(())
}

async fn begin(inner: &QuorumInner) -> Result<MembershipChange, Refusal> {
    let change = MembershipChange::begin(inner).await.map_err(undecided)?;
    // Only the refusal counts here: `prepare` writes the records, after all other checks.
    decide::begin_voter_change(&inner.member.images.borrow()).reply?;
    Ok(change)
}

fn check_is_new(change: &MembershipChange, id: RaftId) -> Result<(), Refusal> {
    let Some(voter) = change.before.voter_ids().find(|voter| voter.node == id.node) else {
        return Ok(());
    };
    Err(Refusal::new(
        ErrorCode::DuplicateVoter,
        format!("Controller {} is a voter already.", name(voter)),
    ))
}

fn recorded_address(change: &MembershipChange, id: RaftId) -> Result<NodeAddress, Refusal> {
    let voters = change.voters();
    change.before.get_node(&id).filter(|_| voters.contains(&id)).cloned().ok_or_else(|| {
        let voters = Vec::from_iter(voters.into_iter().map(name)).join(", ");
        let why = format!("Controller {} is no voter; the voters are {voters}.", name(id));
        Refusal::new(ErrorCode::VoterNotFound, why)
    })
}

/// A new voter must be a running, registered controller that has the log up to `log_end`.
async fn check_ready(
    member: &Member,
    id: RaftId,
    place: &NodeAddress,
    log_end: Option<u64>,
) -> Result<(), Refusal> {
    let not_yet = |why: &str| {
        Err(Refusal::new(ErrorCode::RequestTimedOut, format!("Controller {} {why}.", name(id))))
    };
    let matched = {
        let metrics = member.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.replication.as_ref().and_then(|members| members.get(&id).copied())
    };
    let Some(matched) = matched else {
        return not_yet("is not an observer of the quorum; start it, and check its directory id");
    };
    let hello = hello::ask_at(&member.peers, id, place).await.ok_or_else(|| silent(id, place))?;
    if !hello.can_become_voter {
        let why = "lacks the controller role; check its process.roles";
        return Err(Refusal::new(ErrorCode::InvalidRequest, format!("Node {} {why}.", id.node)));
    }
    if matched.map(|last| last.index) < log_end {
        return not_yet("lags behind; try again when `describe --replication` shows no lag");
    }
    match member.images.borrow().controller(id.node) {
        Some(registered) if registered.incarnation == hello.incarnation => Ok(()),
        _ => not_yet("has not registered; see its log"),
    }
}

/// Checks that a majority of the future `voters` answers, and records that the voters change.
/// Returns the voters that answered.
async fn prepare(
    inner: &QuorumInner,
    voters: &BTreeSet<RaftId>,
    deadline: Instant,
) -> Result<BTreeSet<RaftId>, Refusal> {
    let peers = &inner.member.peers;
    let others =
        Vec::from_iter(voters.iter().map(|id| id.node).filter(|node| *node != peers.me.node));
    let answers = hello::ask_all(peers, others.into_iter(), peers.times.slow_probe_timeout()).await;
    let live = voters & &answers.iter().map(|hello| hello.id).chain([peers.me]).collect();
    if 2 * live.len() <= voters.len() {
        let silent = Vec::from_iter(voters.difference(&live).map(|id| id.node.to_string()));
        let why = format!(
            "After this change only {} of {} voters would respond, which is not a majority; first \
             start or remove controller {}.",
            live.len(),
            voters.len(),
            silent.join(", ")
        );
        return Err(Refusal::new(ErrorCode::InvalidRequest, why));
    }
    let announce = |image: &Image, _: &mut _, _| decide::begin_voter_change(image);
    inner.decide(Priority::Ordinary, deadline, announce).await.map_err(undecided)?.0?;
    Ok(live)
}

/// The end of a wait for a node. It leaves time to tell the caller what is missing.
fn patience(member: &Member, deadline: Instant) -> Instant {
    let now = member.host.clock.now();
    now + READY_LIMIT.min(deadline.saturating_duration_since(now) / 2)
}

fn name(id: RaftId) -> String {
    format!("{} with directory id {}", id.node, id.directory)
}

fn silent(id: RaftId, place: &NodeAddress) -> Refusal {
    let advice = "start it, and check its controller listener in advertised.listeners";
    let why = format!("Controller {} does not respond at {place}; {advice}.", name(id));
    Refusal::new(ErrorCode::RequestTimedOut, why)
}

fn undecided(error: DecideError) -> Refusal {
    match error {
        DecideError::NotController { .. } => ErrorCode::NotController.into(),
        error => unconfirmed(error),
    }
}

fn unconfirmed(error: impl std::fmt::Display) -> Refusal {
    tracing::debug!(%error, "a change of the voters was not confirmed");
    let why = "The change was not confirmed and may still take effect; check `describe --status`.";
    Refusal::new(ErrorCode::RequestTimedOut, why)
}
