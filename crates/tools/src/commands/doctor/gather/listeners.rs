//! The brokers' other listeners. This command has no login for them, so it only connects and leaves.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use millrace_model::{NodeAddress, map_of};

use super::survey::Survey;
use crate::commands::doctor::facts::{Broker, Facts, Listener, keys};

/// How long each of look-up and connection may take. A firewall often drops the attempt in silence.
const STEP_LIMIT: Duration = Duration::from_secs(2);

/// Fills in the listeners of the brokers that serve.
pub async fn gather(survey: &Survey, facts: &mut Facts) {
    let mut attempts = Vec::new();
    for broker in facts.brokers.values_mut().filter(|broker| broker.serves()) {
        broker.listeners = advertised(broker);
        attempts.extend(broker.listeners.values_mut());
    }
    // A survey that repeats would wait for a firewall each time.
    if !survey.restraint.avoids_denials {
        join_all(attempts.into_iter().map(|listener| try_port(survey, listener))).await;
    }
}

async fn try_port(survey: &Survey, listener: &mut Listener) {
    let network = &survey.cluster.host().network;
    let NodeAddress { host, port } = &listener.address;
    // A slow name server says nothing about the address.
    if tokio::time::timeout(STEP_LIMIT, network.look_up(host)).await.is_err() {
        return;
    }
    let connected = tokio::time::timeout(STEP_LIMIT, network.connect(host, *port)).await;
    let connected = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
    listener.connection = Some(connected.map(drop).map_err(|error| error.to_string()));
}

fn advertised(broker: &Broker) -> BTreeMap<String, Listener> {
    let inter_broker = keys::INTER_BROKER.iter().find_map(|key| broker.settings.get(key));
    let entries = broker.settings.get(keys::ADVERTISED).unwrap_or_default().split(',');
    let listeners = entries.filter_map(|entry| {
        let (name, place) = entry.trim().split_once("://")?;
        let (host, port) = place.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']);
        let address = NodeAddress { host: host.to_owned(), port: port.parse().ok()? };
        let is_named = !matches!(host, "" | "0.0.0.0" | "::") && address.port != 0;
        let is_other = is_named && broker.address.as_ref() != Some(&address);
        let is_inter_broker = inter_broker.is_some_and(|own| own.eq_ignore_ascii_case(name));
        is_other.then(|| {
            (name.to_ascii_uppercase(), Listener { address, is_inter_broker, connection: None })
        })
    });
    map_of(listeners)
}
