//! Completes `listeners` and `advertised.listeners` from each other and from the container's name.

use super::bitnami;
use super::draft::Draft;
use crate::valid::{split_address, split_list};

const ADVERTISED: &str = "advertised.listeners";

/// Trims the lists of listeners. Scripts leave them empty or with a comma at the end, which Kafka 3
/// accepts.
pub(super) fn trim_lists(draft: &mut Draft) {
    for name in ["listeners", ADVERTISED, "listener.security.protocol.map"] {
        if let Some(list) = draft.take(name) {
            let list = list.trim_end_matches([',', ' ', '\n']).to_owned();
            draft.sources.environment.properties.insert(name.to_owned(), list);
        }
    }
}

/// Without `listeners`, Apache's and Confluent's images listen at the advertised ports.
pub(super) fn listen_as_advertised(draft: &mut Draft) {
    let Some(advertised) = draft.variable("KAFKA_ADVERTISED_LISTENERS") else { return };
    let listeners = advertised.trim().split_terminator(',').map(|entry| {
        let (name, address) = entry.trim().split_once("://")?;
        Some(format!("{name}://:{}", split_address(address)?.1))
    });
    if let Some(listeners) = listeners.collect::<Option<Vec<_>>>() {
        draft.set_default("listeners", listeners.join(","));
    }
}

/// Advertises the container's name for a broker's listener without a host, as Kafka does. A cluster
/// of one that advertises nothing stays at `localhost`, where published ports are, unless its
/// variables are Bitnami's.
pub(super) fn advertise_own_name(draft: &mut Draft) {
    let is_alone = draft.has_role("controller") && draft.controllers() <= 1;
    let listeners = match draft.get(ADVERTISED) {
        Some(given) => given,
        None if is_alone && !bitnami::is_meant(draft) => return,
        None => draft.text("listeners"),
    };
    let Some(host) = &draft.sources.machine_name else { return };
    let entries = split_list(listeners);
    let named = entries.iter().map(|entry| match entry.split_once("://:") {
        Some((name, port)) if !draft.serves_controllers(name) => format!("{name}://{host}:{port}"),
        _ => (*entry).to_owned(),
    });
    let named: Vec<String> = named.collect();
    if named != entries {
        draft.set(ADVERTISED, named.join(","));
    }
}
