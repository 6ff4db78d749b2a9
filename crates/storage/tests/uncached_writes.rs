//! Which writes pass by the page cache: large ones of followers that wait for the disk anyway.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::sim::SimDisk;
use millrace_model::{Durability, Offset};
use millrace_storage::{LogSettings, Store};

use crate::support::*;

/// One round that writes a batch to each of some logs.
#[derive(Clone, Copy, Debug)]
struct Round {
    logs: i32,
    value_bytes: usize,
    is_followed: bool,
    durability: Durability,
    followers_serve_reads: bool,
    is_usual_file_system: bool,
}

const LARGE: Round = Round {
    logs: 2,
    value_bytes: 256 << 10,
    is_followed: true,
    durability: Durability::Fsync,
    followers_serve_reads: false,
    is_usual_file_system: true,
};

fn check(round: Round, uncached_writes: u64) {
    simulate(async {
        let sim = SimDisk::new(1);
        sim.set_suits_direct_writes(round.is_usual_file_system);
        let host = sim_host(&sim, 1);
        let mut options = options(Path::new("/data"), host.clone(), Arc::new(Told::default()));
        options.followers_serve_reads = round.followers_serve_reads;
        let (store, _) = Store::open(options).await.unwrap();
        let mut logs = Vec::new();
        for index in 0..round.logs {
            let settings = LogSettings {
                durability: round.durability,
                max_message_bytes: 2 << 20,
                ..LogSettings::default()
            };
            logs.push(store.create(partition(1, index), &topic("t"), settings).await.unwrap());
        }
        let batch = Batch { count: 1, value_bytes: round.value_bytes, ..Batch::default() };
        for log in &logs {
            if round.is_followed {
                log.append_as_follower(Offset::ZERO, batch.stored(0, 0)).unwrap();
            } else {
                append(log, batch);
            }
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(sim.uncached_writes(), uncached_writes, "{round:?}");
        for log in &logs {
            let read = read_all(log, &host, Offset::ZERO, Offset(1), 1).await;
            assert!(read == batch.stored(0, 0), "{round:?}");
        }
    });
}

#[test]
fn large_writes_of_followers_pass_by_the_page_cache_and_no_others() {
    check(LARGE, 2);
    check(Round { value_bytes: 250_000, ..LARGE }, 0);
    check(Round { is_followed: false, ..LARGE }, 0);
    check(Round { durability: Durability::PageCache, ..LARGE }, 0);
    check(Round { followers_serve_reads: true, ..LARGE }, 0);
    check(Round { is_usual_file_system: false, ..LARGE }, 0);
}
