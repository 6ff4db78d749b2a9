//! What the logins of a listener are checked against: its settings, and the cluster's users and
//! delegation tokens.
//!
//! SCRAM users are in the metadata log, which a controller listener has yet to deliver when the
//! quorum starts. So until the node is ready, such a listener also knows the user that this node
//! itself logs in as; and until it has any metadata, the users that it was formatted with.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use millrace_config::{Config, ConfigError, broker};
use millrace_host::{Budget, Host, gssapi, log_limited};
use millrace_metadata::{Image, ScramMechanism, ScramUser};
use millrace_model::Secret;
use millrace_model::limits::{DECOY_SAMPLE_USERS, MAX_LOGIN_BYTES_IN_FLIGHT};
use millrace_security::{
    Accounts, ClientCredential, KeySet, Mechanism, PlainUsers, SCRAM_ITERATIONS, ScramCredential,
    ScramHash, TokenOwner, TokenValidator,
};
use tokio::sync::Semaphore;

use super::key_source::KeySource;
use super::node_login::NodeCredential;
use super::node_secret::NodeSecret;
use super::policy::ListenerPolicy;
use super::{jaas, random_bytes};
use millrace_data_path::node::Node;

/// Blocking threads that the logins of one listener may use at a time.
const BLOCKING_STEPS: usize = 2;

/// A listener's policy with the keys that it names.
pub(super) struct Verifiers {
    policy: ListenerPolicy,
    pub keys: Option<Arc<KeySource>>,
    pub kerberos: Option<gssapi::Acceptor>,
    pub token_key: Option<Secret>,
    node_credential: Option<ScramCredential>,
    requires_node_secret: bool,
    own_user: Option<millrace_security::ScramUser>,
}

impl Verifiers {
    /// Opens the keys and credentials that `policy` needs. Waits for the disk.
    pub(super) fn open(
        config: &Config,
        host: &Host,
        policy: ListenerPolicy,
        secret: Option<&NodeSecret>,
    ) -> Result<Verifiers, ConfigError> {
        let settings = &config.settings;
        let name = &*policy.name;
        let keys = match policy.token_validator {
            Some(TokenValidator::Signed(_)) => Some(KeySource::new(settings, name, host)?.into()),
            Some(TokenValidator::Unsecured(_)) => {
                tracing::warn!(
                    "the listener {name} accepts unsigned tokens, so a client can choose its \
                     principal; use this for tests only"
                );
                None
            }
            None => None,
        };
        let kerberos = policy.enables(Mechanism::Gssapi).then(|| {
            let entry = jaas::require(settings, name, Mechanism::Gssapi)?;
            gssapi::Acceptor::new(&jaas::kerberos_login(&entry))
                .map_err(|why| ConfigError(format!("The listener {name} cannot use GSSAPI: {why}")))
        });
        let secret = secret.filter(|_| policy.serves_nodes);
        let token_key = settings.given(broker::DELEGATION_TOKEN_SECRET_KEY);
        Ok(Verifiers {
            keys,
            kerberos: kerberos.transpose()?,
            token_key: token_key.filter(|key| !key.is_empty()).map(Secret::from),
            node_credential: secret
                .map(|node| ScramCredential::of_node(&node.secret, &random_bytes(&host.random))),
            requires_node_secret: secret.is_some_and(|secret| secret.is_required),
            own_user: own_user(config, host, name),
            policy,
        })
    }
}

/// The SCRAM user as which this node logs in at the controller listeners of this name.
fn own_user(config: &Config, host: &Host, listener: &str) -> Option<millrace_security::ScramUser> {
    let credential =
        config.is_controller_listener(listener).then(|| NodeCredential::read(config, listener));
    let NodeCredential::Sasl(ClientCredential::Scram {
        hash,
        user,
        password,
        delegation_token: false,
    }) = credential?.ok()??
    else {
        return None;
    };
    let salt = random_bytes(&host.random);
    let iterations = *SCRAM_ITERATIONS.start();
    let credential = ScramCredential::from_password(hash, &password, &salt, iterations);
    Some(millrace_security::ScramUser { name: user, hash, credential })
}

/// Checks the logins of one listener of a running node.
pub struct Authenticator {
    pub(super) node: Arc<Node>,
    pub(super) verifiers: Arc<Verifiers>,
    /// The memory for large frames before the login, so that they never take memory from
    /// authenticated clients.
    pub(super) memory: Arc<Budget>,
    pub(super) blocking_steps: Semaphore,
    formatted: Vec<ScramUser>,
}

