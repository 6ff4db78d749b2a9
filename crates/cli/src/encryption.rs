//! What the commands need for encrypted nodes: `--config`, `storage encrypt` and `storage decrypt`.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use clap::Args;
use millrace_command_support::block_on;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_config::{Config, broker};
use millrace_host::encryption::MasterKeys;
use millrace_host::{Host, Tasks};
use millrace_offline::convert::{self, Form, StoppedNode};
use millrace_offline::keys::NodeKeys;
use millrace_server::broker::{encryption, format};
use serde_json::json;

use crate::node_config;

/// A command that reads a node's files.
#[derive(Args, Debug)]
pub struct WithKeys<T: Args> {
    #[command(flatten)]
    args: T,
    /// The properties of the node, if its files are encrypted
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl<T: Args> WithKeys<T> {
    /// Runs the command with the node's keys.
    pub fn run(&self, run: fn(&T, &NodeKeys) -> Result<(), Failure>) -> Result<(), Failure> {
        let mut keys = NodeKeys::none();
        if let Some(file) = &self.config {
            block_on(Box::pin(async {
                if let (config, _, Some(master)) = load(file)? {
                    keys = NodeKeys::read(master, &format::directories(&config))?;
                }
                Ok(())
            }))?;
        }
        run(&self.args, &keys)
    }
}

/// A node's settings and its master keys. Needs a runtime.
pub fn load(file: &Path) -> Result<(Config, Host, Option<MasterKeys>), Failure> {
    let (config, _) = node_config::load(Some(file), &[])?;
    let tasks = Tasks::on(tokio::runtime::Handle::current());
    let host = Host::real(tasks.clone(), tasks);
    let master = encryption::master_keys(&config, &host).map_err(|error| Failure::new(error.0))?;
    Ok((config, host, master))
}

/// Runs `millrace storage encrypt` or `decrypt`. Needs a runtime.
pub fn convert(file: &Path, form: Form, output: Output) -> Result<(), Failure> {
    let (config, Host { disk, random, .. }, master) = load(file)?;
    let Some(master) = master else {
        return Err(Failure::new(format!(
            "{} names no master keys; set millrace.encryption.key.file or \
             millrace.encryption.key.command there.",
            file.display()
        )));
    };
    let _alone = hold_stopped_node(&config.metadata_log_dir)?;
    let node = StoppedNode { disk, random, master, directories: format::directories(&config) };
    let progress = Progress::new("rewritten files", None);
    let count = node.convert(form, &|count| progress.set(count))?;
    drop(progress);
    output.line(match form {
        Form::Encrypted => format!("The node is encrypted. Files rewritten: {count}."),
        Form::Plain => format!(
            "The node is decrypted. Files rewritten: {count}. Remove millrace.encryption.key.* from \
             its properties, or it encrypts again."
        ),
    });
    let has_store: bool = config.settings.get(broker::REMOTE_LOG_STORAGE_SYSTEM_ENABLE);
    if form == Form::Plain && has_store {
        output.line(
            "Objects in the object store stay encrypted. Without the master keys this broker \
             can neither read nor extend their tiers.",
        );
    }
    output.json(&json!({"encrypted": form == Form::Encrypted, "rewrittenFiles": count}));
    Ok(())
}

/// Keeps a node from starting while the result is held.
///
/// # Errors
/// While the node runs.
pub fn hold_stopped_node(metadata: &Path) -> Result<Option<File>, Failure> {
    lock(metadata, File::try_lock).map_err(|Taken| convert::in_use(metadata))
}

/// Keeps the commands that rewrite files away from a node while the result is held. A controller has
/// no log directory whose lock would do that. `None` if the metadata directory does not exist yet.
///
/// # Errors
/// While one of those commands runs.
pub fn hold_node(metadata: &Path) -> Result<Option<File>, Failure> {
    lock(metadata, File::try_lock_shared).map_err(|Taken| {
        Failure::new(format!(
            "`millrace storage` or `millrace quorum recover` is rewriting {}; start the node when \
             it has ended.",
            metadata.display()
        ))
    })
}

/// Another process holds the lock.
struct Taken;

/// Locks a directory itself, where its file system can do that.
fn lock(path: &Path, how: fn(&File) -> Result<(), TryLockError>) -> Result<Option<File>, Taken> {
    let Ok(directory) = File::open(path) else { return Ok(None) };
    match how(&directory) {
        Err(TryLockError::WouldBlock) => Err(Taken),
        Ok(()) | Err(TryLockError::Error(_)) => Ok(Some(directory)),
    }
}
