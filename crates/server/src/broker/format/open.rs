//! Opens the directories of a starting node, and formats new ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use millrace_config::{Config, broker};
use millrace_host::{Disk, Host};
use millrace_model::DirectoryId;
use millrace_quorum::METADATA_FOLDER;
use millrace_storage::{LogDirectory, MetaProperties, encryption};

use super::neighbours::Neighbours;
use super::restore::{keep_copies, restore_identities, show_hidden_files};
use super::{
    Bootstrap, ConfigError, FormatOptions, cannot_read, check_identity, directories, format,
    is_its_own_bootstrap, new_directory, read_identity, refuse, write_identity,
};

/// The formatted directories of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Formatted {
    /// The cluster that the directories belong to.
    pub cluster_id: String,
    /// The identity of the metadata directory.
    pub metadata_directory: DirectoryId,
    /// The log directories, in the order of `log.dirs`.
    pub log_directories: Vec<LogDirectory>,
    /// Log directories that cannot be read or created, with the reason. The node starts without them.
    pub unusable: Vec<(PathBuf, String)>,
    /// The first features and controllers of the cluster.
    pub bootstrap: Bootstrap,
}

/// The directories of a node as a start finds them.
#[derive(Default)]
struct FoundDirectories {
    cluster_id: Option<String>,
    formatted: Vec<(PathBuf, Option<DirectoryId>)>,
    empty: Vec<PathBuf>,
    unusable: Vec<(PathBuf, String)>,
}

/// Reads the identity of all directories. New ones are formatted if the cluster id is known, from the
/// settings or from another directory, and the node lacks no directory that it had. Waits for the disk.
///
/// # Errors
/// The cluster id is unknown, a directory belongs to another cluster or node, an empty one may be the
/// mount point of a missing disk, or the metadata directory cannot be used.
pub fn open(config: &Config, host: &Host) -> Result<Formatted, ConfigError> {
    let disk = &*host.disk;
    refuse_data_of_kafka(disk, &config.metadata_log_dir)?;
    let cluster_id = config.cluster_id.as_deref().or(config.first_start.cluster_id.as_deref());
    restore_identities(config, cluster_id, disk);
    let mut found = FoundDirectories::read(config, host)?;
    let is_new_node = found.empty.contains(&config.metadata_log_dir);
    if !config.first_start.scram_users.is_empty() && !is_new_node {
        tracing::warn!(
            "Variables create SCRAM users only at the cluster's first start; change or remove \
             them with kafka-configs.sh."
        );
    }
    let neighbours = Neighbours::read(disk, &found.formatted);
    if !found.empty.is_empty() {
        let cluster_id = found.cluster_id.take().or_else(|| config.first_start.cluster_id.clone());
        let Some(cluster_id) = cluster_id else {
            return refuse(format!(
                "The directory {} is not formatted; run: millrace format -t <cluster id> \
                 -c server.properties. All nodes need the same id: `millrace cluster cluster-id` \
                 prints that of a running cluster, and `millrace random-uuid` creates one",
                config.metadata_log_dir.display()
            ));
        };
        neighbours.check_is_new(config, &cluster_id, &found.empty, &found.unusable)?;
        for path in std::mem::take(&mut found.empty) {
            let made = disk.create_directories(&path);
            made.or_else(|error| found.leave_out(config, path, error.to_string()))?;
        }
        let options = first_options(config, cluster_id, is_new_node);
        for line in format(&found.usable(config), &options, host)? {
            tracing::info!("{line}");
        }
    }
    let (cluster_id, metadata_directory) = read_or_refuse(config, &config.metadata_log_dir, host)?;
    let mut in_use = BTreeMap::from([(metadata_directory, config.metadata_log_dir.clone())]);
    let mut log_directories = Vec::new();
    for path in found.usable(config).log_dirs.into_iter().filter(|_| config.is_broker) {
        let (_, id) = read_or_refuse(config, &path, host)?;
        in_use.insert(id, path.clone());
        log_directories.push(LogDirectory { path, id });
    }
    let bootstrap = Bootstrap::read(disk, &config.metadata_log_dir)?;
    keep_copies(disk, directories(&found.usable(config)).iter());
    let unusable = found.unusable;
    neighbours.record(disk, &in_use, &unusable);
    Ok(Formatted { cluster_id, metadata_directory, log_directories, unusable, bootstrap })
}

