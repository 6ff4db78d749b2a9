//! `bootstrap.properties`: what a cluster begins with, kept in the metadata directory.

use std::io;
use std::path::Path;

use bytes::Bytes;
use millrace_config::Config;
use millrace_config::valid::parse_place;
use millrace_host::disk::{read_file, replace_file};
use millrace_host::{Disk, properties};
use millrace_metadata::{ScramUser, feature_names};
use millrace_model::{BrokerId, DirectoryId, NodeAddress};
use millrace_quorum::JOINED_FILE;

use super::{ConfigError, features, refuse, users};

const FILE: &str = "bootstrap.properties";

const MAX_FILE_BYTES: u64 = 1 << 20;

/// The first features, users and controllers of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bootstrap {
    /// Finalized features with their levels.
    pub features: Vec<(String, i16)>,
    /// The SCRAM users of `--add-scram`.
    pub users: Vec<ScramUser>,
    /// The first voters, where `controller.quorum.voters` does not name them; empty on a node that
    /// joins an existing quorum.
    pub controllers: Vec<InitialController>,
}

/// One of the first voters (`id@host:port:directory`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialController {
    /// The controller's `node.id`.
    pub id: BrokerId,
    /// The controller's host name or address.
    pub host: String,
    /// The port of the controller listener.
    pub port: u16,
    /// The identity of the controller's metadata directory.
    pub directory: DirectoryId,
}

impl Bootstrap {
    /// The features of a directory that has no `bootstrap.properties`, for instance because Kafka
    /// formatted it.
    pub(super) fn unwritten() -> Bootstrap {
        Bootstrap { features: features::defaults(features::latest_level()), ..Bootstrap::default() }
    }

    pub(super) fn metadata_level(&self) -> i16 {
        let mut features = self.features.iter();
        let found = features.find(|(name, _)| name == feature_names::METADATA_VERSION);
        found.map_or_else(features::latest_level, |(_, level)| *level)
    }

    /// Writes the file, durably.
    pub(super) fn write(&self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        let features: Vec<String> =
            self.features.iter().map(|(name, level)| format!("{name}={level}")).collect();
        let controllers: Vec<String> =
            self.controllers.iter().map(InitialController::to_text).collect();
        let users: Vec<String> = self.users.iter().map(users::to_text).collect();
        let text = format!(
            "#\nversion=1\nfeatures={}\ncontrollers={}\nusers={}\n",
            properties::escape_value(&features.join(",")),
            properties::escape_value(&controllers.join(",")),
            properties::escape_value(&users.join(","))
        );
        if text.len() as u64 > MAX_FILE_BYTES {
            return Err(io::Error::other("too many users; add the others with kafka-configs.sh"));
        }
        replace_file(disk, &directory.join(FILE), Bytes::from(text))
    }

    /// Reads the file. A directory without one has the default features. So has one with a broken
    /// file, if the node has been in a cluster: the metadata then holds what the cluster began with.
    pub(super) fn read(disk: &dyn Disk, directory: &Path) -> Result<Bootstrap, ConfigError> {
        let path = directory.join(FILE);
        if !disk.exists(&path) {
            return Ok(Bootstrap::unwritten());
        }
        let why = match Bootstrap::parse(disk, &path) {
            Ok(bootstrap) => return Ok(bootstrap),
            Err(why) => why,
        };
        let broken = format!("The file {} is broken ({why})", path.display());
        let remedy = "replace it with a copy from another controller";
        if !disk.exists(&directory.join(JOINED_FILE)) {
            return refuse(format!(
                "{broken}; {remedy}, or remove it if the cluster has run before."
            ));
        }
        tracing::warn!("{broken}, so this node starts without it; {remedy}.");
        Ok(Bootstrap::unwritten())
    }

    fn parse(disk: &dyn Disk, path: &Path) -> Result<Bootstrap, String> {
        let bytes = read_file(disk, path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
        let written = properties::parse(&bytes).map_err(|error| error.to_string())?;
        let value = |name: &str| written.get(name).cloned().unwrap_or_default();
        if value("version") != "1" {
            return Err("its version is not 1".to_owned());
        }
        let mut features = Vec::new();
        for entry in value("features").split(',').filter(|entry| !entry.is_empty()) {
            let parsed = entry
                .split_once('=')
                .and_then(|(name, level)| Some((name.to_owned(), level.parse().ok()?)));
            features.push(parsed.ok_or_else(|| format!("no feature: {entry}"))?);
        }
        let users: Option<_> = value("users").split_terminator(',').map(users::from_text).collect();
        let users = users.ok_or("a user cannot be read")?;
        let controllers = parse_controllers(&value("controllers")).map_err(|error| error.0)?;
        Ok(Bootstrap { features, users, controllers })
    }
}

impl InitialController {
    fn to_text(&self) -> String {
        let host =
            if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        format!("{}@{host}:{}:{}", self.id, self.port, self.directory)
    }
}

/// Reads `id@host:port:directory` between commas (Kafka class `DynamicVoters`).
pub(super) fn parse_controllers(text: &str) -> Result<Vec<InitialController>, ConfigError> {
    let mut controllers: Vec<InitialController> = Vec::new();
    for entry in text.split(',').map(str::trim).filter(|e| !e.is_empty()) {
        let controller = parse_controller(entry)?;
        if controllers.iter().any(|other| other.id == controller.id) {
            return refuse(format!("Node id {} was specified more than once.", controller.id));
        }
        controllers.push(controller);
    }
    Ok(controllers)
}

fn parse_controller(entry: &str) -> Result<InitialController, ConfigError> {
    let Some((id, rest)) = entry.split_once('@') else {
        return refuse("No @ found in dynamic voter string.");
    };
    let Ok(id) = id.parse::<i32>() else {
        return refuse(format!("Failed to parse node id in dynamic voter string {entry}."));
    };
    let (address, directory) = rest.rsplit_once(':').unwrap_or_default();
    let Some(NodeAddress { host, port }) = parse_place(address) else {
        return refuse("No colon following port could be found.");
    };
    let Ok(directory) = directory.parse() else {
        return refuse(format!("Failed to parse directory ID in dynamic voter string {entry}."));
    };
    Ok(InitialController { id: BrokerId(id), host, port, directory })
}

/// This node as the only voter, under the address it advertises.
pub(super) fn this_controller(
    config: &Config,
    directory: DirectoryId,
) -> Result<InitialController, ConfigError> {
    let advertised = |name: &String| config.advertised_listeners.iter().find(|e| e.name == *name);
    let Some(endpoint) = config.controller_listeners.iter().find_map(advertised) else {
        return refuse("There is no controller listener.");
    };
    let host = config.advertised_host(endpoint);
    let port = endpoint.port;
    Ok(InitialController { id: config.node_id, host, port, directory })
}
