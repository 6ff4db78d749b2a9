//! Makes a single broker that was configured for ZooKeeper its own controller.
//!
//! Brokers that found each other through ZooKeeper would become several clusters. So a broker with
//! any sign of others keeps `zookeeper.connect`, which ends its start.

use super::draft::Draft;

const LISTENER: &str = "LOCAL_CONTROLLER";

/// The first port to try for the controller. It is below the ports that Linux gives to outgoing
/// connections.
const FIRST_PORT: u16 = 9645;

const REPLICA_COUNTS: [&str; 4] = [
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

const OLD_AUTHORIZERS: [&str; 2] =
    ["kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer"];
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Replaces ZooKeeper with a controller that listens on the loopback interface.
pub(super) fn replace(draft: &mut Draft) {
    let id = draft.node_id().unwrap_or_else(|| "1".to_owned());
    if draft.get("process.roles").is_some() || !is_single(draft, &id) {
        return;
    }
    let taken = draft.ports();
    let free = (FIRST_PORT..u16::MAX).find(|port| taken.iter().all(|(_, other)| other != port));
    let address = format!("127.0.0.1:{}", free.unwrap_or(FIRST_PORT));
    draft.warn(format!(
        "The setting {} is ignored: this broker is a cluster of its own, and reads no topics, users \
         or ACLs from ZooKeeper. For several brokers, set process.roles, node.id and \
         controller.quorum.voters.",
        draft.sources.spelling("zookeeper.connect")
    ));
    draft.set("zookeeper.connect", "");
    draft.set("process.roles", "broker,controller");
    draft.set("controller.quorum.voters", format!("{id}@{address}"));
    draft.set("node.id", id);
    draft.set("controller.listener.names", LISTENER);
    draft.set("listeners", format!("{},{LISTENER}://{address}", draft.text("listeners")));
    draft.sources.private_controller = Some(LISTENER.to_owned());
    draft.set_default_replicas(1);
    if draft.get("authorizer.class.name").is_some_and(|class| OLD_AUTHORIZERS.contains(&class)) {
        draft.set("authorizer.class.name", AUTHORIZER);
    }
}

fn is_single(draft: &Draft, id: &str) -> bool {
    let is_own = |voter: &&str| voter.split('@').next() == Some(id);
    draft.get("zookeeper.connect").is_some()
        && ["0", "1"].contains(&id)
        && REPLICA_COUNTS.iter().all(|name| draft.get(name).is_none_or(|count| count == "1"))
        && draft.list("controller.quorum.voters").iter().all(is_own)
        && draft.get("controller.quorum.bootstrap.servers").is_none()
}
