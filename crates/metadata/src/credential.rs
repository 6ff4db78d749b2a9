//! The credentials in the metadata: SCRAM users (KIP-554) and delegation tokens (KIP-48).
//!
//! Neither holds a password. A user has the keys that verify one, and a token's password is derived
//! from its id and `delegation.token.secret.key`.

use millrace_model::{Principal, Secret, Timestamp};

/// The hash function of a SCRAM credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum ScramMechanism {
    /// `SCRAM-SHA-256`.
    Sha256 = 1,
    /// `SCRAM-SHA-512`.
    Sha512 = 2,
}

impl ScramMechanism {
    /// Both mechanisms.
    pub const VALUES: [ScramMechanism; 2] = [Self::Sha256, Self::Sha512];

    /// The number on the wire.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The mechanism of this number.
    pub fn from_code(code: i8) -> Option<ScramMechanism> {
        Self::VALUES.into_iter().find(|mechanism| mechanism.code() == code)
    }

    /// The name in SASL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism of this name.
    pub fn parse(name: &str) -> Option<ScramMechanism> {
        Self::VALUES.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

/// A user's credential for one mechanism (RFC 5802, section 3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramUser {
    /// The user's name, without `User:`.
    pub name: String,
    /// The mechanism.
    pub mechanism: ScramMechanism,
    /// The rounds of PBKDF2.
    pub iterations: u32,
    /// The salt of PBKDF2.
    pub salt: Vec<u8>,
    /// Verifies the client's proof.
    pub stored_key: Secret<Vec<u8>>,
    /// Signs the server's last message.
    pub server_key: Secret<Vec<u8>>,
}

/// A delegation token (Kafka class `TokenInformation`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationToken {
    /// The user name of a login with this token.
    pub id: String,
    /// The principal that such a login gets.
    pub owner: Principal,
    /// The principal that created the token (KIP-373).
    pub requester: Principal,
    /// Further principals that may renew, expire and describe it.
    pub renewers: Vec<Principal>,
    /// When the token was created.
    pub issued_at: Timestamp,
    /// The last moment at which it is valid.
    pub expires_at: Timestamp,
    /// No renewal moves `expires_at` beyond this.
    pub max_expires_at: Timestamp,
}

impl DelegationToken {
    /// The owner, the requester and the renewers.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> {
        [&self.owner, &self.requester].into_iter().chain(&self.renewers)
    }

    /// Whether the token is no longer valid at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires_at < now
    }
}
