//! The settings that begin with `millrace.gateway.`.

use millrace_edge::{Port, PortNames, StoreSettings};
use millrace_host::Host;
use millrace_host::tls::Lookup;

use crate::limits::{DEFAULT_HTTP_CONNECTIONS, DEFAULT_MQTT_CONNECTIONS};
use crate::values::{given, number};
use crate::{http, mqtt};

/// The setting that turns the HTTP gateway on.
pub const HTTP_LISTENER: &str = "millrace.gateway.http.listener";
/// The setting that turns the MQTT gateway on.
pub const MQTT_LISTENER: &str = "millrace.gateway.mqtt.listener";
/// The setting that opens the port of the schema registry.
pub const SCHEMAS_LISTENER: &str = "millrace.gateway.schemas.listener";

const PREFIX: &str = "millrace.gateway.";
const HTTP: PortNames =
    PortNames { service: "HTTP gateway", setting: HTTP_LISTENER, prefix: PREFIX, scheme: "http" };
const MQTT: PortNames =
    PortNames { service: "MQTT gateway", setting: MQTT_LISTENER, prefix: PREFIX, scheme: "mqtt" };
const SCHEMAS: PortNames = PortNames {
    service: "schema registry",
    setting: SCHEMAS_LISTENER,
    prefix: PREFIX,
    scheme: "http",
};

/// The settings of all gateways.
pub struct Settings {
    pub(crate) http: Option<(Listening, http::Settings)>,
    pub(crate) mqtt: Option<(Listening, mqtt::Settings)>,
    pub(crate) schemas: Option<(Listening, http::Settings)>,
    /// The `ssl.truststore.*` settings for the brokers.
    pub(crate) trust: StoreSettings,
}

/// The port of one gateway.
pub(crate) struct Listening {
    pub port: Port,
    pub max_connections: usize,
}

impl Settings {
    /// Whether the settings turn a gateway on.
    pub fn is_any_on(lookup: Lookup<'_>) -> bool {
        [HTTP_LISTENER, MQTT_LISTENER, SCHEMAS_LISTENER]
            .into_iter()
            .any(|name| given(lookup, name).is_some())
    }

    /// Reads the settings of the gateways that are on.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub fn read(lookup: Lookup<'_>) -> Result<Settings, String> {
        let mut settings = Settings {
            http: None,
            mqtt: None,
            schemas: None,
            trust: StoreSettings::read(lookup, PREFIX, "ssl.truststore."),
        };
        for (names, place) in [(&HTTP, &mut settings.http), (&SCHEMAS, &mut settings.schemas)] {
            if given(lookup, names.setting).is_none() {
                continue;
            }
            let limit = "millrace.gateway.http.max.connections";
            let max_connections = number(lookup, limit, DEFAULT_HTTP_CONNECTIONS)?;
            let listening = Listening { port: Port::read(names, lookup)?, max_connections };
            let own = http::Settings::read(lookup, &listening.port.host)?;
            *place = Some((listening, own));
        }
        if given(lookup, MQTT_LISTENER).is_some() {
            let limit = "millrace.gateway.mqtt.max.connections";
            let max_connections = number(lookup, limit, DEFAULT_MQTT_CONNECTIONS)?;
            let mut port = Port::read(&MQTT, lookup)?;
            let own = mqtt::Settings::read(lookup, &mut port)?;
            settings.mqtt = Some((Listening { port, max_connections }, own));
        }
        if HTTP.has_key(lookup) && !settings.ports().any(Port::has_tls) {
            let first =
                [HTTP, SCHEMAS].into_iter().find(|names| given(lookup, names.setting).is_some());
            return Err(first.unwrap_or(MQTT).key_mismatch());
        }
        Ok(settings)
    }

    /// Why the gateways would not start, each a sentence for the operator. Blocks. `has_logins` says
    /// whether callers log in, and `others` are the process's other ports, each with its host.
    pub fn obstacles(&self, host: &Host, has_logins: bool, others: &[(&str, u16)]) -> Vec<String> {
        let mut others = others.to_vec();
        let mut reasons = Vec::new();
        for port in self.ports() {
            reasons.extend(port.obstacles(host, has_logins, &others));
            others.push((&port.host, port.number));
        }
        reasons.dedup();
        reasons
    }

    /// Refuses what only a gateway inside a broker can do. The error is a sentence for the operator.
    pub fn check_outside_broker(&self) -> Result<(), String> {
        self.mqtt.as_ref().map_or(Ok(()), |(_, mqtt)| mqtt.check_outside_broker())
    }

    /// What may be a mistake although the gateways start, each a sentence for the operator.
    pub fn warnings(&self) -> Vec<String> {
        self.mqtt.as_ref().map(|(_, mqtt)| mqtt.warnings()).unwrap_or_default()
    }

    /// Lowers the limits of connections, so that callers leave files for the connections to brokers.
    pub(crate) fn fit_open_files(&mut self, open_files: usize) {
        let http = self.http.as_mut().map(|(listening, _)| (listening, "HTTP", open_files / 4));
        let mqtt = self.mqtt.as_mut().map(|(listening, _)| (listening, "MQTT", open_files / 4 * 3));
        let schemas =
            self.schemas.as_mut().map(|(listening, _)| (listening, "schema", open_files / 4));
        for (listening, protocol, most) in http.into_iter().chain(mqtt).chain(schemas) {
            if listening.max_connections > most {
                listening.max_connections = most;
                tracing::info!(
                    "the {protocol} gateway takes only {most} connections; for more, raise the limit of open files and the memory"
                );
            }
        }
    }

    /// Binds the ports, and frees them again.
    ///
    /// # Errors
    /// If a port cannot be bound.
    pub async fn try_ports(&self, host: &Host) -> Result<(), String> {
        for port in self.ports() {
            port.bind(host, false).await?;
        }
        Ok(())
    }

    fn ports(&self) -> impl Iterator<Item = &Port> {
        let http = self.http.iter().chain(&self.schemas).map(|(listening, _)| &listening.port);
        http.chain(self.mqtt.as_ref().map(|(listening, _)| &listening.port))
    }
}
