//! The task that asks the other voters how far they are, until this node is trusted. It also keeps the
//! file that carries a loss of metadata over a restart. The rules are in `standing`.
//!
//! The question is a pre-vote for term 0. It changes nothing, and every release answers it with its vote
//! and its last entry. This node may have forgotten a change of the voters, so an answer also brings a newer membership.
//! If no voter that it knows answers, they may all have been replaced. It then asks whichever nodes a search finds.

use std::time::Duration;

use futures::future::join_all;
use millrace_host::log_limited;
use millrace_model::set_of;
use millrace_rpc::ChannelPurpose;
use millrace_rpc::proto::raft;
use millrace_rpc::proto::raft::raft_client::RaftClient;
use millrace_rpc::tonic::{Code, Status};
use openraft::async_runtime::watch::WatchReceiver;

use crate::hello::Hello;
use crate::member::Member;
use crate::options::METADATA_FOLDER;
use crate::repair::Repair;
use crate::standing::{Stage, Survey};
use crate::types::{LogId, RaftId, StoredMembership, Vote};
use crate::{discovery, former_majority, wire};

/// The pause between two surveys.
const INTERVAL: Duration = Duration::from_millis(25);

/// The pause before each search for nodes that know other voters.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two attempts to write or remove the file.
const FILE_PAUSE: Duration = Duration::from_secs(1);

/// A voter says after this long which voters it waits for.
const COMPLAIN_AFTER: Duration = Duration::from_secs(5);

/// Why a node ends that is [`Stage::Outdated`].
pub(crate) const OUTDATED: &str = "this node's metadata is from a time when it was the only controller, and the quorum \
    has grown since; start the node again, and it sets that metadata aside and copies the quorum's from \
    the controllers that its configuration names";

/// What a voter says to the question.
enum Answer {
    /// Its vote, its last entry, and whether it knows the asking node to be an older copy.
    Has {
        vote: Vote,
        last: Option<LogId>,
        shows_older_copy: bool,
    },
    /// It knows a membership that is newer than the one by which this survey asks.
    Knows(StoredMembership),
    /// Its node runs, and has lost its metadata or its disk.
    Lost,
    Silent,
}

