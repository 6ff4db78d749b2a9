//! Logs that do not change cost the periodic tasks nothing, and logs that leave share their writes.

use std::sync::Arc;

use millrace_host::disk::sim::SimDisk;
use millrace_model::{DirectoryId, Offset};

use crate::dormant::{A_WHILE, Machine, id, settings};
use crate::support::*;

#[test]
fn a_checkpoint_of_one_changed_log_keeps_the_rows_of_the_others() {
    simulate(async {
        let machine = Machine::new().await;
        for index in 0..3 {
            machine.write(index, 1).await;
        }
        tokio::time::sleep(A_WHILE).await;
        let changes = machine.sim.changes();
        tokio::time::sleep(A_WHILE).await;
        assert_eq!(machine.sim.changes(), changes);
        machine.write(1, 1).await;
        machine.store.delete(id(2)).await.unwrap();
        tokio::time::sleep(A_WHILE).await;
        let machine = machine.crash().await;
        let logs = [0, 1, 2].map(|index| machine.store.log(id(index)));
        let committed = logs.map(|log| log.map(|log| log.high_watermark_checkpoint()));
        assert_eq!(committed, [Some(Offset(3)), Some(Offset(6)), None]);
        assert_eq!(machine.store.failed_partitions(), []);
    });
}

#[test]
fn making_a_deleted_topic_again_shares_the_writes_of_the_table() {
    simulate(async {
        let machine = Machine::new().await;
        for index in 0..30 {
            machine.write(index, 1).await;
        }
        tokio::time::sleep(A_WHILE).await;
        let syncs = machine.sim.syncs();
        // A broker deletes the logs of one image side by side.
        let mut deletions = tokio::task::JoinSet::new();
        for index in 0..30 {
            let store = machine.store.clone();
            deletions.spawn(async move { store.delete(id(index)).await.unwrap() });
        }
        deletions.join_all().await;
        for index in 0..30 {
            machine.store.create(partition(2, index), &topic("t"), settings()).await.unwrap();
        }
        assert!(machine.sim.syncs() - syncs <= 8, "{}", machine.sim.syncs() - syncs);
    });
}

#[test]
fn concurrent_makers_spread_new_logs_evenly() {
    simulate(async {
        let machine = Arc::new(Machine::on(SimDisk::new(1), &["/a", "/b", "/c"]).await);
        let make = |index| {
            let machine = machine.clone();
            tokio::spawn(async move { machine.wake(index).await.unwrap().directory_id() })
        };
        let mut places: Vec<DirectoryId> = Vec::new();
        for made in (0..30).map(make).collect::<Vec<_>>() {
            places.push(made.await.unwrap());
        }
        places.sort();
        assert_eq!(places.chunk_by(|a, b| a == b).map(<[_]>::len).collect::<Vec<_>>(), [10; 3]);
    });
}
