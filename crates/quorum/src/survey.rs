//! The task that asks the other voters how far they are, until this node is trusted. It also keeps the
//! file that carries a loss of metadata over a restart. The rules are in `standing`.
//!
//! The question is a pre-vote for term 0. It changes nothing, and every release answers it with its vote
//! and its last entry.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use millrace_host::log_limited;
use millrace_rpc::ChannelPurpose;
use millrace_rpc::proto::raft;
use millrace_rpc::proto::raft::raft_client::RaftClient;

use crate::hello::Hello;
use crate::member::Member;
use crate::options::METADATA_FOLDER;
use crate::repair::Repair;
use crate::standing::{Stage, Survey};
use crate::types::{LogId, RaftId, StoredMembership, Vote};
use crate::{discovery, wire};

/// The pause between two surveys.
const INTERVAL: Duration = Duration::from_millis(25);

/// The pause between two attempts to write or remove the file.
const FILE_PAUSE: Duration = Duration::from_secs(1);

/// A voter that has lost metadata says after this long which voters it waits for.
const COMPLAIN_AFTER: Duration = Duration::from_secs(5);

/// Runs until openraft stops. `repair` is what the file held at the start.
pub(crate) async fn run(mut member: Member, mut repair: Option<Repair>) {
    let mut stages = member.standing.subscribe();
    let started_at = member.host.clock.now();
    while let Some(status) = member.running_status() {
        if status.leads().is_some() {
            member.standing.note_caught_up(Some(crate::types::log_id(status.term, u64::MAX)));
        }
        let stage = stages.borrow_and_update().clone();
        // Until then only `elections` makes this node a candidate, and asks `standing` first.
        member.raft.runtime_config().elect(stage == Stage::Trusted);
        let is_recorded = record(&member, &stage, &mut repair).await;
        if is_recorded && matches!(stage, Stage::Started(_) | Stage::Behind(None)) {
            let known = repair.as_ref().map_or(&*status.membership, |repair| &repair.membership);
            let (survey, silent) = ask_voters(&member, known).await;
            member.standing.note_survey(&stage, survey);
            let is_stuck = stage == Stage::Behind(None) && !survey.covers_majorities;
            if is_stuck && member.host.clock.now() > started_at + COMPLAIN_AFTER {
                let me = status.me;
                log_limited!(
                    warn,
                    me,
                    "this controller has lost metadata, and cannot rejoin the quorum before \
                     controllers {silent:?} answer with theirs; start them"
                );
            }
            tokio::time::sleep(INTERVAL).await;
            continue;
        }
        tokio::select! {
            biased;
            changed = member.status.changed() => if changed.is_err() { return },
            _ = stages.changed() => {}
            () = tokio::time::sleep(FILE_PAUSE), if !is_recorded => {}
        }
    }
}

/// Makes the file say what the stage does. Returns false if the disk refuses.
async fn record(member: &Member, stage: &Stage, repair: &mut Option<Repair>) -> bool {
    let membership = || StoredMembership::clone(&member.status.borrow().membership);
    let wanted = match (stage, &*repair) {
        (Stage::Trusted, Some(_)) => None,
        (Stage::Behind(_), None) => Some(Repair { set_aside: None, membership: membership() }),
        (Stage::Contradicted, None | Some(Repair { set_aside: None, .. })) => {
            Some(Repair::setting_aside(membership(), member.host.clock.wall()))
        }
        _ => return true,
    };
    let disk = member.host.disk.clone();
    let folder = member.options.metadata_dir.join(METADATA_FOLDER);
    let content = wanted.clone();
    let writing = member.host.control.blocking(move || match content {
        Some(repair) => repair.save(&*disk, &folder),
        None => Repair::remove(&*disk, &folder),
    });
    if let Err(error) = writing.await {
        let path = member.options.metadata_dir.display();
        log_limited!(warn, path, %error, "cannot record the repair of the metadata; check {path}");
        return false;
    }
    if wanted.is_none() {
        tracing::info!("the metadata of this node is repaired");
    }
    *repair = wanted;
    true
}

