//! What a broker tells the web console and the gateways in its process. They are ordinary clients of
//! one listener, and get neither a key nor a credential from here.

mod sockets;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_config::{Config, ConfigError, Endpoint, Key, broker, key, refuse};
use millrace_host::{BoxListener, BoxStream, Network, tls};
use millrace_metadata::{Acl, Acls};
use millrace_model::{Permission, Principal, Secret, set_of};
use millrace_security::Mechanism;

pub use millrace_data_path::access::audit::GatewayVerdict;
use millrace_data_path::node::Node;
use sockets::{CountedListener, Files};

/// The web console.
pub const CONSOLE: Service = Service {
    name: "console",
    setting: broker::MILLRACE_CONSOLE_BROKER_LISTENER_NAME,
    is_for_operators: true,
};
/// The gateways for HTTP and MQTT.
pub const GATEWAYS: Service = Service {
    name: "gateway",
    setting: broker::MILLRACE_GATEWAY_BROKER_LISTENER_NAME,
    is_for_operators: false,
};

/// A client of the broker in its own process.
pub struct Service {
    name: &'static str,
    /// Names its listener.
    setting: Key<key::Text>,
    /// Whether it may use an open listener that is meant for nodes or super users.
    is_for_operators: bool,
}

/// The listener of which a service is a client.
pub struct ClientListener {
    /// The listener's name.
    pub name: String,
    /// The listener's mechanisms whose credential a person can type. Empty if it is open.
    pub mechanisms: Vec<Mechanism>,
    /// `sasl.oauthbearer.sub.claim.name`.
    pub subject_claim: String,
    /// If the listener has TLS, its `ssl.*` settings without those of its key.
    pub trust: Option<BTreeMap<String, Secret>>,
    node: Arc<Node>,
    bound: (String, u16),
}

impl ClientListener {
    /// The listener that the settings of a broker select. `port_of` gives a listener's port.
    ///
    /// # Errors
    /// If the settings select no listener, or one at which no person can log in through a browser.
    pub fn of(
        node: &Arc<Node>,
        service: &Service,
        port_of: &dyn Fn(&str) -> Option<u16>,
    ) -> Result<ClientListener, ConfigError> {
        let config = node.config();
        let endpoint = select(&config, service)?;
        let name = &endpoint.name;
        let settings = config.settings.of_listener(name);
        let protocol = config.protocol(name);
        let oauth = settings.of_mechanism(Mechanism::OAuthBearer.name());
        let mechanisms = mechanisms(&config, service, name)?;
        let is_of_trust = |name: &&str| !name.starts_with("ssl.key") && *name != "ssl.client.auth";
        let trust = tls::SETTINGS.into_iter().filter(is_of_trust);
        let trust =
            trust.filter_map(|name| Some((name.into(), settings.given_by_name(name)?.into())));
        Ok(ClientListener {
            name: name.clone(),
            mechanisms,
            subject_claim: oauth.text(broker::SASL_OAUTHBEARER_SUB_CLAIM_NAME).to_owned(),
            trust: protocol.has_tls().then(|| trust.collect()),
            node: node.clone(),
            bound: (endpoint.connectable_host(), port_of(name).unwrap_or(endpoint.port)),
        })
    }

    /// Whether people must log in at the listener that the settings select.
    ///
    /// # Errors
    /// As [`ClientListener::of`].
    pub fn has_logins(config: &Config, service: &Service) -> Result<bool, ConfigError> {
        Ok(!mechanisms(config, service, &select(config, service)?.name)?.is_empty())
    }

    /// The advertised host and port; `None` until this broker serves clients.
    pub fn advertised(&self) -> Option<(String, u16)> {
        let is_serving = *self.node.lifecycle.serving.borrow();
        let image = self.node.image();
        let listener = image.broker(self.node.id)?.listener(&self.name)?;
        is_serving.then(|| (listener.host.clone(), listener.port))
    }

