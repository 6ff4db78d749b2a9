//! The proof by which the MQTT gateway of a broker tells other brokers that it has checked a device's route.
//!
//! Only nodes know the cluster's secret. A proof holds for one principal, so it is useless without that user's login.

use millrace_model::{Principal, Secret};

use crate::mechanism::ScramHash;

/// The proof for the connections on which a gateway acts as `principal`.
pub fn route_proof(cluster_secret: &[u8], principal: &Principal) -> Secret<Vec<u8>> {
    // Any client can obtain signatures by the secret itself, as the made-up salts of unknown SCRAM users.
    let key = ScramHash::Sha256.digest(&[b"MQTT routes", cluster_secret].concat());
    ScramHash::Sha256.sign(key.expose(), principal.as_str())
}
