//! Opens the directories of a starting node, and formats new ones.

use std::path::{Path, PathBuf};

use millrace_config::{Config, broker};
use millrace_host::{Disk, Host};
use millrace_model::DirectoryId;
use millrace_quorum::METADATA_FOLDER;
use millrace_storage::{LogDirectory, MetaProperties, encryption};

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

/// Reads the identity of all directories. New ones are formatted if the cluster id is known, from the
/// settings or from another directory. Waits for the disk.
///
/// # Errors
/// The cluster id is unknown, a directory belongs to another cluster or node, or the metadata
/// directory cannot be used.
pub fn open(config: &Config, host: &Host) -> Result<Formatted, ConfigError> {
    let disk = &*host.disk;
    refuse_data_of_kafka(disk, &config.metadata_log_dir)?;
    let metadata_dir = config.metadata_log_dir.display();
    // The configuration without the unusable directories.
    let mut usable = config.clone();
    let mut unusable = Vec::new();
    let mut leave_out = |path: PathBuf, why: String| {
        if path == config.metadata_log_dir {
            return refuse(format!(
                "Encountered I/O error in metadata log directory {metadata_dir}. Cannot continue: \
                 {why}"
            ));
        }
        usable.log_dirs.retain(|dir| *dir != path);
        unusable.push((path, why));
        Ok(())
    };
    let mut cluster_id = config.cluster_id.clone();
    let mut empty = Vec::new();
    for path in directories(config) {
        match MetaProperties::read(disk, &path) {
            Ok(Some(found)) => {
                let expected = cluster_id.get_or_insert_with(|| found.cluster_id.clone());
                check_identity(config, expected, &path, &found)?;
                if found.is_encrypted && host.keys.is_none() {
                    return refuse(encryption::refusal_without_keys(&path));
                }
            }
            Ok(None) => empty.push(path),
            Err(error) if error.is_disk_failure() => leave_out(path, error.to_string())?,
            Err(error) => return refuse(cannot_read(&path, &error)),
        }
    }
    if !config.first_start.scram_users.is_empty() && !empty.contains(&config.metadata_log_dir) {
        tracing::warn!(
            "Variables create SCRAM users only at the cluster's first start; change or remove \
             them with kafka-configs.sh."
        );
    }
    if !empty.is_empty() {
        let Some(cluster_id) = cluster_id.or_else(|| config.first_start.cluster_id.clone()) else {
            return refuse(format!(
                "The directory {metadata_dir} is not formatted; run: millrace format -t CLUSTER_ID \
                 -c server.properties"
            ));
        };
        let options = first_options(config, cluster_id, empty.contains(&config.metadata_log_dir));
        for path in empty {
            disk.create_directories(&path).or_else(|error| leave_out(path, error.to_string()))?;
        }
        for line in format(&usable, &options, host)? {
            tracing::info!("{line}");
        }
    }
    let (cluster_id, metadata_directory) = read_or_refuse(config, &config.metadata_log_dir, host)?;
    let mut log_directories = Vec::new();
    for path in usable.log_dirs.into_iter().filter(|_| config.is_broker) {
        let (_, id) = read_or_refuse(config, &path, host)?;
        log_directories.push(LogDirectory { path, id });
    }
    let bootstrap = Bootstrap::read(disk, &config.metadata_log_dir)?;
    Ok(Formatted { cluster_id, metadata_directory, log_directories, unusable, bootstrap })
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
    let id = new_directory(config, host);
    let bootstrap = Bootstrap::unwritten();
    write_identity(config, &found.cluster_id, path, id, &bootstrap, host)?;
    Ok((found.cluster_id, id))
}
