//! The verdict on each operation of a check, and the `kafka-acls.sh` lines that would allow it.

use std::net::IpAddr;

use clap::Args;
use millrace_command_support::explanation::{quoted, say};
use millrace_command_support::failure::Failure;
use millrace_config::{Key, broker, key};
use millrace_model::{
    CLUSTER_RESOURCE, Operation, PatternKind, Permission, Principal, ResourceKind,
};
use millrace_server::broker::inspect::{Acl, Action, OfflineAuthorizer, Rule, Verdict};
use tokio::net::{UdpSocket, lookup_host};

use super::broker::Broker;

const ALLOW_IF_NO_ACL: Key<key::Boolean> = broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND;

/// Operations and resources, with the names that `kafka-acls.sh` has for them.
#[derive(Args, Debug)]
pub struct RightsArgs {
    /// Read, Write, Create, Describe, ...; may be repeated [default: all that the resource has]
    #[arg(long, value_name = "NAME", value_parser = parse_operation)]
    operation: Vec<Operation>,
    /// Check the permissions that a producer needs on --topic and --transactional-id
    #[arg(long, requires = "topic")]
    producer: bool,
    /// Check the permissions that a consumer needs on --topic and --group
    #[arg(long, requires = "topic")]
    consumer: bool,
    /// A topic; may be repeated
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A group; may be repeated
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// A transactional id; may be repeated
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    cluster: bool,
    /// The client's address as brokers see it [default: that of this machine]
    #[arg(long, value_name = "IP")]
    pub host: Option<IpAddr>,
}

impl RightsArgs {
    /// Each operation that is asked for, on each resource that has it.
    pub fn actions(&self) -> Result<Vec<Action<'_>>, Failure> {
        let named = [
            (ResourceKind::Topic, &self.topic),
            (ResourceKind::Group, &self.group),
            (ResourceKind::TransactionalId, &self.transactional_id),
        ];
        let named = named
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        let mut actions = Vec::new();
        for (kind, name) in
            named.chain(self.cluster.then_some((ResourceKind::Cluster, CLUSTER_RESOURCE)))
        {
            let asked =
                Vec::from_iter(kind.operations().iter().filter(|each| self.asks_for(**each, kind)));
            if asked.is_empty() {
                let known =
                    Vec::from_iter(kind.operations().iter().map(|each| each.name())).join(", ");
                return Err(Failure::new(format!("the {kind} needs an --operation of {known}")));
            }
            actions.extend(asked.into_iter().map(|&operation| Action { operation, kind, name }));
        }
        let is_unused =
            |asked: &&Operation| !actions.iter().any(|action| asked.implies(action.operation));
        match self.operation.iter().find(is_unused) {
            Some(unused) => Err(Failure::new(format!(
                "--operation {unused} needs a --topic, --group, --transactional-id or --cluster that has it"
            ))),
            None => Ok(actions),
        }
    }

    fn asks_for(&self, operation: Operation, kind: ResourceKind) -> bool {
        let has_role = self.producer || self.consumer;
        let by_role = match (operation, kind) {
            (Operation::Read, ResourceKind::Topic) => self.consumer,
            (Operation::Write, ResourceKind::Topic) => self.producer,
            (_, ResourceKind::Cluster) => false,
            (Operation::Read | Operation::Write | Operation::Describe, _) => has_role,
            _ => false,
        };
        let is_named =
            self.operation.iter().any(|named| [operation, Operation::All].contains(named));
        by_role || is_named || (!has_role && self.operation.is_empty())
    }
}

fn parse_operation(text: &str) -> Result<Operation, String> {
    let known = Vec::from_iter(Operation::VALUES.iter().map(|operation| operation.name()));
    Operation::parse(text).ok_or_else(|| format!("the operations are {}", known.join(", ")))
}

