//! Limits on the work that runs at once.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::QUEUE_TIMEOUT;

/// No turn became free in time.
#[derive(Debug)]
pub struct Busy;

/// Bounds the work of one kind that runs at once.
pub struct ConcurrencyLimit(Arc<Semaphore>);

impl ConcurrencyLimit {
    /// A limit of `count` turns at once.
    pub fn new(count: usize) -> ConcurrencyLimit {
        ConcurrencyLimit(Arc::new(Semaphore::new(count)))
    }

    /// Waits for a turn, which lasts until the permit is dropped.
    pub async fn take(&self) -> Result<OwnedSemaphorePermit, Busy> {
        match tokio::time::timeout(QUEUE_TIMEOUT, self.0.clone().acquire_owned()).await {
            Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
            Err(_) => Err(Busy),
        }
    }
}
