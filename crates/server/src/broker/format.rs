//! Formatting writes into each log directory which cluster and node it belongs to.
//!
//! `meta.properties` (version 1, as Kafka writes it) has the identity of a directory.
//! `bootstrap.properties` in the metadata directory has the first features and SCRAM users of the
//! cluster and, unless `controller.quorum.voters` names them, its first controllers. Output and
//! errors are those of `kafka-storage.sh format`, but the output leaves out the users' keys.

mod bootstrap;
mod features;
mod neighbours;
mod open;
mod restore;
#[cfg(test)]
mod tests;
mod users;

use std::path::{Path, PathBuf};

use millrace_host::{Disk, Host};
use millrace_model::{DirectoryId, NodeAddress, Secret};
use millrace_storage::{MetaProperties, StorageError};

pub use bootstrap::{Bootstrap, InitialController};
use millrace_config::{Config, ConfigError, refuse};
pub use open::{Formatted, open};

/// The options of the command.
#[derive(Clone, Debug, Default)]
pub struct FormatOptions {
    /// `--cluster-id`.
    pub cluster_id: String,
    /// `--ignore-formatted`: skip directories that are formatted for this cluster and node.
    pub ignore_formatted: bool,
    /// `--standalone`: this controller is the first quorum.
    pub standalone: bool,
    /// `--initial-controllers`: `id@host:port:directory` between commas.
    pub initial_controllers: Option<String>,
    /// `--no-initial-controllers`: join the quorum that the bootstrap servers know.
    pub no_initial_controllers: bool,
    /// `--feature name=level`, each.
    pub features: Vec<String>,
    /// `--release-version`.
    pub release_version: Option<String>,
    /// `--add-scram`, each: for instance `SCRAM-SHA-512=[name=admin,password=secret]`.
    pub add_scram: Vec<Secret>,
}

/// Formats the directories of `config`. Returns the lines to print. Waits for the disk.
///
/// # Errors
/// If the options or a directory are refused, nothing is written. After a disk error, some
/// directories may be formatted.
pub fn format(
    config: &Config,
    options: &FormatOptions,
    host: &Host,
) -> Result<Vec<String>, ConfigError> {
    check_options(config, options)?;
    let features = features::finalized(options, config)?;
    let users = users::parse(&options.add_scram, host)?;
    let bootstrap = Bootstrap { features, users, controllers: controllers(config, options, host)? };
    if options.ignore_formatted {
        // Start scripts run this before each start.
        restore::restore_identities(config, Some(&options.cluster_id), &*host.disk);
    }
    let mut empty = Vec::new();
    for path in directories(config) {
        match read_identity(&*host.disk, &path)? {
            None => empty.push(path),
            Some(found) if options.ignore_formatted => {
                check_identity(config, &options.cluster_id, &path, &found)?;
            }
            Some(_) => {
                return refuse(format!(
                    "Log directory {} is already formatted. Use --ignore-formatted to ignore this \
                     directory and format the others.",
                    path.display()
                ));
            }
        }
    }
    if empty.is_empty() {
        return Ok(vec!["All of the log directories are already formatted.".to_owned()]);
    }
    let level = bootstrap.metadata_level();
    let mut lines = vec![features::describe(&bootstrap.features, level)];
    let version = features::release_name(level);
    let own = bootstrap.controllers.iter().find(|controller| controller.id == config.node_id);
    for path in empty {
        let new = new_directory(host);
        let (kind, directory) = match own {
            _ if path != config.metadata_log_dir => ("data", new),
            Some(own) => ("dynamic metadata voter", own.directory),
            None if bootstrap.controllers.is_empty() => ("metadata", new),
            None => ("dynamic metadata", new),
        };
        write_identity(config, &options.cluster_id, &path, directory, &bootstrap, host)?;
        let path = path.display();
        lines.push(format!("Formatting {kind} directory {path} with metadata.version {version}."));
    }
    Ok(lines)
}

/// The directories of a node: its log directories, then the metadata directory.
pub fn directories(config: &Config) -> Vec<PathBuf> {
    let logs = config.log_dirs.iter();
    let logs = logs.filter(|path| config.is_broker && **path != config.metadata_log_dir);
    logs.chain([&config.metadata_log_dir]).cloned().collect()
}

