//! Advertised addresses that cannot all be right.

use std::collections::BTreeMap;

use millrace_host::network::is_loopback;
use millrace_model::BrokerId;

use crate::commands::doctor::facts::{Broker, Facts, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, named};

/// What a wrong address for clients does.
pub const CLIENTS_FAIL: &str = "clients do not reach the leaders there, so reads and writes fail";

/// A finding about an address, with its advice.
pub fn finding(severity: Severity, problem: String, effect: &str, commands: &Commands) -> Finding {
    let advice = "give each broker its own host and port in advertised.listeners, and restart it; \
                  this shows what clients are told";
    let list = commands.line("cluster list-endpoints", "");
    Check::WrongAddress.found(severity, problem).effect(effect).step(advice, [list])
}

/// Finds brokers with one address. A broker at whose address another one has answered has its own finding.
pub fn shared(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut owners: BTreeMap<(String, &str), Vec<BrokerId>> = BTreeMap::new();
    for (id, broker) in facts.brokers.iter().filter(|(_, broker)| broker.serves()) {
        let of_clients = broker.address.as_ref().map(ToString::to_string);
        let of_brokers = between_brokers(broker).filter(|own| Some(own) != of_clients.as_ref());
        let unreplicated = "leaders do not reach these followers, so acks=all waits or fails";
        for (address, effect) in [(of_clients, CLIENTS_FAIL), (of_brokers, unreplicated)] {
            if let Some(address) = address {
                owners.entry((address, effect)).or_default().push(*id);
            }
        }
    }
    owners.retain(|_, ids| ids.len() > 1);
    let findings = owners.into_iter().map(|((address, effect), ids)| {
        let problem = format!("{} advertise the same address, {address}", named("broker", ids));
        finding(Severity::Critical, problem, effect, commands)
    });
    findings.collect()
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
    let effect = "clients on other machines do not reach the leaders there";
    vec![finding(Severity::Warning, problem, effect, commands)]
}

/// The address of the inter-broker listener, if the settings give both its host and its port.
fn between_brokers(broker: &Broker) -> Option<String> {
    let name = keys::INTER_BROKER.iter().find_map(|key| broker.settings.get(key))?;
    let entries = broker.settings.get(keys::ADVERTISED)?.split(',');
    let mut entries = entries.filter_map(|entry| entry.trim().split_once("://"));
    let (_, address) = entries.find(|(listener, _)| listener.eq_ignore_ascii_case(name))?;
    (!address.starts_with(':') && !address.ends_with(":0")).then(|| address.to_owned())
}
