//! Bounds how many downloads run at a time. Those that wait keep their order.

use std::sync::Arc;

use millrace_host::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) struct Gate {
    permits: Arc<Semaphore>,
    /// The permits that exist, free or taken.
    total: Mutex<usize>,
}

impl Default for Gate {
    fn default() -> Gate {
        Gate { permits: Arc::new(Semaphore::new(1)), total: Mutex::new(1) }
    }
}

impl Gate {
    /// Only free permits are taken away, so a lower limit may need further calls.
    pub(super) fn set_limit(&self, limit: usize) {
        let mut total = self.total.lock();
        if limit > *total {
            self.permits.add_permits(limit - *total);
            *total = limit;
        } else {
            *total -= self.permits.forget_permits(*total - limit);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.permits.available_permits() == 0
    }

    pub(super) fn try_enter(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }

    pub(super) async fn enter(&self) -> OwnedSemaphorePermit {
        self.permits.clone().acquire_owned().await.expect("the semaphore is never closed")
    }
}
