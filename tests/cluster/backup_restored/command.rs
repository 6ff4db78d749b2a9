//! Runs `millrace` against a cluster of the test.

use std::process::Command;

use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, System, wait};

use super::MINUTE;

/// A command that runs in the cluster's folder, without the variables of this process.
pub fn millrace(cluster: &Cluster, line: &str) -> Command {
    let System::Millrace { binary } = cluster.system() else { panic!("Kafka has no backups") };
    let mut command = Command::new(binary.canonicalize().expect("the binary exists"));
    command.args(line.split(' ')).args(["--bootstrap-server", &cluster.bootstrap()]);
    command.env_clear().current_dir(cluster.folder());
    command
}

/// Expects success and a part of the output. Returns all of it.
pub fn succeeds(command: Command, expected: &str) -> String {
    ends(command, 0, expected).unwrap_or_else(|why| panic!("{why}"))
}

/// Expects exit status 1 and a part of the output. Returns the whole output.
pub fn fails(command: Command, expected: &str) -> String {
    ends(command, 1, expected).unwrap_or_else(|why| panic!("{why}"))
}

/// Repeats a command until it prints this.
pub fn shows(cluster: &Cluster, line: &str, expected: &str) {
    wait::until(expected, MINUTE, || ends(millrace(cluster, line), 0, expected));
}

fn ends(command: Command, code: i32, expected: &str) -> Result<String, String> {
    let line = format!("{:?}", Vec::from_iter(command.get_args()));
    let output = output_within(command, MINUTE);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.code() == Some(code) && text.contains(expected) {
        return Ok(text);
    }
    Err(format!("{line}: wanted {code} and {expected:?}, got {}:\n{text}", output.status))
}
