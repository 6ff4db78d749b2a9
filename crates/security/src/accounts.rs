//! What a server checks logins against.

use std::sync::Arc;

use millrace_model::{Secret, Timestamp};

use crate::{KeySet, PlainUsers, ScramCredential, ScramHash, TokenValidator};

/// The credentials of one listener at one moment. `None` always means that the login fails.
pub trait Accounts {
    /// Secret bytes from which unknown SCRAM names get their salts. They should not change, since
    /// the salt of a real user does not change either.
    fn decoy_key(&self) -> &[u8];

    /// The users of PLAIN.
    fn plain_users(&self) -> Option<&PlainUsers> {
        None
    }

    /// A user's credential for one SCRAM mechanism.
    fn scram_user(&self, _hash: ScramHash, _name: &str) -> Option<ScramCredential> {
        None
    }

    /// The iterations of the user that `choice` picks. An unknown name shows them as its own.
    fn decoy_iterations(&self, _hash: ScramHash, _choice: usize) -> Option<u32> {
        None
    }

    /// `delegation.token.secret.key`.
    fn token_key(&self) -> Option<&Secret> {
        None
    }

    /// The delegation token with this id, expired or not.
    fn delegation_token(&self, _id: &str) -> Option<TokenOwner> {
        None
    }

    /// [`ScramCredential::of_node`], if the listener serves nodes.
    fn node_credential(&self) -> Option<ScramCredential> {
        None
    }

    /// What OAUTHBEARER demands of a token.
    fn token_validator(&self) -> Option<&TokenValidator> {
        None
    }

    /// The keys that sign tokens.
    fn key_set(&self) -> Option<Arc<KeySet>> {
        None
    }
}

/// The user that a delegation token stands for.
#[derive(Clone, Debug)]
pub struct TokenOwner {
    /// The owner's name without `User:`.
    pub name: String,
    /// When the token ends unless it is renewed.
    pub expires: Timestamp,
}
