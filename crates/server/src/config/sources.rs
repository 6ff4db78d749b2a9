//! Where a node's settings come from: a file, the environment, the command line, and for a node that
//! nothing describes, the built-in properties of a cluster of one.

use std::io::ErrorKind;
use std::path::Path;

use millrace_host::properties::{self, Properties, PropertiesFileError};

use super::ConfigError;
use super::environment::Environment;

/// Where container images mount a file of settings: Apache's and Bitnami's.
pub const MOUNTED_FILES: [&str; 2] =
    ["/mnt/shared/config/server.properties", "/bitnami/kafka/config/server.properties"];

const DEFAULT_NODE: &str = include_str!("../../../../deploy/config/server.properties");

/// The cluster id that Apache's image takes where none is given.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The settings of a start by source.
#[derive(Clone, Default)]
pub struct Sources {
    /// The lines of server.properties.
    pub file: Properties,
    /// The environment, which overrides the file.
    pub environment: Environment,
    /// `--override name=value`, which overrides both.
    pub overrides: Properties,
    /// The cluster of directories that are formatted at this start, if no cluster id is given.
    pub default_cluster_id: Option<String>,
    /// Whether the node is the default one, which is a cluster of its own.
    pub is_default_node: bool,
}

impl Sources {
    /// Only a file's lines.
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
        let mut file = file.map_err(|error| ConfigError(error.to_string()))?;
        // The image's defaults override the file: existing containers keep their data in those paths.
        file.extend(environment.defaults.clone());
        Ok(Sources { file, environment, ..Sources::default() })
    }

    /// The settings of a start without a file, as in a container: a file may be mounted at one of the
    /// `mounted` places. The default node starts only where neither that file nor the environment
    /// describes another. Waits for the disk.
    ///
    /// # Errors
    /// Names the file and what is wrong with it.
    pub fn of_container(
        mut environment: Environment,
        mounted: &[&Path],
    ) -> Result<Sources, ConfigError> {
        let mut file = Properties::new();
        for path in mounted {
            match properties::read_file(path) {
                Ok(properties) => file = properties,
                Err(PropertiesFileError::Unreadable { error, .. })
                    if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(ConfigError(error.to_string())),
            }
            if !file.is_empty() {
                break;
            }
        }
        let describes_node = ["process.roles", "zookeeper.connect"]
            .iter()
            .any(|name| environment.properties.get(*name).is_some_and(|value| !value.is_empty()));
        let is_default_node = file.is_empty() && !describes_node;
        if is_default_node {
            let defaults = Sources::of_file(DEFAULT_NODE)?.file;
            environment.defaults = defaults.into_iter().chain(environment.defaults).collect();
        }
        let cluster_id = environment.variables.get("KAFKA_CLUSTER_ID").filter(|id| !id.is_empty());
        let default_cluster_id = Some(cluster_id.map_or(DEFAULT_CLUSTER_ID, |id| id).to_owned());
        Ok(Sources { file, environment, default_cluster_id, is_default_node, ..Sources::default() })
    }

    fn in_order(&self) -> [&Properties; 4] {
        let environment = &self.environment;
        [&environment.defaults, &self.file, &environment.properties, &self.overrides]
    }

    /// Whether any source has the property.
    pub(super) fn has(&self, name: &str) -> bool {
        self.in_order().iter().any(|source| source.contains_key(name))
    }

    /// The property's name, or the environment variable that gives it its value.
    pub(super) fn spelling<'a>(&'a self, name: &'a str) -> &'a str {
        match self.environment.variable_of(name) {
            Some(variable) if !self.overrides.contains_key(name) => variable,
            _ => name,
        }
    }

    /// The value of each property, from the source with the highest precedence.
    pub(super) fn merged(&self) -> Properties {
        let mut given: Properties = self.in_order().into_iter().flat_map(Clone::clone).collect();
        // `broker.id` is the old name of `node.id`.
        if let Some(id) = given.get("broker.id").cloned() {
            given.entry("node.id".to_owned()).or_insert(id);
        }
        given
    }
}
