//! What calls are waiting for at the moment, so that a person who waits can be told.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, MutexGuard};

use millrace_host::{Clock, Mutex};
use tokio::time::Instant;

/// Something that a call of the client is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// When the wait began.
    pub since: Instant,
    /// What is being done, as the end of a sentence: "connecting to localhost:9092".
    pub doing: String,
}

/// The waits of one cluster's client; clones share them.
#[derive(Clone)]
pub(crate) struct Waits {
    clock: Clock,
    list: Arc<Mutex<WaitList>>,
}

#[derive(Default)]
struct WaitList {
    last_id: u64,
    waits: BTreeMap<u64, Wait>,
}

/// A wait that is over when this is dropped.
pub(crate) struct Waiting {
    waits: Waits,
    id: u64,
}

impl Waits {
    pub(crate) fn new(clock: Clock) -> Waits {
        Waits { clock, list: Arc::default() }
    }

    fn list(&self) -> MutexGuard<'_, WaitList> {
        self.list.lock()
    }

    pub(crate) fn begin(&self, doing: String) -> Waiting {
        let since = self.clock.now();
        let mut list = self.list();
        list.last_id += 1;
        let id = list.last_id;
        list.waits.insert(id, Wait { since, doing });
        drop(list);
        Waiting { waits: self.clone(), id }
    }

    /// The wait that has lasted longest.
    pub(crate) fn longest(&self) -> Option<Wait> {
        self.list().waits.values().min_by_key(|wait| wait.since).cloned()
    }
}

impl Waiting {
    /// Ends the wait, and returns its description.
    pub(crate) fn into_doing(self) -> String {
        let ended = self.waits.list().waits.remove(&self.id);
        ended.map(|wait| wait.doing).unwrap_or_default()
    }

    /// Changes the description of the wait, and keeps its start time.
    fn describe(&self, doing: String) {
        if let Some(wait) = self.waits.list().waits.get_mut(&self.id) {
            wait.doing = doing;
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.waits.list().waits.remove(&self.id);
    }
}

/// A call that may fail several times before it succeeds: the wait begins with the first failure.
pub(crate) struct Retries {
    waits: Waits,
    waiting: Option<Waiting>,
}

impl Retries {
    pub(crate) fn new(waits: &Waits) -> Retries {
        Retries { waits: waits.clone(), waiting: None }
    }

    /// Notes that `subject`, a topic for instance, is tried again because of `error`.
    pub(crate) fn failed(&mut self, subject: &dyn Display, error: &dyn Display) {
        let doing = format!("trying again: {subject}: {error}");
        match &self.waiting {
            Some(waiting) => waiting.describe(doing),
            None => self.waiting = Some(self.waits.begin(doing)),
        }
    }

    pub(crate) fn are_under_way(&self) -> bool {
        self.waiting.is_some()
    }

    /// Notes that the call succeeded, or that there is nothing left to try.
    pub(crate) fn end(&mut self) {
        self.waiting = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wait_lasts_from_the_first_failure_to_the_success() {
        let waits = Waits::new(Clock::real());
        let began = Instant::now();
        let mut retries = Retries::new(&waits);
        assert_eq!(waits.longest(), None);
        retries.failed(&"orders", &"no leader");
        tokio::time::advance(Duration::from_secs(1)).await;
        let connecting = waits.begin("connecting".to_owned());
        retries.failed(&"orders", &"disk full");
        let longest = waits.longest().unwrap();
        assert_eq!(longest.since, began);
        assert_eq!(longest.doing, "trying again: orders: disk full");
        retries.end();
        assert_eq!(waits.longest().unwrap().doing, "connecting");
        drop(connecting);
        assert_eq!(waits.longest(), None);
    }
}
