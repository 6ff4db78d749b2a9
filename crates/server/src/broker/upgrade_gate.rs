//! Holds back a node whose metadata is below the oldest level that this version runs at, before it changes any file.
//!
//! A start converts the node's files, and the first active controller of this version raises the level. Old nodes
//! survive neither, so such a cluster must be stopped as a whole. If the operator upgrades one node while the others
//! run, that node exits here, and its old binary can start again on the unchanged files.
//!
//! A node without metadata, for example on a new disk, has nothing to convert and does not wait. But old controllers
//! would refuse it, or it could be elected and raise the level. So it asks them once, and also exits if an old one runs.

mod greeting;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select_ok};
use millrace_config::Config;
use millrace_host::disk::encrypted::EncryptedDisk;
use millrace_host::{Disk, Host, log_limited};
use millrace_metadata::OLDEST_LEVEL;
use millrace_model::{BrokerId, NodeAddress};
use millrace_quorum::inspect::{self, UnfinalizedCluster};

use super::{StartError, encryption};
use crate::listener::login::Security;
use greeting::Release;

/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(200);

/// Returns when this node may start. Writes nothing, and can be cancelled at any time. Calls `on_wait` before each
/// pause, and keeps the master keys in `host`.
///
/// # Errors
/// If a node of an old version runs in this node's cluster, or if the node's ports or security settings are unusable.
pub async fn pass(
    config: &Config,
    host: &mut Host,
    on_wait: impl FnMut(),
) -> Result<(), StartError> {
    let reading = host.control.blocking({
        let config = config.clone();
        let mut host = host.clone();
        move || (read_cluster(&config, &mut host).unwrap_or(Stored::Unreadable), host.keys)
    });
    let stored;
    (stored, host.keys) = reading.await;
    let (cluster, waits) = match stored {
        Stored::Unfinalized(cluster) => (cluster, true),
        Stored::Unreadable if names_other_controllers(config) => {
            let voters = config.quorum_voters.iter().map(|voter| (voter.id, voter.place.clone()));
            (UnfinalizedCluster { voters: voters.collect(), observers: BTreeMap::new() }, false)
        }
        Stored::Unreadable | Stored::Current => return Ok(()),
    };
    let security = match Security::load(config, host).await {
        Ok(security) => security,
        Err(why) if waits => return Err(StartError(why.0)),
        // The start reports this together with its other reasons.
        Err(_) => return Ok(()),
    };
    let gate = Gate::new(config, host, &security, cluster);
    if !waits {
        return gate.ask_all().await.lets_pass().map(drop);
    }
    let listeners = greeting::bind(config, host).await.map_err(StartError)?;
    tokio::select! {
        biased;
        passed = gate.wait(on_wait) => passed,
        never = greeting::respond(config, &security, listeners) => match never {},
    }
}

/// What a node finds in its metadata directory.
enum Stored {
    /// Metadata that has reached [`OLDEST_LEVEL`], or that holds no cluster yet.
    Current,
    Unfinalized(UnfinalizedCluster),
    /// The metadata or its keys are missing or damaged. The start reports that, or copies the metadata.
    Unreadable,
}

fn read_cluster(config: &Config, host: &mut Host) -> Option<Stored> {
    let directory = &config.metadata_log_dir;
    host.keys = encryption::master_keys(config, host).ok()?;
    let mut disk: Arc<dyn Disk> = host.disk.clone();
    if let Some(master) = &host.keys {
        let keys = millrace_storage::encryption::read_keys(&*disk, directory, master).ok()?;
        disk = Arc::new(EncryptedDisk::new(disk, Vec::from_iter(keys), host.random.clone()));
    }
    let cluster = inspect::unfinalized_cluster(&*disk, directory).ok()?;
    Some(cluster.map_or(Stored::Current, Stored::Unfinalized))
}

