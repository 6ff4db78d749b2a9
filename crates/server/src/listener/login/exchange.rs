//! The tokens of one mechanism, from the first to the principal.

use std::sync::Arc;

use bytes::Bytes;
use millrace_host::gssapi::{Accepted, Accepting};
use millrace_model::{Principal, Timestamp};
use millrace_security::{LoginError, Mechanism, ServerLogin, ServerStep};

use super::{Authenticator, random_bytes};
use millrace_data_path::access::authorize::NODE_PRINCIPAL_KIND;

/// The server's side of a mechanism.
pub(super) enum Exchange {
    Sasl(Box<ServerLogin>),
    Kerberos(Accepting),
}

/// What a token leads to.
pub(super) enum Progress {
    /// The exchange goes on, with a challenge that the client has to answer.
    Challenge(Exchange, Vec<u8>),
    /// The client is authenticated until `expires`. GSSAPI has no last answer.
    Done { answer: Option<Vec<u8>>, principal: Principal, expires: Option<Timestamp> },
}

impl Exchange {
    /// Begins an exchange; `None` if the listener does not take `mechanism`.
    pub(super) fn begin(listener: &Authenticator, mechanism: Mechanism) -> Option<Exchange> {
        let is_node = mechanism == Mechanism::Node && listener.takes_node_secret();
        if !is_node && !listener.policy().enables(mechanism) {
            return None;
        }
        Some(match ServerLogin::new(mechanism, random_bytes(&listener.node.host.random)) {
            Some(login) => Exchange::Sasl(Box::new(login)),
            None => Exchange::Kerberos(listener.verifiers.kerberos.as_ref()?.begin()),
        })
    }

    /// Why the login will fail, if the last challenge was a refusal (RFC 7628).
    pub(super) fn refusal(&self) -> Option<&LoginError> {
        match self {
            Exchange::Sasl(login) => login.refusal(),
            Exchange::Kerberos(_) => None,
        }
    }

    /// Checks the client's next token.
    pub(super) async fn step(
        self,
        listener: &Arc<Authenticator>,
        mechanism: Mechanism,
        token: Bytes,
    ) -> Result<Progress, LoginError> {
        if mechanism == Mechanism::OAuthBearer
            && let Some(keys) = &listener.verifiers.keys
        {
            keys.look_for_key_of(&token).await;
        }
        // Kerberos reads files, and the keys of a delegation token take milliseconds to derive.
        let may_block = match mechanism {
            Mechanism::Scram(_) => listener.verifiers.token_key.is_some(),
            other => other == Mechanism::Gssapi,
        };
        if !may_block {
            return self.check(listener, mechanism, &token);
        }
        let _turn = listener.blocking_steps.acquire().await;
        let shared = listener.clone();
        listener.node.host.tasks.blocking(move || self.check(&shared, mechanism, &token)).await
    }

    fn check(
        mut self,
        listener: &Authenticator,
        mechanism: Mechanism,
        token: &[u8],
    ) -> Result<Progress, LoginError> {
        let now = listener.node.host.clock.wall();
        Ok(match &mut self {
            Exchange::Sasl(login) => match login.step(token, &listener.accounts(), now)? {
                ServerStep::Challenge(challenge) => Progress::Challenge(self, challenge),
                ServerStep::Done { answer, identity } => {
                    let principal = match mechanism {
                        Mechanism::Node => Principal::new(NODE_PRINCIPAL_KIND, &identity.name),
                        _ => Principal::user(&identity.name).with_token(identity.by_token),
                    };
                    Progress::Done { answer: Some(answer), principal, expires: identity.expires }
                }
            },
            Exchange::Kerberos(login) => {
                match login.step(token).map_err(|why| LoginError::new(why.0))? {
                    Accepted::Challenge(challenge) => Progress::Challenge(self, challenge),
                    Accepted::Done { principal } => {
                        let acceptor = listener.verifiers.kerberos.as_ref();
                        let realm = acceptor
                            .and_then(|acceptor| acceptor.default_realm())
                            .unwrap_or_default();
                        let name = listener.policy().kerberos_rules.apply(&principal, realm)?;
                        Progress::Done {
                            answer: None,
                            principal: Principal::user(&name),
                            expires: None,
                        }
                    }
                }
            }
        })
    }
}
