//! Whether a directory was last used in this cluster, or in a clone of it.
//!
//! A clone has the same ids, and goes on with the same terms, epochs and offsets. So no log shows that it is
//! another history. But a clone has started controllers of its own. Each controller lists its *runs*, a random
//! number for each start, and each directory has a copy of these lists. `clone_check` keeps the files.
//!
//! Controllers that are restored from older copies deny runs too. But a process runs in only one cluster, and a
//! clone writes a directory in a run of its own. So the directory is a newer copy, and no clone's, if such a
//! controller has itself had an answer from the run that wrote the directory.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_host::frame::Format;
use millrace_model::BrokerId;
use millrace_model::limits::REMEMBERED_RUNS;
use millrace_rpc::proto::raft;
use prost::Message;

use crate::types::RaftId;
use crate::wire;

const FORMAT: Format = Format(*b"RUNS");

/// The runs of some controllers. The newest run of each is the last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownRuns(pub(crate) BTreeMap<RaftId, Vec<u64>>);

/// The content of a file `millrace.runs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunsFile {
    pub(crate) runs: KnownRuns,
    /// The runs in which this node has opened its logs, the newest last. They stand in this file since other nodes can judge it.
    pub(crate) store_starts: Vec<u64>,
    /// The run of this controller that stored the lists of the others. Only a run that has passed the check does so.
    pub(crate) written_in: Option<u64>,
}

/// What the other controllers have told this node in its present run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answers {
    /// The latest list of each controller.
    pub(crate) runs: KnownRuns,
    /// From the controllers that answered before they had caught up with a leader.
    pub(crate) last_runs: BTreeMap<RaftId, raft::LastRuns>,
}

/// What the other controllers say of a directory. A later variant overrules an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// Nothing speaks against the directory.
    Own,
    /// These controllers deny runs that the directory knows. Either their disks have gone back, or it is a
    /// clone's. A silent voter can tell which.
    Disputed(Vec<BrokerId>),
    /// These controllers have shown that the directory is a clone's.
    Clone(Vec<BrokerId>),
}

/// What one controller's list says of a directory's copy.
#[derive(PartialEq, Eq)]
enum Testimony {
    /// The two have no run in common.
    None,
    Confirms,
    /// The controller lacks the last run of the copy. A disk that has gone back does so too.
    Denies,
    /// The controller is still in a run that has ended by the copy.
    Disproves,
}

impl RunsFile {
    /// Reads a file; `None` if it is damaged.
    pub(crate) fn decode(content: &[u8]) -> Option<RunsFile> {
        let stored = raft::KnownRuns::decode(FORMAT.content_of(content)?).ok()?;
        let mut runs = KnownRuns::default();
        for controller in stored.controllers {
            runs.0.insert(wire::decode_id(&controller.id?).ok()?, controller.runs);
        }
        Some(RunsFile { runs, store_starts: stored.store_starts, written_in: stored.written_in })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let controllers = self.runs.0.iter().map(|(id, runs)| raft::ControllerRuns {
            id: Some(wire::encode_id(id)),
            runs: runs.clone(),
        });
        let stored = raft::KnownRuns {
            controllers: controllers.collect(),
            store_starts: self.store_starts.clone(),
            written_in: self.written_in,
        };
        FORMAT.encode(&stored.encode_to_vec())
    }

    /// What a controller that has started with this file tells the `caller`.
    pub(crate) fn last_runs(&self, caller: RaftId) -> Option<raft::LastRuns> {
        // Only the last run has answered. The earlier ones are the caller's own word, and may be a clone's.
        let of_caller = self.runs.0.get(&caller).and_then(|runs| runs.last().copied());
        Some(raft::LastRuns { own: self.written_in?, of_caller })
    }

    /// Whether one of the `answers` speaks against this file.
    pub(crate) fn is_contradicted_by(&self, answers: &Answers) -> bool {
        let said =
            |(id, copy): (&RaftId, &Vec<u64>)| Some(testimony(copy, answers.runs.0.get(id)?));
        let mut said = self.runs.0.iter().filter_map(said);
        said.any(|said| matches!(said, Testimony::Denies | Testimony::Disproves))
    }

