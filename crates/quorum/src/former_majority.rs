//! Finds that `millrace quorum recover` was run although the majority is not lost: by mistake, or in a clone
//! whose disk has come here. The other voters would take this node's older metadata, and cut their logs by it.

use futures::future::join_all;
use millrace_model::{BrokerId, NodeAddress, set_of};

use crate::clone_check::list;
use crate::hello::{self, Hello};
use crate::member::Member;
use crate::options::METADATA_FOLDER;
use crate::types::{RaftId, StoredMembership};

/// The voters that a recovery has removed from `own`, and that have not joined again.
fn vacancies(own: &StoredMembership) -> impl Iterator<Item = (BrokerId, &NodeAddress)> {
    let vacant = own.nodes().filter(|(id, _)| **id == RaftId::vacancy(id.node));
    vacant.map(|(id, place)| (id.node, place))
}

/// Asks the removed voters at their last addresses, which the configuration may lack.
pub(crate) async fn ask(member: &Member, own: &StoredMembership) -> Vec<Hello> {
    let channels = &member.peers.channels;
    let asking = vacancies(own)
        .map(|(_, at)| hello::announce(member, channels.channel_to_address(&at.host, at.port)));
    join_all(Vec::from_iter(asking)).await.into_iter().flatten().collect()
}

/// Why this only voter must end, if the former quorum could have gone on with those who have answered.
pub(crate) fn refusal(member: &Member, own: &StoredMembership, hellos: &[Hello]) -> Option<String> {
    let removed = set_of(vacancies(own).map(|(node, _)| node));
    // They need not know this directory: it may be a clone's, of a disk that was replaced since.
    let has_former_metadata = |hello: &&Hello| {
        removed.contains(&hello.id.node)
            && !hello.is_behind
            && hello.members.contains(&hello.id)
            // A node that has joined since knows only this voter.
            && hello.voters.len() != 1
    };
    let intact = hellos.iter().filter(has_former_metadata).map(|hello| hello.id.node);
    let intact = Vec::from_iter(set_of(intact));
    let were_majority = !intact.is_empty() && 2 * (intact.len() + 1) > removed.len() + 1;
    // The answers may have taken longer than this node's election. Others may be joining it then.
    let is_settled = member.status.borrow().leads().is_some();
    (were_majority && !is_settled).then(|| {
        format!(
            "`millrace quorum recover` has made this node the only voter, but controllers [{}] \
             still have their metadata, so the majority was not lost. To keep their metadata and \
             records, move {} away, and start all controllers; everything written to this node \
             since its recovery is then lost. To keep this node's data instead, stop those \
             controllers, and start this node first",
            list(&intact),
            member.options.metadata_dir.join(METADATA_FOLDER).display()
        )
    })
}
