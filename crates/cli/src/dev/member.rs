//! What `millrace start` does when its properties are those of a broker of `millrace dev`: it keeps the
//! pid file true, and it ends with `dev`. This holds also for a broker that a person starts by hand.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use millrace_command_support::failure::Failure;
use millrace_model::BrokerId;
use rustix::process::{Signal, getpid, kill_process};

use super::folder::{self, BrokerFolder, at};
use super::limits::{STOP_LIMIT, WATCH_INTERVAL};
use super::running::{self, LOCK_FILE};

/// Removes the pid file when it is dropped.
pub struct Membership {
    pid_file: PathBuf,
}

/// Makes this process the broker of the folder that holds `properties`, if that is a folder of `dev`.
///
/// # Errors
/// If the broker runs already, or if it `needs_dev` and `dev` has ended.
pub fn join(
    properties: &Path,
    node: BrokerId,
    needs_dev: bool,
) -> Result<Option<Membership>, Failure> {
    let Some((broker, dev_lock)) = folder_of(properties, node) else { return Ok(None) };
    let lock = folder::lock(&broker.lock_file())?.ok_or_else(|| {
        Failure::new(format!(
            "broker {node} runs already; its process id is in {}",
            broker.pid_file().display()
        ))
    })?;
    // The lock must last as long as the ports and files of this process: until it ends.
    std::mem::forget(lock);
    let membership = Membership { pid_file: broker.pid_file() };
    let written = fs::write(&membership.pid_file, format!("{}\n", std::process::id()));
    written.map_err(|error| at(&membership.pid_file, &error))?;
    if running::is_locked(&dev_lock) {
        let dev_lock = File::open(&dev_lock).map_err(|error| at(&dev_lock, &error))?;
        let thread = std::thread::Builder::new().name("dev-watch".to_owned());
        thread.spawn(move || end_with_dev(dev_lock, &broker))?;
    } else if needs_dev {
        return Err(Failure::new("millrace dev has exited, so its broker does not start"));
    }
    Ok(Some(membership))
}

impl Drop for Membership {
    fn drop(&mut self) {
        // The data folder may be gone.
        let _ = fs::remove_file(&self.pid_file);
    }
}

/// The broker's folder, and the file that `dev` locks above it.
fn folder_of(properties: &Path, node: BrokerId) -> Option<(BrokerFolder, PathBuf)> {
    let properties = properties.canonicalize().ok()?;
    let directory = properties.parent()?.parent()?;
    let broker = BrokerFolder::new(directory, node.0.try_into().ok()?);
    let dev_lock = directory.join(LOCK_FILE);
    (broker.properties() == properties && dev_lock.exists()).then_some((broker, dev_lock))
}

/// Sleeps until `dev` has ended, and then stops this process.
fn end_with_dev(dev_lock: File, broker: &BrokerFolder) {
    while dev_lock.lock_shared().is_err() {
        // A signal has interrupted the wait.
        std::thread::sleep(WATCH_INTERVAL);
    }
    // The next `dev` needs the lock.
    drop(dev_lock);
    tracing::info!("millrace dev has exited, so its broker stops");
    // A process may always signal itself.
    let _ = kill_process(getpid(), Signal::TERM);
    std::thread::sleep(STOP_LIMIT);
    let _ = fs::remove_file(broker.pid_file());
    let _ = kill_process(getpid(), Signal::KILL);
}
