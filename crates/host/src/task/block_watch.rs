//! Measures for how long a thread works without a pause. Its other tasks wait at most that long.

use std::time::Duration;

use millrace_model::limits::THREAD_BLOCK_WINDOW;
use tokio::time::Instant;

use crate::Mutex;

/// The longest block of one thread. The thread calls it when it wakes and before it sleeps, so an idle
/// thread is not woken for the measurement.
#[derive(Default)]
pub struct BlockWatch(Mutex<Blocks>);

#[derive(Default)]
struct Blocks {
    busy_since: Option<Instant>,
    /// The two newest windows: when the first block in each ended, and its longest block.
    windows: [Option<(Instant, Duration)>; 2],
}

impl BlockWatch {
    /// The thread begins to work.
    pub fn woke(&self) {
        self.0.lock().busy_since = Some(Instant::now());
    }

    /// The thread has nothing more to do.
    pub fn rests(&self) {
        let began = self.0.lock().busy_since.take();
        if let Some(began) = began {
            let now = Instant::now();
            self.note(now - began, now);
        }
    }

    pub(super) fn note(&self, block: Duration, now: Instant) {
        let [older, newer] = &mut self.0.lock().windows;
        match newer {
            Some((began, longest)) if now < *began + THREAD_BLOCK_WINDOW => {
                *longest = block.max(*longest);
            }
            _ => *older = newer.replace((now, block)),
        }
    }

    /// The longest recent block, or the one that still lasts. A block counts for at least
    /// [`THREAD_BLOCK_WINDOW`], and at most twice as long.
    pub(super) fn longest(&self) -> Duration {
        let now = Instant::now();
        let blocks = self.0.lock();
        let windows = blocks.windows.iter().flatten();
        let recent = windows.filter(|(began, _)| now < *began + 2 * THREAD_BLOCK_WINDOW);
        let lasting = blocks.busy_since.map(|began| now - began);
        recent.map(|(_, longest)| *longest).chain(lasting).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_block_shows_while_it_lasts_and_for_a_while_afterwards() {
        let watch = BlockWatch::default();
        let block = Duration::from_millis(30);
        watch.woke();
        advance(block).await;
        assert_eq!(watch.longest(), block);
        watch.rests();
        advance(THREAD_BLOCK_WINDOW).await;
        watch.woke();
        advance(block / 3).await;
        watch.rests();
        assert_eq!(watch.longest(), block);
        advance(THREAD_BLOCK_WINDOW).await;
        assert_eq!(watch.longest(), block / 3);
    }
}
