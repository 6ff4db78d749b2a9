//! The members of the metadata quorum, as a configuration names them.

use std::fmt;

use crate::{BrokerId, DirectoryId};

/// A voter, as the configuration names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// `node.id`.
    pub id: BrokerId,
    /// Where its controller listener is.
    pub place: NodeAddress,
    /// Its metadata directory, where the quorum was formatted with it
    /// (`format --initial-controllers`); `controller.quorum.voters` does not tell.
    pub directory: Option<DirectoryId>,
}

/// Where a member of the quorum listens.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeAddress {
    /// A name or an address.
    pub host: String,
    /// The port of its listener for peers.
    pub port: u16,
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}
