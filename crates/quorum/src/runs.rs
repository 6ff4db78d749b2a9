//! Whether a directory was last used in this cluster, or in a clone of it.
//!
//! A clone has the same ids, and goes on with the same terms, epochs and offsets. So no log shows that it is
//! another history. But a clone has started controllers of its own. Each controller lists its *runs*, a random
//! number for each start, and each directory has a copy of these lists. `clone_check` keeps the files.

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

/// The content of a file `.millrace-runs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunsFile {
    pub(crate) runs: KnownRuns,
    /// The starts of this node's logs. They stand in this file since other nodes can judge it.
    pub(crate) store_starts: Vec<i64>,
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
        Some(RunsFile { runs, store_starts: stored.store_starts })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let controllers = self.runs.0.iter().map(|(id, runs)| raft::ControllerRuns {
            id: Some(wire::encode_id(id)),
            runs: runs.clone(),
        });
        let store_starts = self.store_starts.clone();
        let stored = raft::KnownRuns { controllers: controllers.collect(), store_starts };
        FORMAT.encode(&stored.encode_to_vec())
    }
}

impl KnownRuns {
    /// Whether one of the `answers` speaks against these copies.
    pub(crate) fn is_contradicted_by(&self, answers: &KnownRuns) -> bool {
        let said = |(id, copy): (&RaftId, &Vec<u64>)| Some(testimony(copy, answers.0.get(id)?));
        let mut said = self.0.iter().filter_map(said);
        said.any(|said| matches!(said, Testimony::Denies | Testimony::Disproves))
    }

    /// Judges a directory of the node `me` with these copies by the `answers` of other controllers. `voters` are
    /// those of the node's metadata. It may have lost that, and then waits for all that the directory knows.
    pub(crate) fn origin(&self, me: BrokerId, voters: &[RaftId], answers: &KnownRuns) -> Origin {
        let mut denying = Vec::new();
        let mut confirming = 0;
        let mut silent = 0;
        for (voter, copy) in self.0.iter().filter(|(voter, _)| voter.node != me) {
            match answers.0.get(voter).map(|own| testimony(copy, own)) {
                None => silent += usize::from(voters.is_empty() || voters.contains(voter)),
                Some(Testimony::None) => {}
                Some(Testimony::Confirms) => confirming += 1,
                Some(Testimony::Denies) => denying.push(voter.node),
                Some(Testimony::Disproves) => return Origin::Clone(vec![voter.node]),
            }
        }
        if denying.len() > confirming.max(1) {
            Origin::Clone(denying)
        } else if denying.len() > confirming && silent > 0 {
            Origin::Disputed(denying)
        } else {
            Origin::Own
        }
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
        known(&[(1, &[10, 11]), (2, &[20, 21])]).origin(BrokerId(3), &[], &known(answers))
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
        let content = RunsFile { runs, store_starts: vec![5, 7] };
        let file = content.encode();
        assert_eq!(RunsFile::decode(&file), Some(content));
        assert_eq!(RunsFile::decode(&file[..file.len() - 1]), None);
    }
}
