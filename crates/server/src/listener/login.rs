//! Authentication: how clients and nodes prove who they are. The mechanisms are in the crate
//! `security`; TLS and Kerberos are in `host`.
//!
//! - [`policy`] reads what each listener demands, with [`jaas`], [`oauth`] and [`node_secret`];
//! - [`conversation`] answers the frames of one login, which [`exchange`] checks against [`accounts`];
//! - [`first_login`] runs a conversation on a new connection, and [`renewal`] on one that is being
//!   served;
//! - [`dial`] authenticates this node to others, with [`node_login`];
//! - [`reverse`] lets controllers call brokers for whose listeners they have no settings;
//! - [`key_source`] keeps the identity provider's keys for OAUTHBEARER;
//! - [`token_check`] checks one token outside a broker, for `millrace security check`.

mod accounts;
pub mod conversation;
mod dial;
mod exchange;
pub mod first_login;
mod jaas;
mod key_source;
pub mod node_login;
pub mod node_secret;
mod oauth;
pub mod policy;
pub mod renewal;
pub mod reverse;
pub mod token_check;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_config::{Config, ConfigError, Reasons};
use millrace_host::{Host, Random};
use millrace_metadata::ScramUser;
use millrace_rpc::PeerServer;

pub use accounts::Authenticator;
use accounts::Verifiers;
use dial::NodeDialer;
use millrace_data_path::net::tls::NodeTls;
use millrace_data_path::node::Node;
use node_secret::NodeSecret;
use policy::ListenerPolicy;

/// All that a node needs to authenticate others and itself.
pub struct Security {
    /// Keys and certificates.
    pub tls: Arc<NodeTls>,
    /// Authenticates the connections of this node to others.
    pub dialer: Arc<NodeDialer>,
    /// The users of `format --add-scram`.
    pub formatted_users: Vec<ScramUser>,
    listeners: BTreeMap<String, Arc<Verifiers>>,
}

impl Security {
    /// Reads the settings and opens all stores, keytabs and key sets.
    ///
    /// # Errors
    /// Names all settings that cannot be honoured, and the obstacles of `config`.
    pub async fn load(config: &Config, host: &Host) -> Result<Security, ConfigError> {
        let with_tls = config.listeners_in_use().filter(|name| config.takes_tls(name));
        let with_tls = with_tls.map(|name| (name.to_owned(), config.protocol(name).has_sasl()));
        let mut reasons = config.obstacles.clone();
        let tls = match reasons.keep(NodeTls::load(host, config, &Vec::from_iter(with_tls)).await) {
            Some(tls) => tls,
            // The start is refused. The logins are still read, for their own reasons.
            None => NodeTls::load(host, config, &[]).await?,
        };
        let opening = {
            let config = config.clone();
            let host = host.clone();
            move || Security::open(&config, &host, tls, reasons)
        };
        let security = host.control.blocking(opening).await?;
        for verifiers in security.listeners.values() {
            if let Some(keys) = &verifiers.keys {
                keys.fetch_first().await?;
            }
        }
        Ok(security)
    }

    fn open(
        config: &Config,
        host: &Host,
        tls: Arc<NodeTls>,
        mut reasons: Reasons,
    ) -> Result<Security, ConfigError> {
        let secret = reasons.keep(NodeSecret::read(&config.settings)).flatten();
        let mut listeners = BTreeMap::new();
        for endpoint in &config.listeners {
            let policy = ListenerPolicy::read(config, &endpoint.name);
            let opened =
                policy.and_then(|policy| Verifiers::open(config, host, policy, secret.as_ref()));
            if let Some(verifiers) = reasons.keep(opened) {
                listeners.insert(endpoint.name.clone(), Arc::new(verifiers));
            }
        }
        let dialer = reasons.keep(NodeDialer::new(config, host, tls.clone(), secret.as_ref()));
        let dialer = reasons.finish(dialer)?;
        Ok(Security { tls, dialer: Arc::new(dialer), formatted_users: Vec::new(), listeners })
    }

    /// Starts the tasks that renew certificates, key sets and reverse connections. `quorum` serves
    /// the calls that arrive on reverse connections.
    pub fn start(&self, node: &Arc<Node>, quorum: &PeerServer) {
        self.dialer.follow(node.quorum.images());
        node.spawn_on(
            &node.host.service,
            "TLS stores",
            self.tls.clone().watch(node.config.subscribe(), node.metrics.clone()),
        );
        for keys in self.listeners.values().filter_map(|verifiers| verifiers.keys.clone()) {
            node.spawn_on(&node.host.service, "key set", keys.keep_fresh());
        }
        if reverse::are_needed(node) {
            let offering = reverse::offer(node.clone(), self.dialer.clone(), quorum.clone());
            node.spawn_on(&node.host.control, "reverse connections", offering);
        }
    }

    /// Checks the logins of a listener of `node`.
    pub fn authenticator(&self, node: &Arc<Node>, listener: &str) -> Arc<Authenticator> {
        Arc::new(Authenticator::new(
            node.clone(),
            self.listeners[listener].clone(),
            &self.formatted_users,
        ))
    }
}

/// Random bytes for a nonce or a salt.
fn random_bytes(random: &Random) -> [u8; 32] {
    let mut bytes = [0; 32];
    for part in bytes.chunks_mut(8) {
        part.copy_from_slice(&random.u64().to_le_bytes());
    }
    bytes
}
