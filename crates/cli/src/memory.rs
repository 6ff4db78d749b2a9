//! Returns free memory to the system when a node is idle.
//!
//! The allocator returns a thread's free memory only while the thread allocates, so an idle node would keep
//! what it needed under load. Under load nothing is returned on purpose: to return a page and fetch it again
//! costs more than most records.

#![allow(unsafe_code, reason = "the allocator has no safe interface for what it is asked here")]

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_host::Tasks;

/// How often the node's processor time is checked.
const LOOK: Duration = Duration::from_secs(2);

/// A node that takes less processor time between two checks is idle, in milliseconds.
const REST_MS: usize = 100;

/// How many times memory is returned after a load. Once is not enough: buffers for readers of the
/// newest records become free a few seconds later.
const TIMES: u32 = 4;

/// A counter that rises each time all threads are to return their free memory.
static ASKED: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static DONE: Cell<u64> = const { Cell::new(0) };
}

/// Returns this thread's free memory if that was asked for. Each thread calls it when it parks.
pub fn at_park() {
    let asked = ASKED.load(Ordering::Relaxed);
    if DONE.replace(asked) != asked {
        give_back();
    }
}

/// Returns this thread's free memory now.
pub fn give_back() {
    // SAFETY: it only returns free memory of this thread and of threads that have ended.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Asks all threads to return their free memory whenever the node becomes idle. Runs as long as the
/// node. It wakes the threads of `sleepers`, which have no periodic work.
pub async fn give_back_at_rest(sleepers: [Tasks; 2]) {
    let mut rest = Rest::default();
    loop {
        tokio::time::sleep(LOOK).await;
        if rest.look(processor_ms()) {
            ASKED.fetch_add(1, Ordering::Relaxed);
            for sleeper in &sleepers {
                sleeper.spawn(async {});
            }
        }
    }
}

/// Detects that the node is idle.
#[derive(Default)]
struct Rest {
    used_ms: usize,
    /// The number of checks in a row that found the node idle.
    quiet: u32,
}

impl Rest {
    /// Takes the node's processor time so far; true if memory is to be returned.
    fn look(&mut self, used_ms: usize) -> bool {
        let rests = used_ms.saturating_sub(self.used_ms) < REST_MS;
        self.used_ms = used_ms;
        self.quiet = if rests { self.quiet.saturating_add(1) } else { 0 };
        (1..=TIMES).contains(&self.quiet)
    }
}

/// Processor time of this process so far.
fn processor_ms() -> usize {
    let mut elapsed = 0;
    let mut user = 0;
    let mut system = 0;
    let mut rss = 0;
    let mut peak_rss = 0;
    let mut commit = 0;
    let mut peak_commit = 0;
    let mut faults = 0;
    // SAFETY: each pointer is to a number of the right size that lives until the call returns.
    unsafe {
        libmimalloc_sys::mi_process_info(
            &raw mut elapsed,
            &raw mut user,
            &raw mut system,
            &raw mut rss,
            &raw mut peak_rss,
            &raw mut commit,
            &raw mut peak_commit,
            &raw mut faults,
        );
    }
    user + system
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_given_back_a_few_times_after_a_load() {
        let mut rest = Rest::default();
        assert!(!rest.look(1000), "busy");
        let mut used = 1000;
        let mut given = Vec::new();
        for _ in 0..6 {
            used += 20;
            given.push(rest.look(used));
        }
        assert_eq!(given, [true, true, true, true, false, false]);
        assert!(!rest.look(used + 500), "busy again");
        assert!(rest.look(used + 520));
    }

    #[test]
    fn processor_time_grows() {
        let before = processor_ms();
        let mut sum = 0_u64;
        while processor_ms() < before + 20 {
            sum = (0..10_000_u64).fold(sum, u64::wrapping_add);
        }
        at_park();
    }
}
