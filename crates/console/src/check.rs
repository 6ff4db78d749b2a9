//! Finds the mistakes in the console's settings before its node starts, so that a node which will
//! not run never registers with its cluster.

use millrace_host::Host;
use millrace_host::tls::Lookup;

use crate::registry::Registry;
use crate::settings::Settings;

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
    let mut reasons = settings.port.obstacles(host, has_logins, own_ports);
    reasons.extend(Registry::open(host, &settings).err());
    reasons
}

/// Binds the console's port, and frees it again. Settings that cannot be read are left to
/// [`obstacles`].
///
/// # Errors
/// If the port cannot be bound.
pub async fn try_port(host: &Host, settings: Lookup<'_>) -> Result<(), String> {
    let Ok(settings) = Settings::read(settings) else { return Ok(()) };
    settings.port.bind(host, false).await.map(drop)
}
