//! What all requests share.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::Mutex;
use millrace_model::Principal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

use super::error::{Error, Result};
use super::limits::{ALL_BODIES_BYTES, MAX_READERS};
use super::settings::Settings;
use crate::logins::Logins;

/// The state of an HTTP gateway.
pub struct State {
    pub logins: Arc<Logins>,
    pub settings: Settings,
    pub has_tls: bool,
    /// A permit for each byte that the bodies of running requests may still take.
    pub body_memory: Arc<Semaphore>,
    /// The open receipts of queues, by member, with their principals. Dropping the sender frees what a receipt holds.
    pub leases: Mutex<BTreeMap<String, (Principal, oneshot::Sender<()>)>>,
    /// When a principal last prepared a group for a topic.
    pub prepared_queues: Mutex<BTreeMap<[String; 3], Instant>>,
    readers: Arc<Semaphore>,
}

impl State {
    /// The state before the first request.
    pub fn new(logins: Arc<Logins>, settings: Settings, has_tls: bool) -> State {
        State {
            body_memory: Arc::new(Semaphore::new(ALL_BODIES_BYTES + settings.max_body_bytes)),
            leases: Mutex::default(),
            prepared_queues: Mutex::default(),
            readers: Arc::new(Semaphore::new(MAX_READERS)),
            logins,
            settings,
            has_tls,
        }
    }

    /// The gateway's time.
    pub fn now(&self) -> Instant {
        self.logins.host.clock.now()
    }

    /// The place of one reader, until the permit is dropped.
    pub fn admit_reader(&self) -> Result<OwnedSemaphorePermit> {
        self.readers.clone().try_acquire_owned().map_err(|_| Error::busy("readers"))
    }
}