impl Authenticator {
    pub(super) fn new(node: Arc<Node>, verifiers: Arc<Verifiers>, formatted: &[ScramUser]) -> Self {
        Authenticator {
            node,
            verifiers,
            memory: Budget::new(MAX_LOGIN_BYTES_IN_FLIGHT),
            blocking_steps: Semaphore::new(BLOCKING_STEPS),
            formatted: formatted.to_vec(),
        }
    }

    /// What the listener demands.
    pub fn policy(&self) -> &ListenerPolicy {
        &self.verifiers.policy
    }

    /// Whether nodes may log in with `millrace.node.secret`.
    pub fn takes_node_secret(&self) -> bool {
        self.verifiers.node_credential.is_some()
    }

    /// Whether nodes must log in with `millrace.node.secret`.
    pub fn requires_node_secret(&self) -> bool {
        self.verifiers.requires_node_secret
    }

    /// Tells the operator why a client was not authenticated. `user` is the name that it claimed.
    pub fn report_failure(
        &self,
        address: SocketAddr,
        mechanism: &str,
        user: Option<&str>,
        reason: &dyn Display,
    ) {
        let listener = &self.policy().name;
        self.node.metrics.authentication_failed(listener);
        self.node.audit.login_failed(listener, address, mechanism, user, reason);
        log_limited!(warn, format_args!("{listener} {mechanism}"), %listener, %address, mechanism,
            "authentication failed: {reason}");
    }

    /// The accounts as they are now.
    pub(super) fn accounts(&self) -> impl Accounts + '_ {
        CurrentAccounts { authenticator: self, image: self.node.image() }
    }
}

struct CurrentAccounts<'a> {
    authenticator: &'a Authenticator,
    image: Arc<Image>,
}

impl Accounts for CurrentAccounts<'_> {
    fn plain_users(&self) -> Option<&PlainUsers> {
        self.authenticator.policy().plain_users.as_ref()
    }

    fn scram_user(&self, hash: ScramHash, name: &str) -> Option<ScramCredential> {
        if let Some(own) = &self.authenticator.verifiers.own_user
            && (own.hash, own.name.as_str()) == (hash, name)
            && !*self.authenticator.node.lifecycle.serving.borrow()
        {
            return Some(own.credential.clone());
        }
        let mechanism = ScramMechanism::from_code(hash.code())?;
        let user = if self.image.cluster_id().is_some() {
            self.image.scram_user(name, mechanism)?
        } else {
            self.authenticator
                .formatted
                .iter()
                .find(|user| user.name == name && user.mechanism == mechanism)?
        };
        Some(ScramCredential {
            salt: user.salt.clone(),
            stored_key: user.stored_key.clone(),
            server_key: user.server_key.clone(),
            iterations: user.iterations,
        })
    }

    fn decoy_iterations(&self, hash: ScramHash, choice: usize) -> Option<u32> {
        let mechanism = ScramMechanism::from_code(hash.code())?;
        let sample = self.image.scram_users().take(DECOY_SAMPLE_USERS);
        let users = Vec::from_iter(sample.filter(|user| user.mechanism == mechanism));
        Some(users[choice.checked_rem(users.len())?].iterations)
    }

    fn token_key(&self) -> Option<&Secret> {
        self.authenticator.verifiers.token_key.as_ref()
    }

    fn delegation_token(&self, id: &str) -> Option<TokenOwner> {
        let token = self.image.delegation_token(id).filter(|token| token.owner.is_user())?;
        Some(TokenOwner { name: token.owner.name().to_owned(), expires: token.expires_at })
    }

    fn node_credential(&self) -> Option<ScramCredential> {
        self.authenticator.verifiers.node_credential.clone()
    }

    fn token_validator(&self) -> Option<&TokenValidator> {
        self.authenticator.policy().token_validator.as_ref()
    }

    fn key_set(&self) -> Option<Arc<KeySet>> {
        self.authenticator.verifiers.keys.as_ref().map(|source| source.keys())
    }

    /// A made-up salt must be the same on every node and after a restart, like a real one. The
    /// cluster id serves until the metadata has its first user, and with it a secret key.
    fn decoy_key(&self) -> &[u8] {
        self.image
            .cluster_secret()
            .map_or(self.authenticator.node.cluster_id.as_bytes(), |key| key.expose())
    }
}
