//! The client's side of SCRAM.

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_model::Secret;

use crate::identity::escape_name;
use crate::scram::{SCRAM_ITERATIONS, ScramCredential, xor};
use crate::{LoginError, ScramHash};

/// A client that has sent its first message.
pub(crate) struct Greeted {
    hash: ScramHash,
    password: Secret,
    nonce: String,
    first_bare: String,
}

/// A client that has sent its proof, and the signature that it expects from the server.
pub(crate) struct Proved(Secret<Vec<u8>>);

/// The client-first-message.
pub(crate) fn greet(
    hash: ScramHash,
    user: &str,
    password: &Secret,
    by_token: bool,
    nonce: String,
) -> (Greeted, String) {
    let extension = if by_token { ",tokenauth=true" } else { "" };
    let first_bare = format!("n={},r={nonce}{extension}", escape_name(user));
    let message = format!("n,,{first_bare}");
    (Greeted { hash, password: password.clone(), nonce, first_bare }, message)
}

impl Greeted {
    /// Answers the server-first-message with the client-final-message.
    pub(crate) fn prove(self, challenge: &str) -> Result<(Proved, String), LoginError> {
        let Greeted { hash, password, nonce: own_nonce, first_bare } = self;
        let (nonce, salt, iterations) = parse_challenge(challenge)
            .ok_or_else(|| LoginError::new("the broker's first SCRAM message is malformed"))?;
        if nonce.strip_prefix(&own_nonce).is_none_or(str::is_empty) {
            return Err(LoginError::new("the broker's SCRAM nonce does not extend the client's"));
        }
        // Too few rounds make the proof cheap to crack, and too many keep this thread for hours.
        if !SCRAM_ITERATIONS.contains(&iterations) {
            return Err(LoginError::new(format!(
                "the broker asks for {iterations} SCRAM iterations, outside {SCRAM_ITERATIONS:?}"
            )));
        }
        let salted = hash.salted_password(&password, &salt, iterations);
        let keys = ScramCredential::from_salted_password(hash, salted.expose(), &salt, iterations);
        let unproved = format!("c={},r={nonce}", BASE64_STANDARD.encode("n,,"));
        let transcript = format!("{first_bare},{challenge},{unproved}");
        let signature = hash.sign(keys.stored_key.expose(), &transcript);
        let proof = xor(hash.client_key(salted.expose()).expose(), signature.expose());
        let message = format!("{unproved},p={}", BASE64_STANDARD.encode(proof.expose()));
        Ok((Proved(hash.sign(keys.server_key.expose(), &transcript)), message))
    }
}

impl Proved {
    /// Checks the server-final-message.
    pub(crate) fn verify(self, answer: &str) -> Result<(), LoginError> {
        let signature = answer.split(',').next().and_then(|field| field.strip_prefix("v="));
        let signature = signature.and_then(|text| BASE64_STANDARD.decode(text).ok());
        if signature.map(Secret::new) == Some(self.0) {
            return Ok(());
        }
        Err(LoginError::new("the broker did not prove that it knows the password"))
    }
}

fn parse_challenge(challenge: &str) -> Option<(&str, Vec<u8>, u32)> {
    let mut fields = challenge.split(',');
    let nonce = fields.next()?.strip_prefix("r=")?;
    let salt = BASE64_STANDARD.decode(fields.next()?.strip_prefix("s=")?).ok()?;
    Some((nonce, salt, fields.next()?.strip_prefix("i=")?.parse().ok()?))
}
