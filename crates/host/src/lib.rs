//! The seams to the outside: network, disk, time, randomness and tasks.
//!
//! The broker uses the outside world only through this crate, so that one seed can drive a whole
//! cluster: [`Host::real`] is the actual machine, and a simulation provides its own parts. This crate
//! knows neither partitions nor brokers. [`properties`] and [`providers`] read settings before there
//! is a host. [`tls`] encrypts streams, [`mod@http`] asks and serves HTTP, and [`gssapi`] logs in with
//! Kerberos. [`encryption`] has the keys of encryption at rest, and [`frame`] checks stored records.
//! [`text`] decodes text files.

mod active_clock;
mod backoff;
mod budget;
mod capacity;
mod connection_handle;
pub mod disk;
pub mod encryption;
mod essential;
pub mod frame;
pub mod gssapi;
mod histogram;
pub mod http;
mod keys;
mod lock;
pub mod log_group;
pub mod log_limit;
pub mod network;
pub mod pace;
pub mod properties;
pub mod providers;
mod random;
mod second_clock;
pub mod task;
pub mod text;
mod time;
pub mod tls;
mod token_bucket;
mod worker_thread;

use std::sync::Arc;

pub use active_clock::ActiveClock;
pub use backoff::Backoff;
pub use budget::{Budget, Pool, PoolMember, Reservation};
pub use capacity::Capacity;
pub use connection_handle::ConnectionHandle;
pub use disk::{Disk, DiskDirectory, DiskFile};
pub use histogram::Histogram;
pub use lock::{Mutex, RwLock, on_held_lock};
pub use network::{BoxListener, BoxStream, Network};
pub use random::Random;
pub use second_clock::{SecondClock, SecondTime};
pub use task::{TaskHandle, Tasks, Worker};
pub use time::Clock;
pub use token_bucket::TokenBucket;
pub use worker_thread::HeldWakeups;

/// The broker's view of its machine; cheap to clone.
#[derive(Clone)]
pub struct Host {
    /// Files and directories.
    pub disk: Arc<dyn Disk>,
    /// Sockets.
    pub network: Arc<dyn Network>,
    /// Wall clock and monotonic clock.
    pub clock: Clock,
    /// The one source of random numbers.
    pub random: Random,
    /// The master keys of encryption at rest. A starting node sets them if its settings name any.
    pub keys: Option<encryption::MasterKeys>,
    /// Where the data path runs.
    pub tasks: Tasks,
    /// Where Raft and broker sessions run. Nothing here may take longer with more partitions or more
    /// load, so that neither costs an election or a fence.
    pub control: Tasks,
    /// Where the controller decides, and records are applied to the image.
    pub metadata: Tasks,
    /// Where the node acts on new images.
    pub reconciler: Tasks,
    /// Where HTTP is served and logins are kept up, so that probes wait for no metadata.
    pub service: Tasks,
    /// Ends the process at once when an invariant is broken, see [`abort_process`].
    pub fatal: Arc<dyn Fn(&str) + Send + Sync>,
}

/// Ends the process at once, since going on could lose acknowledged records.
pub fn abort_process(why: &str) {
    tracing::error!("the process exits immediately: {why}");
    std::process::abort();
}

impl Host {
    /// The machine this process runs on. The data path runs on `tasks`, and all else on `control`.
    pub fn real(tasks: Tasks, control: Tasks) -> Host {
        let disk: Arc<dyn Disk> = Arc::new(disk::RealDisk);
        let disk = disk::paced::delayed_if_asked(disk);
        Host {
            disk,
            network: Arc::new(network::RealNetwork),
            clock: Clock::real(),
            random: Random::from_entropy(),
            keys: None,
            tasks,
            metadata: control.clone(),
            reconciler: control.clone(),
            service: control.clone(),
            control,
            fatal: Arc::new(abort_process),
        }
    }

    /// Declares work on so many metadata records. A simulation blocks the caller's thread for their cost.
    /// On a real machine the work itself takes that time, and this returns at once.
    pub async fn spend_on_records(&self, records: u64) {
        self.control.spend(records).await;
    }
}
