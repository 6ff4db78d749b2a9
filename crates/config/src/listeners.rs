//! Listeners: names, addresses, protocols and purposes.

use std::collections::BTreeMap;

use crate::settings::{Settings, Source};
use crate::valid::{split_address, split_list};
use crate::{ConfigError, Endpoint, SecurityProtocol, broker, refuse};

/// The listeners of a node.
pub(super) struct Listeners {
    pub bound: Vec<Endpoint>,
    pub advertised: Vec<Endpoint>,
    pub inter_broker: String,
    pub controller: Vec<String>,
    pub protocols: Protocols,
}

/// Reads the listeners. Messages are Kafka's where Kafka checks the same.
pub(super) fn read(settings: &Settings) -> Result<Listeners, ConfigError> {
    let protocols = protocols(settings)?;
    let controller = controller_names(settings);
    let bound = parse_all(settings.text(broker::LISTENERS), &protocols)?;
    refuse_shared_ports(settings.text(broker::LISTENERS), &bound)?;
    let inter_broker = inter_broker(settings)?;
    let (of_controller, of_broker): (Vec<_>, Vec<_>) =
        bound.iter().cloned().partition(|endpoint| controller.contains(&endpoint.name));
    let given = settings.given(broker::ADVERTISED_LISTENERS);
    let mut advertised = given.map_or(Ok(of_broker), |text| parse_all(text, &protocols))?;
    for endpoint in of_controller {
        if !advertised.iter().any(|other| other.name == endpoint.name) {
            advertised.push(endpoint);
        }
    }
    if advertised.iter().any(|e| e.host == "0.0.0.0" && !controller.contains(&e.name)) {
        return refuse(
            "advertised.listeners cannot use the nonroutable meta-address 0.0.0.0. Use a routable \
             IP address.",
        );
    }
    if let Some(name) = controller.iter().find(|name| !protocols.contains_key(*name)) {
        return refuse(format!(
            "Controller listener with name {name} defined in controller.listener.names not found \
             in listener.security.protocol.map (an explicit security mapping for each controller \
             listener is required if listener.security.protocol.map is non-empty, or if there are \
             security protocols other than PLAINTEXT in use)"
        ));
    }
    let asked = settings.at(Source::Static, broker::SECURITY_INTER_BROKER_PROTOCOL.name);
    if let Some((asked, mapped)) = asked.zip(protocols.get(&inter_broker))
        && asked != mapped.name()
    {
        return refuse(format!(
            "security.inter.broker.protocol is {asked}, but listener.security.protocol.map makes \
             that listener {}. Use inter.broker.listener.name instead.",
            mapped.name()
        ));
    }
    Ok(Listeners { bound, advertised, inter_broker, controller, protocols })
}

fn controller_names(settings: &Settings) -> Vec<String> {
    settings
        .get::<Vec<&str>>(broker::CONTROLLER_LISTENER_NAMES)
        .into_iter()
        .map(str::to_ascii_uppercase)
        .collect()
}

type Protocols = BTreeMap<String, SecurityProtocol>;

/// `listener.security.protocol.map`; while it is at its default, controller listeners without an
/// entry are PLAINTEXT, as in Kafka.
fn protocols(settings: &Settings) -> Result<Protocols, ConfigError> {
    let key = broker::LISTENER_SECURITY_PROTOCOL_MAP;
    let mut protocols = Protocols::new();
    for entry in split_list(settings.text(key)) {
        let Some((listener, protocol)) = entry.rsplit_once(':') else {
            return refuse(format!(
                "Error parsing configuration property '{key}': '{entry}' is not of the form \
                 listener:protocol"
            ));
        };
        let protocol = protocol.trim().to_ascii_uppercase();
        let Some(protocol) = SecurityProtocol::parse(&protocol) else {
            return refuse(format!("Invalid security protocol `{protocol}` defined in {key}"));
        };
        protocols.insert(listener.trim().to_ascii_uppercase(), protocol);
    }
    let is_default = settings.at(Source::Static, key.name).is_none();
    let only_plaintext = settings.get::<Vec<&str>>(broker::LISTENERS).iter().all(|listener| {
        let listener = listener.split("://").next().unwrap_or_default();
        !["SSL", "SASL_PLAINTEXT", "SASL_SSL"].contains(&listener.to_ascii_uppercase().as_str())
    });
    if is_default && only_plaintext {
        for controller in controller_names(settings) {
            protocols.entry(controller).or_insert(SecurityProtocol::Plaintext);
        }
    }
    Ok(protocols)
}

