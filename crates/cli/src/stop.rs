//! `millrace stop`: asks nodes on this machine to hand over and end, as `kafka-server-stop.sh` does.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use clap::Args;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::properties::GivenProperties;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::json;

/// Send SIGTERM to the nodes of this user on this machine; as root, to those of all users.
#[derive(Args, Debug)]
pub struct StopArgs {
    /// Only nodes that have this role in their properties file: broker or controller
    #[arg(long, value_name = "ROLE")]
    process_role: Option<String>,
    /// Only the node that has this id in its properties file
    #[arg(long, value_name = "ID")]
    node_id: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// Runs the command. It does not wait for the nodes to end.
pub fn run(args: &StopArgs) -> Result<(), Failure> {
    if !cfg!(target_os = "linux") {
        let why = "this command finds nodes only on Linux; send SIGTERM to the node's process";
        return Err(args.output.fail("", why));
    }
    let mut stopped = Vec::new();
    for process in fs::read_dir("/proc")?.flatten() {
        let pid = process.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
        if let Some(pid) = pid
            && node_properties(&process.path()).is_some_and(|node| args.selects(&node))
            && kill_process(pid, Signal::TERM).is_ok()
        {
            stopped.push(pid.as_raw_nonzero().get());
        }
    }
    if stopped.is_empty() {
        return Err(args.output.fail("", "No kafka server to stop"));
    }
    args.output.json(&json!({"processes": stopped}));
    Ok(())
}

impl StopArgs {
    fn selects(&self, node: &GivenProperties) -> bool {
        let has = |name, wanted: &str| {
            node.peek(name).is_some_and(|list| list.split(',').any(|item| item.trim() == wanted))
        };
        self.node_id.as_ref().is_none_or(|id| has("node.id", id))
            && self
                .process_role
                .iter()
                .flat_map(|roles| roles.split(','))
                .all(|role| has("process.roles", role))
    }
}

/// The properties in the file and the overrides of a process, if it is a node that this user may stop.
fn node_properties(process: &Path) -> Option<GivenProperties> {
    let read = |name| fs::read_to_string(process.join(name)).ok();
    let owner = process.metadata().ok()?.uid();
    if read("comm")? != "millrace\n" || !may_stop(geteuid().as_raw(), owner, &read("status")?) {
        return None;
    }
    let line = read("cmdline")?;
    let mut arguments = line.split_terminator('\0');
    if arguments.nth(1)? != "start" {
        return None;
    }
    let arguments = arguments.map(|word| word.trim_start_matches("--override=").to_owned());
    let (overrides, files): (Vec<_>, Vec<_>) = arguments.partition(|word| word.contains('='));
    let file = files.iter().map(|word| process.join("cwd").join(word)).find(|path| path.is_file());
    Some(GivenProperties::read(file.as_ref()).unwrap_or_default().with_arguments(&overrides))
}

/// Root also stops the nodes of other users, except those in containers, whose `status` has a second
/// process id.
fn may_stop(user: u32, owner: u32, status: &str) -> bool {
    let ids = status.lines().find_map(|line| line.strip_prefix("NSpid:")).unwrap_or_default();
    user == owner || user == 0 && ids.split_whitespace().count() <= 1
}

#[cfg(test)]
mod tests {
    use super::may_stop;

    #[test]
    fn root_stops_the_nodes_of_other_users_outside_containers() {
        assert!(may_stop(0, 999, "Name:\tmillrace\nNSpid:\t70\n"));
        assert!(!may_stop(0, 999, "NSpid:\t70\t1\n"));
        assert!(!may_stop(1000, 999, "NSpid:\t70\n"));
    }
}
