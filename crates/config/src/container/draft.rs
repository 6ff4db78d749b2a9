//! The settings of a container while they are completed. The values are not checked yet: a
//! malformed one counts as absent here, and is refused later in Kafka's words.

use std::path::{Path, PathBuf};

use millrace_host::{Host, text};
use millrace_model::limits::MAX_PROPERTIES_FILE_BYTES;

use crate::table::{Scope, property};
use crate::valid::{split_address, split_list};
use crate::{ConfigError, SecurityProtocol, Sources};

/// The settings so far, and the container's files.
pub(super) struct Draft<'a> {
    pub sources: Sources,
    pub root: &'a Path,
    pub host: &'a Host,
}

impl Draft<'_> {
    /// The value that the sources give to a property, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self
            .sources
            .in_order()
            .into_iter()
            .rev()
            .find_map(|source| self.sources.value_in(source, name));
        Some(value?.trim()).filter(|value| !value.is_empty())
    }

    /// The value of a property, or its default.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).or_else(|| property(Scope::Broker, name)?.default).unwrap_or_default()
    }

    /// The elements of a list, or of its default.
    pub fn list(&self, name: &str) -> Vec<&str> {
        split_list(self.text(name))
    }

    /// The value of an environment variable, unless it is empty.
    pub fn variable(&self, name: &str) -> Option<&str> {
        let value = self.sources.environment.variables.get(name)?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }

    /// Removes a setting from the environment. Returns its value, unless that is empty.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.sources.environment.properties.remove(name).filter(|value| !value.is_empty())
    }

    /// Replaces the value of a property in every source.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.sources.overrides.remove(name);
        self.sources.environment.properties.insert(name.to_owned(), value.into());
    }

    /// Gives a property the value that holds if no source has one.
    pub fn set_default(&mut self, name: &str, value: impl Into<String>) {
        self.sources.environment.defaults.entry(name.to_owned()).or_insert_with(|| value.into());
    }

    /// Fits the internal topics to a cluster of fewer than three brokers.
    pub fn set_default_replicas(&mut self, brokers: usize) {
        self.set_default("offsets.topic.replication.factor", brokers.to_string());
        self.set_default("transaction.state.log.replication.factor", brokers.to_string());
        self.set_default("transaction.state.log.min.isr", "1");
        self.set_default("share.coordinator.state.topic.replication.factor", brokers.to_string());
        self.set_default("share.coordinator.state.topic.min.isr", "1");
    }

    /// Adds a warning to the log of the start.
    pub fn warn(&mut self, warning: impl Into<String>) {
        self.sources.warnings.push(warning.into());
    }

    /// `node.id` or `broker.id`. With -1, ZooKeeper chose the id.
    pub fn node_id(&self) -> Option<String> {
        let id = self.get("node.id").or_else(|| self.get("broker.id"));
        id.filter(|id| *id != "-1").map(str::to_owned)
    }

    /// How many controllers the node is told of.
    pub fn controllers(&self) -> usize {
        let voters = self.list("controller.quorum.voters").len();
        voters.max(self.list("controller.quorum.bootstrap.servers").len())
    }

    /// Whether `process.roles` has `role`.
    pub fn has_role(&self, role: &str) -> bool {
        self.list("process.roles").contains(&role)
    }

    /// The name, in lower case, and the port of each of `listeners`.
    pub fn ports(&self) -> Vec<(String, u16)> {
        let ports = self.list("listeners").into_iter().filter_map(|entry| {
            let (name, address) = entry.split_once("://")?;
            Some((name.to_ascii_lowercase(), split_address(address)?.1))
        });
        ports.collect()
    }

    /// Whether `controller.listener.names` has this listener.
    pub fn serves_controllers(&self, listener: &str) -> bool {
        self.list("controller.listener.names")
            .iter()
            .any(|name| name.eq_ignore_ascii_case(listener))
    }

    /// The name, in lower case, and the protocol of each listener that the node binds or dials.
    pub fn protocols(&self) -> Vec<(String, SecurityProtocol)> {
        let ports = self.ports();
        let used = self.list("listener.security.protocol.map").into_iter().filter_map(|entry| {
            let (name, protocol) = entry.rsplit_once(':')?;
            let name = name.trim().to_ascii_lowercase();
            let is_used =
                self.serves_controllers(&name) || ports.iter().any(|(bound, _)| *bound == name);
            is_used.then_some((name, SecurityProtocol::parse(protocol.trim())?))
        });
        used.collect()
    }

    /// Warns of a security setting for a `layer` that no listener has.
    pub fn report_unused(&mut self, name: &str, layer: &str) {
        self.warn(format!(
            "The setting {} has no effect: no listener of this node has {layer}; change that in \
             listener.security.protocol.map or remove the setting.",
            self.sources.spelling(name)
        ));
    }

    /// Where this process finds a file of the container.
    pub fn path(&self, path: &str) -> PathBuf {
        path.strip_prefix('/').map_or_else(|| path.into(), |below| self.root.join(below))
    }

    /// Whether the container has this file or folder.
    pub fn exists(&self, path: &str) -> bool {
        self.host.disk.exists(&self.path(path))
    }

    /// The text of the file that `setting` names, without final line ends.
    pub fn read(&self, setting: &str, path: &str) -> Result<String, ConfigError> {
        let cannot = |why: String| {
            ConfigError(format!(
                "Cannot read the file {path} for {setting}: {why}. Mount it as UTF-8 text that the \
                 container's user may read."
            ))
        };
        let text = text::read(&self.path(path), MAX_PROPERTIES_FILE_BYTES)
            .map_err(|error| cannot(error.to_string()))?;
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }
}
