//! What the journal asks of the disk under load: one sync for a round, and checkpoints without a burst.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Host;
use millrace_host::disk::sim::SimDisk;
use millrace_model::Offset;
use millrace_storage::{Log, LogSettings, Store};

use crate::support::*;

const BLOCK_BYTES: u64 = 4096;
/// No periodic task adds its syncs to those that a test counts.
const NEVER: Duration = Duration::from_secs(1_000_000);

struct Machine {
    sim: SimDisk,
    host: Host,
    logs: Vec<Arc<Log>>,
    _store: Store,
}

impl Machine {
    async fn start(sim: SimDisk, log_count: i32, journal_bytes: u64) -> Machine {
        let host = sim_host(&sim, 1);
        let mut options = options(Path::new("/data"), host.clone(), Arc::default());
        options.journal_bytes = journal_bytes;
        options.recovery_checkpoint_interval = NEVER;
        options.high_watermark_checkpoint_interval = NEVER;
        let (store, _) = Store::open(options).await.unwrap();
        let mut logs = Vec::new();
        for index in 0..log_count {
            let name = topic("t");
            logs.push(
                store.create(partition(1, index), &name, LogSettings::default()).await.unwrap(),
            );
        }
        Machine { sim, host, logs, _store: store }
    }

    /// Gives each log its journal key, and then a batch in the journal.
    async fn warm_up(&self) {
        for _ in 0..3 {
            self.syncs_of_round(self.logs.len(), 20).await;
        }
    }

    /// Appends a batch to each of the first logs.
    async fn syncs_of_round(&self, log_count: usize, value_bytes: usize) -> u64 {
        let before = self.sim.syncs();
        for log in &self.logs[..log_count] {
            append(log, Batch { count: 1, value_bytes, ..Batch::default() });
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(self.logs.iter().all(|log| log.bounds().durable_end == log.bounds().log_end));
        self.sim.syncs() - before
    }

    async fn assert_survives_power_cut(&self) {
        let next = Machine::start(self.sim.synced_copy(), self.logs.len() as i32, 0).await;
        for (before, after) in self.logs.iter().zip(&next.logs) {
            let end = before.bounds().log_end;
            assert_eq!(after.bounds().log_end, end);
            let expected = read_all(before, &self.host, Offset::ZERO, end, 1 << 20).await;
            assert!(read_all(after, &next.host, Offset::ZERO, end, 1 << 20).await == expected);
        }
    }
}

#[test]
fn medium_batches_share_one_sync_and_a_large_round_is_written_once() {
    simulate(async {
        let machine = Machine::start(SimDisk::new(1), 6, 16 << 20).await;
        machine.warm_up().await;
        assert_eq!(machine.syncs_of_round(6, 80_000).await, 1);
        machine.assert_survives_power_cut().await;
        assert_eq!(machine.syncs_of_round(6, 100_000).await, 6);
        machine.assert_survives_power_cut().await;
    });
}

#[test]
fn a_checkpoint_syncs_a_few_segments_with_each_commit_and_a_power_cut_between_them_loses_nothing() {
    simulate(async {
        let machine = Machine::start(SimDisk::new(1), 64, 2 * 64 * BLOCK_BYTES).await;
        machine.warm_up().await;
        let mut further_syncs = Vec::new();
        for _ in 0..140 {
            let syncs = machine.syncs_of_round(1, 20).await - 1;
            further_syncs.push(syncs);
            if syncs > 0 {
                machine.assert_survives_power_cut().await;
            }
        }
        assert_eq!(further_syncs.iter().max(), Some(&8), "{further_syncs:?}");
        assert!(further_syncs.iter().sum::<u64>() >= 64, "{further_syncs:?}");
    });
}

#[test]
fn rounds_that_are_too_large_for_the_rest_of_a_file_get_the_journal_back() {
    simulate(async {
        let machine = Machine::start(SimDisk::new(1), 4, 2 * 64 * BLOCK_BYTES).await;
        machine.warm_up().await;
        // The second round begins the other file, and fills less than half of it.
        for value_bytes in [40_000, 28_000] {
            machine.syncs_of_round(4, value_bytes).await;
        }
        assert_eq!(machine.syncs_of_round(4, 50_000).await, 4);
        let before = machine.sim.uncached_writes();
        machine.syncs_of_round(4, 50_000).await;
        assert_eq!(machine.sim.uncached_writes(), before + 1, "the journal has taken a frame");
        machine.assert_survives_power_cut().await;
    });
}

#[test]
fn frames_of_any_size_pass_by_the_page_cache_only_on_a_file_system_that_suits_that() {
    for suits_direct_writes in [true, false] {
        simulate(async {
            let sim = SimDisk::new(1);
            sim.set_suits_direct_writes(suits_direct_writes);
            let machine = Machine::start(sim, 2, 16 << 20).await;
            machine.warm_up().await;
            for value_bytes in [100, 70_000] {
                let before = machine.sim.uncached_writes();
                assert_eq!(machine.syncs_of_round(2, value_bytes).await, 1);
                assert_eq!(machine.sim.uncached_writes() - before, u64::from(suits_direct_writes));
            }
        });
    }
}