/// Returns the survey, and the numbers of the voters that gave no metadata to it.
async fn ask_voters(member: &Member, known: &StoredMembership) -> (Survey, Vec<i32>) {
    let me = member.peers.me;
    let (voters, is_observer) = find_voters(member, known).await;
    let others = voters.iter().filter(|id| id.node != me.node);
    let answers = join_all(others.map(|id| async { Some((id.node, ask(member, *id).await?)) }));
    // While a directory is replaced, its node has two voters.
    let nodes = BTreeSet::from_iter(voters.iter().map(|id| id.node).chain([me.node]));
    let mut silent = &nodes - &[me.node].into();
    let mut uninformed = silent.clone();
    let mut survey = Survey::default();
    for (node, (vote, last)) in answers.await.into_iter().flatten() {
        let term = vote.leader_id().term;
        let written_in = last.map_or(0, |last| last.leader_id.term);
        survey.last = survey.last.max(last);
        survey.term = survey.term.max(term);
        survey.led_term = survey.led_term.max(if vote.is_committed() { term } else { written_in });
        silent.remove(&node);
        if term > 0 || last.is_some() {
            uninformed.remove(&node);
        }
    }
    survey.all_answered = silent.is_empty();
    // Beside this node, a majority has half of the voters, rounded down.
    let is_covered = uninformed.len() < (nodes.len() / 2).max(1);
    survey.covers_majorities = is_observer || (!voters.is_empty() && is_covered);
    (survey, uninformed.iter().map(|node| node.get()).collect())
}

/// The voters, and whether the leader says that this node is none of them. A node that may have lost
/// metadata prefers the membership of the others to its own.
async fn find_voters(member: &Member, known: &StoredMembership) -> (Vec<RaftId>, bool) {
    let own = Vec::from_iter(known.voter_ids());
    if !own.is_empty() && !member.standing.has_lost_metadata() {
        return (own, false);
    }
    let hellos = discovery::search(member).await;
    let informed = hellos.iter().filter(|hello| !hello.members.is_empty() && !hello.is_behind);
    let Some(newest) = informed.max_by_key(|hello| (hello.term, hello.leads_as(hello.id))) else {
        return (own, false);
    };
    if newest.voters.is_empty() {
        return (if own.is_empty() { guess_voters(member, newest) } else { own }, false);
    }
    newest.voters.iter().for_each(|(id, place)| member.peers.learn_member(*id, place));
    let voters = Vec::from_iter(newest.voters.iter().map(|(id, _)| *id));
    let is_observer = newest.leads_as(newest.id) && !voters.contains(&member.peers.me);
    (voters, is_observer)
}

/// An older release names its members, and not which of them vote.
fn guess_voters(member: &Member, hello: &Hello) -> Vec<RaftId> {
    let configured = &member.options.voters;
    let may_vote =
        |id: &RaftId| configured.is_empty() || configured.iter().any(|voter| voter.id == id.node);
    hello.members.iter().copied().filter(may_vote).collect()
}

/// A voter's vote and last entry. A voter that has lost metadata gives no answer.
async fn ask(member: &Member, voter: RaftId) -> Option<(Vote, Option<LogId>)> {
    let peers = &member.peers;
    let request = raft::VoteRequest {
        to: Some(wire::encode_id(&voter)),
        vote: Some(wire::encode_vote(&Vote::new(0, peers.me))),
        pre_vote: true,
        ..raft::VoteRequest::default()
    };
    let mut client = RaftClient::new(peers.channels.channel(voter.node, ChannelPurpose::Raft));
    let asking = client.request_vote(request);
    let answer = tokio::time::timeout(peers.times.slow_probe_timeout(), asking).await;
    let reply = answer.ok()?.ok()?.into_inner();
    let vote = wire::decode_some_vote(reply.vote.as_ref()).ok()?;
    Some((vote, reply.last.as_ref().map(wire::decode_log_id)))
}
