//! `millrace storage export`, which needs the settings and the keys of a node.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_server::broker::encryption::check_without_keys;
use serde_json::json;

use crate::{encryption, start};

/// Runs the command. Needs a runtime.
pub async fn run(file: &Path, output: Output) -> Result<(), Failure> {
    let (config, host, master) = encryption::load(file)?;
    check_without_keys(&config, &*host.disk).map_err(|error| Failure::new(error.0))?;
    let directories = start::directories(&config);
    let was_exported = directories.are_exported(&*host.disk)?;
    directories.check_not_finalized(&config.metadata_log_dir, master.clone())?;
    let alone = encryption::hold_stopped_node(&config.metadata_log_dir);
    if alone.is_ok() {
        start::raise_open_files();
        directories.export(host, master).await?;
    } else if !was_exported {
        directories.request(&*host.disk)?;
    }
    output.line(if was_exported {
        "The node is exported already. Release 0.4.0 can start with its directories."
    } else if alone.is_ok() {
        "The node is exported. Start it with release 0.4.0; a start with this release undoes the export."
    } else {
        "The node is running. It exports its directories for release 0.4.0 at its next clean shutdown."
    });
    output.json(&json!({"exported": was_exported || alone.is_ok()}));
    Ok(())
}
