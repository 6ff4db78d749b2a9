//! The files of Kafka and of releases up to 0.4.0. No other module knows them.
//!
//! A start converts the files of a log directory into a replica table (`directory`), and each folder gets a manifest
//! when it is first opened (`import`).
//! Each step writes the new files durably before it removes the old ones, and can be repeated after a crash.

pub(crate) mod directory;
pub(crate) mod import;
mod marks;
mod old_table;
pub(crate) mod text;

use std::path::Path;

use millrace_host::Disk;

use crate::error::{IoContext, StorageError};
use crate::names::{self, PARTITION_METADATA};

const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";
const HIDDEN_PRODUCERS_COPY: &str = ".millrace-producers";
/// In a folder that Kafka or format 1 has made, once its gaps are recorded.
const ADOPTED: &str = ".millrace-adopted";

const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
const CLEANED: &str = "cleaner-offset-checkpoint";
const LOG_STARTS: &str = "log-start-offset-checkpoint";
const LOG_STARTS_COPY: &str = ".millrace-log-starts";
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
const HISTORY: &str = ".millrace-history";

/// The files of a node that are `millrace.NAME` now, and were `.millrace-NAME`, each with its subfolder.
const RENAMED: [(&str, &str); 6] = [
    ("", "runs"),
    ("", "directories"),
    ("", "identity"),
    ("", "joined"),
    ("", "only-voter"),
    ("__millrace_metadata", "runs"),
];

/// Durably gives the hidden files that 0.4.0 has left in a directory their present names.
pub fn show_hidden_files(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    for (folder, name) in RENAMED {
        let folder = directory.join(folder);
        let hidden = folder.join(format!(".millrace-{name}"));
        let visible = folder.join(format!("millrace.{name}"));
        if !disk.exists(&hidden) {
            continue;
        }
        // Without the guard, 0.4.0 may have run since the visible file was written.
        if disk.exists(&visible)
            && (old_table::is_guard(disk, directory)? || !has_logs(disk, directory)?)
        {
            disk.remove_file(&hidden).doing("removing", &hidden)?;
        } else {
            disk.rename(&hidden, &visible).doing("renaming", &hidden)?;
        }
        sync(disk, &folder)?;
    }
    Ok(())
}

fn has_logs(disk: &dyn Disk, directory: &Path) -> Result<bool, StorageError> {
    let entries = disk.list(directory).doing("listing", directory)?;
    Ok(entries.iter().any(|one| one.is_directory && names::parse_partition(&one.name).is_some()))
}

fn sync(disk: &dyn Disk, folder: &Path) -> Result<(), StorageError> {
    disk.open_directory(folder).and_then(|open| open.sync()).doing("syncing", folder)
}
