//! The SCRAM users that a cluster begins with, from `--add-scram` (KIP-900).

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_host::Host;
use millrace_metadata::{ScramMechanism, ScramUser};
use millrace_model::Secret;
use millrace_model::limits::MAX_SECURITY_ENTRY_BYTES;

use super::{ConfigError, refuse};
use millrace_data_path::access::scram::stored_user;

/// Reads the arguments of `--add-scram`, and derives the users' keys. Of two arguments for one user
/// and mechanism, the later one counts.
pub(super) fn parse(arguments: &[Secret], host: &Host) -> Result<Vec<ScramUser>, ConfigError> {
    let mut users: Vec<ScramUser> = Vec::new();
    for (number, argument) in (1..).zip(arguments) {
        if argument.expose().len() > MAX_SECURITY_ENTRY_BYTES {
            return refuse(format!(
                "--add-scram number {number} is longer than {MAX_SECURITY_ENTRY_BYTES} bytes."
            ));
        }
        let parsed = millrace_security::ScramUser::parse(argument.expose(), &host.random.uuid().0)
            .map_err(|why| {
                ConfigError(format!("--add-scram number {number} is not valid: {why}."))
            })?;
        let user = stored_user(parsed.name, parsed.hash, parsed.credential);
        users.retain(|other| (&other.name, other.mechanism) != (&user.name, user.mechanism));
        users.push(user);
    }
    Ok(users)
}

/// A user as `mechanism:iterations:name:salt:stored key:server key`, the last four in base64.
pub(super) fn to_text(user: &ScramUser) -> String {
    let fields =
        [user.name.as_bytes(), &user.salt, user.stored_key.expose(), user.server_key.expose()];
    let fields = fields.map(|bytes| BASE64_STANDARD.encode(bytes)).join(":");
    format!("{}:{}:{fields}", user.mechanism.name(), user.iterations)
}

/// Reads what [`to_text`] wrote.
pub(super) fn from_text(text: &str) -> Option<ScramUser> {
    let [mechanism, iterations, name, salt, stored_key, server_key] =
        Vec::from_iter(text.split(':'))[..]
    else {
        return None;
    };
    let bytes = |text: &str| BASE64_STANDARD.decode(text).ok();
    Some(ScramUser {
        name: String::from_utf8(bytes(name)?).ok()?,
        mechanism: ScramMechanism::parse(mechanism)?,
        iterations: iterations.parse().ok()?,
        salt: bytes(salt)?,
        stored_key: bytes(stored_key)?.into(),
        server_key: bytes(server_key)?.into(),
    })
}
