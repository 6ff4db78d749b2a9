//! SCRAM (RFC 5802, RFC 7677): the hashes and keys that both sides compute.
//!
//! As in Kafka, a password counts as its UTF-8 bytes, without SASLprep.

pub(crate) mod user;

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_model::Secret;

use crate::ScramHash;

/// The iteration counts that Kafka's `ScramMechanism` allows.
pub const SCRAM_ITERATIONS: RangeInclusive<u32> = DEFAULT_ITERATIONS..=16_384;

pub(crate) const DEFAULT_ITERATIONS: u32 = 4_096;

/// What a server keeps of a password. It is enough to check a login, but not to make one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramCredential {
    /// The salt of PBKDF2, which every client may learn.
    pub salt: Vec<u8>,
    /// The hash of the key that the client proves.
    pub stored_key: Secret<Vec<u8>>,
    /// The key with which the server proves itself.
    pub server_key: Secret<Vec<u8>>,
    /// The rounds of PBKDF2.
    pub iterations: u32,
}

impl ScramHash {
    /// Bytes of a salted password and of each key.
    pub fn output_len(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }

    /// `Hi(password, salt, iterations)`, which is slow on purpose.
    pub fn salted_password(
        self,
        password: &Secret,
        salt: &[u8],
        iterations: u32,
    ) -> Secret<Vec<u8>> {
        let algorithm = match self {
            ScramHash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            ScramHash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.output_len()];
        pbkdf2::derive(algorithm, iterations, salt, password.expose().as_bytes(), &mut salted);
        salted.into()
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            ScramHash::Sha256 => hmac::HMAC_SHA256,
            ScramHash::Sha512 => hmac::HMAC_SHA512,
        }
    }

    pub(crate) fn sign(self, key: &[u8], text: &str) -> Secret<Vec<u8>> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), text.as_bytes()).as_ref().to_vec().into()
    }

    pub(crate) fn digest(self, bytes: &[u8]) -> Secret<Vec<u8>> {
        digest::digest(self.algorithm().digest_algorithm(), bytes).as_ref().to_vec().into()
    }

    pub(crate) fn client_key(self, salted_password: &[u8]) -> Secret<Vec<u8>> {
        self.sign(salted_password, "Client Key")
    }
}

impl ScramCredential {
    /// The keys of a salted password, as AlterUserScramCredentials carries it.
    pub fn from_salted_password(
        hash: ScramHash,
        salted: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Self {
        ScramCredential {
            salt: salt.to_vec(),
            stored_key: hash.digest(hash.client_key(salted).expose()),
            server_key: hash.sign(salted, "Server Key"),
            iterations,
        }
    }

    /// The keys of a password.
    pub fn from_password(hash: ScramHash, password: &Secret, salt: &[u8], iterations: u32) -> Self {
        let salted = hash.salted_password(password, salt, iterations);
        Self::from_salted_password(hash, salted.expose(), salt, iterations)
    }

    /// The keys of `millrace.node.secret`.
    pub fn of_node(node_secret: &Secret, salt: &[u8]) -> Self {
        Self::from_password(ScramHash::Sha512, node_secret, salt, DEFAULT_ITERATIONS)
    }

    /// The keys of a delegation token, whose password is its HMAC in base64.
    pub(crate) fn of_token(
        hash: ScramHash,
        secret_key: &Secret,
        token_id: &str,
        salt: &[u8],
    ) -> Self {
        let password = BASE64_STANDARD.encode(token_hmac(secret_key, token_id).expose());
        Self::from_password(hash, &password.into(), salt, DEFAULT_ITERATIONS)
    }
}

/// The HMAC of a delegation token under `delegation.token.secret.key` (KIP-48).
pub fn token_hmac(secret_key: &Secret, token_id: &str) -> Secret<Vec<u8>> {
    ScramHash::Sha512.sign(secret_key.expose().as_bytes(), token_id)
}

/// 130 bits of the hash of `random` in base 36. Kafka's tools make salts of this shape, so a
/// made-up salt does not stand out among real ones.
pub(crate) fn random_text(random: &[u8]) -> String {
    let mut number = ScramHash::Sha256.digest(random).expose()[..17].to_vec();
    number[0] &= 0b11;
    let mut digits = Vec::new();
    while number.iter().any(|byte| *byte != 0) {
        let mut remainder = 0;
        for byte in &mut number {
            let part = remainder * 256 + u32::from(*byte);
            *byte = (part / 36) as u8;
            remainder = part % 36;
        }
        digits.extend(char::from_digit(remainder, 36));
    }
    digits.iter().rev().collect()
}

pub(crate) fn xor(left: &[u8], right: &[u8]) -> Secret<Vec<u8>> {
    Secret::new(left.iter().zip(right).map(|(left, right)| left ^ right).collect())
}