    /// Judges a directory of the node `me` with this file by the `answers` of other controllers. `voters` are
    /// those of the node's metadata. It may have lost that, and then waits for all that the directory knows.
    pub(crate) fn origin(&self, me: BrokerId, voters: &[RaftId], answers: &Answers) -> Origin {
        let mut denying = Vec::new();
        let mut confirming = 0;
        let mut silent = 0;
        for (voter, copy) in self.runs.0.iter().filter(|(voter, _)| voter.node != me) {
            match answers.runs.0.get(voter).map(|own| testimony(copy, own)) {
                None => silent += usize::from(voters.is_empty() || voters.contains(voter)),
                Some(Testimony::None) => {}
                Some(Testimony::Confirms) => confirming += 1,
                Some(Testimony::Denies) => denying.push(*voter),
                Some(Testimony::Disproves) => return Origin::Clone(vec![voter.node]),
            }
        }
        let nodes = Vec::from_iter(denying.iter().map(|voter| voter.node));
        if denying.len() > confirming.max(1) && !self.is_newer_copy_than(&denying, answers) {
            Origin::Clone(nodes)
        } else if denying.len() > confirming && silent > 0 {
            // A newer copy waits too, because the silent voter may have the newest one.
            Origin::Disputed(nodes)
        } else {
            Origin::Own
        }
    }

    /// Whether the `denying` controllers are older copies from this file's own history: none has taken part in a
    /// run that the file lacks, and one has had its last answer from the run that wrote the file.
    fn is_newer_copy_than(&self, denying: &[RaftId], answers: &Answers) -> bool {
        let told = |voter: &RaftId| answers.last_runs.get(voter);
        let is_older =
            |voter: &RaftId| told(voter).is_some_and(|last| self.runs.0[voter].contains(&last.own));
        let mut callers = denying.iter().filter_map(|voter| told(voter)?.of_caller);
        denying.iter().all(is_older) && callers.any(|run| Some(run) == self.written_in)
    }
}

/// Adds those of the `remembered` runs that a list lacks. Its last run stays the last.
pub(crate) fn recall(runs: &mut Vec<u64>, remembered: &[u64]) {
    let remembered = &remembered[remembered.len().saturating_sub(REMEMBERED_RUNS)..];
    // Runs before the first common one have dropped out of a full list.
    let common = remembered.iter().position(|run| runs.contains(run)).unwrap_or_default();
    let forgotten =
        Vec::from_iter(remembered[common..].iter().copied().filter(|run| !runs.contains(run)));
    let last = runs.pop();
    runs.extend(forgotten.into_iter().chain(last));
    runs.drain(..runs.len().saturating_sub(REMEMBERED_RUNS));
}

