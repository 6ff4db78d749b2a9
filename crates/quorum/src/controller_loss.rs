//! Why no controller is active. The node's log says so, and says when a majority answers again.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use millrace_model::BrokerId;
use millrace_model::limits::CONTROLLER_LOST_AFTER;
use millrace_rpc::ChannelPurpose;

use crate::hello;
use crate::log::LogStore;
use crate::member::Member;

/// How often a node without a controller looks for one.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The voters, as a node without an active controller finds them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    /// The voters that do not answer.
    pub silent: BTreeSet<BrokerId>,
    /// The voters that run on a new disk, or have lost metadata. They cannot elect a leader.
    pub without_metadata: BTreeSet<BrokerId>,
    /// The other voters.
    pub sound: BTreeSet<BrokerId>,
    /// Whether neither this node nor a voter that answers has been in a cluster. A node with a new disk and a
    /// wrong cluster id is in that state too, because the voters refuse its calls.
    pub is_new_cluster: bool,
}

impl Outage {
    /// Asks the voters.
    pub(crate) async fn find(member: &Member, log: &LogStore) -> Outage {
        let peers = &member.peers;
        let membership = member.status.borrow().membership.clone();
        let mut outage = Outage { silent: peers.other_voters(), ..Outage::default() };
        let limit = peers.times.slow_probe_timeout();
        let hellos = hello::ask_all(peers, outage.silent.iter().copied(), limit).await;
        let own = (peers.me, log.is_empty() || member.standing.has_lost_metadata());
        let own = peers.voters.borrow().contains_key(&peers.me.node).then_some(own);
        let others = hellos.iter().map(|hello| (hello.id, hello.empty || hello.is_behind));
        for (id, lacks_metadata) in others.chain(own) {
            // A node of another number has not lost a disk: it became a voter while this node was away.
            let mut same_node =
                membership.voter_ids().filter(|voter| voter.node == id.node).peekable();
            let is_new = same_node.peek().is_some() && same_node.all(|voter| voter != id);
            outage.silent.remove(&id.node);
            if lacks_metadata || is_new {
                outage.without_metadata.insert(id.node);
            } else {
                outage.sound.insert(id.node);
            }
        }
        // The voters of a cluster that is not formed yet have lost nothing.
        let is_unformed = log.is_unformed() && hellos.iter().all(|hello| hello.is_unformed);
        if is_unformed && !member.standing.has_lost_metadata() {
            outage.sound.append(&mut outage.without_metadata);
            outage.is_new_cluster = !outage.sound.is_empty();
        }
        outage
    }

    /// Whether the voters that still have metadata are no majority, even if all silent ones return.
    pub fn needs_recovery(&self) -> bool {
        let lost = self.without_metadata.len();
        !self.knows_one_voter() && lost > 0 && lost >= self.silent.len() + self.sound.len()
    }

    /// Whether a node without metadata knows only itself. The others may have a quorum.
    fn knows_one_voter(&self) -> bool {
        self.without_metadata.len() == 1 && self.silent.is_empty() && self.sound.is_empty()
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_new_cluster && !self.silent.is_empty() {
            return write!(
                f,
                "this node has not joined a cluster yet, and cannot reach {}. Check that the \
                 controllers run, are reachable, and have the same cluster id as this node; a new \
                 cluster waits for all of its initial controllers",
                named(&self.silent)
            );
        }
        write!(f, "no majority of the controllers answers")?;
        if !self.without_metadata.is_empty() {
            let verb = if self.without_metadata.len() == 1 { "runs" } else { "run" };
            write!(f, "; {} {verb} without metadata", named(&self.without_metadata))?;
        }
        let recover =
            "stop a controller that has metadata, and run `millrace quorum recover` there";
        if self.needs_recovery() {
            write!(f, ", so the majority is permanently lost: {recover}")
        } else if self.knows_one_voter() {
            write!(
                f,
                "; name the other controllers in controller.quorum.bootstrap.servers, or put "
            )?;
            write!(f, "its metadata back from a copy")
        } else if self.silent.is_empty() {
            write!(f, "; check the network between the controllers, and their disks")
        } else {
            let silent = named(&self.silent);
            write!(
                f,
                "; start {silent} or repair the network. If a majority of the disks is lost "
            )?;
            write!(f, "permanently, {recover}")
        }
    }
}

/// "controller 2", or "controllers 2, 3 and 4".
fn named(nodes: &BTreeSet<BrokerId>) -> String {
    let mut names = Vec::from_iter(nodes.iter().map(BrokerId::to_string));
    let last = names.pop().unwrap_or_default();
    if names.is_empty() {
        format!("controller {last}")
    } else {
        format!("controllers {} and {last}", names.join(", "))
    }
}

/// Why each silent voter is silent. If all answer, the calls in the other direction may fail.
fn reasons(member: &Member, outage: &Outage) -> String {
    if outage.silent.is_empty() {
        let place = &member.options.place;
        return format!("the voters answer, but no active controller calls this node at {place}");
    }
    let reasons = outage.silent.iter().map(|node| {
        let channel = member.peers.channels.channel(*node, ChannelPurpose::Control);
        format!("controller {node}: {}", channel.explain_silence())
    });
    Vec::from_iter(reasons).join("; ")
}

/// Reports when this node has no active controller, and when the voters without metadata change. Runs
/// until openraft stops.
pub(crate) async fn report(mut member: Member, log: LogStore) {
    let mut reported: Option<Outage> = None;
    loop {
        let since = member.peers.liveness.time_since_majority();
        if since >= CONTROLLER_LOST_AFTER {
            let outage = Outage::find(&member, &log).await;
            if reported.as_ref().is_none_or(|old| old.without_metadata != outage.without_metadata) {
                tracing::warn!(
                    silent = ?outage.silent.iter().map(|node| node.get()).collect::<Vec<_>>(),
                    why = %reasons(&member, &outage),
                    seconds = since.as_secs(),
                    "{outage}. Until then no topic or setting can change, and no partition gets a \
                     new leader"
                );
            }
            reported = Some(outage);
        } else if reported.take().is_some() {
            tracing::info!("a majority of the controllers answers again");
        }
        let pause = CONTROLLER_LOST_AFTER.saturating_sub(since).max(CHECK_INTERVAL);
        let stopped = member.status.wait_for(|status| status.stopped.is_some());
        if tokio::time::timeout(pause, stopped).await.is_ok() {
            return;
        }
    }
}
