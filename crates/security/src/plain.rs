//! PLAIN (RFC 4616): one message with a name and a password.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use millrace_model::Secret;

use crate::error::shown;
use crate::identity::check_authorization_id;
use crate::{Identity, JaasEntry, LoginError};

/// The users of a listener. Digests stand for their passwords, so that the time of a comparison
/// does not show a password's length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlainUsers(BTreeMap<String, Secret<Vec<u8>>>);

impl PlainUsers {
    /// The options `user_NAME="password"` of an entry.
    pub fn from_jaas(entry: &JaasEntry) -> PlainUsers {
        let users = entry.options().filter_map(|(option, password)| {
            Some((option.strip_prefix("user_")?.to_owned(), digest_of(password)))
        });
        PlainUsers(users.collect())
    }

    /// Whether every login must fail.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this user has a password.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Checks a client's message, in the order and the words of Kafka's `PlainSaslServer`.
    pub(crate) fn check(&self, message: &str) -> Result<Identity, LoginError> {
        let parts: Vec<&str> = message.splitn(4, '\0').collect();
        let [authorization_id, user, password] = parts[..] else {
            let told =
                format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", parts.len());
            return Err(
                LoginError::new("the PLAIN message does not have three parts").telling(told)
            );
        };
        for (part, value) in [("username", user), ("password", password)] {
            if value.is_empty() {
                let told = format!("Authentication failed: {part} not specified");
                return Err(LoginError::new(format!("the client sent no {part}")).telling(told));
            }
        }
        let given = digest_of(password);
        let reason = match self.0.get(user) {
            Some(expected) if *expected == given => {
                check_authorization_id(authorization_id, user)?;
                return Ok(Identity::named(user));
            }
            Some(_) => format!("wrong password for user '{}'", shown(user)),
            None => format!("unknown user '{}': the listener's JAAS entry lacks it", shown(user)),
        };
        let told = "Authentication failed: Invalid username or password";
        Err(LoginError::new(reason).of_user(user).telling(told))
    }
}

fn digest_of(password: &str) -> Secret<Vec<u8>> {
    digest(&SHA256, password.as_bytes()).as_ref().to_vec().into()
}
