//! Broker 2 beside a [`TestNode`]. A test can stop its metadata thread and its reconciler.

use std::path::Path;
use std::sync::mpsc;

use millrace_config::Config;
use millrace_server::{Broker, Host, Tasks};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

use super::node::{CLUSTER_ID, TestNode};
use super::wire::Wire;

/// What the broker keeps between its runs.
pub struct SecondBroker {
    pub metadata: Thread,
    pub reconciler: Thread,
    config: Config,
    // The directory is removed when this is dropped.
    directory: TempDir,
}

/// A runtime with one thread for its tasks.
pub struct Thread(Option<Runtime>);

/// A thread stands still until this is dropped.
pub struct Standstill {
    _release: mpsc::Sender<()>,
}

impl SecondBroker {
    /// A broker in the cluster of `first`, with these further properties.
    pub fn beside(first: &TestNode, properties: &str) -> SecondBroker {
        let directory = TempDir::new().unwrap();
        let config = config(first, directory.path(), properties);
        let [metadata, reconciler] = [(); 2].map(|()| Thread::start());
        SecondBroker { metadata, reconciler, config, directory }
    }

    /// The directory of the broker's logs.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Starts the broker, and does not wait until it serves.
    pub async fn start(&self) -> Broker {
        let tasks = Tasks::on(Handle::current());
        let host = Host {
            metadata: self.metadata.tasks(),
            reconciler: self.reconciler.tasks(),
            ..Host::real(tasks.clone(), tasks)
        };
        Broker::start(self.config.clone(), host).await.unwrap()
    }
}

pub async fn connect(broker: &Broker) -> Wire {
    Wire::connect(broker.port("PLAINTEXT").unwrap()).await
}

fn config(first: &TestNode, directory: &Path, properties: &str) -> Config {
    let port = first.broker.port("CONTROLLER").unwrap();
    let text = format!(
        "process.roles=broker\nnode.id=2\ncontroller.quorum.voters=1@127.0.0.1:{port}\n\
         listeners=PLAINTEXT://127.0.0.1:0\ncontroller.listener.names=CONTROLLER\n\
         log.dirs={}\n{properties}",
        directory.display()
    );
    Config { cluster_id: Some(CLUSTER_ID.to_owned()), ..Config::parse(&text).unwrap() }
}

impl Thread {
    fn start() -> Thread {
        Thread(Some(Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()))
    }

    fn tasks(&self) -> Tasks {
        Tasks::on(self.0.as_ref().unwrap().handle().clone())
    }

    /// Returns once the thread stands still.
    pub async fn stop(&self) -> Standstill {
        let (release, released) = mpsc::channel();
        let (stands, standing) = oneshot::channel();
        self.tasks().spawn(async move {
            stands.send(()).unwrap();
            let _ = released.recv();
        });
        standing.await.unwrap();
        Standstill { _release: release }
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        // A test's own runtime may not wait for another.
        self.0.take().unwrap().shutdown_background();
    }
}
