//! Finds the JAAS entry of a listener's mechanism (Kafka class `JaasContext`).

use std::path::Path;

use millrace_config::{ConfigError, Key, Settings, broker, key};
use millrace_host::{gssapi, text};
use millrace_model::limits::MAX_PROPERTIES_FILE_BYTES;
use millrace_security::{JaasEntry, JaasFile, Mechanism};

const PROPERTY: Key<Option<key::Text>> = broker::SASL_JAAS_CONFIG;

/// The entry in the property with the mechanism's prefix, else in the file that `KAFKA_OPTS` names,
/// else in the property with a shorter prefix. Waits for the disk.
pub(super) fn find(
    settings: &Settings,
    listener: &str,
    mechanism: Mechanism,
) -> Result<Option<JaasEntry>, ConfigError> {
    let own = settings.of_listener(listener).of_mechanism(mechanism.name());
    let given = own.given(PROPERTY).filter(|text| !text.is_empty());
    let given =
        given.map(JaasEntry::parse).transpose().map_err(|why| own.invalid(PROPERTY, why))?;
    if given.is_some() && own.prefixed(PROPERTY).is_some() {
        return Ok(given);
    }
    let in_file = settings.jaas_file.as_deref().map(|path| {
        in_file(path, listener, mechanism).map_err(|why| {
            ConfigError(format!("Cannot use the JAAS file {path} of KAFKA_OPTS: {why}"))
        })
    });
    let given = given.filter(|entry| entry.module == mechanism.login_module());
    Ok(in_file.transpose()?.flatten().or(given))
}

/// The JAAS entry of a mechanism that cannot work without one. Fails if [`find`] finds none.
pub(super) fn require(
    settings: &Settings,
    listener: &str,
    mechanism: Mechanism,
) -> Result<JaasEntry, ConfigError> {
    find(settings, listener, mechanism)?.ok_or_else(|| {
        let own = settings.of_listener(listener).of_mechanism(mechanism.name());
        ConfigError(format!(
            "The listener {listener} has no JAAS entry for {mechanism}: set {}, or name a file with \
             a KafkaServer section by -Djava.security.auth.login.config in KAFKA_OPTS.",
            own.with_prefix(PROPERTY)
        ))
    })
}

/// The options of `Krb5LoginModule` that say where the keys are.
pub(super) fn kerberos_login(entry: &JaasEntry) -> gssapi::Login {
    let option = |name| entry.option(name).map(str::to_owned);
    gssapi::Login {
        principal: option("principal"),
        keytab: option("keyTab").filter(|_| entry.is_true("useKeyTab")),
        ticket_cache: option("ticketCache"),
    }
}

fn in_file(
    path: &str,
    listener: &str,
    mechanism: Mechanism,
) -> Result<Option<JaasEntry>, Box<dyn std::error::Error>> {
    let file = JaasFile::parse(&text::read(Path::new(path), MAX_PROPERTIES_FILE_BYTES)?)?;
    Ok(file.server_entry(listener, mechanism.login_module())?)
}
