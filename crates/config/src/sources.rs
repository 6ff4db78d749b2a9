//! Where a node's settings come from: a file, the environment and the command line.

use std::path::Path;

use millrace_host::properties::{self, Properties};
use millrace_model::Secret;

use crate::environment::{self, Environment};
use crate::names::{fold_case, row_of};
use crate::{ConfigError, suggestion};

/// The settings of a start by source.
#[derive(Clone, Default)]
pub struct Sources {
    /// The lines of server.properties.
    pub file: Properties,
    /// The environment, which overrides the file.
    pub environment: Environment,
    /// `--override name=value`, which overrides the file and the environment.
    pub overrides: Properties,
    /// How this start formats new directories.
    pub first_start: FirstStart,
    /// Whether the node is the default one, which is a cluster of its own.
    pub is_default_node: bool,
    /// Whether the variables of other images have been turned into properties.
    pub is_container: bool,
    /// The controller listener that the container image has added and secured by itself, if any.
    pub private_controller: Option<String>,
    /// The name of the machine, if it could be read.
    pub machine_name: Option<String>,
    /// Settings for tools inside the container, as Bitnami's image provides them; mostly empty.
    pub client: Properties,
    /// Warnings that arose while the sources were gathered.
    pub warnings: Vec<String>,
}

/// The options with which a start formats new directories.
#[derive(Clone, Debug, Default)]
pub struct FirstStart {
    /// The cluster id, if neither `CLUSTER_ID` nor another directory has one.
    pub cluster_id: Option<String>,
    /// The arguments of `--add-scram`.
    pub scram_users: Vec<Secret>,
    /// The argument of `--initial-controllers`.
    pub controllers: Option<String>,
}

impl Sources {
    /// The sources of a start that has only the lines of a file.
    pub fn of_file(text: &str) -> Result<Sources, ConfigError> {
        let file = properties::parse(text.as_bytes());
        let file = file.map_err(|error| ConfigError(error.to_string()))?;
        Ok(Sources { file, ..Sources::default() })
    }

    /// The settings of a start that names its file. Waits for the disk.
    ///
    /// # Errors
    /// Names the file and what is wrong with it.
    pub fn with_file(path: &Path, environment: Environment) -> Result<Sources, ConfigError> {
        let file = properties::read_file(path);
        let file = file.map_err(|error| ConfigError(error.to_string()))?;
        let machine_name = crate::machine_name::read(Path::new("/"));
        Ok(Sources { file, environment, machine_name, ..Sources::default() })
    }

    /// The sources from the lowest precedence to the highest.
    pub(super) fn in_order(&self) -> [&Properties; 4] {
        let environment = &self.environment;
        [&environment.defaults, &self.file, &environment.properties, &self.overrides]
    }

    /// Whether any source has the property.
    pub(super) fn has(&self, name: &str) -> bool {
        self.in_order().iter().any(|source| source.contains_key(name))
    }

    /// Whether the property has only a default of the container image.
    pub(super) fn is_left_to_image(&self, name: &str) -> bool {
        let [defaults, given @ ..] = self.in_order();
        defaults.contains_key(name) && !given.iter().any(|source| source.contains_key(name))
    }

    /// The property's name, or the environment variable that gives it its value.
    pub(super) fn spelling<'a>(&'a self, name: &'a str) -> &'a str {
        match self.environment.variable_of(name) {
            Some(variable) if !self.overrides.contains_key(name) => variable,
            _ => name,
        }
    }

    /// The setting that an unknown `name` was probably meant to be, in the style of its source.
    pub(super) fn suggestion(&self, name: &str) -> Option<String> {
        let nearest = suggestion::nearest(name)?;
        let written = self.spelling(name);
        Some(if written == name { nearest } else { environment::variable_like(written, &nearest) })
    }

    /// The value of each property, from the source with the highest precedence.
    pub(super) fn merged(&self) -> Properties {
        // Capitals sort first, so in one source the name in lower case holds, as in Kafka.
        let all = self.in_order().into_iter().flatten();
        let mut given = Properties::new();
        for (name, value) in all.filter(|(name, _)| self.holds_instead_of(name).is_none()) {
            given.insert(fold_case(name), value.clone());
        }
        // `broker.id` is the old name of `node.id`.
        if let Some(id) = given.get("broker.id").cloned() {
            given.entry("node.id".to_owned()).or_insert(id);
        }
        given
    }

    /// The more general setting that holds instead of `written`, if there is one. Kafka ignores a
    /// name with capitals. So where such a name says who may log in, and a more general setting
    /// says so too, the general one holds. Otherwise the node could be more open than Kafka.
    pub(super) fn holds_instead_of(&self, written: &str) -> Option<String> {
        let folded = Some(fold_case(written)).filter(|folded| folded != written)?;
        let plain = row_of(written)?.name;
        let is_own_identity = plain.starts_with("ssl.keystore.") || plain == "ssl.key.password";
        if is_own_identity || !(plain.starts_with("ssl.") || plain.starts_with("sasl.")) {
            return None;
        }
        let (listener, _) = folded.strip_prefix("listener.name.")?.split_once('.')?;
        let general = [format!("listener.name.{listener}.{plain}"), plain.to_owned()];
        general.into_iter().find(|name| self.has(name))
    }

    /// The value of `name` in one source, which may write the name of a listener in any letter case.
    pub(super) fn value_in<'a>(&self, source: &'a Properties, name: &str) -> Option<&'a String> {
        let is_meant = |written: &str| {
            written.eq_ignore_ascii_case(name)
                && fold_case(written) == name
                && self.holds_instead_of(written).is_none()
        };
        source.iter().rfind(|(written, _)| is_meant(written)).map(|(_, value)| value)
    }
}