impl FoundDirectories {
    fn read(config: &Config, host: &Host) -> Result<FoundDirectories, ConfigError> {
        let mut found = FoundDirectories {
            cluster_id: config.cluster_id.clone(),
            ..FoundDirectories::default()
        };
        for path in directories(config) {
            let shown = show_hidden_files(&*host.disk, &path);
            match shown.and_then(|()| MetaProperties::read(&*host.disk, &path)) {
                Ok(Some(identity)) => {
                    let expected =
                        found.cluster_id.get_or_insert_with(|| identity.cluster_id.clone());
                    check_identity(config, expected, &path, &identity)?;
                    if identity.is_encrypted && host.keys.is_none() {
                        return refuse(encryption::refusal_without_keys(&path));
                    }
                    found.formatted.push((path, identity.directory_id));
                }
                Ok(None) => found.empty.push(path),
                Err(error) if error.is_disk_failure() => {
                    found.leave_out(config, path, error.to_string())?;
                }
                Err(error) => return refuse(cannot_read(&path, &error)),
            }
        }
        Ok(found)
    }

    /// The node starts without this directory, unless it has the metadata.
    fn leave_out(
        &mut self,
        config: &Config,
        path: PathBuf,
        why: String,
    ) -> Result<(), ConfigError> {
        if path == config.metadata_log_dir {
            return refuse(format!(
                "Encountered I/O error in metadata log directory {}. Cannot continue: {why}",
                path.display()
            ));
        }
        self.unusable.push((path, why));
        Ok(())
    }

    /// The configuration without the unusable directories.
    fn usable(&self, config: &Config) -> Config {
        let mut usable = config.clone();
        usable.log_dirs.retain(|path| self.unusable.iter().all(|(failed, _)| failed != path));
        usable
    }
}

fn first_options(config: &Config, cluster_id: String, is_new_node: bool) -> FormatOptions {
    let joins = config.settings.get::<bool>(broker::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE)
        && !is_its_own_bootstrap(config);
    FormatOptions {
        cluster_id,
        ignore_formatted: true,
        add_scram: config.first_start.scram_users.clone(),
        initial_controllers: config.first_start.controllers.clone(),
        no_initial_controllers: joins || !is_new_node,
        ..FormatOptions::default()
    }
}

/// Refuses a directory that Kafka has run on. There the node would start without Kafka's topics,
/// users and ACLs, and set all partitions aside.
fn refuse_data_of_kafka(disk: &dyn Disk, path: &Path) -> Result<(), ConfigError> {
    let has = |name| disk.exists(&path.join(name));
    if has("__cluster_metadata-0/quorum-state") && !has(METADATA_FOLDER) {
        return refuse(format!(
            "The directory {} has the metadata of a Kafka cluster, which Millrace cannot read; \
             give the node an empty directory or volume, and copy the topics with MirrorMaker.",
            path.display()
        ));
    }
    Ok(())
}

/// The cluster and the identity of a directory. A directory that Kafka before 3.7 formatted gets its
/// identity here.
fn read_or_refuse(
    config: &Config,
    path: &Path,
    host: &Host,
) -> Result<(String, DirectoryId), ConfigError> {
    let Some(found) = read_identity(&*host.disk, path)? else {
        return refuse(format!("The directory {} is not formatted.", path.display()));
    };
    if let Some(id) = found.directory_id {
        return Ok((found.cluster_id, id));
    }
    let id = new_directory(host);
    let bootstrap = Bootstrap::unwritten();
    write_identity(config, &found.cluster_id, path, id, &bootstrap, host)?;
    Ok((found.cluster_id, id))
}