    /// Writes a line about a caller of a gateway to the node's audit log.
    pub fn audit(&self, verdict: GatewayVerdict, fields: &[(&'static str, &dyn Display)]) {
        self.node.audit.at_gateway(verdict, fields);
    }

    /// An ACL because of which `principal` may have more rights at some address than at `browser`.
    /// An unknown address is taken to have the fewest rights.
    pub fn bypassed_acl(&self, principal: &Principal, browser: Option<IpAddr>) -> Option<String> {
        let authorizer = &self.node.authorizer;
        if !authorizer.uses_acls() || authorizer.is_super_user(principal) {
            return None;
        }
        bypassed(self.node.image().acls(), principal, browser).map(Acl::to_string)
    }
}

/// The node's network, in which its own advertised address leads to its own socket. In a container
/// that address often works only outside. Its sockets count in the node's budgets.
impl Network for ClientListener {
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<BoxListener>> {
        Box::pin(async move {
            let listener = self.node.host.network.listen(host, port).await?;
            Ok(Box::new(CountedListener { listener, node: self.node.clone() }) as BoxListener)
        })
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<BoxStream>> {
        let is_own = self.advertised().is_some_and(|own| own.0 == host && own.1 == port);
        let (host, port) =
            if is_own { (self.bound.0.as_str(), self.bound.1) } else { (host, port) };
        Box::pin(async move {
            let files = Files::take(&self.node, 1 + usize::from(is_own))?;
            Ok(files.attach(self.node.host.network.connect(host, port).await?))
        })
    }
}

/// Among several listeners there is no default, since one that is open may be meant for nodes only.
fn select<'a>(config: &'a Config, service: &Service) -> Result<&'a Endpoint, ConfigError> {
    let Service { name: service, setting, .. } = service;
    let wanted = config.settings.text(*setting);
    let all = config.listeners.iter().filter(|own| !config.is_controller_listener(&own.name));
    let mut chosen =
        all.clone().filter(|own| wanted.is_empty() || own.name.eq_ignore_ascii_case(wanted));
    if let (Some(endpoint), None) = (chosen.next(), chosen.next()) {
        return Ok(endpoint);
    }
    let names = Vec::from_iter(all.map(|own| own.name.as_str())).join(", ");
    refuse(format!(
        "The {service} needs a listener to log people in; set {setting} to one of {names}."
    ))
}

/// The mechanisms of the listener `name` whose credential a person can type.
fn mechanisms(
    config: &Config,
    service: &Service,
    name: &str,
) -> Result<Vec<Mechanism>, ConfigError> {
    let Service { name: service, setting, is_for_operators } = service;
    let settings = config.settings.of_listener(name);
    let protocol = config.protocol(name);
    let oauth = settings.of_mechanism(Mechanism::OAuthBearer.name());
    let enabled = settings
        .get::<Vec<&str>>(broker::SASL_ENABLED_MECHANISMS)
        .into_iter()
        .filter_map(Mechanism::parse);
    let mechanisms = Vec::from_iter(enabled.filter(|mechanism| match mechanism {
        _ if !protocol.has_sasl() => false,
        Mechanism::Plain | Mechanism::Scram(_) => true,
        Mechanism::OAuthBearer => {
            !oauth.text(broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_URL).is_empty()
        }
        Mechanism::Gssapi | Mechanism::Node => false,
    }));
    // With SASL the setting counts only with the listener's prefix (KIP-684).
    let client_auth = settings.given(broker::SSL_CLIENT_AUTH).filter(|_| !protocol.has_sasl());
    let client_auth =
        settings.prefixed(broker::SSL_CLIENT_AUTH).or(client_auth).unwrap_or_default();
    if (protocol.has_tls() && client_auth.eq_ignore_ascii_case("required"))
        || (protocol.has_sasl() && mechanisms.is_empty())
    {
        return refuse(format!(
            "The {service} cannot log a person in at the listener {name}; set {setting} to one \
                 with PLAIN, SCRAM or signed tokens that requires no client certificate."
        ));
    }
    if mechanisms.is_empty() && !is_for_operators && is_privileged(config, name) {
        return refuse(format!(
            "At the listener {name}, callers of the {service} would have the permissions of nodes \
             or of a super user without a login; set {setting} to a listener with SASL."
        ));
    }
    Ok(mechanisms)
}

/// Whether an open listener gives more than a guarded cluster means to give to strangers.
fn is_privileged(config: &Config, name: &str) -> bool {
    let has_authorizer = !config.settings.text(broker::AUTHORIZER_CLASS_NAME).is_empty();
    let mut super_users = config.settings.text(broker::SUPER_USERS).split(';').map(str::trim);
    let is_super_user = super_users.any(|user| user == Principal::anonymous().as_str());
    let mut others = config.listeners.iter().map(|other| &other.name);
    let has_guarded_listener = others.any(|other| {
        let protocol = config.protocol(other);
        let is_guarded = protocol.has_sasl() || protocol.has_tls();
        is_guarded && other != name && !config.is_controller_listener(other)
    });
    (has_authorizer && is_super_user)
        || (name == config.inter_broker_listener && has_guarded_listener)
}

/// Brokers see the console's address, which address translation may change on the way. So the
/// browser's address must be as good as any: it has no DENY of its own, and lacks no ALLOW.
fn bypassed<'a>(acls: &'a Acls, principal: &Principal, browser: Option<IpAddr>) -> Option<&'a Acl> {
    let own = acls.iter().filter(|acl| [principal.as_str(), "User:*"].contains(&&*acl.principal));
    let own = Vec::from_iter(own.map(Arc::as_ref));
    let right = |acl: &'a Acl| (acl.permission, acl.kind, acl.pattern, &acl.name, acl.operation);
    let holds = |acl: &Acl| acl.host == "*" || browser.is_some_and(|address| acl.is_at(address));
    let at_browser = set_of(own.iter().copied().filter(|acl| holds(acl)).map(right));
    own.into_iter().find(|acl| match acl.permission {
        Permission::Allow => !at_browser.contains(&right(acl)),
        Permission::Deny => acl.host != "*" && (browser.is_none() || holds(acl)),
    })
}
