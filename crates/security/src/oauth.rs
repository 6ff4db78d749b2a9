//! OAUTHBEARER (RFC 7628): the client's message, and the choice between signed and unsigned tokens.

pub(crate) mod grant;
mod jwt;
pub(crate) mod keys;
pub(crate) mod signed;
pub(crate) mod unsecured;

use millrace_model::{Secret, Timestamp};

use self::jwt::Jwt;
use self::keys::KeySet;
use self::signed::SignedTokens;
use self::unsecured::UnsecuredTokens;
use crate::error::shown;
use crate::identity::{check_authorization_id, split_gs2_header};
use crate::{Identity, JaasEntry, LoginError, SettingError};

/// Which tokens a listener takes. Neither kind takes a token of the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenValidator {
    /// Tokens of an identity provider.
    Signed(SignedTokens),
    /// Tokens that clients write themselves. They prove nothing.
    Unsecured(UnsecuredTokens),
}

impl TokenValidator {
    /// The user that a token names.
    ///
    /// # Errors
    /// If the token is not valid at `now`. Without `keys` no signed token is (CVE-2026-33557).
    pub fn validate(
        &self,
        token: &str,
        keys: Option<&KeySet>,
        now: Timestamp,
    ) -> Result<Identity, LoginError> {
        let token = Jwt::parse(token)?;
        match (self, keys) {
            (Self::Signed(rules), Some(keys)) => rules.validate(&token, keys, now),
            (Self::Signed(_), None) => {
                Err(LoginError::new("no keys are loaded from sasl.oauthbearer.jwks.endpoint.url"))
            }
            (Self::Unsecured(rules), _) => rules.validate(&token, now),
        }
    }
}

/// Whether a client's message names a key that the set lacks. The provider may have a new one.
pub fn lacks_key(message: &[u8], keys: &KeySet) -> bool {
    let message = str::from_utf8(message).ok().and_then(Message::parse);
    let token = message.and_then(|message| Jwt::parse(message.token).ok());
    token.is_some_and(|token| token.key_id().is_some_and(|id| !keys.contains(id)))
}

/// What a token says of itself, for the client that holds it. **Nothing is verified.**
///
/// # Errors
/// If it is no JSON web token, or lacks the subject or its expiry.
pub fn unverified_identity(token: &str, subject_claim: &str) -> Result<Identity, LoginError> {
    Jwt::parse(token)?.identity(subject_claim)
}

/// The options of an entry that begin with `prefix`, as SASL extensions (KIP-342).
///
/// # Errors
/// If a name or a value has characters that RFC 7628 does not allow.
pub fn bearer_extensions(
    entry: &JaasEntry,
    prefix: &str,
) -> Result<Vec<(String, String)>, SettingError> {
    let options =
        entry.options().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value)));
    options
        .map(|(key, value)| {
            if key != "auth" && is_pair(key, value) {
                return Ok((key.to_owned(), value.to_owned()));
            }
            Err(SettingError(format!(
                "{prefix}{key} needs a name of letters other than 'auth', and a value in ASCII"
            )))
        })
        .collect()
}

/// The client's only message. The server ignores extensions, as Kafka's validators do.
pub(crate) struct Message<'a> {
    authorization_id: String,
    pub(crate) token: &'a str,
}

impl<'a> Message<'a> {
    pub(crate) fn format(token: &Secret, extensions: &[(String, String)]) -> String {
        let pairs: String =
            extensions.iter().flat_map(|(key, value)| [key, "=", value, "\x01"]).collect();
        format!("n,,\x01auth=Bearer {}\x01{pairs}\x01", token.expose())
    }

    pub(crate) fn parse(message: &'a str) -> Option<Message<'a>> {
        let (authorization_id, rest) = split_gs2_header(message)?;
        let mut auth = None;
        for pair in rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01') {
            let (key, value) = pair.split_once('=').filter(|(key, value)| is_pair(key, value))?;
            if key == "auth" && auth.replace(value).is_some() {
                return None;
            }
        }
        let (scheme, token) = auth?.split_once(' ')?;
        let token = token.trim();
        scheme.eq_ignore_ascii_case("bearer").then_some(Message { authorization_id, token })
    }

    pub(crate) fn check_subject(&self, subject: &str) -> Result<(), LoginError> {
        check_authorization_id(&self.authorization_id, subject).map_err(|error| {
            error.telling(format!(
                "Authentication failed: Client requested an authorization id ({}) that is \
                 different from the token's principal name ({})",
                shown(&self.authorization_id),
                shown(subject)
            ))
        })
    }
}

fn is_pair(key: &str, value: &str) -> bool {
    !key.is_empty()
        && key.bytes().all(|byte| byte.is_ascii_alphabetic())
        && value.bytes().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())
}
