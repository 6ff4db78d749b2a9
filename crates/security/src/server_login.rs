//! The server's side of one login, in any mechanism.

pub(crate) mod scram;

use millrace_model::Timestamp;

use self::scram::{Challenged, Subject, challenge};
use crate::scram::random_text;
use crate::{Accounts, Identity, LoginError, Mechanism, ScramHash, oauth};

/// One login. The caller hands it each message of the client until it is done or fails.
pub struct ServerLogin(State);

/// What the server sends after a message that did not end the login with an error.
#[derive(Debug)]
pub enum ServerStep {
    /// The client must answer these bytes.
    Challenge(Vec<u8>),
    /// The client is logged in.
    Done {
        /// The last message to the client, which may be empty.
        answer: Vec<u8>,
        /// What the client proved.
        identity: Identity,
    },
}

enum State {
    Plain,
    Scram {
        hash: ScramHash,
        subject: Subject,
        nonce: String,
    },
    ScramChallenged(Challenged),
    Bearer,
    /// The client has the error as a challenge, and must acknowledge it (RFC 7628, 3.2.2).
    BearerRefused(LoginError),
    Over,
}

impl ServerLogin {
    /// Starts a login; `random` must be unpredictable. `None` for GSSAPI, which `host` has.
    pub fn new(mechanism: Mechanism, random: [u8; 32]) -> Option<ServerLogin> {
        let scram = |hash, subject| State::Scram { hash, subject, nonce: random_text(&random) };
        Some(ServerLogin(match mechanism {
            Mechanism::Plain => State::Plain,
            Mechanism::Scram(hash) => scram(hash, Subject::User),
            Mechanism::Node => scram(ScramHash::Sha512, Subject::Node),
            Mechanism::OAuthBearer => State::Bearer,
            Mechanism::Gssapi => return None,
        }))
    }

    /// Takes the client's next message.
    ///
    /// # Errors
    /// If the login fails. Every later message fails too, so one login is one guess.
    pub fn step(
        &mut self,
        message: &[u8],
        accounts: &dyn Accounts,
        now: Timestamp,
    ) -> Result<ServerStep, LoginError> {
        let state = std::mem::replace(&mut self.0, State::Over);
        let message = str::from_utf8(message)
            .map_err(|_| LoginError::new("the client's SASL message is not UTF-8"))?;
        let (identity, answer) = match state {
            State::Plain => {
                let users = accounts.plain_users();
                let users =
                    users.ok_or_else(|| LoginError::new("the listener has no PLAIN users"))?;
                (users.check(message)?, String::new())
            }
            State::Scram { hash, subject, nonce } => {
                let (challenged, answer) = challenge(hash, subject, message, &nonce, accounts)?;
                self.0 = State::ScramChallenged(challenged);
                return Ok(ServerStep::Challenge(answer.into_bytes()));
            }
            State::ScramChallenged(challenged) => challenged.finish(message, accounts, now)?,
            State::Bearer => return self.check_bearer(message, accounts, now),
            State::BearerRefused(error) => return Err(error),
            State::Over => {
                return Err(LoginError::new("the client sent a message after its login ended"));
            }
        };
        Ok(ServerStep::Done { answer: answer.into_bytes(), identity })
    }

    /// The error that the next step gives, if the last challenge was a refusal. A client may close
    /// the connection instead of taking that step.
    pub fn refusal(&self) -> Option<&LoginError> {
        match &self.0 {
            State::BearerRefused(error) => Some(error),
            _ => None,
        }
    }

    fn check_bearer(
        &mut self,
        message: &str,
        accounts: &dyn Accounts,
        now: Timestamp,
    ) -> Result<ServerStep, LoginError> {
        let message = oauth::Message::parse(message)
            .ok_or_else(|| LoginError::new("the client's OAUTHBEARER message is malformed"))?;
        let validator = accounts.token_validator();
        let validator =
            validator.ok_or_else(|| LoginError::new("the listener cannot check tokens"))?;
        match validator.validate(message.token, accounts.key_set().as_deref(), now) {
            Ok(identity) => {
                message.check_subject(&identity.name)?;
                Ok(ServerStep::Done { answer: Vec::new(), identity })
            }
            Err(error) => {
                let status = error.told().unwrap_or(r#"{"status":"invalid_token"}"#).to_owned();
                self.0 = State::BearerRefused(error.telling(&status));
                Ok(ServerStep::Challenge(status.into_bytes()))
            }
        }
    }
}