fn names_other_controllers(config: &Config) -> bool {
    config.quorum_voters.iter().any(|voter| voter.id != config.node_id)
        || !config.quorum_bootstrap_servers.is_empty()
}

/// The nodes that a waiting node asks.
struct Gate<'a> {
    config: &'a Config,
    host: &'a Host,
    security: &'a Security,
    voters: BTreeMap<BrokerId, NodeAddress>,
    observers: BTreeMap<BrokerId, NodeAddress>,
}

impl<'a> Gate<'a> {
    fn new(
        config: &'a Config,
        host: &'a Host,
        security: &'a Security,
        cluster: UnfinalizedCluster,
    ) -> Gate<'a> {
        let UnfinalizedCluster { mut voters, observers } = cluster;
        // The operator may have given the nodes other addresses while they were stopped.
        for configured in &config.quorum_voters {
            voters.entry(configured.id).and_modify(|place| place.clone_from(&configured.place));
        }
        Gate { config, host, security, voters, observers }
    }

    async fn wait(&self, mut on_wait: impl FnMut()) -> Result<(), StartError> {
        loop {
            let responses = self.ask_all().await;
            if responses.lets_pass()? {
                return Ok(());
            }
            let node = self.config.node_id;
            let failures = responses.voters.iter().filter_map(|(place, response)| {
                Some(format!("{place}: {}", response.as_ref().err()?))
            });
            let failures = Vec::from_iter(failures).join("; ");
            log_limited!(
                info,
                node,
                "the files of this node are from an older version, and stay unchanged until a \
                 majority of the controllers runs this version; start the controllers that do \
                 not respond, or check the connections to them: {failures}"
            );
            on_wait();
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn ask_all(&self) -> Responses<'_> {
        let voters = self.voters.iter().map(|(id, place)| self.ask_controller(Some(*id), place));
        let servers = self.config.quorum_bootstrap_servers.iter();
        let servers = servers.map(|place| self.ask_controller(None, place));
        let observers = self.observers.iter().filter(|(id, _)| **id != self.config.node_id);
        let observers = observers.map(|(_, place)| self.ask_observer(place));
        let (voters, bootstrap_servers, observers) =
            tokio::join!(join_all(voters), join_all(servers), join_all(observers));
        Responses { voters, bootstrap_servers, observers }
    }

    async fn ask_controller<'p>(
        &self,
        id: Option<BrokerId>,
        place: &'p NodeAddress,
    ) -> Response<'p> {
        if id == Some(self.config.node_id) {
            return (place, Ok(Release::New));
        }
        let listener = self.config.controller_listener();
        let tls_of = self.config.protocol(listener).has_tls().then_some(listener);
        (place, greeting::ask(self.host, self.security, place, tls_of).await)
    }

    /// A dedicated controller does not know the protocol of the brokers' listener. So the greeting is tried without
    /// TLS, and with each of this node's settings for TLS.
    async fn ask_observer<'p>(&self, place: &'p NodeAddress) -> Response<'p> {
        let with_tls = self.config.listeners_in_use().filter(|name| self.config.takes_tls(name));
        let ask = |tls_of| Box::pin(greeting::ask(self.host, self.security, place, tls_of));
        let attempts = Vec::from_iter(with_tls.map(Some).chain([None]).map(ask));
        (place, select_ok(attempts).await.map(|(release, _)| release))
    }
}

/// An address, and what runs there.
type Response<'a> = (&'a NodeAddress, io::Result<Release>);