/// Runs until openraft stops. `repair` is what the file held at the start.
pub(crate) async fn run(mut member: Member, mut repair: Option<Repair>) {
    let mut stages = member.standing.subscribe();
    let started_at = member.host.clock.now();
    let mut told = StoredMembership::default();
    let mut searched_at = started_at;
    while let Some(status) = member.running_status() {
        if status.leads().is_some() {
            member.standing.note_caught_up(Some(crate::types::log_id(status.term, u64::MAX)));
        }
        let stage = stages.borrow_and_update().clone();
        let is_recorded = record(&member, &stage, &mut repair).await;
        if is_recorded && stage == Stage::Outdated {
            // An error says that openraft has stopped already.
            let _ = member.raft.shutdown().await;
            return;
        }
        if is_recorded && matches!(stage, Stage::Started(_) | Stage::Behind(None)) {
            let own = repair.as_ref().map_or(&*status.membership, |repair| &repair.membership);
            let (survey, silent) = ask_all(&member, own, &mut told).await;
            if passes_clone_check(&member, own).await {
                member.standing.note_survey(&stage, survey);
            }
            if survey.last.is_none() && member.host.clock.now() > searched_at + SEARCH_INTERVAL {
                ask_strangers(&member, own, &mut told).await;
                searched_at = member.host.clock.now();
            }
            if member.host.clock.now() > started_at + COMPLAIN_AFTER {
                complain(&member, &stage, &survey, &silent);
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

/// Whether the answers so far let this node go on. It ends if they have led to a refusal.
pub(crate) async fn passes_clone_check(member: &Member, known: &StoredMembership) -> bool {
    if member.clone_check.allows_start(known.voter_ids()) {
        return true;
    }
    member.standing.withdraw_survey();
    let is_refused = member.clone_check.refusal.lock().is_some();
    if is_refused {
        // An error says that openraft has stopped already.
        let _ = member.raft.shutdown().await;
    }
    false
}

/// Tells the operator which controllers this one waits for, if any.
fn complain(member: &Member, stage: &Stage, survey: &Survey, silent: &[String]) {
    let me = member.peers.me;
    let silent = silent.join(", ");
    let own_last = member.raft.data_metrics().borrow_watched().last_log;
    if *stage == Stage::Behind(None) && !survey.covers_majorities && silent.is_empty() {
        log_limited!(
            warn,
            me,
            "this controller has lost metadata, and finds no other controller; start the others, \
             and name them in controller.quorum.bootstrap.servers"
        );
    } else if *stage == Stage::Behind(None) && !survey.covers_majorities {
        log_limited!(
            warn,
            me,
            "this controller has lost metadata, and cannot rejoin the quorum until controllers \
             [{silent}] respond with their metadata; start them"
        );
    } else if own_last.is_none() && survey.last.is_some() && !survey.covers_majorities {
        log_limited!(
            warn,
            me,
            "this controller has no metadata, and cannot join the quorum until controllers \
             [{silent}] respond with their metadata; start them"
        );
    } else if survey.needs_silent_voters() {
        log_limited!(
            warn,
            me,
            "this controller has started from an older copy of its files, and takes no part in \
             elections until controllers [{silent}] respond, because they may have newer \
             metadata; start them. If their data is permanently lost, start them on new disks, or \
             run `millrace quorum recover` on the controller with the newest data"
        );
    } else if member.standing.lacks_committed(survey.last.max(own_last)) {
        log_limited!(
            warn,
            me,
            "another node has applied metadata that the running controllers lack, for example \
             because a disk was restored from a snapshot; start controllers [{silent}], or run \
             `millrace quorum recover` if they are permanently lost"
        );
    } else if !survey.all_answered && !member.standing.has_waited() {
        log_limited!(
            warn,
            me,
            "this controller does not take part in elections until controllers [{silent}] \
             respond; start them, or lower millrace.quorum.start.wait.ms if no disk was restored \
             from a snapshot"
        );
    }
}

/// Makes the file say what the stage does. Returns false if the disk refuses. If the folder is gone,
/// the quorum stops here, since only a start makes it anew.
async fn record(member: &Member, stage: &Stage, repair: &mut Option<Repair>) -> bool {
    let membership = || StoredMembership::clone(&member.status.borrow().membership);
    let wanted = match (stage, &*repair) {
        (Stage::Trusted, Some(_)) => None,
        (Stage::Behind(_), None) => Some(Repair { set_aside: None, membership: membership() }),
        (Stage::Contradicted, None | Some(Repair { set_aside: None, .. })) => {
            Some(Repair::setting_aside(membership(), member.host.clock.wall()))
        }
        // The membership that this node knows would make it a majority again.
        (Stage::Outdated, None | Some(Repair { set_aside: None, .. })) => {
            Some(Repair::setting_aside(StoredMembership::default(), member.host.clock.wall()))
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
        if error.kind() == std::io::ErrorKind::NotFound {
            tracing::error!(
                "the metadata directory in {path} is missing; start this node again, and it \
                 copies the metadata from the other controllers"
            );
            // An error says that openraft has stopped already.
            let _ = member.raft.shutdown().await;
        }
        return false;
    }
    if wanted.is_none() {
        tracing::info!("the metadata of this node is repaired");
    }
    *repair = wanted;
    true
}

/// Returns the survey, and the numbers or addresses of the controllers that gave no metadata to it.
/// `told` is the newest membership that an answer has brought.
async fn ask_all(
    member: &Member,
    own: &StoredMembership,
    told: &mut StoredMembership,
) -> (Survey, Vec<String>) {
    if is_only_voter(member, own) {
        return ask_as_only_voter(member, own).await;
    }
    loop {
        match ask_voters(member, newest(own, told)).await {
            Ok(found) => return found,
            Err(newer) => learn(member, told, newer),
        }
    }
}

fn is_only_voter(member: &Member, own: &StoredMembership) -> bool {
    own.voter_ids().eq([member.peers.me]) && !member.standing.has_lost_metadata()
}

fn newest<'a>(own: &'a StoredMembership, told: &'a StoredMembership) -> &'a StoredMembership {
    if told.log_id() > own.log_id() { told } else { own }
}

/// Makes the next surveys ask by `newer`.
fn learn(member: &Member, told: &mut StoredMembership, newer: StoredMembership) {
    let voters = newer.voter_ids().filter_map(|id| Some((id, newer.get_node(&id)?)));
    voters.for_each(|(id, place)| member.peers.learn_member(id, place));
    *told = newer;
}

/// Asks the nodes that a search finds for a newer membership.
async fn ask_strangers(member: &Member, own: &StoredMembership, told: &mut StoredMembership) {
    // Without a membership, each survey searches by itself.
    if own.log_id().is_none() || is_only_voter(member, own) {
        return;
    }
    for hello in discovery::search(member).await {
        let known = newest(own, told);
        let is_stranger = !hello.empty && known.voter_ids().all(|id| id != hello.id);
        let Some(place) = hello.place.filter(|_| is_stranger) else { continue };
        if member.peers.address(hello.id.node).is_none() {
            member.peers.learn_address(hello.id.node, &place);
        }
        if let Answer::Knows(newer) = ask(member, hello.id, known).await {
            learn(member, told, newer);
        }
    }
}

/// # Errors
/// A membership that is newer than `known`. The survey must be repeated by that one.
async fn ask_voters(
    member: &Member,
    known: &StoredMembership,
) -> Result<(Survey, Vec<String>), StoredMembership> {
    let me = member.peers.me;
    let (voters, is_observer) = find_voters(member, known).await;
    let others = voters.iter().filter(|id| id.node != me.node);
    let answers = join_all(others.map(|id| async { (id.node, ask(member, *id, known).await) }));
    // While a directory is replaced, its node has two voters.
    let nodes = set_of(voters.iter().map(|id| id.node).chain([me.node]));
    let mut silent = &nodes - &[me.node].into();
    let mut uninformed = silent.clone();
    let mut survey = Survey::default();
    for (node, answer) in answers.await {
        if !matches!(answer, Answer::Silent) {
            silent.remove(&node);
        }
        let (vote, last) = match answer {
            Answer::Has { vote, last, shows_older_copy } => {
                survey.is_older_copy |= shows_older_copy;
                (vote, last)
            }
            Answer::Knows(newer) => return Err(newer),
            Answer::Lost | Answer::Silent => continue,
        };
        let term = vote.leader_id().term;
        let written_in = last.map_or(0, |last| last.leader_id.term);
        survey.last = survey.last.max(last);
        survey.term = survey.term.max(term);
        survey.led_term = survey.led_term.max(if vote.is_committed() { term } else { written_in });
        if term > 0 || last.is_some() {
            uninformed.remove(&node);
        }
    }
    survey.all_answered = silent.is_empty();
    survey.is_minority = 2 * silent.len() >= nodes.len();
    // Beside this node, a majority has half of the voters, rounded down.
    let is_covered = uninformed.len() < (nodes.len() / 2).max(1);
    survey.covers_majorities = is_observer || (!voters.is_empty() && is_covered);
    survey.is_voter = voters.contains(&me);
    Ok((survey, uninformed.iter().map(ToString::to_string).collect()))
}

/// The only voter asks the controllers of its configuration whether it has lost a change of the voters,
/// or was recovered without need.
async fn ask_as_only_voter(member: &Member, known: &StoredMembership) -> (Survey, Vec<String>) {
    let ((mut hellos, silent), of_removed) =
        tokio::join!(discovery::ask_configured(member), former_majority::ask(member, known));
    hellos.extend(of_removed);
    let own = member.peers.voter_count.get();
    let knows_me = |hello: &&Hello| hello.members.contains(&member.peers.me);
    if hellos.iter().filter(knows_me).any(|hello| hello.voter_count.outdates(own)) {
        member.standing.note_outdated();
    } else if let Some(why) = former_majority::refusal(member, known, &hellos) {
        *member.clone_check.refusal.lock() = Some(why);
    }
    let survey = Survey {
        all_answered: silent.is_empty(),
        covers_majorities: true,
        is_voter: true,
        ..Survey::default()
    };
    (survey, silent.iter().map(ToString::to_string).collect())
}

/// The voters, and whether the leader says that this node is none of them. A node that may have lost
/// metadata prefers the membership of the others to its own.
async fn find_voters(member: &Member, known: &StoredMembership) -> (Vec<RaftId>, bool) {
    let own = Vec::from_iter(known.voter_ids());
    if !own.is_empty() && !member.standing.has_lost_metadata() {
        return (own, false);
    }
    let hellos = discovery::search(member).await;
    let informed = hellos.iter().filter(|hello| !hello.voters.is_empty() && !hello.is_behind);
    let Some(newest) = informed.max_by_key(|hello| (hello.term, hello.leads_as(hello.id))) else {
        return (own, false);
    };
    newest.voters.iter().for_each(|(id, place)| member.peers.learn_member(*id, place));
    let voters = Vec::from_iter(newest.voters.iter().map(|(id, _)| *id));
    let is_observer = newest.leads_as(newest.id) && !voters.contains(&member.peers.me);
    (voters, is_observer)
}

/// Asks a voter for its runs. Returns whether it has told them.
pub(crate) async fn ask_for_runs(member: &Member, voter: RaftId, known: &StoredMembership) -> bool {
    matches!(ask(member, voter, known).await, Answer::Has { .. } | Answer::Knows(_))
}

/// Asks a voter for its counters. Its runs are ignored, because it may be starting with the disk of a clone.
pub(crate) async fn ask_for_counters(member: &Member, voter: RaftId, known: &StoredMembership) {
    if let Ok(reply) = call(member, voter, known).await {
        member.counters.note(&reply);
    }
}

async fn call(
    member: &Member,
    voter: RaftId,
    known: &StoredMembership,
) -> Result<raft::VoteReply, Status> {
    let peers = &member.peers;
    let request = raft::VoteRequest {
        to: Some(wire::encode_id(&voter)),
        vote: Some(wire::encode_vote(&Vote::new(0, peers.me))),
        pre_vote: true,
        // A node that asks only for the runs must not make an only voter give up its metadata.
        voter_count: peers.voter_count.get().encode().filter(|_| !member.standing.is_trusted()),
        known_membership: known.log_id().as_ref().map(wire::encode_log_id),
        ..raft::VoteRequest::default()
    };
    let mut client = RaftClient::new(peers.channels.channel(voter.node, ChannelPurpose::Raft));
    let asking = client.request_vote(request);
    let answer = tokio::time::timeout(peers.times.slow_probe_timeout(), asking).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("the voter is silent"))??.into_inner())
}

async fn ask(member: &Member, voter: RaftId, known: &StoredMembership) -> Answer {
    match call(member, voter, known).await {
        Ok(reply) => {
            member.counters.note(&reply);
            let shows_older_copy = member.counters.shows_older_copy(&reply);
            let raft::VoteReply { vote, last, membership, runs, runs_of_caller, last_runs, .. } =
                reply;
            member.clone_check.note_runs(voter, &runs, last_runs);
            member.clone_check.recall_own(&runs_of_caller);
            let sent = membership.and_then(|sent| wire::decode_stored_membership(&sent).ok());
            if let Some(newer) = sent.filter(|sent| sent.log_id() > known.log_id()) {
                return Answer::Knows(newer);
            }
            let last = last.as_ref().map(wire::decode_log_id);
            wire::decode_some_vote(vote.as_ref()).map_or(Answer::Silent, |vote| Answer::Has {
                vote,
                last,
                shows_older_copy,
            })
        }
        Err(status) if status.code() == Code::DataLoss => {
            member.clone_check.note_answer(voter);
            Answer::Lost
        }
        Err(_) => Answer::Silent,
    }
}
