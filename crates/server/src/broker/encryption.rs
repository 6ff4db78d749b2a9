//! Encryption at rest: reads the master keys, unseals the directories, and follows a rotation.
//!
//! A start reads the keys of all directories before it writes anything. So a wrong or missing key
//! changes nothing, and is never taken for damage to a log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_config::{Config, ConfigError, broker, millis_or_zero, refuse};
use millrace_host::disk::encrypted::EncryptedDisk;
use millrace_host::encryption::{DirectoryKeys, KeySource, KeysFileError, MasterKeys};
use millrace_host::{Disk, Host};
use millrace_metadata::Image;
use millrace_partition::master_keys_in_use;
use millrace_storage::{StorageError, encryption};

use super::format::{self, Formatted};
use millrace_data_path::node::Node;

/// Where the settings say that the master keys are.
fn source(config: &Config) -> Result<Option<KeySource>, ConfigError> {
    let file = config.settings.get(broker::MILLRACE_ENCRYPTION_KEY_FILE);
    let command = config.settings.get(broker::MILLRACE_ENCRYPTION_KEY_COMMAND);
    KeySource::from_settings(file, command).map_err(|error| ConfigError(error.0))
}

/// The master keys of a node; `None` if its settings name none. Waits for the disk or the command.
///
/// # Errors
/// If they cannot be read.
pub fn master_keys(config: &Config, host: &Host) -> Result<Option<MasterKeys>, ConfigError> {
    let load = |source| MasterKeys::load(&source, &*host.disk, host.random.clone());
    source(config)?.map(load).transpose().map_err(|error| ConfigError(error.0))
}

/// Refuses a node without master keys if a directory has the files `keys`, even if it has lost the
/// `meta.properties` that says so. Waits for the disk.
///
/// # Errors
/// With the first such directory.
pub fn check_without_keys(config: &Config, disk: &dyn Disk) -> Result<(), ConfigError> {
    if source(config)?.is_some() {
        return Ok(());
    }
    match format::directories(config).iter().find(|path| encryption::has_keys(disk, path)) {
        Some(path) => refuse(encryption::refusal_without_keys(path)),
        None => Ok(()),
    }
}

/// Opens the directories of a node, and gives `host` the keys and the disk that encrypts, if the
/// settings ask for that. Waits for the disk.
pub(super) fn open_directories(config: &Config, host: &mut Host) -> Result<Formatted, ConfigError> {
    if host.keys.is_none() {
        host.keys = master_keys(config, host)?;
    }
    let Some(master) = host.keys.clone() else { return format::open(config, host) };
    let disk = host.disk.clone();
    for path in format::directories(config) {
        match encryption::read_keys(&*disk, &path, &master) {
            // The node goes on without a log directory whose disk fails.
            Ok(_) | Err(KeysFileError::Disk(_)) => {}
            Err(why) => return refuse(encryption::refusal(&path, &why)),
        }
    }
    let mut formatted = format::open(config, host)?;
    let mut all = Vec::new();
    let is_usable =
        |path: &PathBuf| formatted.unusable.iter().all(|(unusable, _)| unusable != path);
    let usable = Vec::from_iter(format::directories(config).into_iter().filter(is_usable));
    for path in usable.iter().cloned() {
        match switch_on(&disk, &path, &usable, &master)? {
            Ok(keys) => all.push(keys),
            Err(why) if path == config.metadata_log_dir => {
                return refuse(format!("Cannot encrypt the metadata directory: {why}."));
            }
            Err(why) => {
                formatted.log_directories.retain(|directory| directory.path != path);
                formatted.unusable.push((path, why));
            }
        }
    }
    tracing::info!(key = master.current_id(), "new segments and metadata are encrypted");
    host.disk = Arc::new(EncryptedDisk::new(disk, all, host.random.clone()));
    Ok(formatted)
}

