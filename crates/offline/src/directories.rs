//! `millrace storage info`: whether the directories of a node are formatted, and for which node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_host::disk::RealDisk;
use millrace_host::encryption::DirectoryKeys;
use millrace_model::map_of;
use millrace_storage::MetaProperties;
use serde_json::json;

/// Prints what the directories hold.
///
/// # Errors
/// If a directory is missing, is not formatted, or belongs to another node than the first.
pub fn info(directories: &BTreeSet<String>, output: Output) -> Result<(), Failure> {
    let found = Vec::from_iter(directories.iter().filter(|path| Path::new(path).is_dir()).cloned());
    let mut first = None;
    let problems =
        Vec::from_iter(directories.iter().filter_map(|path| check(path, &mut first).err()));
    let identity = first.map(properties);
    print_list("Found log directory:", "Found log directories:", &found, output);
    if let Some(identity) = &identity {
        let pairs = Vec::from_iter(identity.iter().map(|(name, value)| format!("{name}={value}")));
        output.line(format!("Found metadata: {{{}}}\n", pairs.join(", ")));
    }
    let key_of = |path| Some((path, DirectoryKeys::master_id_in(&RealDisk, Path::new(path))?));
    let keys: BTreeMap<&String, String> = map_of(found.iter().filter_map(key_of));
    let lines = keys.iter().map(|(path, id)| format!("{path} needs the master key '{id}'"));
    let lines = Vec::from_iter(lines);
    print_list("Found encrypted directory:", "Found encrypted directories:", &lines, output);
    print_list("Found problem:", "Found problems:", &problems, output);
    let mut document = json!({"directories": found, "metadata": identity, "problems": problems});
    if !keys.is_empty() {
        document["masterKeys"] = json!(keys);
    }
    output.json(&document);
    if problems.is_empty() { Ok(()) } else { Err(Failure::silent(1)) }
}

/// Compares a directory with the `first` formatted one.
fn check(name: &str, first: &mut Option<MetaProperties>) -> Result<(), String> {
    let path = Path::new(name);
    if !path.is_dir() {
        let why = if path.exists() { "is not a directory" } else { "does not exist" };
        return Err(format!("{name} {why}"));
    }
    let found = MetaProperties::read(&RealDisk, path)
        .map_err(|error| format!("Error loading {name}/meta.properties: {error}"))?
        .ok_or_else(|| format!("{name} is not formatted."))?;
    let first = first.get_or_insert_with(|| found.clone());
    if first.cluster_id != found.cluster_id {
        return Err("Mismatched cluster IDs between storage directories.".to_owned());
    }
    if first.node_id != found.node_id {
        return Err("Mismatched node IDs between storage directories.".to_owned());
    }
    Ok(())
}

fn properties(identity: MetaProperties) -> BTreeMap<&'static str, String> {
    let directory = identity.directory_id.map(|id| ("directory.id", id.to_string()));
    let node = identity.node_id.to_string();
    let version = identity.version().to_string();
    let rest = [("cluster.id", identity.cluster_id), ("node.id", node), ("version", version)];
    map_of(rest.into_iter().chain(directory))
}

fn print_list(singular: &str, plural: &str, items: &[String], output: Output) {
    if !items.is_empty() {
        let title = if items.len() == 1 { singular } else { plural };
        output.line(format!("{title}\n  {}\n", items.join("\n  ")));
    }
}
