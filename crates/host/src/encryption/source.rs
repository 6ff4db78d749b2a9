//! Where the master keys come from: a file, or the output of a command.

use std::fmt;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use millrace_model::limits::{KEY_COMMAND_LIMIT, MAX_MASTER_KEYS_BYTES};
use rustix::process::{Pid, Signal, kill_process_group};
use zeroize::Zeroizing;

use super::KeyError;
use crate::{Disk, disk};

/// The time between two looks at a command that has closed its output and not ended yet.
const EXIT_POLL: Duration = Duration::from_millis(2);

type SecretText = Zeroizing<Vec<u8>>;

/// Where the master keys come from.
#[derive(Clone, PartialEq, Eq)]
pub enum KeySource {
    /// `millrace.encryption.key.file`.
    File(PathBuf),
    /// `millrace.encryption.key.command`, for `/bin/sh -c`. It may hold a secret itself.
    Command(String),
}

impl KeySource {
    /// The source that the two settings name; `None` if neither has a value.
    ///
    /// # Errors
    /// If both have one.
    pub fn from_settings(
        file: Option<&str>,
        command: Option<&str>,
    ) -> Result<Option<KeySource>, KeyError> {
        let [file, command] =
            [file, command].map(|value| value.map(str::trim).filter(|value| !value.is_empty()));
        match (file, command) {
            (Some(_), Some(_)) => Err(KeyError(
                "Set only one of millrace.encryption.key.file and millrace.encryption.key.command."
                    .to_owned(),
            )),
            (Some(file), None) => Ok(Some(KeySource::File(file.into()))),
            (None, command) => Ok(command.map(|command| KeySource::Command(command.to_owned()))),
        }
    }

    pub(super) fn read(&self, disk: &dyn Disk) -> Result<SecretText, KeyError> {
        let text = match self {
            KeySource::File(path) => {
                disk::read_file(disk, path, MAX_MASTER_KEYS_BYTES).map(Zeroizing::new)
            }
            KeySource::Command(command) => output_of(command, KEY_COMMAND_LIMIT),
        };
        text.map_err(|error| self.blame(&error))
    }

    pub(super) fn blame(&self, why: &dyn fmt::Display) -> KeyError {
        KeyError(format!("Cannot read the master keys from {self}: {why}."))
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeySource::File(path) => write!(f, "{} (millrace.encryption.key.file)", path.display()),
            KeySource::Command(_) => f.write_str("the output of millrace.encryption.key.command"),
        }
    }
}

impl fmt::Debug for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What a command prints. Its errors are dropped, since they may show a key. If it takes longer than
/// `limit` or prints too much, it is killed with all that it has started.
pub(super) fn output_of(command: &str, limit: Duration) -> io::Result<SecretText> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).process_group(0);
    let mut child =
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let output = wait_for_output(&mut child, limit);
    if output.is_err() {
        // Until the child is waited for, no other group can have its id.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    }
    let status = child.wait()?;
    let output = output?;
    if !status.success() {
        let why = format!("the command failed ({status}); run it by hand to see its errors");
        return Err(io::Error::other(why));
    }
    Ok(output)
}

/// Returns the output once the command has ended.
fn wait_for_output(child: &mut Child, limit: Duration) -> io::Result<SecretText> {
    let deadline = Instant::now() + limit;
    let late = || io::Error::other(format!("the command did not end within {limit:?}"));
    let pipe = child.stdout.take().expect("the output is piped");
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().name("key-command".to_owned()).spawn(move || {
        let mut text = SecretText::default();
        let read = pipe.take(MAX_MASTER_KEYS_BYTES + 1).read_to_end(&mut text);
        let _ = sender.send(read.map(|_| text));
    })?;
    let text = receiver.recv_timeout(limit).map_err(|_| late())??;
    if text.len() as u64 > MAX_MASTER_KEYS_BYTES {
        let why = format!("the command printed more than {MAX_MASTER_KEYS_BYTES} bytes");
        return Err(io::Error::other(why));
    }
    while child.try_wait()?.is_none() {
        if Instant::now() >= deadline {
            return Err(late());
        }
        std::thread::sleep(EXIT_POLL);
    }
    Ok(text)
}
