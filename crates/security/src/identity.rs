//! What a login proves, and the parts of a message that name a user in every mechanism.

use millrace_model::Timestamp;

use crate::LoginError;
use crate::error::shown;

/// The result of a successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The principal's name without its type. After `MILLRACE-NODE` it is a node id in decimal.
    pub name: String,
    /// Whether a delegation token stood in for its owner.
    pub by_token: bool,
    /// When the credential ends. A password has no end.
    pub expires: Option<Timestamp>,
}

impl Identity {
    pub(crate) fn named(name: &str) -> Identity {
        Identity { name: name.to_owned(), by_token: false, expires: None }
    }
}

/// Refuses a client that asks to act as another user (CVE-2017-12610).
pub(crate) fn check_authorization_id(asked: &str, user: &str) -> Result<(), LoginError> {
    if asked.is_empty() || asked == user {
        return Ok(());
    }
    let reason = format!("user '{}' asked to act as '{}'", shown(user), shown(asked));
    Err(LoginError::new(reason).of_user(user).telling(
        "Authentication failed: Client requested an authorization id that is different from username",
    ))
}

/// Takes `n,[a=NAME],` off a first message (RFC 5801): the authorization id, and the rest.
/// Kafka has no channel binding, so other flags than `n` give `None`.
pub(crate) fn split_gs2_header(message: &str) -> Option<(String, &str)> {
    match message.strip_prefix("n,")?.split_once(',')? {
        ("", rest) => Some((String::new(), rest)),
        (field, rest) => Some((unescape_name(field.strip_prefix("a=")?)?, rest)),
    }
}

/// A name as the `saslname` of RFC 5802.
pub(crate) fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// The name that a `saslname` stands for, if it is well formed.
pub(crate) fn unescape_name(escaped: &str) -> Option<String> {
    let name = escaped.replace("=2C", ",").replace("=3D", "=");
    (!name.contains('\0') && escape_name(&name) == escaped).then_some(name)
}