/// `own` ends with the run that has answered.
fn testimony(copy: &[u64], own: &[u64]) -> Testimony {
    if copy.last().is_some_and(|last| own.contains(last)) {
        Testimony::Confirms
    } else if own.last().is_some_and(|current| copy.contains(current)) {
        Testimony::Disproves
    } else if own.iter().any(|run| copy.contains(run)) {
        Testimony::Denies
    } else {
        Testimony::None
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::{DirectoryId, Uuid};

    use super::*;

    fn id(node: i32) -> RaftId {
        RaftId { node: BrokerId(node), directory: DirectoryId(Uuid([7; 16])) }
    }

    fn known(lists: &[(i32, &[u64])]) -> KnownRuns {
        KnownRuns(lists.iter().map(|(node, runs)| (id(*node), runs.to_vec())).collect())
    }

    fn origin(answers: &[(i32, &[u64])]) -> Origin {
        origin_among_copies(answers, &[])
    }

    fn file(lists: &[(i32, &[u64])], written_in: u64) -> RunsFile {
        RunsFile { runs: known(lists), store_starts: Vec::new(), written_in: Some(written_in) }
    }

    /// Judges a file that node 3 wrote in its run 31. `copies` are the files of controllers that have just started.
    fn origin_among_copies(answers: &[(i32, &[u64])], copies: &[(i32, RunsFile)]) -> Origin {
        let told = |(node, copy): &(i32, RunsFile)| Some((id(*node), copy.last_runs(id(3))?));
        let last_runs = copies.iter().filter_map(told).collect();
        let judged = file(&[(1, &[10, 11]), (2, &[20, 21]), (3, &[30, 31, 32])], 31);
        judged.origin(BrokerId(3), &[], &Answers { runs: known(answers), last_runs })
    }

    /// Both other controllers deny a run. Their files come with the run that wrote each, and its list of node 3.
    fn origin_when_denied(first: (u64, &[u64]), second: (u64, &[u64])) -> Origin {
        let copies = [(1, file(&[(3, first.1)], first.0)), (2, file(&[(3, second.1)], second.0))];
        origin_among_copies(&[(1, &[10, 12, 13]), (2, &[20, 22, 23])], &copies)
    }

    #[test]
    fn older_copies_that_know_the_run_that_wrote_a_directory_let_it_pass() {
        assert_eq!(origin_when_denied((10, &[30, 31]), (20, &[30, 31])), Origin::Own);
        // Node 3 restarted between the first two copies.
        assert_eq!(origin_when_denied((10, &[30]), (20, &[30, 31])), Origin::Own);
    }

    #[test]
    fn a_newer_copy_waits_for_a_silent_voter() {
        let copies = [(1, file(&[(3, &[30, 31])], 10))];
        let origin = origin_among_copies(&[(1, &[10, 12])], &copies);
        assert_eq!(origin, Origin::Disputed(vec![BrokerId(1)]));
    }

    #[test]
    fn older_copies_still_show_a_clone() {
        let clone = Origin::Clone(vec![BrokerId(1), BrokerId(2)]);
        // The clone was made of these very copies.
        assert_eq!(origin_when_denied((10, &[30]), (20, &[30])), clone);
        // The clone's disk has told its list in a start that was refused.
        assert_eq!(origin_when_denied((10, &[30, 31, 32]), (20, &[30, 31, 32])), clone);
        // One controller has gone on since its copy.
        assert_eq!(origin_when_denied((12, &[30, 31]), (20, &[30, 31])), clone);
        // One controller has caught up with a leader, or runs an older release.
        let copies = [(1, file(&[(3, &[30, 31])], 10))];
        assert_eq!(origin_among_copies(&[(1, &[10, 12]), (2, &[20, 22])], &copies), clone);
    }

    #[test]
    fn one_controller_from_a_snapshot_makes_no_directory_a_clones() {
        assert_eq!(origin(&[(1, &[10, 12]), (2, &[20, 21, 22])]), Origin::Own);
        assert_eq!(origin(&[(1, &[10, 12]), (2, &[])]), Origin::Own);
        assert_eq!(origin(&[(1, &[10, 12])]), Origin::Disputed(vec![BrokerId(1)]));
    }

    #[test]
    fn controllers_that_recall_their_forgotten_runs_accuse_no_later_snapshot() {
        let mut first = vec![10, 12];
        recall(&mut first, &[9, 10, 11]);
        assert_eq!(first, [10, 11, 12]);
        assert_eq!(origin(&[(1, &first), (2, &[20, 22])]), Origin::Own);
    }

    #[test]
    fn lost_lists_and_silence_prove_nothing() {
        assert_eq!(origin(&[]), Origin::Own);
        assert_eq!(origin(&[(1, &[10, 11])]), Origin::Own);
        assert_eq!(origin(&[(1, &[12]), (2, &[22])]), Origin::Own);
    }

    #[test]
    fn two_denials_or_a_run_that_has_not_ended_show_a_clone() {
        let both = Origin::Clone(vec![BrokerId(1), BrokerId(2)]);
        assert_eq!(origin(&[(1, &[10, 12]), (2, &[20, 22])]), both);
        assert_eq!(origin(&[(1, &[10, 11]), (2, &[20])]), Origin::Clone(vec![BrokerId(2)]));
    }

    #[test]
    fn a_file_is_read_whole_or_not_at_all() {
        let runs = known(&[(1, &[10, 11]), (2, &[u64::MAX])]);
        let content = RunsFile { runs, store_starts: vec![5, 7], written_in: Some(11) };
        let file = content.encode();
        assert_eq!(RunsFile::decode(&file), Some(content));
        assert_eq!(RunsFile::decode(&file[..file.len() - 1]), None);
    }
}
