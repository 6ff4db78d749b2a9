//! The identity of a client or node.

use std::fmt;
use std::sync::Arc;

const USER: &str = "User";
const ANONYMOUS: &str = "ANONYMOUS";

/// A type and a name, such as `User:alice` (Kafka class `KafkaPrincipal`). Cheap to clone.
///
/// Two principals are equal if their text is, whether or not they came by a delegation token.
#[derive(Clone, Debug)]
pub struct Principal {
    text: Arc<str>,
    /// The position of the first colon.
    colon: usize,
    by_token: bool,
}

impl Principal {
    /// The principal `kind:name`.
    pub fn new(kind: &str, name: &str) -> Principal {
        Principal::parse(&format!("{kind}:{name}")).expect("the text has a colon")
    }

    /// The principal `User:name`.
    pub fn user(name: &str) -> Principal {
        Principal::new(USER, name)
    }

    /// `User:ANONYMOUS`, a client that has not authenticated.
    pub fn anonymous() -> Principal {
        Principal::user(ANONYMOUS)
    }

    /// Splits `text` at its first colon; `None` if it has none.
    pub fn parse(text: &str) -> Option<Principal> {
        Some(Principal { colon: text.find(':')?, text: text.into(), by_token: false })
    }

    /// The same principal, marked as authenticated by a delegation token or not (KIP-48).
    #[must_use]
    pub fn with_token(self, by_token: bool) -> Principal {
        Principal { by_token, ..self }
    }

    /// Whether the client authenticated with a delegation token.
    pub fn is_by_token(&self) -> bool {
        self.by_token
    }

    /// Whether the type is `User`.
    pub fn is_user(&self) -> bool {
        self.kind() == USER
    }

    /// Whether this is `User:ANONYMOUS`.
    pub fn is_anonymous(&self) -> bool {
        self.is_user() && self.name() == ANONYMOUS
    }

    /// The type, for instance `User`.
    pub fn kind(&self) -> &str {
        &self.text[..self.colon]
    }

    /// The name, which may contain colons.
    pub fn name(&self) -> &str {
        &self.text[self.colon + 1..]
    }

    /// Type, colon and name.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Principal) -> bool {
        self.text == other.text
    }
}

impl Eq for Principal {}

impl PartialOrd for Principal {
    fn partial_cmp(&self, other: &Principal) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Principal {
    fn cmp(&self, other: &Principal) -> std::cmp::Ordering {
        self.text.cmp(&other.text)
    }
}

impl std::hash::Hash for Principal {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_colon_ends_the_type() {
        let principal = Principal::parse("User:spiffe://a:1").unwrap();
        assert_eq!((principal.kind(), principal.name()), ("User", "spiffe://a:1"));
        assert_eq!(principal.clone().with_token(true), principal);
        assert_eq!(Principal::parse("alice"), None);
    }
}
