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

const PREFIX: &str = "millrace.gateway.";
const HTTP: PortNames =
    PortNames { service: "HTTP gateway", setting: HTTP_LISTENER, prefix: PREFIX, scheme: "http" };
const MQTT: PortNames =
    PortNames { service: "MQTT gateway", setting: MQTT_LISTENER, prefix: PREFIX, scheme: "mqtt" };

/// The settings of both gateways.
pub struct Settings {
    pub(crate) http: Option<(Listening, http::Settings)>,
    pub(crate) mqtt: Option<(Listening, mqtt::Settings)>,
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
        given(lookup, HTTP_LISTENER).or_else(|| given(lookup, MQTT_LISTENER)).is_some()
    }

    /// Reads the settings of the gateways that are on.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub fn read(lookup: Lookup<'_>) -> Result<Settings, String> {
        let mut settings = Settings {
            http: None,
            mqtt: None,
            trust: StoreSettings::read(lookup, PREFIX, "ssl.truststore."),
        };
        if given(lookup, HTTP_LISTENER).is_some() {
            let limit = "millrace.gateway.http.max.connections";
            let max_connections = number(lookup, limit, DEFAULT_HTTP_CONNECTIONS)?;
            let listening = Listening { port: Port::read(&HTTP, lookup)?, max_connections };
            let own = http::Settings::read(lookup, &listening.port.host)?;
            settings.http = Some((listening, own));
        }
        if given(lookup, MQTT_LISTENER).is_some() {
            let limit = "millrace.gateway.mqtt.max.connections";
            let max_connections = number(lookup, limit, DEFAULT_MQTT_CONNECTIONS)?;
            let mut port = Port::read(&MQTT, lookup)?;
            let own = mqtt::Settings::read(lookup, &mut port)?;
            settings.mqtt = Some((Listening { port, max_connections }, own));
        }
        if HTTP.has_key(lookup) && !settings.ports().any(Port::has_tls) {
            return Err(if settings.http.is_some() { HTTP } else { MQTT }.key_mismatch());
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

    /// Lowers the limits of connections, so that callers leave files for the connections to brokers.
    pub(crate) fn fit_open_files(&mut self, open_files: usize) {
        let http = self.http.as_mut().map(|(listening, _)| (listening, "HTTP", open_files / 4));
        let mqtt = self.mqtt.as_mut().map(|(listening, _)| (listening, "MQTT", open_files / 4 * 3));
        for (listening, protocol, most) in http.into_iter().chain(mqtt) {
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
        let http = self.http.as_ref().map(|(listening, _)| &listening.port);
        http.into_iter().chain(self.mqtt.as_ref().map(|(listening, _)| &listening.port))
    }
}
