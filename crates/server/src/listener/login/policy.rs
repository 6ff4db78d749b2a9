//! What a listener demands of its clients, as the settings say.

use std::sync::Arc;
use std::time::Duration;

use millrace_config::{
    Config, ConfigError, Key, ListenerSettings, Reasons, SecurityProtocol, broker, key,
    millis_or_zero, or_zero, refuse,
};
use millrace_security::{KerberosRules, Mechanism, PlainUsers, SslRules, TokenValidator};

use super::{jaas, oauth};
use millrace_data_path::access::session::ListenerKind;

const MECHANISMS: Key<key::List> = broker::SASL_ENABLED_MECHANISMS;
pub(super) const SERVER_HANDLER: Key<Option<key::Text>> =
    broker::SASL_SERVER_CALLBACK_HANDLER_CLASS;

/// The security settings of one listener, apart from those of TLS itself.
pub struct ListenerPolicy {
    /// The listener's name.
    pub name: Arc<str>,
    /// Whether the listener serves controllers or brokers.
    pub kind: ListenerKind,
    /// Whether this is a controller listener or the inter-broker listener.
    pub serves_nodes: bool,
    /// The listener's entry in `listener.security.protocol.map`.
    pub protocol: SecurityProtocol,
    /// `millrace.ssl.optional`.
    pub has_optional_tls: bool,
    /// `ssl.principal.mapping.rules`.
    pub ssl_rules: SslRules,
    /// `sasl.enabled.mechanisms`, each with its `connections.max.reauth.ms`; empty without SASL.
    pub mechanisms: Vec<(Mechanism, Option<Duration>)>,
    /// The users of PLAIN, if it is enabled.
    pub plain_users: Option<PlainUsers>,
    /// The rules of OAUTHBEARER, if it is enabled.
    pub token_validator: Option<TokenValidator>,
    /// `sasl.kerberos.principal.to.local.rules`.
    pub kerberos_rules: KerberosRules,
    /// `sasl.server.max.receive.size`.
    pub max_frame_bytes: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
}

impl ListenerPolicy {
    /// Reads the settings of a listener. Waits for the disk if there is a JAAS file.
    ///
    /// # Errors
    /// Names the settings that cannot be honoured.
    pub fn read(config: &Config, name: &str) -> Result<ListenerPolicy, ConfigError> {
        let settings = config.settings.of_listener(name);
        let protocol = config.protocol(name);
        let mut reasons = Reasons::default();
        let mechanisms =
            if protocol.has_sasl() { mechanisms(&settings, &mut reasons) } else { Vec::new() };
        let has = |wanted| mechanisms.iter().any(|(mechanism, _)| *mechanism == wanted);
        let for_controllers = config.is_controller_listener(name);
        let ssl = broker::SSL_PRINCIPAL_MAPPING_RULES;
        let kerberos = broker::SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES;
        let of_gssapi = settings.of_mechanism(Mechanism::Gssapi.name());
        let ssl_rules = SslRules::parse(settings.text(ssl));
        let ssl_rules = reasons.keep(ssl_rules.map_err(|why| settings.invalid(ssl, why)));
        let plain_users = has(Mechanism::Plain).then(|| reasons.keep(plain_users(config, name)));
        let token_validator = has(Mechanism::OAuthBearer)
            .then(|| reasons.keep(oauth::validator(&config.settings, name)));
        let kerberos_rules = KerberosRules::parse(of_gssapi.text(kerberos));
        let kerberos_rules =
            reasons.keep(kerberos_rules.map_err(|why| of_gssapi.invalid(kerberos, why)));
        let (ssl_rules, kerberos_rules) = reasons.finish(ssl_rules.zip(kerberos_rules))?;
        Ok(ListenerPolicy {
            name: name.into(),
            kind: if for_controllers { ListenerKind::Controller } else { ListenerKind::Broker },
            serves_nodes: for_controllers || name == config.inter_broker_listener,
            protocol,
            has_optional_tls: config.has_optional_tls(name),
            ssl_rules,
            plain_users: plain_users.flatten(),
            token_validator: token_validator.flatten(),
            kerberos_rules,
            max_frame_bytes: or_zero(settings.get(broker::SASL_SERVER_MAX_RECEIVE_SIZE)),
            failure_delay: config.settings.get(broker::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS),
            mechanisms,
        })
    }