fn parse_all(text: &str, protocols: &Protocols) -> Result<Vec<Endpoint>, ConfigError> {
    let entries = split_list(text);
    let all = format!("[{}]", entries.join(", "));
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for entry in &entries {
        let Some((name, address)) = entry.split_once("://") else {
            return refuse(format!("Unable to parse a listener name from {entry}"));
        };
        let name = name.to_ascii_uppercase();
        let creating = format!("Error creating broker listeners from '{all}':");
        if !protocols.contains_key(&name) {
            return refuse(format!("{creating} No security protocol defined for listener {name}"));
        }
        let Some((host, port)) = split_address(address) else {
            return refuse(format!("{creating} Unable to parse {entry} to a broker endpoint"));
        };
        if endpoints.iter().any(|other| other.name == name) {
            return refuse(format!(
                "{creating} Each listener must have a different name, listeners: {all}"
            ));
        }
        endpoints.push(Endpoint { name, host, port });
    }
    Ok(endpoints)
}

fn refuse_shared_ports(text: &str, bound: &[Endpoint]) -> Result<(), ConfigError> {
    for (place, one) in bound.iter().enumerate() {
        let shared = |other: &Endpoint| {
            let both_families = one.host.contains(':') != other.host.contains(':')
                && !one.host.is_empty()
                && !other.host.is_empty();
            one.port != 0 && one.port == other.port && !both_families
        };
        if bound[..place].iter().any(shared) {
            let all = format!("[{}]", split_list(text).join(", "));
            return refuse(format!(
                "Error creating broker listeners from '{all}': Each listener must have a different \
                 port, listeners: {all}"
            ));
        }
    }
    Ok(())
}

fn inter_broker(settings: &Settings) -> Result<String, ConfigError> {
    let given = settings.at(Source::Static, broker::INTER_BROKER_LISTENER_NAME.name);
    let protocol = settings.at(Source::Static, broker::SECURITY_INTER_BROKER_PROTOCOL.name);
    if given.is_some() && protocol.is_some() {
        return refuse(
            "Only one of inter.broker.listener.name and security.inter.broker.protocol should be \
             set.",
        );
    }
    let protocol = settings.text(broker::SECURITY_INTER_BROKER_PROTOCOL);
    Ok(given.unwrap_or(protocol).to_ascii_uppercase())
}

fn names<'a>(endpoints: impl Iterator<Item = &'a Endpoint>) -> String {
    let names: Vec<&str> = endpoints.map(|endpoint| endpoint.name.as_str()).collect();
    names.join(",")
}

impl Listeners {
    /// Checks the listeners against `process.roles`.
    pub(super) fn check_roles(
        &self,
        is_broker: bool,
        is_controller: bool,
    ) -> Result<(), ConfigError> {
        let has_controllers = self.bound.iter().any(|e| self.controller.contains(&e.name));
        let has_others = self.bound.iter().any(|e| !self.controller.contains(&e.name));
        if !is_broker && has_others {
            return refuse(
                "The listeners config must only contain KRaft controller listeners from \
                 controller.listener.names when process.roles=controller",
            );
        }
        if is_controller && !has_controllers {
            return refuse(
                "controller.listener.names must contain at least one value appearing in the \
                 'listeners' configuration when running the KRaft controller role",
            );
        }
        if !is_controller && has_controllers {
            return refuse(
                "controller.listener.names must not contain a value appearing in the 'listeners' \
                 configuration when running KRaft with just the broker role",
            );
        }
        if is_broker { self.check_broker() } else { Ok(()) }
    }

    fn check_broker(&self) -> Result<(), ConfigError> {
        let of_brokers = || self.advertised.iter().filter(|e| !self.controller.contains(&e.name));
        if of_brokers().next().is_none() {
            return refuse(
                "There must be at least one broker advertised listener. Perhaps all listeners \
                 appear in controller.listener.names?",
            );
        }
        if !of_brokers().any(|endpoint| endpoint.name == self.inter_broker) {
            return refuse(format!(
                "inter.broker.listener.name must be a listener name defined in \
                 advertised.listeners. The valid options based on currently configured listeners \
                 are {}",
                names(of_brokers())
            ));
        }
        let is_bound = |endpoint: &Endpoint| self.bound.iter().any(|b| b.name == endpoint.name);
        if !self.advertised.iter().all(is_bound) {
            return refuse(format!(
                "advertised.listeners listener names must be equal to or a subset of the ones \
                 defined in listeners. Found {}. The valid options based on the current \
                 configuration are {}",
                names(self.advertised.iter()),
                names(self.bound.iter())
            ));
        }
        Ok(())
    }
}
