//! SASL mechanisms, JAAS entries and name mapping, without I/O.
//!
//! A login is a state machine on each side: [`ClientLogin`] and [`ServerLogin`] take the peer's
//! message and give the next one. The caller brings the time, random bytes and the [`Accounts`], and
//! carries the messages. A [`LoginError`] has two texts: the reason for the operator, and Kafka's
//! words for the client, which do not show whether a user exists.

mod accounts;
mod client_login;
mod error;
mod identity;
mod jaas;
mod mechanism;
mod names;
mod oauth;
mod plain;
mod route_proof;
mod scram;
mod server_login;
#[cfg(test)]
mod tests;

pub use accounts::{Accounts, TokenOwner};
pub use client_login::{ADMIN_NODE, ClientCredential, ClientLogin};
pub use error::{LoginError, SettingError};
pub use identity::Identity;
pub use jaas::{JaasEntry, JaasFile, jaas_file_path, system_property};
pub use mechanism::{LoginModule, Mechanism, ScramHash};
pub use names::kerberos::KerberosRules;
pub use names::ssl::SslRules;
pub use oauth::grant::ClientGrant;
pub use oauth::keys::KeySet;
pub use oauth::signed::SignedTokens;
pub use oauth::unsecured::{UnsecuredLogin, UnsecuredTokens};
pub use oauth::{TokenValidator, bearer_extensions, lacks_key, unverified_identity};
pub use plain::PlainUsers;
pub use route_proof::route_proof;
pub use scram::user::ScramUser;
pub use scram::{SCRAM_ITERATIONS, ScramCredential, token_hmac};
pub use server_login::{ServerLogin, ServerStep};
