//! Finds settings of TLS, SASL and authorizers that this node does not use. Kafka ignores them, so
//! each gets a warning and the node starts.

use millrace_host::tls::ALLOW_SHA1;
use millrace_security::{JaasEntry, Mechanism};

use crate::names::{row_of, split_prefix};
use crate::table::Effect;
use crate::{Config, Key, Reasons, SecurityProtocol, Settings, Sources, broker};

/// The authorizer that decides by ACLs.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The authorizer that asks Open Policy Agent.
pub const OPA_AUTHORIZER: &str = "org.openpolicyagent.kafka.OpaAuthorizer";

/// The first byte of a TLS handshake.
pub const TLS_FIRST_BYTE: u8 = 0x16;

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
        if name.starts_with("ssl.")
            || [broker::MILLRACE_SSL_OPTIONAL.name, ALLOW_SHA1].contains(&name)
        {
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
    pub fn has_optional_tls(&self, listener: &str) -> bool {
        self.settings.of_listener(listener).get(broker::MILLRACE_SSL_OPTIONAL)
    }

    /// Whether a listener takes connections with TLS.
    pub fn takes_tls(&self, listener: &str) -> bool {
        self.protocol(listener).has_tls() || self.has_optional_tls(listener)
    }

    /// Whether a listener has TLS or SASL.
    pub fn is_secured(&self, listener: &str) -> bool {
        self.takes_tls(listener) || self.protocol(listener).has_sasl()
    }

    /// Whether this node listens under this name.
    pub fn binds(&self, listener: &str) -> bool {
        self.listeners.iter().any(|endpoint| endpoint.name == listener)
    }

    /// The listener at which this node calls controllers.
    pub fn controller_listener(&self) -> &str {
        &self.controller_listeners[0]
    }

    /// The listeners that this node binds or dials.
    pub fn listeners_in_use(&self) -> impl Iterator<Item = &str> {
        let dialled = Some(self.controller_listener()).filter(|name| !self.binds(name));
        self.listeners.iter().map(|endpoint| endpoint.name.as_str()).chain(dialled)
    }

    /// The listeners in use that the operator has configured. Only these tell whether the operator
    /// means the node to be secured.
    pub fn configured_listeners(&self) -> impl Iterator<Item = &str> {
        self.listeners_in_use().filter(|name| Some(*name) != self.private_controller.as_deref())
    }

    fn has_layer(&self, listener: &str, layer: Layer) -> bool {
        match layer {
            Layer::Tls => self.takes_tls(listener),
            Layer::Sasl => self.protocol(listener).has_sasl(),
        }
    }
}

/// Returns the warnings, and adds what ends the start to `reasons`.
pub(super) fn check(config: &Config, sources: &Sources, reasons: &mut Reasons) -> Vec<String> {
    let mut warnings = check_authorizer(&config.settings, sources);
    for name in config.settings.names() {
        let value = config.settings.value_by_name(name).unwrap_or_default();
        let row = row_of(name).filter(|row| !value.is_empty() && !row.is_default(value));
        let row = row.filter(|row| row.effect == Effect::Enforced);
        // Strimzi always writes the default `https` as `HTTPS`.
        let row = row.filter(|row| !row.is_default(&value.to_ascii_lowercase()));
        let Some((row, layer)) = row.and_then(|row| Some((row, Layer::of(row.name)?))) else {
            continue;
        };
        let setting = sources.spelling(name);
        if name == broker::MILLRACE_SSL_OPTIONAL.name {
            reasons.add(format!(
                "The setting {setting} would open all listeners: put listener.name.<listener>. \
                 before it."
            ));
        }
        let unused = match split_prefix(name) {
            Some((listener, rest)) => {
                let mechanism = rest.strip_suffix(row.name).and_then(|m| m.strip_suffix('.'));
                check_prefixed(config, listener, mechanism, layer)
            }
            None => check_plain(config, name, layer),
        };
        if let Some(why) = unused {
            warnings.push(format!("The setting {setting} has no effect: {why}."));
        } else if row.name == "sasl.jaas.config"
            && let Err(why) = JaasEntry::parse(value)
        {
            reasons.add(format!("Invalid value for configuration {setting}: {why}"));
        }
    }
    let tls_as_length = usize::from(TLS_FIRST_BYTE) << 24;
    let has_optional_tls = config.listeners_in_use().any(|name| config.has_optional_tls(name));
    if has_optional_tls && config.limits.request_bytes >= tls_as_length {
        reasons.add(format!(
            "With {}, socket.request.max.bytes must be below {tls_as_length}.",
            broker::MILLRACE_SSL_OPTIONAL
        ));
    }
    let optional = config.listeners_in_use().filter(|name| config.has_optional_tls(name));
    warnings.extend(optional.map(|name| {
        format!(
            "The listener {name} also takes connections without TLS; remove {} when all nodes use \
             TLS.",
            config.settings.of_listener(name).spelling(broker::MILLRACE_SSL_OPTIONAL)
        )
    }));
    warnings
}

