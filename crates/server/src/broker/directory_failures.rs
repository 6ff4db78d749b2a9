//! Decides whether failed log directories end the node. The messages are those of Kafka's `LogManager`
//! and `ReplicaManager`.

use std::path::{Path, PathBuf};

use millrace_config::Config;
use millrace_storage::DirectoryState;

/// Why the broker must stop, if it must: all log directories have failed, or the one with the cluster's
/// metadata.
pub(super) fn fatal_failure(directories: &[DirectoryState], metadata: &Path) -> Option<String> {
    let failed =
        directories.iter().filter_map(|directory| Some((&directory.path, directory.offline()?)));
    let failed: Vec<(&PathBuf, &String)> = failed.collect();
    let (_, why) = failed.last()?;
    if failed.len() == directories.len() {
        let all = list(directories.iter().map(|directory| directory.path.as_path()));
        return Some(format!("Shutdown broker because all log dirs in {all} have failed: {why}"));
    }
    let (path, why) = failed.iter().find(|(path, _)| *path == metadata)?;
    Some(format!(
        "Shutdown broker because the metadata log dir {} has failed: {why}",
        path.display()
    ))
}

/// The message when no log directory is usable at the start.
pub(super) fn no_usable_directory(config: &Config, why: &str) -> String {
    let all = list(config.log_dirs.iter().map(PathBuf::as_path));
    format!(
        "Shutdown broker because none of the specified log dirs from {all} can be created or \
         validated: {why}"
    )
}

fn list<'a>(paths: impl Iterator<Item = &'a Path>) -> String {
    let paths: Vec<String> = paths.map(|path| path.display().to_string()).collect();
    paths.join(", ")
}

#[cfg(test)]
mod tests {
    use millrace_storage::DirectoryHealth;

    use super::*;

    fn directory(path: &str, offline: Option<&str>) -> DirectoryState {
        DirectoryState {
            id: Default::default(),
            path: PathBuf::from(path),
            health: match offline {
                Some(why) => DirectoryHealth::Offline(why.to_owned()),
                None => DirectoryHealth::Healthy,
            },
            space: Default::default(),
            is_cordoned: false,
        }
    }

    #[test]
    fn a_broker_goes_on_while_metadata_and_some_logs_are_at_hand() {
        let said = |a, b| {
            let directories = [directory("/a", a), directory("/b", b)];
            fatal_failure(&directories, Path::new("/a"))
        };
        assert_eq!(said(None, None), None);
        assert_eq!(said(None, Some("EIO")), None);
        let metadata = "Shutdown broker because the metadata log dir /a has failed: EIO";
        assert_eq!(said(Some("EIO"), None).as_deref(), Some(metadata));
        let all = "Shutdown broker because all log dirs in /a, /b have failed: gone";
        assert_eq!(said(Some("EIO"), Some("gone")).as_deref(), Some(all));
    }
}
