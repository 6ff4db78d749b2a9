//! Why a setting or a login is refused. No error holds a password or a token.

use crate::Mechanism;

/// Characters of a peer's text that an error repeats.
const MAX_SHOWN_CHARS: usize = 128;

/// What is wrong with the value of a setting. The caller adds the setting's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingError(pub String);

/// Why a login failed. It displays as the reason, which the client must not learn.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct LoginError {
    /// The reason, for the operator. Text from the peer is escaped and cut.
    pub reason: String,
    /// The name that the client claimed, escaped and cut.
    pub user: Option<String>,
    /// Kafka's words for the client, where they are not the general ones.
    told: Option<String>,
}

impl LoginError {
    /// A failure of which the client learns only that its credentials are invalid.
    pub fn new(reason: impl Into<String>) -> LoginError {
        LoginError { reason: reason.into(), user: None, told: None }
    }

    /// The message of `SASL_AUTHENTICATION_FAILED`, as Kafka's `SaslServerAuthenticator` words it.
    /// It is the same for an unknown user and a wrong password. `again`: the login renews a session.
    pub fn client_message(&self, mechanism: Mechanism, again: bool) -> String {
        let during = if again { "re-authentication" } else { "authentication" };
        self.told.clone().unwrap_or_else(|| {
            format!(
                "Authentication failed during {during} due to invalid credentials with SASL \
                 mechanism {mechanism}"
            )
        })
    }

    pub(crate) fn of_user(self, name: &str) -> LoginError {
        LoginError { user: Some(shown(name)), ..self }
    }

    pub(crate) fn telling(self, message: impl Into<String>) -> LoginError {
        LoginError { told: Some(message.into()), ..self }
    }

    pub(crate) fn told(&self) -> Option<&str> {
        self.told.as_deref()
    }
}

/// A peer's text in a form that can neither forge nor flood log lines.
pub(crate) fn shown(text: &str) -> String {
    let mut characters = text.chars();
    let start = characters.by_ref().take(MAX_SHOWN_CHARS).flat_map(char::escape_debug);
    let start: String = start.collect();
    if characters.next().is_some() { start + "..." } else { start }
}