/// Why a setting with a listener's prefix is unused, if it is.
fn check_prefixed(
    config: &Config,
    prefix: &str,
    mechanism: Option<&str>,
    layer: Layer,
) -> Option<String> {
    let listener = prefix.to_ascii_uppercase();
    let mechanism = mechanism.map(str::to_ascii_uppercase);
    if config.is_broker && !config.protocols.contains_key(&listener) {
        return Some(format!("there is no listener {listener}; correct the name or remove it"));
    }
    if let Some(name) = &mechanism
        && (layer == Layer::Tls || Mechanism::parse(name).is_none())
    {
        return Some(format!("{name} is no SASL mechanism with this setting; correct the name"));
    }
    if !config.listeners_in_use().any(|name| name == listener) {
        return Some(format!("this node does not use the listener {listener}"));
    }
    if !config.has_layer(&listener, layer) {
        return Some(format!(
            "the listener {listener} is {}; change that in listener.security.protocol.map or remove \
             the setting",
            config.protocol(&listener).name()
        ));
    }
    let enabled =
        config.settings.of_listener(&listener).get::<Vec<&str>>(broker::SASL_ENABLED_MECHANISMS);
    let disabled = mechanism.filter(|name| config.binds(&listener) && !enabled.contains(&&**name));
    disabled.map(|name| format!("{name} is not in sasl.enabled.mechanisms of that listener"))
}

/// Why a setting without a prefix is unused, if it is.
fn check_plain(config: &Config, name: &str, layer: Layer) -> Option<String> {
    let any = |has: &dyn Fn(&str) -> bool| config.configured_listeners().any(has);
    let is_ssl =
        |listener: &str| config.takes_tls(listener) && !config.protocol(listener).has_sasl();
    let why = if config.is_broker && !any(&|listener| config.is_secured(listener)) {
        "all listeners are PLAINTEXT; change that in listener.security.protocol.map or remove the \
         setting"
    } else if !any(&|listener| config.has_layer(listener, layer)) {
        "no listener of this node has a protocol that uses it"
    } else if name == "ssl.client.auth" && !any(&is_ssl) {
        "on SASL_SSL it needs listener.name.<listener>. before it"
    } else {
        return None;
    };
    Some(why.to_owned())
}

fn check_authorizer(settings: &Settings, sources: &Sources) -> Vec<String> {
    let needs: [(Key, &[&str]); 4] = [
        (broker::SUPER_USERS.untyped(), &[STANDARD_AUTHORIZER, OPA_AUTHORIZER]),
        (broker::MILLRACE_AUDIT_ALLOWED_SAMPLE.untyped(), &[STANDARD_AUTHORIZER, OPA_AUTHORIZER]),
        (broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND.untyped(), &[STANDARD_AUTHORIZER]),
        (broker::OPA_AUTHORIZER_URL.untyped(), &[OPA_AUTHORIZER]),
    ];
    let class = settings.text(broker::AUTHORIZER_CLASS_NAME);
    let open = if class.is_empty() { ", and every client may do everything" } else { "" };
    let mut warnings = Vec::new();
    for (key, classes) in needs {
        if settings.text(key) != Settings::default().text(key) && !classes.contains(&class) {
            warnings.push(format!(
                "The setting {} has no effect{open}: set authorizer.class.name={}, or remove the \
                 setting.",
                sources.spelling(key.name),
                classes[0]
            ));
        }
    }
    let controllers = settings.get::<Vec<&str>>(broker::CONTROLLER_LISTENER_NAMES);
    let is_late = |name: &&str| !controllers.iter().any(|own| own.eq_ignore_ascii_case(name));
    let late = settings
        .get::<Option<Vec<&str>>>(broker::EARLY_START_LISTENERS)
        .unwrap_or_default()
        .into_iter()
        .filter(is_late);
    warnings.extend(late.map(|name| {
        format!(
            "The setting {} has no effect for {name}: only controller listeners serve before the \
             ACLs are loaded.",
            sources.spelling("early.start.listeners")
        )
    }));
    warnings
}
