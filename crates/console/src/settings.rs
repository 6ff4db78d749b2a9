//! The settings that begin with `millrace.console.`.

use millrace_edge::guard::host_names;
use millrace_edge::{Port, PortNames, StoreSettings};
use millrace_host::tls::Lookup;
use millrace_model::Secret;

/// The setting that turns the console on.
pub const LISTENER: &str = "millrace.console.listener";

const PREFIX: &str = "millrace.console.";
const PORT: PortNames =
    PortNames { service: "console", setting: LISTENER, prefix: PREFIX, scheme: "http" };

/// The settings of a console that is on.
pub struct Settings {
    /// Where the console listens.
    pub port: Port,
    /// The `ssl.truststore.*` settings for the brokers and the schema registry.
    pub trust: StoreSettings,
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
        let port = Port::read(&PORT, lookup)?;
        if !port.has_tls() && PORT.has_key(lookup) {
            return Err(PORT.key_mismatch());
        }
        let names = given("allowed.hosts").unwrap_or_default();
        let mut allowed_hosts = host_names("millrace.console.allowed.hosts", names)?;
        allowed_hosts.extend(Some(port.host.clone()).filter(|name| !name.is_empty()));
        Ok(Settings {
            port,
            trust: StoreSettings::read(lookup, PREFIX, "ssl.truststore."),
            allow_changes: given("allow.changes") == Some("true"),
            allowed_hosts,
            registry_url: given("schema.registry.url").map(str::to_owned),
            registry_login: given("schema.registry.user.info").map(Secret::from),
        })
    }
}
