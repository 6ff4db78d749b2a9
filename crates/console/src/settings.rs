//! The settings that begin with `millrace.console.`.

use std::collections::BTreeMap;
use std::io;

use millrace_host::tls::{self, Lookup};
use millrace_model::Secret;

/// The setting that turns the console on.
pub const LISTENER: &str = "millrace.console.listener";

/// Why a console with logins does not start at an address of the network without TLS.
pub const PASSWORDS_WITHOUT_TLS: &str = "The console would take passwords without TLS; give \
                                         millrace.console.listener https:// or a loopback address.";

/// The settings of a console that is on.
pub struct Settings {
    /// The address at which the console listens; empty for all interfaces.
    pub host: String,
    /// The console's port; 0 lets the system choose.
    pub port: u16,
    /// The `ssl.*` settings of the console's key, if it serves HTTPS.
    pub key: Option<BTreeMap<String, Secret>>,
    /// The `ssl.truststore.*` settings for the brokers and the schema registry.
    pub trust: BTreeMap<String, Secret>,
    pub allow_changes: bool,
    /// Names by which browsers may reach the console.
    pub allowed_hosts: Vec<String>,
    pub registry_url: Option<String>,
    /// The login at the schema registry, as `user:password`.
    pub registry_login: Option<Secret>,
}

impl Settings {
    /// Reads a node's settings. The error is a sentence for the operator.
    pub fn read(lookup: Lookup<'_>) -> Result<Settings, String> {
        let given = |name: &str| {
            lookup(&format!("millrace.console.{name}")).filter(|value| !value.is_empty())
        };
        let store = |prefix| {
            let names = tls::SETTINGS.into_iter().filter(|name| name.starts_with(prefix));
            BTreeMap::from_iter(names.filter_map(|name| Some((name.into(), given(name)?.into()))))
        };
        let (is_https, host, port) = given("listener")
            .and_then(parse_listener)
            .ok_or_else(|| format!("{LISTENER} must be http://HOST:PORT or https://HOST:PORT."))?;
        let has_key =
            given("ssl.keystore.location").or_else(|| given("ssl.keystore.key")).is_some();
        if is_https != has_key {
            return Err(format!(
                "https:// in {LISTENER} and a key in millrace.console.ssl.keystore.location or \
                 millrace.console.ssl.keystore.key need each other; set both or neither."
            ));
        }
        let names = given("allowed.hosts").unwrap_or_default().split(',').map(str::trim);
        if let Some(name) = names.clone().find(|name| name.contains([':', '/', '*'])) {
            return Err(format!(
                "millrace.console.allowed.hosts has {name}; write names without scheme, port or *."
            ));
        }
        let names = names.chain([host]).filter(|name| !name.is_empty());
        Ok(Settings {
            host: host.to_owned(),
            port,
            key: is_https.then(|| store("ssl.key")),
            trust: store("ssl.truststore."),
            allow_changes: given("allow.changes") == Some("true"),
            allowed_hosts: names.map(str::to_owned).collect(),
            registry_url: given("schema.registry.url").map(str::to_owned),
            registry_login: given("schema.registry.user.info").map(Secret::from),
        })
    }

    /// The sentence for a port that cannot be bound.
    pub fn unbound(&self, why: &io::Error) -> String {
        let Settings { host, port, .. } = self;
        format!("The console cannot listen at {host}:{port}: {why}; change {LISTENER}.")
    }
}

fn parse_listener(url: &str) -> Option<(bool, &str, u16)> {
    let (scheme @ ("http" | "https"), address) = url.split_once("://")? else { return None };
    let (host, port) = address.trim_end_matches('/').rsplit_once(':')?;
    Some((scheme == "https", host.trim_matches(['[', ']']), port.parse().ok()?))
}