/// Prints the verdicts and the remedies. Fails if an action is denied.
pub async fn explain(
    broker: &Broker,
    listener: &str,
    principal: Principal,
    address: Option<IpAddr>,
    actions: &[Action<'_>],
) -> Result<(), Failure> {
    let Broker { config, cluster, .. } = broker;
    let class = config.settings.text(broker::AUTHORIZER_CLASS_NAME);
    if !broker.is_from_file && class.ends_with("OpaAuthorizer") {
        return Err(Failure::new(
            "a policy service decides; add --config with the broker's server.properties",
        ));
    }
    let (address, origin) = match address {
        Some(address) => (address, "as given"),
        None => (own_address(broker).await?, "this machine; --host names another"),
    };
    say("Address", format!("{address} ({origin})"));
    let authorizer =
        OfflineAuthorizer::new(config, cluster.host(), listener, principal.clone(), address)
            .await
            .map_err(|error| Failure::new(error.to_string()))?;
    let mut acls = if authorizer.uses_acls() { broker.acls().await? } else { Vec::new() };
    let mut denied = Vec::new();
    for &action in actions {
        let rule = decide(&authorizer, &acls, action).await;
        let Action { operation, kind, name } = action;
        // A guess could advise the first ACL of an open resource, which shuts out all other users.
        if matches!(rule, Rule::Acls { verdict: Verdict::NoAcl, .. })
            && broker.hidden.contains(ALLOW_IF_NO_ACL.name)
        {
            return Err(Failure::new(format!(
                "{kind} {name} has no ACL, so {ALLOW_IF_NO_ACL} decides, which brokers do not \
                 report; add --config with the broker's server.properties"
            )));
        }
        say(
            if rule.allows() { "Allowed" } else { "Denied" },
            format!("{operation} on {kind} {name}: {rule}"),
        );
        denied.extend((!rule.allows()).then_some(action));
    }
    if denied.is_empty() {
        return Ok(());
    }
    if broker.hidden.contains(broker::SUPER_USERS.name) {
        say("Note", "super.users may allow more; add --config to check that setting too");
    }
    for &action in &denied {
        for change in allow(&authorizer, &mut acls, &principal, action).await {
            say("To allow it", format!("kafka-acls.sh {} {change}", broker.options));
        }
    }
    Err(Failure::new(format!("denied: {} of {}", denied.len(), actions.len())))
}

/// Decides an action as a broker does: CreateTopics and DeleteTopics ask for their right on the
/// cluster first.
async fn decide(authorizer: &OfflineAuthorizer, acls: &[Acl], action: Action<'_>) -> Rule {
    if action.kind == ResourceKind::Topic
        && matches!(action.operation, Operation::Create | Operation::Delete)
    {
        let on_cluster = authorizer.decide(acls, Action::on_cluster(action.operation)).await;
        if on_cluster.allows() {
            return on_cluster;
        }
    }
    authorizer.decide(acls, action).await
}

/// Changes `acls` until they allow the action, and returns the options of each change.
async fn allow(
    authorizer: &OfflineAuthorizer,
    acls: &mut Vec<Acl>,
    principal: &Principal,
    action: Action<'_>,
) -> Vec<String> {
    let mut changes = Vec::new();
    loop {
        match authorizer.decide(acls, action).await {
            Rule::Acls { verdict: Verdict::Denied(deny), .. } => {
                changes.push(format!("--remove {}", options_of(&deny)));
                acls.retain(|acl| *acl != *deny);
            }
            Rule::Acls { verdict: Verdict::NoMatch | Verdict::NoAcl, .. } => break,
            _ => return changes,
        }
    }
    let acl = Acl {
        kind: action.kind,
        pattern: PatternKind::Literal,
        name: action.name.to_owned(),
        principal: principal.to_string(),
        host: "*".to_owned(),
        operation: action.operation,
        permission: Permission::Allow,
    };
    changes.push(format!("--add {}", options_of(&acl)));
    acls.push(acl);
    changes
}

fn options_of(acl: &Acl) -> String {
    let permission = acl.permission.name().to_lowercase();
    let name = quoted(&acl.name);
    let mut options = vec![format!("--{permission}-principal {}", quoted(&acl.principal))];
    options.extend((acl.host != "*").then(|| format!("--{permission}-host {}", quoted(&acl.host))));
    options.push(format!("--operation {}", acl.operation.name()));
    options.push(match acl.kind {
        ResourceKind::Cluster => "--cluster".to_owned(),
        kind => format!("--{} {name}", kind.constant().to_lowercase().replace('_', "-")),
    });
    options.extend(
        (acl.pattern == PatternKind::Prefixed)
            .then(|| "--resource-pattern-type prefixed".to_owned()),
    );
    options.join(" ")
}

/// The address from which this machine reaches the cluster. Connecting by UDP sends nothing.
async fn own_address(broker: &Broker) -> Result<IpAddr, Failure> {
    let node = &broker.cluster.bootstrap()[0];
    let finding = async {
        let peer = lookup_host((node.host.as_str(), node.port)).await.ok()?.min()?;
        let socket =
            UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await.ok()?;
        socket.connect(peer).await.ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    finding.await.ok_or_else(|| {
        Failure::new(format!("this machine has no route to {}; give --host", node.host))
    })
}
