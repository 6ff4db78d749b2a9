//! Settings that Millrace does not obey. Most only cause a warning. A setting that decides who
//! belongs to the cluster, who may connect or where data are kept ends the start instead, with one
//! message that lists all of them.

use super::listener_settings::split_prefix;
use super::security::Layer;
use super::sources::Sources;
use super::table::{Effect, Property};
use super::{ConfigError, providers};

/// Prefixes of security settings that are not in the table: those of container images, and typos.
const SECURITY: &[&str] = &[
    "allow.everyone.",
    "authorizer.",
    "certificate.password",
    "client.passwords",
    "client.users",
    "controller.password",
    "controller.user",
    "inter.broker.password",
    "inter.broker.user",
    "millrace.audit.",
    "millrace.console.",
    "millrace.http.",
    "millrace.node.",
    "millrace.oauth.",
    "millrace.ssl.",
    "opa.",
    "sasl.",
    "ssl.",
    "super.user",
    "tls.",
];

/// The unsupported settings found so far, named as the user wrote them.
pub(super) struct Unsupported<'a> {
    sources: &'a Sources,
    warnings: Vec<String>,
    /// Settings of ZooKeeper in a node that has no `process.roles`.
    zookeeper: Vec<String>,
    /// Settings of features that Millrace does not have.
    features: Vec<String>,
}

impl<'a> Unsupported<'a> {
    pub(super) fn new(sources: &'a Sources) -> Unsupported<'a> {
        let given = |names: [&str; 2]| {
            let places = [&sources.environment.properties, &sources.overrides];
            places.iter().any(|place| names.iter().any(|name| place.contains_key(*name)))
        };
        let is_alone = sources.is_default_node
            && given(["node.id", "broker.id"])
            && !given(["controller.quorum.voters", "controller.quorum.bootstrap.servers"]);
        let warning = "This node is a cluster of its own. For it to join others, set process.roles \
                       and controller.quorum.voters beside its id.";
        let warnings = is_alone.then(|| warning.to_owned()).into_iter().collect();
        Unsupported { sources, warnings, zookeeper: Vec::new(), features: Vec::new() }
    }

    /// Looks at a property, its row in the table and its value in canonical form.
    pub(super) fn check(&mut self, name: &str, row: Option<&Property>, value: &str) {
        let has_no_meaning = match row {
            Some(row) => row.is_default(value) || (value.is_empty() && row.default.is_none()),
            None => value.is_empty() || providers::is_parameter(name),
        };
        if has_no_meaning {
            return;
        }
        let setting = self.sources.spelling(name).to_owned();
        match row.map(|row| (row.effect, row.name == name || takes_prefix(row))) {
            Some((Effect::StopsStart, _)) => self.features.push(setting),
            Some(_) if name == "cordoned.log.dirs" => self.warnings.push(format!(
                "The setting {setting} has no effect at a start; set it with kafka-configs.sh."
            )),
            Some((Effect::Enforced, true)) => {}
            Some((Effect::Enforced, false)) if is_about_security(name) => {
                self.features.push(setting)
            }
            Some(_) => {
                self.warnings.push(format!("The setting {setting} has no effect in Millrace yet."));
            }
            None if name == "zookeeper.connect" && !self.sources.has("process.roles") => {
                self.zookeeper.push(setting);
            }
            None => self.check_unknown(name, &setting),
        }
    }

    fn check_unknown(&mut self, name: &str, setting: &str) {
        let suggestion = self.sources.suggestion(name);
        let hint = suggestion.map(|known| format!(" (did you mean {known}?)")).unwrap_or_default();
        // Many compose files give the broker this setting of clients, which Kafka ignores too.
        if is_about_security(name) && name != "sasl.mechanism" {
            self.features.push(format!("{setting}{hint}"));
        } else {
            self.warnings.push(format!("The setting {setting} is unknown and ignored{hint}."));
        }
    }

    /// Returns the warnings, unless the start has to end.
    pub(super) fn finish(self) -> Result<Vec<String>, ConfigError> {
        let contradictions = self.sources.environment.contradictions();
        let mut advice = String::new();
        if !self.zookeeper.is_empty() {
            advice.push_str(
                " Millrace keeps the cluster's metadata in controllers, not in ZooKeeper: set \
                 process.roles, node.id and controller.quorum.voters. In a container, a single broker \
                 needs none of them if its id is 0 or 1 and no replication factor is above 1.",
            );
        }
        if !contradictions.is_empty() {
            advice.push_str(" Give each setting one value.");
        }
        if !self.features.is_empty() {
            advice.push_str(
                " Millrace loads no Java classes, has no tiered storage and ignores no security \
                 setting: correct the names, or remove the settings if the node may run without them.",
            );
        }
        if advice.is_empty() {
            return Ok(self.warnings);
        }
        let contradictions = contradictions.iter().map(|names| names.join(" unlike "));
        let settings: Vec<String> =
            self.zookeeper.into_iter().chain(contradictions).chain(self.features).collect();
        Err(ConfigError(format!(
            "The node does not start, because it cannot obey settings that decide who belongs to \
             the cluster, who may connect or where data are kept: {}.{advice}",
            settings.join(", ")
        )))
    }
}

/// Whether a property is obeyed with a listener's prefix too.
fn takes_prefix(row: &Property) -> bool {
    (Layer::of(row.name).is_some() && !row.name.starts_with("ssl.allow."))
        || matches!(row.name, "max.connections" | "max.connection.creation.rate")
}

fn is_about_security(name: &str) -> bool {
    match split_prefix(name) {
        Some((_, rest)) => SECURITY.iter().any(|part| rest.contains(part)),
        None => SECURITY.iter().any(|beginning| name.starts_with(beginning)),
    }
}
