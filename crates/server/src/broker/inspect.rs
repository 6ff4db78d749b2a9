//! A broker's decisions about a client, made outside the broker for `millrace security check`.
//!
//! Nothing is decided here. Each answer comes from the code that listeners and handlers run.

use std::net::IpAddr;
use std::sync::Arc;

use millrace_config::{Config, ConfigError, Settings, Sources};
use millrace_host::Host;
use millrace_host::properties::Properties;
use millrace_host::tls::{ALLOW_SHA1, Certificate, Tls, TlsError};
pub use millrace_metadata::{Acl, Verdict};
use millrace_model::Principal;

pub use crate::listener::login::token_check::check_token;
pub use millrace_data_path::access::audit::Action;
use millrace_data_path::access::audit::{Audit, Requester};
use millrace_data_path::access::authorize::Authorizer;
pub use millrace_data_path::access::authorize::Rule;

/// The beginnings of the names that a check needs. `config.providers` is not among them, so no
/// answer of a broker makes the command read a file.
const NEEDED: [&str; 11] = [
    ALLOW_SHA1,
    "advertised.listeners",
    "authorizer.",
    "controller.",
    "inter.broker.listener.name",
    "listener",
    "node.id",
    "process.roles",
    "sasl.",
    "security.",
    "ssl.",
];

/// The configuration of a broker that gave these settings in DescribeConfigs.
///
/// # Errors
/// If they are not those of a Millrace broker.
pub fn described_config(mut settings: Properties) -> Result<Config, ConfigError> {
    settings.retain(|name, _| NEEDED.iter().any(|start| name.starts_with(start)));
    Config::from_settings(Settings::load(&Sources { file: settings, ..Sources::default() })?.0)
}

/// Whether a listener's trust store takes a client's chain now. Waits for the disk.
///
/// # Errors
/// Why the chain is refused, or why the store cannot be read.
pub fn check_certificate(
    config: &Config,
    listener: &str,
    host: &Host,
    chain: &[Certificate],
) -> Result<(), TlsError> {
    let settings = config.settings.of_listener(listener);
    // The person who asks need not be able to read the broker's key.
    let is_of_trust = |name: &str| name.starts_with("ssl.truststore.") || name == ALLOW_SHA1;
    let lookup = |name: &str| settings.given_by_name(name).filter(|_| is_of_trust(name));
    Tls::load(&lookup, &*host.disk)?.check_client(chain)
}

/// Decides the rights of one client as a broker's authorizer would, outside that broker. It writes
/// no audit log.
pub struct OfflineAuthorizer {
    authorizer: Arc<Authorizer>,
    requester: Requester,
}

impl OfflineAuthorizer {
    /// The authorizer for the client `principal` that reaches `listener` from `address`.
    ///
    /// # Errors
    /// If the broker would not start with these settings.
    pub async fn new(
        config: &Config,
        host: &Host,
        listener: &str,
        principal: Principal,
        address: IpAddr,
    ) -> Result<OfflineAuthorizer, ConfigError> {
        let silent = Audit::start(&Settings::default(), host).await?;
        let authorizer = Authorizer::new(&config.settings, host, silent).await?;
        authorizer.acls_loaded();
        let requester = Requester {
            has_route_grant: false,
            principal,
            address: (address, 0).into(),
            listener: listener.into(),
            protocol: config.protocol(listener).name(),
            client_id: None,
            api: None,
        };
        Ok(OfflineAuthorizer { authorizer, requester })
    }

    /// Whether [`OfflineAuthorizer::decide`] needs the cluster's ACLs.
    pub fn uses_acls(&self) -> bool {
        self.authorizer.uses_acls()
    }

    /// The rule that decides an action in a cluster with these ACLs.
    pub async fn decide(&self, acls: &[Acl], action: Action<'_>) -> Rule {
        let subject = || (self.requester.clone(), Arc::new(acls.iter().cloned().collect()));
        self.authorizer.checks(subject).deciding_rule(action).await
    }
}