    /// Whether clients may log in by this mechanism.
    pub fn enables(&self, wanted: Mechanism) -> bool {
        self.mechanisms.iter().any(|(mechanism, _)| *mechanism == wanted)
    }

    /// How long a session by this mechanism may last; `None` for no limit.
    pub(super) fn max_session(&self, wanted: Mechanism) -> Option<Duration> {
        self.mechanisms.iter().find(|(mechanism, _)| *mechanism == wanted)?.1
    }
}

/// The mechanism `text` in the property `key`.
pub(super) fn parse_mechanism<K>(
    settings: &ListenerSettings<'_>,
    key: Key<K>,
    text: &str,
) -> Result<Mechanism, ConfigError> {
    Mechanism::parse(text).filter(|mechanism| *mechanism != Mechanism::Node).ok_or_else(|| {
        let known = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and GSSAPI";
        settings.invalid(key, format_args!("{text} is not one of {known}."))
    })
}

/// The simple name of the class in the property `key`, which must be one of Kafka's `built_in`
/// ones; `None` if the property is not set.
pub(super) fn built_in_class<'a, K>(
    settings: &ListenerSettings<'a>,
    key: Key<K>,
    built_in: &[&str],
) -> Result<Option<&'a str>, ConfigError> {
    let class = settings.text(key);
    let simple = class.strip_prefix("org.apache.kafka.common.security.");
    match simple.and_then(|rest| rest.rsplit('.').next()) {
        Some(simple) if built_in.contains(&simple) => Ok(Some(simple)),
        _ if class.is_empty() => Ok(None),
        _ => Err(settings.invalid(
            key,
            format_args!(
                "Millrace loads no Java classes, and {class} is not built in for this mechanism."
            ),
        )),
    }
}

/// The mechanisms that can be served. Each of the others adds to `reasons`.
fn mechanisms(
    settings: &ListenerSettings<'_>,
    reasons: &mut Reasons,
) -> Vec<(Mechanism, Option<Duration>)> {
    let read = |text: &str| {
        let mechanism = parse_mechanism(settings, MECHANISMS, text)?;
        let own = settings.of_mechanism(text);
        let handlers: &[&str] = match mechanism {
            Mechanism::Plain => &["PlainServerCallbackHandler"],
            Mechanism::OAuthBearer => &oauth::HANDLERS,
            _ => &[],
        };
        built_in_class(&own, SERVER_HANDLER, handlers)?;
        built_in_class(&own, oauth::LOGIN_HANDLER, &oauth::LOGIN_HANDLERS)?;
        let limit = millis_or_zero(own.get(broker::CONNECTIONS_MAX_REAUTH_MS));
        Ok((mechanism, Some(limit).filter(|limit| !limit.is_zero())))
    };
    let names: Vec<&str> = settings.get(MECHANISMS);
    if names.is_empty() {
        reasons.add(settings.invalid(MECHANISMS, "a listener with SASL needs a mechanism.").0);
    }
    names.into_iter().filter_map(|text| reasons.keep(read(text))).collect()
}

fn plain_users(config: &Config, listener: &str) -> Result<PlainUsers, ConfigError> {
    let entry = jaas::require(&config.settings, listener, Mechanism::Plain)?;
    if entry.module != Mechanism::Plain.login_module() {
        return refuse(format!(
            "The JAAS entry for PLAIN on the listener {listener} must name PlainLoginModule."
        ));
    }
    Ok(PlainUsers::from_jaas(&entry))
}
