//! Makes the metadata's form of a SCRAM credential.

use millrace_metadata::{ScramMechanism, ScramUser};
use millrace_security::{ScramCredential, ScramHash};

/// The credential of user `name`, as the metadata stores it.
pub fn stored_user(name: String, hash: ScramHash, credential: ScramCredential) -> ScramUser {
    let ScramCredential { salt, stored_key, server_key, iterations } = credential;
    ScramUser { name, mechanism: mechanism_of(hash), iterations, salt, stored_key, server_key }
}

/// The metadata's name for `hash`.
pub fn mechanism_of(hash: ScramHash) -> ScramMechanism {
    match hash {
        ScramHash::Sha256 => ScramMechanism::Sha256,
        ScramHash::Sha512 => ScramMechanism::Sha512,
    }
}
