//! The client's side of one login, in any mechanism.

pub(crate) mod scram;

use millrace_model::{BrokerId, Secret, Timestamp};

use self::scram::{Greeted, Proved, greet};
use crate::error::shown;
use crate::scram::random_text;
use crate::{JaasEntry, LoginError, Mechanism, ScramHash, SettingError, UnsecuredLogin, oauth};

/// The id under which a command logs in with the node secret (`millrace.node.secret.admin`).
pub const ADMIN_NODE: BrokerId = BrokerId(i32::MAX);

/// What a client, or a node that calls another, logs in with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientCredential {
    /// For PLAIN.
    Plain {
        /// The name without `User:`.
        user: String,
        /// The password. It crosses the network as it is.
        password: Secret,
    },
    /// For SCRAM.
    Scram {
        /// Which of the two mechanisms.
        hash: ScramHash,
        /// A user's name, or a token's id.
        user: String,
        /// A user's password, or a token's HMAC in base64.
        password: Secret,
        /// Whether user and password belong to a delegation token.
        delegation_token: bool,
    },
    /// For `MILLRACE-NODE`.
    Node {
        /// The calling node.
        id: BrokerId,
        /// `millrace.node.secret`.
        secret: Secret,
    },
    /// For OAUTHBEARER, with a token of an identity provider.
    Bearer {
        /// The token in its compact form.
        token: Secret,
        /// Pairs that go with the token (KIP-342).
        extensions: Vec<(String, String)>,
    },
    /// For OAUTHBEARER in development: each login makes its own unsigned token.
    UnsecuredBearer(UnsecuredLogin),
}

/// One login. The caller sends each message and hands back each answer.
pub struct ClientLogin(State);

enum State {
    /// The only message is sent, and an empty answer means success.
    Sent,
    ScramGreeted(Greeted),
    ScramProved(Proved),
    Over,
}

impl ClientCredential {
    /// Reads `username`, `password` and `tokenauth`, or for OAUTHBEARER `unsecuredLogin*`.
    ///
    /// # Errors
    /// If an option is missing, or if the mechanism has its credential elsewhere.
    pub fn from_jaas(mechanism: Mechanism, entry: &JaasEntry) -> Result<Self, SettingError> {
        let required = |name: &str| {
            let value = entry.option(name).filter(|value| !value.is_empty());
            value.ok_or_else(|| {
                SettingError(format!(
                    "a login by {mechanism} needs {name}=\"...\" in the JAAS entry{}",
                    entry.why_missing(name)
                ))
            })
        };
        match mechanism {
            Mechanism::Plain => Ok(Self::Plain {
                user: required("username")?.into(),
                password: required("password")?.into(),
            }),
            Mechanism::Scram(hash) => Ok(Self::Scram {
                hash,
                user: required("username")?.into(),
                password: required("password")?.into(),
                delegation_token: entry.is_true("tokenauth"),
            }),
            Mechanism::OAuthBearer => UnsecuredLogin::from_jaas(entry).map(Self::UnsecuredBearer),
            Mechanism::Gssapi | Mechanism::Node => {
                Err(SettingError(format!("a JAAS entry holds no credential for {mechanism}")))
            }
        }
    }

    /// The mechanism to ask for in SaslHandshake.
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Self::Plain { .. } => Mechanism::Plain,
            Self::Scram { hash, .. } => Mechanism::Scram(*hash),
            Self::Node { .. } => Mechanism::Node,
            Self::Bearer { .. } | Self::UnsecuredBearer(_) => Mechanism::OAuthBearer,
        }
    }
}

impl ClientLogin {
    /// Starts a login and gives its first message; `random` must be unpredictable.
    pub fn start(
        credential: &ClientCredential,
        random: [u8; 32],
        now: Timestamp,
    ) -> (ClientLogin, Vec<u8>) {
        let scram = |hash, user: &str, password: &Secret, by_token| {
            let (greeted, message) = greet(hash, user, password, by_token, random_text(&random));
            (State::ScramGreeted(greeted), message)
        };
        let (state, message) = match credential {
            ClientCredential::Plain { user, password } => {
                (State::Sent, format!("\0{user}\0{}", password.expose()))
            }
            ClientCredential::Scram { hash, user, password, delegation_token } => {
                scram(*hash, user, password, *delegation_token)
            }
            ClientCredential::Node { id, secret } => {
                scram(ScramHash::Sha512, &id.to_string(), secret, false)
            }
            ClientCredential::Bearer { token, extensions } => {
                (State::Sent, oauth::Message::format(token, extensions))
            }
            ClientCredential::UnsecuredBearer(login) => {
                (State::Sent, oauth::Message::format(&login.token(now), &login.extensions))
            }
        };
        (ClientLogin(state), message.into_bytes())
    }

    /// Takes the server's answer. Gives the next message, or `None` if the login is complete.
    ///
    /// # Errors
    /// If the server refuses a token, or does not prove itself in SCRAM.
    pub fn step(&mut self, answer: &[u8]) -> Result<Option<Vec<u8>>, LoginError> {
        let answer = String::from_utf8_lossy(answer);
        match std::mem::replace(&mut self.0, State::Over) {
            State::Sent if answer.is_empty() => Ok(None),
            State::Sent => {
                let error: serde_json::Value = serde_json::from_str(&answer).unwrap_or_default();
                let status = shown(error["status"].as_str().unwrap_or(&answer));
                Err(LoginError::new(format!("the broker refused the credential ({status})")))
            }
            State::ScramGreeted(greeted) => {
                let (proved, message) = greeted.prove(&answer)?;
                self.0 = State::ScramProved(proved);
                Ok(Some(message.into_bytes()))
            }
            State::ScramProved(proved) => proved.verify(&answer).map(|()| None),
            State::Over => Err(LoginError::new("the broker sent a message after the login ended")),
        }
    }
}
