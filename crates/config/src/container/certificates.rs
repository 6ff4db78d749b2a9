//! Bitnami's certificates: stores with fixed names in the folder `certs`, and `KAFKA_TLS_*`.

use super::bitnami;
use super::draft::Draft;
use crate::environment::CERTIFICATES;
use crate::{ConfigError, refuse};

/// Derives the `ssl.` properties that are not given. As in Bitnami's image, clients need a
/// certificate unless a setting says otherwise.
pub(super) fn apply(draft: &mut Draft) -> Result<(), ConfigError> {
    let given = CERTIFICATES.into_iter().find(|name| draft.get(name).is_some());
    let [kind, password, trust_store, client_auth] = CERTIFICATES.map(|name| draft.take(name));
    let mut listeners = draft.protocols();
    listeners.retain(|(_, protocol)| protocol.has_tls());
    if listeners.is_empty() {
        if let Some(name) = given {
            draft.report_unused(name, "TLS");
        }
        return Ok(());
    }
    for (listener, _) in &listeners {
        if let Some(value) = draft.take(&format!("tls.{}.client.auth", listener.replace('_', ".")))
        {
            derive(draft, &format!("listener.name.{listener}.ssl.client.auth"), value);
        }
    }
    let has_stores = bitnami::find(draft, "certs/kafka.keystore.jks").is_some();
    if given.is_none() && !(has_stores && draft.sources.file.is_empty()) {
        return Ok(());
    }
    match client_auth {
        Some(value) => derive(draft, "ssl.client.auth", value),
        None if listeners.iter().all(|(_, protocol)| protocol.has_sasl()) => {}
        None => draft.set_default("ssl.client.auth", "required"),
    }
    if let Some(path) = trust_store {
        derive(draft, "ssl.truststore.location", path);
    }
    let kind = kind.as_deref().unwrap_or("JKS").to_ascii_uppercase();
    let protected: &[&str] = match kind.as_str() {
        "JKS" => &["key", "keystore", "truststore"],
        "PEM" => &["key"],
        _ => return refuse(format!("KAFKA_TLS_TYPE is {kind}; set it to JKS or PEM.")),
    };
    if let Some(password) = password {
        for part in protected {
            draft.set_default(&format!("ssl.{part}.password"), &password);
        }
    }
    name_stores(draft, &kind)
}

/// Gives a property the value of a variable, or warns that the property has another.
fn derive(draft: &mut Draft, property: &str, value: String) {
    if draft.get(property).is_some_and(|given| given != value) {
        let setting = draft.sources.spelling(property);
        draft.warn(format!("The setting {setting} overrides the value {value} of KAFKA_TLS_*."));
    }
    draft.set_default(property, value);
}

fn name_stores(draft: &mut Draft, kind: &str) -> Result<(), ConfigError> {
    let lacks = |names: [&str; 2]| names.iter().all(|name| draft.get(name).is_none());
    let lacks_keys = lacks(["ssl.keystore.location", "ssl.keystore.key"]);
    let lacks_trust = lacks(["ssl.truststore.location", "ssl.truststore.certificates"]);
    draft.set_default("ssl.keystore.type", kind);
    draft.set_default("ssl.truststore.type", kind);
    if lacks_keys && kind == "PEM" {
        for (part, file) in [("key", "keystore.key"), ("certificate.chain", "keystore.pem")] {
            let text = draft.read("KAFKA_TLS_TYPE", &require(draft, file)?)?;
            draft.set_default(&format!("ssl.keystore.{part}"), text);
        }
    } else if lacks_keys {
        draft.set_default("ssl.keystore.location", require(draft, "keystore.jks")?);
    }
    // Without a trust store, any certificate of a public authority would let a client in.
    if lacks_trust {
        let file = format!("truststore.{}", kind.to_ascii_lowercase());
        draft.set_default("ssl.truststore.location", require(draft, &file)?);
    }
    Ok(())
}

fn require(draft: &Draft, file: &str) -> Result<String, ConfigError> {
    bitnami::find(draft, &format!("certs/kafka.{file}")).ok_or_else(|| {
        let folder = bitnami::CONFIG;
        ConfigError(format!("A listener has TLS, but no kafka.{file}; mount it in {folder}certs."))
    })
}
