//! The way to the brokers. They check each credential; nothing here has accounts.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::{ClientError, ClusterClient, Sasl, Security};
use millrace_host::Host;
use millrace_model::{Principal, Secret};
use millrace_security::{ClientCredential, Mechanism, unverified_identity};

use crate::limits::BROKER_TIMEOUT;
use crate::stores::{StoreSettings, Stores};

/// The brokers' listener at which callers log in.
#[derive(Clone)]
pub struct KafkaListener {
    /// The logins that are offered. Empty if the listener is open.
    pub mechanisms: Vec<Mechanism>,
    /// The claim of a token that names its user.
    pub subject_claim: String,
    /// If the listener has TLS, the `ssl.*` settings by which a client trusts it. They hold no key.
    pub trust: Option<BTreeMap<String, Secret>>,
}

/// Makes clients of one listener.
pub struct Upstream {
    /// The listener at which callers log in.
    pub listener: KafkaListener,
    host: Host,
    /// It has no key, so connections show no certificate.
    trust: Option<Arc<Stores>>,
}

impl Upstream {
    /// Opens the trust store for the brokers. `own_trust`, unless it is empty, replaces the
    /// listener's `ssl.truststore.*` settings. Blocks.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub fn open(
        host: &Host,
        listener: KafkaListener,
        own_trust: &StoreSettings,
    ) -> Result<Upstream, String> {
        let trust = listener.trust.clone().map(|mut values| {
            if !own_trust.values.is_empty() {
                values.retain(|name, _| !name.starts_with("ssl.truststore."));
                values.extend(own_trust.values.clone());
            }
            Stores::open(host, StoreSettings { prefix: own_trust.prefix, values })
        });
        Ok(Upstream { trust: trust.transpose()?, listener, host: host.clone() })
    }

    /// Whether callers must log in. They need not if the listener is open.
    pub fn has_logins(&self) -> bool {
        !self.listener.mechanisms.is_empty()
    }

    /// A new client whose `login` a broker has just accepted. `client_id` names it in quotas and in
    /// the audit log.
    ///
    /// # Errors
    /// [`ClientError::Login`] if the broker refuses the login.
    pub async fn connect(
        &self,
        bootstrap: &str,
        client_id: &str,
        login: Option<Arc<Sasl>>,
    ) -> Result<ClusterClient, ClientError> {
        let tls = match &self.trust {
            Some(trust) => Some(trust.current().await),
            None => None,
        };
        let security = Security::new(tls, login);
        let client =
            ClusterClient::secured(&self.host, bootstrap, client_id, BROKER_TIMEOUT, security)?;
        client.refresh(Some(&[]), false).await?;
        Ok(client)
    }

    /// The credential of a token, and the name that its holder has if a broker accepts it.
    ///
    /// # Errors
    /// A sentence for the caller.
    pub fn token_credential(&self, token: &str) -> Result<(Principal, ClientCredential), String> {
        let identity = unverified_identity(token, &self.listener.subject_claim)
            .map_err(|why| format!("The token cannot be read: {why}."))?;
        let credential = ClientCredential::Bearer { token: token.into(), extensions: Vec::new() };
        Ok((Principal::user(&identity.name), credential))
    }
}

/// The credential of a password, or `None` if the mechanism takes none.
pub fn password_credential(
    mechanism: Mechanism,
    user: &str,
    password: &str,
) -> Option<ClientCredential> {
    let user = user.to_owned();
    let password = password.into();
    match mechanism {
        Mechanism::Scram(hash) => {
            Some(ClientCredential::Scram { hash, user, password, delegation_token: false })
        }
        Mechanism::Plain => Some(ClientCredential::Plain { user, password }),
        Mechanism::OAuthBearer | Mechanism::Gssapi | Mechanism::Node => None,
    }
}

/// Whether a name, password or token lacks the characters that separate the parts of SASL messages.
pub fn is_sasl_text(text: &str) -> bool {
    !text.contains(['\0', '\x01'])
}
