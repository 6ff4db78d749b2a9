//! Judges one token as a listener would, for `millrace security check`.

use millrace_config::{ConfigError, Settings};
use millrace_host::Host;
use millrace_security::{Identity, LoginError, TokenValidator};

use super::key_source::KeySource;
use super::oauth;

/// The listener's verdict on a token. Waits for the disk, and fetches the key set.
///
/// # Errors
/// If the listener's settings or keys cannot be read.
pub async fn check_token(
    settings: &Settings,
    listener: &str,
    host: &Host,
    token: &str,
) -> Result<Result<Identity, LoginError>, ConfigError> {
    let validator = oauth::validator(settings, listener)?;
    let mut keys = None;
    if let TokenValidator::Signed(_) = validator {
        let source = KeySource::new(settings, listener, host)?;
        source.fetch_first().await?;
        keys = Some(source.keys());
    }
    Ok(validator.validate(token, keys.as_deref(), host.clock.wall()))
}
