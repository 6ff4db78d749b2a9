//! The types that openraft works with here.

use std::fmt;

use bytes::Bytes;
use millrace_model::{BrokerId, DirectoryId, ImageVersion, NodeAddress, Uuid};
use openraft::impls::leader_id_std;
use openraft::vote::RaftLeaderId;

/// A member of the quorum: a node together with its metadata directory. A node with a wiped disk
/// gets a new identity, so it cannot vote twice in one term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaftId {
    /// The node's number.
    pub node: BrokerId,
    /// The member's metadata directory.
    pub directory: DirectoryId,
}

impl RaftId {
    /// The observer that keeps the place of a voter which `millrace quorum recover` has removed. Its
    /// directory is the id that Kafka reserves for a lost one (class `DirectoryId`).
    pub(crate) fn vacancy(node: BrokerId) -> RaftId {
        RaftId { node, directory: DirectoryId(Uuid(1_u128.to_be_bytes())) }
    }
}

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.node, self.directory)
    }
}

/// A batch of metadata records in its own encoding.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proposal(pub(crate) Bytes);

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The version of the image after the entry.
    pub(crate) version: ImageVersion,
    /// False where the batch was based on an older image and changed nothing.
    pub(crate) accepted: bool,
}

openraft::declare_raft_types!(
    /// How openraft is used here.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Applied,
        NodeId = RaftId,
        Node = NodeAddress,
        LeaderId = leader_id_std::LeaderId<u64, RaftId>,
);

pub(crate) type LeaderId = leader_id_std::LeaderId<u64, RaftId>;
pub(crate) type Term = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::LogId<Term>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Entry = <TypeConfig as openraft::RaftTypeConfig>::Entry;
pub(crate) type Payload = openraft::EntryPayload<Proposal, Membership>;
pub(crate) type Membership = openraft::Membership<RaftId, NodeAddress>;
pub(crate) type StoredMembership = openraft::StoredMembership<Term, Membership>;
pub(crate) type SnapshotMeta = openraft::storage::SnapshotMeta<Term, Membership>;
pub(crate) type Snapshot = openraft::storage::Snapshot<Term, Membership, Bytes>;

/// A log id of a term and an index.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(Term::from(term), index)
}

/// What a node has applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedState {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// Whether terms were left out since the last batch; see `lost_terms`.
    pub(crate) follows_gap: bool,
}
