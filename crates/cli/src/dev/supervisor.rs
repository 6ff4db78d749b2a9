//! Starts the brokers, kills and revives them on request, and stops them all at the end.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use millrace_command_support::failure::Failure;
use rustix::process::Signal;
use tokio::process::Child;

use super::folder::{BrokerFolder, Request};
use super::limits::{LOCK_LIMIT, START_LIMIT, STOP_LIMIT, WATCH_INTERVAL, wait_until};
use super::running::Cluster;

/// The brokers of a cluster.
pub struct Supervisor {
    /// Kept from the start, since the kernel names a binary otherwise once a build has replaced it.
    binary: PathBuf,
    brokers: Vec<Broker>,
}

struct Broker {
    folder: BrokerFolder,
    state: State,
}

enum State {
    /// The supervisor has started it.
    Child(Child),
    /// A person has started it with `millrace start`.
    Adopted,
    /// `millrace dev kill` has ended it.
    Killed,
    /// It has ended in another way, or has yet to start.
    Down,
}

/// Stops the brokers that still use a data folder although their `dev` has ended.
pub async fn stop_leftovers(directory: &Path) {
    let mut brokers = Vec::from_iter(BrokerFolder::all_possible(directory).map(Broker::new));
    for broker in brokers.iter().filter(|broker| broker.folder.is_running()) {
        println!("Stopping broker {}, which still runs from an earlier start", broker.folder.id);
    }
    stop(&brokers).await;
    kill_remaining(&mut brokers).await;
}

impl Supervisor {
    /// A supervisor whose brokers have yet to start.
    pub fn new(cluster: &Cluster) -> Result<Supervisor, Failure> {
        let brokers = BrokerFolder::all(cluster).map(Broker::new).collect();
        Ok(Supervisor { binary: std::env::current_exe()?, brokers })
    }

    /// Starts all brokers, and waits until they serve clients.
    pub async fn start(&mut self) -> Result<(), Failure> {
        for broker in &mut self.brokers {
            broker.launch(&self.binary).await?;
        }
        let waits = self.brokers.iter().map(|broker| broker.folder.await_ready());
        futures::future::try_join_all(waits).await.map(drop)
    }

    /// Follows the brokers and serves requests, until `millrace dev stop`. It fails when all brokers have ended, unless one waits
    /// for `millrace dev revive`.
    pub async fn watch(&mut self) -> Result<(), Failure> {
        loop {
            let first = &self.brokers[0].folder;
            if first.request_file(Request::Stop).exists() {
                first.remove_request(Request::Stop);
                return Ok(());
            }
            for broker in &mut self.brokers {
                broker.follow();
                broker.serve_requests(&self.binary).await;
            }
            let is_any_back = || self.brokers.iter().any(|broker| broker.folder.is_running());
            if self.brokers.iter().all(|broker| matches!(broker.state, State::Down))
                && !wait_until(LOCK_LIMIT, is_any_back).await
            {
                return Err(Failure::new("every broker has exited"));
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    /// Asks all brokers to stop, and waits for them as long as a stop may take.
    pub async fn stop(&self) {
        stop(&self.brokers).await;
    }

    /// Kills the brokers that have not stopped.
    pub async fn kill_remaining(&mut self) {
        kill_remaining(&mut self.brokers).await;
    }
}

async fn stop(brokers: &[Broker]) {
    for broker in brokers {
        broker.folder.signal(Signal::TERM);
        // A paused broker must run to take the signal.
        broker.folder.signal(Signal::CONT);
    }
    wait_until(STOP_LIMIT, || !brokers.iter().any(|broker| broker.folder.is_running())).await;
}

async fn kill_remaining(brokers: &mut [Broker]) {
    for broker in brokers {
        if broker.folder.is_running() {
            println!("broker {} has not stopped and is killed", broker.folder.id);
        }
        broker.kill().await;
    }
}

impl Broker {
    fn new(folder: BrokerFolder) -> Broker {
        Broker { folder, state: State::Down }
    }

    /// Starts the process, and waits until it has written its pid file or has ended.
    async fn launch(&mut self, binary: &Path) -> Result<(), Failure> {
        let Broker { folder, state } = self;
        let child = spawn(binary, folder).map_err(|error| {
            Failure::new(format!(
                "cannot start {} as broker {}: {error}",
                binary.display(),
                folder.id
            ))
        })?;
        *state = State::Child(child);
        let has_ended = |state: &mut State| match state {
            State::Child(child) => !matches!(child.try_wait(), Ok(None)),
            _ => true,
        };
        wait_until(START_LIMIT, || folder.process().is_some() || has_ended(state)).await;
        Ok(())
    }

    /// Ends the process at once, and waits until it is gone.
    async fn kill(&mut self) {
        self.folder.signal(Signal::KILL);
        if let State::Child(child) = &mut self.state {
            // This fails only if the child has been reaped already.
            let _ = child.kill().await;
        }
        wait_until(STOP_LIMIT, || !self.folder.is_running()).await;
        self.folder.remove_stale_pid();
        self.state = State::Killed;
    }

    /// Notices that the broker has ended, or that a person has started it.
    fn follow(&mut self) {
        let id = self.folder.id;
        let how = match &mut self.state {
            State::Child(child) => match child.try_wait() {
                Ok(Some(status)) => format!(" ({status})"),
                _ => return,
            },
            State::Adopted if !self.folder.is_running() => String::new(),
            State::Killed | State::Down if self.folder.is_running() => {
                println!("broker {id} was started by hand; it stops with this cluster");
                self.state = State::Adopted;
                return;
            }
            _ => return,
        };
        self.folder.remove_stale_pid();
        self.state = State::Down;
        println!("broker {id} exited{how}; `millrace dev revive {id}` starts it again");
    }

    async fn serve_requests(&mut self, binary: &Path) {
        let id = self.folder.id;
        if self.folder.request_file(Request::Kill).exists() {
            self.kill().await;
            println!("broker {id} was killed");
            self.folder.remove_request(Request::Kill);
        }
        if self.folder.request_file(Request::Revive).exists() {
            if !self.folder.is_running() {
                match self.launch(binary).await {
                    Ok(()) => println!("broker {id} starts again"),
                    Err(failure) => {
                        eprintln!("{failure}");
                        // The command that asked shows the last line of this file.
                        let _ = fs::write(self.folder.output(), failure.message);
                    }
                }
            }
            self.folder.remove_request(Request::Revive);
        }
    }
}

fn spawn(binary: &Path, folder: &BrokerFolder) -> io::Result<Child> {
    folder.remove_stale_pid();
    // The previous log, if there is one, tells why the broker ended.
    let _ = fs::rename(folder.output(), folder.output().with_extension("old"));
    let output = File::create(folder.output())?;
    super::folder::broker_command(binary)
        .arg("start")
        .arg(folder.properties())
        .arg("--needs-dev")
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .kill_on_drop(true)
        .spawn()
}
