//! Advertised addresses that cannot all be right.

use std::collections::BTreeMap;

use millrace_host::network::is_loopback;
use millrace_model::{BrokerId, NodeAddress};

use crate::commands::doctor::facts::{Facts, Listener};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, named};

/// What a wrong address for clients does.
pub const CLIENTS_FAIL: &str =
    "clients cannot reach the partition leaders on those brokers, so reads and writes fail";

/// A finding about an address, with its advice.
pub fn finding(severity: Severity, problem: String, effect: &str, commands: &Commands) -> Finding {
    let advice = "give each broker its own host and port in advertised.listeners, and restart it; \
                  this command shows the advertised addresses";
    let list = commands.line("cluster list-endpoints", "");
    Check::WrongAddress.found(severity, problem).effect(effect).step(advice, [list])
}

/// Finds brokers with one address. A broker at whose address another one has answered has its own finding.
pub fn shared(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let serving = facts.brokers.iter().filter(|(_, broker)| broker.serves());
    let addresses = serving.filter_map(|(id, broker)| Some((*id, broker.address.as_ref()?)));
    let found = |problem| finding(Severity::Critical, problem, CLIENTS_FAIL, commands);
    duplicates(addresses).into_iter().map(found).collect()
}

/// Finds brokers on loopback beside others that are not.
pub fn loopback(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let serving = facts.brokers.iter().filter(|(_, broker)| broker.serves());
    let addresses = serving.filter_map(|(id, broker)| Some((id, broker.address.as_ref()?)));
    let (local, remote): (BTreeMap<_, _>, BTreeMap<_, _>) =
        addresses.partition(|(_, address)| is_loopback(&address.host));
    if local.is_empty() || remote.is_empty() {
        return Vec::new();
    }
    let problem =
        format!("a loopback address is advertised only by {}", named("broker", local.keys()));
    let effect = "clients on other machines cannot reach the partition leaders on those brokers";
    vec![finding(Severity::Warning, problem, effect, commands)]
}

/// Compares the brokers on each listener that this command does not ask by.
pub fn other_listeners(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut by_name: BTreeMap<&str, Vec<(BrokerId, &Listener)>> = BTreeMap::new();
    for (id, broker) in &facts.brokers {
        for (name, listener) in &broker.listeners {
            by_name.entry(name).or_default().push((*id, listener));
        }
    }
    let asked = facts.brokers.values().filter_map(|broker| broker.address.as_ref());
    let others = by_name.values().flatten().map(|(_, listener)| &listener.address);
    let is_spread = asked.chain(others).any(|address| !is_loopback(&address.host));
    let findings = by_name.iter().flat_map(|(name, all)| {
        // Containers advertise loopback for their published ports, which only their host can try.
        let is_local =
            all.iter().all(|(_, own)| !own.is_inter_broker && is_loopback(&own.address.host));
        if is_spread && is_local {
            vec![untried(
                name,
                "it advertises a loopback address, so clients on other machines cannot use it",
            )]
        } else {
            other_listener(name, all, commands)
        }
    });
    findings.collect()
}

fn untried(name: &str, why: &str) -> Finding {
    let problem = format!("listener {name} could not be checked from this machine; {why}");
    let advice = "also run doctor through this listener, from a machine that uses it";
    Check::WrongAddress.found(Severity::Note, problem).step(advice, [])
}

/// A closed port counts only beside an open one: the whole listener may be out of this machine's reach.
fn other_listener(name: &str, all: &[(BrokerId, &Listener)], commands: &Commands) -> Vec<Finding> {
    let replicates = all.iter().any(|(_, listener)| listener.is_inter_broker);
    let effect = if replicates {
        "brokers cannot replicate through that address, so writes with acks=all wait or fail"
    } else {
        "clients of that listener cannot reach every broker"
    };
    let found = |problem| finding(Severity::critical_if(replicates), problem, effect, commands);
    let same = duplicates(all.iter().map(|(id, listener)| (*id, &listener.address)));
    let mut findings =
        Vec::from_iter(same.iter().map(|problem| found(format!("{problem}, for listener {name}"))));
    let mut closed = all.iter().filter_map(|(id, Listener { address, connection, .. })| {
        let why = connection.as_ref()?.as_ref().err()?;
        Some(format!("broker {id} does not accept connections at {address}: {why}"))
    });
    if all.iter().any(|(_, listener)| listener.connection == Some(Ok(()))) {
        findings.extend(closed.map(|problem| found(format!("on listener {name}, {problem}"))));
    } else if let Some(example) = closed.next() {
        findings.push(untried(name, &example));
    }
    findings
}

/// A sentence for each address that several brokers have.
fn duplicates<'a>(addresses: impl Iterator<Item = (BrokerId, &'a NodeAddress)>) -> Vec<String> {
    let mut owners: BTreeMap<&NodeAddress, Vec<BrokerId>> = BTreeMap::new();
    addresses.for_each(|(id, address)| owners.entry(address).or_default().push(id));
    owners.retain(|_, ids| ids.len() > 1);
    let sentences = owners.into_iter().map(|(address, ids)| {
        format!("{} advertise the same address, {address}", named("broker", ids))
    });
    sentences.collect()
}