fn check_options(config: &Config, options: &FormatOptions) -> Result<(), ConfigError> {
    if options.cluster_id.is_empty() {
        return refuse("The cluster ID must not be empty.");
    }
    let dynamic = options.standalone || options.initial_controllers.is_some();
    if dynamic && !config.quorum_voters.is_empty() {
        return refuse(
            "You cannot specify controller.quorum.voters and format the node with \
             --initial-controllers or --standalone. If you want to use dynamic quorum, please \
             remove controller.quorum.voters and specify controller.quorum.bootstrap.servers \
             instead.",
        );
    }
    if options.standalone && !config.is_controller {
        return refuse("You can only use --standalone on a controller.");
    }
    if !dynamic && needs_initial_controllers(config, options) && !is_its_own_bootstrap(config) {
        return refuse(
            "Because controller.quorum.voters is not set on this controller, you must specify one \
             of the following: --standalone, --initial-controllers, or --no-initial-controllers.",
        );
    }
    Ok(())
}

fn controllers(
    config: &Config,
    options: &FormatOptions,
    host: &Host,
) -> Result<Vec<InitialController>, ConfigError> {
    if let Some(text) = &options.initial_controllers {
        return bootstrap::parse_controllers(text);
    }
    if options.standalone
        || needs_initial_controllers(config, options) && is_its_own_bootstrap(config)
    {
        return Ok(vec![bootstrap::this_controller(config, new_directory(host))?]);
    }
    Ok(Vec::new())
}

/// Whether this node is a controller that neither has static voters nor joins an existing quorum.
fn needs_initial_controllers(config: &Config, options: &FormatOptions) -> bool {
    config.is_controller && config.quorum_voters.is_empty() && !options.no_initial_controllers
}

/// Whether this controller is its only bootstrap server. Then it is the whole quorum, also without
/// `--standalone`, which Kafka demands.
fn is_its_own_bootstrap(config: &Config) -> bool {
    config.advertised_listeners.iter().any(|own| {
        let place = NodeAddress { host: own.host.clone(), port: own.port };
        config.is_controller_listener(&own.name) && config.quorum_bootstrap_servers == [place]
    })
}

fn new_directory(host: &Host) -> DirectoryId {
    DirectoryId(host.random.uuid())
}

/// Writes the files of a formatted directory, `meta.properties` last: after a crash in between the
/// directory counts as unformatted.
fn write_identity(
    config: &Config,
    cluster_id: &str,
    path: &Path,
    directory: DirectoryId,
    bootstrap: &Bootstrap,
    host: &Host,
) -> Result<(), ConfigError> {
    let disk = &*host.disk;
    let cannot = |error: String| {
        ConfigError(format!("Error while writing meta.properties file {}: {error}", path.display()))
    };
    disk.create_directories(path).map_err(|error| cannot(error.to_string()))?;
    if path == config.metadata_log_dir {
        bootstrap.write(disk, path).map_err(|error| cannot(error.to_string()))?;
    }
    let identity = MetaProperties {
        cluster_id: cluster_id.to_owned(),
        node_id: config.node_id,
        directory_id: Some(directory),
        is_encrypted: false,
    };
    identity.write(disk, path).map_err(|error| cannot(error.to_string()))
}

fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Option<MetaProperties>, ConfigError> {
    MetaProperties::read(disk, path).map_err(|error| ConfigError(cannot_read(path, &error)))
}

fn cannot_read(path: &Path, error: &StorageError) -> String {
    let advice = match error {
        StorageError::Corrupt { .. } => {
            ". Restore the file from a backup; or, if other nodes have its replicas, empty the \
             directory and run: millrace format --ignore-formatted"
        }
        _ => "",
    };
    format!("I/O error trying to read log directory {}: {error}{advice}", path.display())
}

/// Refuses a formatted directory that belongs to another node or cluster.
fn check_identity(
    config: &Config,
    cluster_id: &str,
    path: &Path,
    found: &MetaProperties,
) -> Result<(), ConfigError> {
    let file = path.join("meta.properties");
    let file = file.display();
    if found.cluster_id != cluster_id {
        return refuse(format!(
            "Invalid cluster.id in: {file}. Expected {cluster_id}, but read {}",
            found.cluster_id
        ));
    }
    if found.node_id != config.node_id {
        return refuse(format!(
            "Stored node id {} doesn't match previous node id {} in {file}. If you moved your \
             data, make sure your configured node id matches. If you intend to create a new node, \
             you should remove all data in your data directories.",
            found.node_id, config.node_id
        ));
    }
    Ok(())
}
