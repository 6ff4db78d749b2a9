//! The folder of one broker: its properties, its log, its process id and the requests for it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use millrace_command_support::failure::Failure;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;

use super::limits::{LOCK_LIMIT, POLL_INTERVAL, START_LIMIT, wait_until};
use super::properties::OWN_SETTINGS;
use super::running::{self, Cluster, NODES};
use crate::console;

/// A broker prints this when it serves clients.
const READY: &str = "Kafka Server started";

/// `broker-N` in the data folder. The broker holds a lock there, whichever process started it.
#[derive(Debug)]
pub struct BrokerFolder {
    /// The broker's `node.id`.
    pub id: u16,
    /// Where the folder is.
    pub path: PathBuf,
}

/// What a command asks of the supervisor. It is an empty file, which the supervisor removes when done.
#[derive(Clone, Copy, Debug)]
pub enum Request {
    /// End the broker with SIGKILL.
    Kill,
    /// Start the broker.
    Revive,
    /// Stop the whole cluster. The file is in the folder of broker 1.
    Stop,
}

impl BrokerFolder {
    /// The folder of broker `id` in this data folder.
    pub fn new(directory: &Path, id: u16) -> BrokerFolder {
        BrokerFolder { id, path: directory.join(format!("broker-{id}")) }
    }

    /// The folders of all brokers of a cluster.
    pub fn all(cluster: &Cluster) -> impl Iterator<Item = BrokerFolder> {
        cluster.ids().map(|id| BrokerFolder::new(&cluster.directory, id))
    }

    /// The folders that a cluster of any size may have left in this data folder.
    pub fn all_possible(directory: &Path) -> impl Iterator<Item = BrokerFolder> {
        NODES.filter_map(|id| Some(BrokerFolder::new(directory, id.try_into().ok()?)))
    }

    /// The file of the broker's properties.
    pub fn properties(&self) -> PathBuf {
        self.path.join("server.properties")
    }

    /// The broker's log directory.
    pub fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    /// What the broker has logged since the supervisor last started it.
    pub fn output(&self) -> PathBuf {
        self.path.join("output")
    }

    /// The file that a running broker has locked.
    pub fn lock_file(&self) -> PathBuf {
        self.path.join("lock")
    }

    /// The file with the id of the process that holds the lock.
    pub fn pid_file(&self) -> PathBuf {
        self.path.join("pid")
    }

    /// The file that exists while the supervisor has yet to do this.
    pub fn request_file(&self, request: Request) -> PathBuf {
        self.path.join(match request {
            Request::Kill => "kill-requested",
            Request::Revive => "revive-requested",
            Request::Stop => "stop-requested",
        })
    }

    /// Takes a request back, or marks it as done.
    pub fn remove_request(&self, request: Request) {
        // Both the command and the supervisor may remove it.
        let _ = fs::remove_file(self.request_file(request));
    }

    /// Writes the properties, and formats the log directory if it is new.
    pub async fn prepare(&self, properties: &str, cluster_id: &str) -> Result<(), Failure> {
        let file = self.properties();
        fs::create_dir_all(&self.path).map_err(|error| at(&self.path, &error))?;
        fs::write(&file, properties).map_err(|error| at(&file, &error))?;
        self.remove_request(Request::Kill);
        self.remove_request(Request::Revive);
        self.remove_request(Request::Stop);
        let formatted = broker_command(&std::env::current_exe()?)
            .args(["format", "--ignore-formatted", "-t", cluster_id, "-c"])
            .arg(&file)
            .stdout(Stdio::null())
            .output()
            .await?;
        if formatted.status.success() {
            return Ok(());
        }
        let why = String::from_utf8_lossy(&formatted.stderr);
        Err(Failure::new(format!("broker {} could not be formatted: {}", self.id, why.trim())))
    }

    /// Whether the broker runs.
    pub fn is_running(&self) -> bool {
        running::is_locked(&self.lock_file())
    }

    /// The broker's process, if it runs.
    pub fn process(&self) -> Option<Pid> {
        if !self.is_running() {
            return None;
        }
        let pid: u32 = fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        Pid::from_raw(pid.try_into().ok()?)
    }

    /// Sends a signal to the broker, if it runs.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.process() {
            // The broker may have ended meanwhile.
            let _ = kill_process(pid, signal);
        }
    }

    /// Removes the pid file of a broker that was killed. The shared lock keeps a broker that starts
    /// from writing the file meanwhile.
    pub fn remove_stale_pid(&self) {
        if let Ok(lock) = File::open(self.lock_file())
            && lock.try_lock_shared().is_ok()
        {
            // A broker that stopped cleanly has removed the file itself.
            let _ = fs::remove_file(self.pid_file());
        }
    }

    /// Waits until the broker says that it serves clients.
    pub async fn await_ready(&self) -> Result<(), Failure> {
        wait_until(START_LIMIT, || !self.is_running() || self.logged().contains(READY)).await;
        let logged = self.logged();
        let what = match self.is_running() {
            true if logged.contains(READY) => return Ok(()),
            true => "is not ready",
            false => "exited",
        };
        let last = logged.lines().last().unwrap_or_default();
        let output = self.output();
        Err(Failure::new(format!("broker {} {what}: {last} (see {})", self.id, output.display())))
    }

    /// The console's URL, if this broker has logged one.
    pub fn console_url(&self) -> Option<String> {
        self.url_after(console::ANNOUNCEMENT)
    }

    /// The URL that this broker has logged behind these words.
    pub fn url_after(&self, words: &str) -> Option<String> {
        let logged = self.logged();
        logged.split_once(words)?.1.split([' ', '"', '\n']).next().map(str::to_owned)
    }

    fn logged(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.output()).unwrap_or_default()).into_owned()
    }
}

/// Takes the exclusive lock on a file, which is created if it is missing. `None` if another process
/// keeps the lock.
pub fn lock(path: &Path) -> Result<Option<File>, Failure> {
    let file = File::options().create(true).append(true).open(path);
    let file = file.map_err(|error| at(path, &error))?;
    let began = Instant::now();
    while began.elapsed() < LOCK_LIMIT {
        match file.try_lock() {
            Ok(()) => return Ok(Some(file)),
            Err(TryLockError::WouldBlock) => std::thread::sleep(POLL_INTERVAL),
            Err(TryLockError::Error(error)) => return Err(at(path, &error)),
        }
    }
    Ok(None)
}

/// An error of the file system, with its path.
pub fn at(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("{}: {error}", path.display()))
}

/// A command for one broker. It does not inherit the variables that would give all brokers the same
/// id, directory or address; the other `KAFKA_*` variables apply.
pub fn broker_command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for name in OWN_SETTINGS.map(|name| name.replace('.', "_").to_uppercase()) {
        command.env_remove(format!("KAFKA_{name}")).env_remove(format!("KAFKA_CFG_{name}"));
    }
    command
}
