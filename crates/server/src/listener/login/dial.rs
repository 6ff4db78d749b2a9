//! Authenticates this node's connections to other nodes.
//!
//! A broker's registration says at which listener it serves nodes. The caller goes there with its
//! own settings for that name, so that brokers can change `inter.broker.listener.name` one by one.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use millrace_config::{Config, ConfigError, Reasons};
use millrace_host::{BoxStream, Host, log_limited};
use millrace_metadata::Image;
use millrace_rpc::{Callee, Dial, PeerListener};
use millrace_security::ClientCredential;
use tokio::sync::watch;

use super::node_login::NodeCredential;
use super::node_secret::NodeSecret;
use super::reverse::ReverseConnections;
use millrace_data_path::net::tls::NodeTls;

/// Completes TLS and the login for each channel to another node.
pub struct NodeDialer {
    /// Connections that brokers have opened for this controller's calls.
    pub reverse: ReverseConnections,
    host: Host,
    config: Config,
    tls: Arc<NodeTls>,
    /// What this node logs in with, by listener. A listener that only clients use may have no
    /// credential for nodes.
    credentials: BTreeMap<String, Result<Option<NodeCredential>, ConfigError>>,
    images: OnceLock<watch::Receiver<Arc<Image>>>,
}

impl NodeDialer {
    /// Reads this node's credentials. Waits for the disk. Fails if this node cannot log in at its
    /// own listeners for nodes.
    pub(super) fn new(
        config: &Config,
        host: &Host,
        tls: Arc<NodeTls>,
        secret: Option<&NodeSecret>,
    ) -> Result<NodeDialer, ConfigError> {
        let with_secret = |NodeSecret { secret, .. }: &NodeSecret| {
            NodeCredential::Sasl(ClientCredential::Node {
                id: config.node_id,
                secret: secret.clone(),
            })
        };
        let mut credentials = BTreeMap::new();
        let mut reasons = Reasons::default();
        for name in config.listeners_in_use() {
            let is_needed =
                name == config.controller_listener() || name == config.inter_broker_listener;
            let credential = match secret {
                Some(secret) if secret.is_sent => Ok(Some(with_secret(secret))),
                // In a rolling restart, other brokers move to a listener for which this node has no
                // login yet. The secret is then the only login, even if this node only accepts it.
                Some(secret) if !is_needed => {
                    NodeCredential::read(config, name).or_else(|_| Ok(Some(with_secret(secret))))
                }
                _ => NodeCredential::read(config, name),
            };
            if is_needed && let Err(why) = &credential {
                reasons.add(&why.0);
            }
            credentials.insert(name.to_owned(), credential);
        }
        reasons.finish(Some(()))?;
        Ok(NodeDialer {
            reverse: ReverseConnections::default(),
            host: host.clone(),
            config: config.clone(),
            tls,
            credentials,
            images: OnceLock::new(),
        })
    }

    /// Finds the listeners of brokers in these images from now on.
    pub(super) fn follow(&self, images: watch::Receiver<Arc<Image>>) {
        self.images.get_or_init(|| images);
    }

    /// The name of the listener whose settings hold for a call.
    fn listener_of(&self, callee: Callee<'_>) -> &str {
        let registered = || {
            let image = self.images.get()?.borrow().clone();
            let mut listeners = image.broker(callee.node?)?.listeners.iter();
            let called = listeners.find(|at| at.host == callee.host && at.port == callee.port)?;
            Some(self.credentials.get_key_value(&called.name)?.0)
        };
        match registered() {
            Some(name) => name,
            None if callee.listener == PeerListener::Broker && self.config.is_broker => {
                &self.config.inter_broker_listener
            }
            None => self.config.controller_listener(),
        }
    }

    async fn secure(
        &self,
        mut stream: BoxStream,
        listener: &str,
        peer: &str,
    ) -> io::Result<BoxStream> {
        let credential = self.credentials[listener].as_ref();
        let credential = credential.map_err(|why| io::Error::other(why.clone()))?;
        if self.config.protocol(listener).has_tls() {
            stream = self.tls.connect(listener, stream, peer).await?;
        }
        if let Some(credential) = credential {
            credential.log_in(&self.host, &mut stream, peer).await?;
        }
        Ok(stream)
    }
}

impl Dial for NodeDialer {
    fn authenticate<'a>(
        &'a self,
        mut stream: BoxStream,
        callee: Callee<'a>,
    ) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let address = format!("{}:{}", callee.host, callee.port);
            if callee.listener == PeerListener::Controller
                && let Some(reverse) = self.reverse.take(&address, &mut stream).await?
            {
                return Ok(reverse);
            }
            let listener = self.listener_of(callee);
            self.secure(stream, listener, callee.host).await.inspect_err(|error| {
                log_limited!(warn, address, %address, listener, %error,
                    "cannot authenticate to another node; if it is running, compare the settings \
                     of this listener on both");
            })
        })
    }
}
