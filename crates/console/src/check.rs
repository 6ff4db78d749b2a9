//! Finds the mistakes in the console's settings before its node starts, so that a node which will
//! not run never registers with its cluster.

use std::net::IpAddr;

use millrace_host::Host;
use millrace_host::tls::Lookup;

use crate::registry::Registry;
use crate::settings::{LISTENER, PASSWORDS_WITHOUT_TLS, Settings};
use crate::stores::Stores;

/// Why a console would not start with these settings, each a sentence for the operator. Opens the
/// stores, and blocks. `has_logins` says whether people log in, and `own_ports` are those of the
/// node's other listeners, each with its host.
pub fn obstacles(
    host: &Host,
    settings: Lookup<'_>,
    has_logins: bool,
    own_ports: &[(&str, u16)],
) -> Vec<String> {
    let settings = match Settings::read(settings) {
        Ok(settings) => settings,
        Err(why) => return vec![why],
    };
    let mut reasons = Vec::new();
    reasons.extend(settings.key.clone().and_then(|key| Stores::open(host, key).err()));
    reasons.extend(Registry::open(host, &settings).err());
    // What a name stands for is known only when the console binds it.
    let is_public = settings.host.is_empty()
        || settings.host.parse::<IpAddr>().is_ok_and(|address| !address.is_loopback());
    if has_logins && is_public && settings.key.is_none() {
        reasons.push(PASSWORDS_WITHOUT_TLS.to_owned());
    }
    let is_wildcard = |host: &str| matches!(host, "" | "0.0.0.0" | "::");
    let overlaps =
        |other: &str| other == settings.host || is_wildcard(other) || is_wildcard(&settings.host);
    let port = settings.port;
    if port != 0 && own_ports.iter().any(|(other, taken)| *taken == port && overlaps(other)) {
        reasons.push(format!("{LISTENER} has the port {port} of another listener; change one."));
    }
    reasons
}

/// Binds the console's port, and frees it again. Settings that cannot be read are left to
/// [`obstacles`].
///
/// # Errors
/// If the port cannot be bound.
pub async fn try_port(host: &Host, settings: Lookup<'_>) -> Result<(), String> {
    let Ok(settings) = Settings::read(settings) else { return Ok(()) };
    let socket = host.network.listen(&settings.host, settings.port).await;
    socket.map(drop).map_err(|why| settings.unbound(&why))
}
