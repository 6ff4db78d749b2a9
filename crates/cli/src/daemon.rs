//! The option `-daemon` of Kafka's scripts: runs a command in the background, with its output in a file.
//!
//! The script waits until a node has opened its ports and directories, so that a failed start has an
//! exit code. It does not wait for the other nodes. The node reports through its standard input, which
//! is a socket.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use millrace_command_support::failure::Failure;

/// The hidden option of `millrace start` that asks for the report.
pub const REPORT_OPTION: &str = "--report-to-launcher";

/// How long the script waits for the report. Only the recovery of large logs takes longer.
const REPORT_LIMIT: Duration = Duration::from_secs(10);

/// How much of the end of the log is printed after a failed start.
const MAX_QUOTED_BYTES: u64 = 4096;

/// Runs a tool in the background.
pub fn spawn_tool(mut command: Command, name: &str) -> Result<(), Failure> {
    detach(&mut command, name)?;
    command.stdin(Stdio::null()).spawn()?;
    Ok(())
}

/// Runs `millrace start` with [`REPORT_OPTION`] in the background.
///
/// # Errors
/// With the end of the node's log, if the node fails before it has opened its ports and directories.
pub fn spawn_node(mut command: Command) -> Result<(), Failure> {
    let log = detach(&mut command, "kafkaServer")?;
    let earlier_bytes = log.metadata()?.len();
    let (mut reports, node_end) = UnixStream::pair()?;
    reports.set_read_timeout(Some(REPORT_LIMIT))?;
    let mut node = command.stdin(OwnedFd::from(node_end)).spawn()?;
    // The command holds a copy of the node's end, which would hide the node's exit.
    drop(command);
    match reports.read(&mut [0]) {
        Ok(0) if !node.wait()?.success() => Err(Failure::new(format!(
            "The node did not start. The end of its log {}:\n{}",
            log.display(),
            last_lines(&log, earlier_bytes).unwrap_or_else(|error| error.to_string())
        ))),
        Ok(_) => Ok(()),
        Err(_) => {
            eprintln!("The node is still starting; its log is {}", log.display());
            Ok(())
        }
    }
}

/// Tells the waiting script that this node has opened its ports and directories.
pub fn report_start() {
    // The script may have stopped waiting.
    let _ = rustix::io::write(io::stdin(), b"1");
}

/// Sends the command's output to the end of its log file, and returns the path of that file. The
/// earlier lines stay, because they tell why the last process exited.
fn detach(command: &mut Command, name: &str) -> Result<PathBuf, Failure> {
    let folder = std::env::var_os("LOG_DIR").filter(|folder| !folder.is_empty());
    let folder = folder.map_or_else(|| "logs".into(), PathBuf::from);
    let path = folder.join(format!("{name}.out"));
    let open = |()| File::options().create(true).append(true).open(&path);
    let log = fs::create_dir_all(folder).and_then(open).map_err(|error| {
        Failure::new(format!("cannot write {}: {error}; set LOG_DIR", path.display()))
    })?;
    // In a group of its own the process gets no signals from the terminal.
    command.process_group(0).stdout(log.try_clone()?).stderr(log);
    Ok(path)
}

/// The end of a log, without its first `earlier_bytes`.
fn last_lines(log: &Path, earlier_bytes: u64) -> io::Result<String> {
    let mut file = File::open(log)?;
    let start = file.metadata()?.len().saturating_sub(MAX_QUOTED_BYTES).max(earlier_bytes);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(MAX_QUOTED_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).trim_end().to_owned())
}
