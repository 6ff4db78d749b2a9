//! Finds settings of TLS and SASL that no listener of this node uses.
//!
//! The start ends where such a setting shows that the operator believes in a protection that is not
//! there. Other unused settings get a warning, since nodes with different roles often share a file.

use millrace_security::{JaasEntry, Mechanism};

use super::listener_settings::split_prefix;
use super::settings::row_of;
use super::{Config, ConfigError, SecurityProtocol, Sources, refuse};

/// Lets a listener take connections with and without TLS.
const OPTIONAL_TLS: &str = "millrace.ssl.optional";

/// The first byte of a TLS handshake.
pub(crate) const TLS_FIRST_BYTE: u8 = 0x16;

/// The part of a security protocol that a setting configures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layer {
    Tls,
    Sasl,
}

impl Layer {
    /// The layer of a property that may have a listener's prefix, by its name without one.
    pub(super) fn of(name: &str) -> Option<Layer> {
        let sasl = ["sasl.", "millrace.oauth.", "connections.max.reauth.ms"];
        if name.starts_with("ssl.") || name == OPTIONAL_TLS {
            Some(Layer::Tls)
        } else {
            sasl.iter().any(|start| name.starts_with(start)).then_some(Layer::Sasl)
        }
    }
}

impl Config {
    /// The protocol of a listener that this node binds or dials; the start has checked that it has
    /// one. Any other name gets the strictest.
    pub fn protocol(&self, listener: &str) -> SecurityProtocol {
        self.protocols.get(listener).copied().unwrap_or(SecurityProtocol::SaslSsl)
    }

    /// Whether a listener takes connections with and without TLS.
    pub(crate) fn has_optional_tls(&self, listener: &str) -> bool {
        self.settings.of_listener(listener).get(OPTIONAL_TLS)
    }

    /// Whether a listener takes connections with TLS.
    pub(crate) fn takes_tls(&self, listener: &str) -> bool {
        self.protocol(listener).has_tls() || self.has_optional_tls(listener)
    }

    /// Whether a listener has TLS or SASL.
    pub(crate) fn is_secured(&self, listener: &str) -> bool {
        self.takes_tls(listener) || self.protocol(listener).has_sasl()
    }

    /// Whether this node listens under this name.
    pub(crate) fn binds(&self, listener: &str) -> bool {
        self.listeners.iter().any(|endpoint| endpoint.name == listener)
    }

    /// The listener at which this node calls controllers.
    pub(crate) fn controller_listener(&self) -> &str {
        &self.controller_listeners[0]
    }

    /// The listeners that this node binds or dials.
    pub(crate) fn listeners_in_use(&self) -> impl Iterator<Item = &str> {
        let dialled = Some(self.controller_listener()).filter(|name| !self.binds(name));
        self.listeners.iter().map(|endpoint| endpoint.name.as_str()).chain(dialled)
    }

    fn has_layer(&self, listener: &str, layer: Layer) -> bool {
        match layer {
            Layer::Tls => self.takes_tls(listener),
            Layer::Sasl => self.protocol(listener).has_sasl(),
        }
    }
}

/// Returns the warnings, unless the start has to end.
pub(super) fn check(config: &Config, sources: &Sources) -> Result<Vec<String>, ConfigError> {
    let mut warnings = Vec::new();
    for name in config.settings.names() {
        let value = config.settings.text(name);
        let row = row_of(name).filter(|row| !value.is_empty() && !row.is_default(value));
        // Strimzi always writes the default `https` as `HTTPS`.
        let row = row.filter(|row| !row.is_default(&value.to_ascii_lowercase()));
        let Some((row, layer)) = row.and_then(|row| Some((row, Layer::of(row.name)?))) else {
            continue;
        };
        let setting = sources.spelling(name);
        let unused = |why| format!("The setting {setting} has no effect: {why}.");
        let found = match split_prefix(name) {
            Some((listener, rest)) => {
                let mechanism = rest.strip_suffix(row.name).and_then(|m| m.strip_suffix('.'));
                check_prefixed(config, listener, mechanism, layer)
            }
            None => check_plain(config, name, layer),
        };
        warnings.extend(found.map_err(|why| ConfigError(unused(why)))?.map(unused));
        if row.name == "sasl.jaas.config"
            && let Err(why) = JaasEntry::parse(value)
        {
            return refuse(format!("Invalid value for configuration {setting}: {why}"));
        }
    }
    let tls_as_length = usize::from(TLS_FIRST_BYTE) << 24;
    let has_optional_tls = config.listeners_in_use().any(|name| config.has_optional_tls(name));
    if has_optional_tls && config.limits.request_bytes >= tls_as_length {
        return refuse(format!(
            "With {OPTIONAL_TLS}, socket.request.max.bytes must be below {tls_as_length}."
        ));
    }
    let optional = config.listeners_in_use().filter(|name| config.has_optional_tls(name));
    warnings.extend(optional.map(|name| {
        format!(
            "The listener {name} also takes connections without TLS; remove {} when all nodes use \
             TLS.",
            config.settings.of_listener(name).spelling(OPTIONAL_TLS)
        )
    }));
    Ok(warnings)
}

/// Why a setting is unused, if it is: `Ok` for a warning, `Err` to end the start.
type Finding = Result<Option<String>, String>;

fn check_prefixed(config: &Config, prefix: &str, mechanism: Option<&str>, layer: Layer) -> Finding {
    let listener = prefix.to_ascii_uppercase();
    if prefix.chars().chain(mechanism.unwrap_or_default().chars()).any(char::is_uppercase) {
        return Err("write it in lower case".to_owned());
    }
    let is_mechanism = |name: &str| Mechanism::parse(&name.to_ascii_uppercase()).is_some();
    if let Some(name) = mechanism.filter(|name| layer == Layer::Tls || !is_mechanism(name)) {
        return Err(format!("{name} is no SASL mechanism with this setting; correct the name"));
    }
    if config.is_broker && !config.protocols.contains_key(&listener) {
        return Err(format!("there is no listener {listener}; correct the name or remove it"));
    }
    if !config.listeners_in_use().any(|name| name == listener) {
        return Ok(Some(format!("this node does not use the listener {listener}")));
    }
    if config.has_layer(&listener, layer) {
        return Ok(None);
    }
    Err(format!(
        "the listener {listener} is {}; change that in listener.security.protocol.map or remove \
         the setting",
        config.protocol(&listener).name()
    ))
}

fn check_plain(config: &Config, name: &str, layer: Layer) -> Finding {
    let any = |has: &dyn Fn(&str) -> bool| config.listeners_in_use().any(has);
    if name == OPTIONAL_TLS {
        return Err("put listener.name.<listener>. before it".to_owned());
    }
    if config.is_broker && !any(&|listener| config.is_secured(listener)) {
        let why = "all listeners are PLAINTEXT; change that in listener.security.protocol.map or \
                   remove the setting";
        return Err(why.to_owned());
    }
    let is_ssl =
        |listener: &str| config.takes_tls(listener) && !config.protocol(listener).has_sasl();
    Ok(if !any(&|listener| config.has_layer(listener, layer)) {
        Some("no listener of this node has a protocol that uses it".to_owned())
    } else if name == "ssl.client.auth" && !any(&is_ssl) {
        Some("on SASL_SSL it needs listener.name.<listener>. before it".to_owned())
    } else {
        None
    })
}