/// The keys of a formatted directory, or how its disk has failed.
fn switch_on(
    shared: &Arc<dyn Disk>,
    path: &Path,
    others: &[PathBuf],
    master: &MasterKeys,
) -> Result<Result<DirectoryKeys, String>, ConfigError> {
    let disk = &**shared;
    let _lock = match encryption::lock(disk, path) {
        Err(error @ StorageError::Locked(_)) => return refuse(error.to_string()),
        Err(error) => return Ok(Err(error.to_string())),
        Ok(lock) => lock,
    };
    let found = match encryption::read_keys(disk, path, master) {
        Err(why @ KeysFileError::Disk(_)) => return Ok(Err(why.to_string())),
        Err(why) => return refuse(encryption::refusal(path, &why)),
        Ok(found) => found,
    };
    let keys = encryption::switch_on(shared, path, others, master, found);
    if let Some(problem) = keys.as_ref().ok().and_then(|keys| follow(disk, keys, master)) {
        tracing::warn!("{problem}");
    }
    Ok(keys.map_err(|error| error.to_string()))
}

/// Brings the files `keys` of a directory up to date. Returns what went wrong.
fn follow(disk: &dyn Disk, keys: &DirectoryKeys, master: &MasterKeys) -> Option<String> {
    let before = keys.master_id();
    let path = keys.directory().display();
    if let Err(error) = keys.follow(disk, master) {
        return Some(format!(
            "Cannot write the keys of {path}, which still needs the master key '{before}': {error}."
        ));
    }
    let key = keys.master_id();
    if key != before {
        tracing::info!(%path, key, before, "a directory has changed to another master key");
    }
    None
}

/// Reads the master keys again and again. After a failure the node goes on with those that it has.
pub(super) async fn follow_keys(node: Arc<Node>, master: MasterKeys) {
    let config = node.config();
    let source = source(&config).ok().flatten().expect("the master keys come from the settings");
    let pause = millis_or_zero(config.settings.get(broker::MILLRACE_ENCRYPTION_KEY_REFRESH_MS));
    loop {
        tokio::time::sleep(pause).await;
        let offline = offline_directories(&node);
        let mut paths = format::directories(&config);
        paths.retain(|path| !offline.contains(path));
        let disk = node.host.disk.clone();
        let source = source.clone();
        let master = master.clone();
        let image = node.image();
        let refreshing = move || {
            refresh(&*disk, &source, &master, &paths)
                .or_else(|| removed_key_in_use(&image, &master))
        };
        let problem = node.host.tasks.blocking(refreshing).await;
        let before = node.lifecycle.key_problem.send_replace(problem.clone());
        match problem {
            Some(problem) if before.as_ref() != Some(&problem) => tracing::warn!("{problem}"),
            None if before.is_some() => tracing::info!("the master keys are valid again"),
            _ => {}
        }
    }
}

/// Warns of a key that a tier needs, and that only this process still has.
fn removed_key_in_use(image: &Image, master: &MasterKeys) -> Option<String> {
    let removed = Some(master.removed_ids()).filter(|removed| !removed.is_empty())?;
    let id = master_keys_in_use(image, &removed).into_iter().next()?;
    Some(format!(
        "The master key '{id}' was removed, but a tier still needs it; put it back below the \
         first line, or do not restart this node until this warning stops."
    ))
}

fn offline_directories(node: &Node) -> Vec<PathBuf> {
    let all = node.broker.get().map(|broker| broker.store.directories()).unwrap_or_default();
    all.into_iter().filter(|state| state.offline().is_some()).map(|state| state.path).collect()
}

/// Returns the first problem.
fn refresh(
    disk: &dyn Disk,
    source: &KeySource,
    master: &MasterKeys,
    directories: &[PathBuf],
) -> Option<String> {
    let reloaded = master.reload(source, disk);
    if reloaded == Ok(true) {
        tracing::info!(keys = master.ids().join(","), "the master keys have changed");
    }
    let mut problem = reloaded.err().map(|error| error.0);
    for keys in directories.iter().filter_map(|path| disk.keys_of(path)) {
        let failure = follow(disk, &keys, master);
        problem = problem.or(failure);
    }
    problem
}
