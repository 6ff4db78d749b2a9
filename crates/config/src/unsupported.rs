//! Settings that Millrace does not obey. They cause a warning, unless the node would protect less
//! without them than Kafka does with them: those end the start.

use crate::names::{fold_case, row_of, split_prefix};
use crate::security::Layer;
use crate::sources::Sources;
use crate::table::{Effect, Property};
use crate::{Reasons, environment, providers, remote};

/// Prefixes of the settings that guard access or records in ways that Kafka does not have. A misspelt one
/// could leave the node open, or its disks readable.
const OWN_SECURITY: [&str; 6] = [
    "millrace.audit.",
    "millrace.console.",
    "millrace.encryption.",
    "millrace.gateway.",
    "millrace.http.",
    "millrace.node.",
];

/// Why `name` is refused, if it is a setting of an earlier release. `spelling` is how the operator wrote it.
pub fn removed_setting(name: &str, spelling: &str) -> Option<String> {
    (name == "millrace.gateway.http.protobuf.preserve.field.names").then(|| {
        format!(
            "The setting {spelling} was removed in 0.6.0. The REST proxy always returns Protobuf \
             records with JSON field names (userName for user_name) and with default values. Make \
             sure that your HTTP consumers read that form, and then remove the setting."
        )
    })
}

/// The unsupported settings found so far, named as the user wrote them.
pub(super) struct Unsupported<'a> {
    sources: &'a Sources,
    warnings: Vec<String>,
    /// Settings of ZooKeeper in a node that has no `process.roles`.
    zookeeper: Vec<String>,
    /// Settings of features that Millrace does not have.
    features: Vec<String>,
    /// The refusals of settings that only earlier releases had.
    removed: Vec<String>,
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
        let mut warnings = Vec::from_iter(is_alone.then(|| warning.to_owned()));
        for source in [&sources.file, &sources.overrides] {
            let names = source.keys().filter(|name| row_of(name).is_some());
            warnings.extend(names.filter_map(|name| match fold_case(name) {
                folded if folded == *name => None,
                folded if source.contains_key(&folded) => {
                    Some(format!("The setting {name} has no effect: {folded} is set."))
                }
                folded => Some(match sources.holds_instead_of(name) {
                    Some(general) => format!(
                        "The setting {name} has no effect, as in Kafka: {general} holds. To replace \
                         that, write {folded}."
                    ),
                    None => format!("The setting {name} counts as {folded}, unlike in Kafka."),
                }),
            }));
        }
        for [overruled, holding] in sources.environment.overruled() {
            warnings.push(format!("The setting {overruled} has no effect: {holding} is set."));
        }
        Unsupported {
            sources,
            warnings,
            zookeeper: Vec::new(),
            features: Vec::new(),
            removed: Vec::new(),
        }
    }

    /// Looks at a property, its row in the table and its value in canonical form.
    pub(super) fn check(&mut self, name: &str, row: Option<&Property>, value: &str) {
        let has_no_meaning = match row {
            Some(row) => row.is_default(value) || (value.is_empty() && row.default.is_none()),
            None => value.is_empty() || providers::is_parameter(name) || remote::is_option(name),
        };
        if has_no_meaning {
            return;
        }
        let setting = self.sources.spelling(name).to_owned();
        match row.map(|row| (row.effect, row.name == name || takes_prefix(row))) {
            Some((Effect::StopsStart, _)) => self.features.push(setting),
            Some((Effect::Enforced, true)) => {}
            Some((Effect::Enforced, false)) if is_own_security(name) => self.features.push(setting),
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
        if let Some(why) = removed_setting(name, setting) {
            self.removed.push(why);
            return;
        }
        let suggestion = self.sources.suggestion(name);
        let hint = suggestion.map(|known| format!(" (did you mean {known}?)")).unwrap_or_default();
        let is_left_to_scripts =
            !self.sources.is_container && setting != name && environment::protects_in_images(name);
        if is_own_security(name) || is_left_to_scripts {
            self.features.push(format!("{setting}{hint}"));
        } else {
            self.warnings.push(format!("The setting {setting} is unknown and ignored{hint}."));
        }
    }

    /// Whether the settings describe a broker of a cluster with ZooKeeper.
    pub(super) fn needs_zookeeper(&self) -> bool {
        !self.zookeeper.is_empty()
    }

    /// Returns the warnings, and adds what ends the start to `reasons`.
    pub(super) fn finish(self, reasons: &mut Reasons) -> Vec<String> {
        self.removed.into_iter().for_each(|why| reasons.add(why));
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
                " Millrace loads no Java classes, and reads the images' variables for users and stores \
                 only in a start without a file: correct the names, or remove the settings if the node \
                 may run without them.",
            );
        }
        if advice.is_empty() {
            return self.warnings;
        }
        let contradictions = contradictions.iter().map(|names| names.join(" unlike "));
        let settings: Vec<String> =
            self.zookeeper.into_iter().chain(contradictions).chain(self.features).collect();
        reasons.add(format!(
            "The node does not start, because it cannot obey settings that decide who belongs to \
             the cluster, who may connect or where data are kept: {}.{advice}",
            settings.join(", ")
        ));
        self.warnings
    }
}

/// Whether a property is obeyed with a listener's prefix too.
fn takes_prefix(row: &Property) -> bool {
    (Layer::of(row.name).is_some() && !row.name.starts_with("ssl.allow."))
        || matches!(row.name, "max.connections" | "max.connection.creation.rate")
}

fn is_own_security(name: &str) -> bool {
    let name = split_prefix(name).map_or(name, |(_, rest)| rest);
    OWN_SECURITY.iter().any(|beginning| name.starts_with(beginning))
}
