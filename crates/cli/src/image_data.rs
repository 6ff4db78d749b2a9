//! Stops a node in a container from starting without the data that it has in the image's directory.
//!
//! The image keeps the data in `/data` unless the settings name another directory, and a container
//! formats an empty directory by itself. So after such a setting is added, the node would start as an
//! empty node. Releases up to 0.5.0 used `/data` even if the file on the command line named another
//! directory.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use millrace_config::{Config, Sources, broker};
use millrace_host::properties;

/// The file that a formatted directory has.
const IDENTITY: &str = "meta.properties";

/// The file that only the metadata directory has.
const BOOTSTRAP: &str = "bootstrap.properties";

/// The file that a log directory has after its first use.
const LOCK: &str = ".lock";

/// Checks that the node would not leave its data in the image's directory behind. Waits for the disk.
///
/// # Errors
/// Names both directories, and the ways to keep the data.
pub fn check(sources: &Sources, config: &Config) -> Result<(), String> {
    let Some(image) = sources.environment.defaults.get("log.dirs").map(Path::new) else {
        return Ok(());
    };
    let Ok(identity) = properties::read_file(&image.join(IDENTITY)) else { return Ok(()) };
    if identity.get("node.id").is_some_and(|id| *id != config.node_id.to_string()) {
        return Ok(());
    }
    // Formatted directories show that the node has moved there. The exception is `log.dirs` of a file
    // on the command line: older releases ignored it, so its data may be older than the image's.
    let has_own_metadata_dir = config.settings.given(broker::METADATA_LOG_DIR).is_some();
    let may_have_moved = sources.is_container
        || has_own_metadata_dir
        || sources.environment.properties.contains_key("log.dirs")
        || sources.overrides.contains_key("log.dirs");
    let keeps_data = |path: &PathBuf| {
        is_same_directory(path, image) || may_have_moved && path.join(IDENTITY).exists()
    };
    let refusal = |variable: &str, named: &[PathBuf]| {
        let named = Vec::from_iter(named.iter().map(|path| path.display().to_string())).join(",");
        Err(format!(
            "The directory {image} has the data of node {node}, but the settings name {named} in its \
             place, so the node would start without those data. To keep using {image}, set \
             {variable}={image}. To use {named}, stop the node and move everything from {image} there.",
            image = image.display(),
            node = config.node_id,
        ))
    };
    if image.join(BOOTSTRAP).exists() && !keeps_data(&config.metadata_log_dir) {
        let variable =
            if has_own_metadata_dir { "KAFKA_METADATA_LOG_DIR" } else { "KAFKA_LOG_DIRS" };
        return refusal(variable, std::slice::from_ref(&config.metadata_log_dir));
    }
    if image.join(LOCK).exists() && config.is_broker && !config.log_dirs.iter().any(keeps_data) {
        return refusal("KAFKA_LOG_DIRS", &config.log_dirs);
    }
    Ok(())
}

/// Also recognizes a symbolic link, and a volume that is mounted at two paths.
fn is_same_directory(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    inode(one).is_some_and(|found| Some(found) == inode(other))
}