/// One round of questions.
#[derive(Default)]
struct Responses<'a> {
    voters: Vec<Response<'a>>,
    /// These are voters too, which may have moved since the metadata was written.
    bootstrap_servers: Vec<Response<'a>>,
    observers: Vec<Response<'a>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict<'a> {
    Pass,
    Wait,
    /// An old node runs at this address.
    Refuse(&'a NodeAddress),
}

impl<'a> Responses<'a> {
    fn lets_pass(&self) -> Result<bool, StartError> {
        match self.verdict() {
            Verdict::Refuse(old_node) => Err(StartError(refusal(old_node))),
            verdict => Ok(verdict == Verdict::Pass),
        }
    }

    fn verdict(&self) -> Verdict<'a> {
        let find = |wanted: Release| {
            let mut all = self.voters.iter().chain(&self.bootstrap_servers).chain(&self.observers);
            all.find(|(_, release)| release.as_ref().ok() == Some(&wanted)).map(|(place, _)| *place)
        };
        let is_majority = |responses: &[Response<'_>]| {
            let new = responses.iter().filter(|(_, release)| matches!(release, Ok(Release::New)));
            2 * new.count() > self.voters.len()
        };
        // A node reports only a level that a majority has committed, and the level never falls. So an old node that
        // reports less has fallen behind, and must not keep this one out.
        if find(Release::Finalized).is_some() {
            Verdict::Pass
        } else if let Some(place) = find(Release::Old) {
            Verdict::Refuse(place)
        } else if is_majority(&self.voters) || is_majority(&self.bootstrap_servers) {
            Verdict::Pass
        } else {
            Verdict::Wait
        }
    }
}

fn refusal(old_node: &NodeAddress) -> String {
    format!(
        "The node at {old_node} runs an older version, in a cluster below level {OLDEST_LEVEL} of \
         millrace.records.version. This version cannot join that cluster. The files of this node \
         are unchanged, so its old binary can start again. There are two ways to upgrade:\n\
         - Without downtime: upgrade all nodes to 0.5.0, run `millrace features upgrade --all` with \
         0.5.0, and then upgrade to this version one node at a time.\n\
         - With downtime: stop all nodes, and start them with this version. You cannot go back to \
         a version before 0.5.0 after that."
    )
}

#[cfg(test)]
mod tests {
    use super::Release::{Finalized, New, Old};
    use super::*;

    static PLACE: NodeAddress = NodeAddress { host: String::new(), port: 1 };

    fn at_one_place(releases: &[Option<Release>]) -> Vec<Response<'static>> {
        let refused = || io::ErrorKind::ConnectionRefused.into();
        releases.iter().map(|release| (&PLACE, release.ok_or_else(refused))).collect()
    }

    fn voters(releases: &[Option<Release>]) -> Responses<'static> {
        Responses { voters: at_one_place(releases), ..Responses::default() }
    }

    #[test]
    fn a_node_waits_for_a_majority_of_new_voters() {
        assert_eq!(voters(&[Some(New)]).verdict(), Verdict::Pass);
        assert_eq!(voters(&[Some(New), None]).verdict(), Verdict::Wait);
        assert_eq!(voters(&[Some(New), None, None]).verdict(), Verdict::Wait);
        assert_eq!(voters(&[Some(New), Some(New), None]).verdict(), Verdict::Pass);
    }

    #[test]
    fn an_old_node_outweighs_a_majority_unless_the_cluster_is_finalized() {
        assert_eq!(voters(&[Some(New), Some(New), Some(Old)]).verdict(), Verdict::Refuse(&PLACE));
        let old_broker =
            Responses { observers: at_one_place(&[Some(Old)]), ..voters(&[Some(New)]) };
        assert_eq!(old_broker.verdict(), Verdict::Refuse(&PLACE));
        assert_eq!(voters(&[Some(New), Some(Finalized), Some(Old)]).verdict(), Verdict::Pass);
    }

    #[test]
    fn a_voter_with_two_addresses_counts_once() {
        let with_servers = |releases: &[Option<Release>]| Responses {
            bootstrap_servers: at_one_place(releases),
            ..voters(&[Some(New), None, None])
        };
        assert_eq!(with_servers(&[Some(New), None, None]).verdict(), Verdict::Wait);
        assert_eq!(with_servers(&[Some(New), Some(New), None]).verdict(), Verdict::Pass);
    }
}
