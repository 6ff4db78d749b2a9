//! A log that ends before its stored high watermark.

use std::fs;
use std::sync::Arc;

use millrace_model::Offset;
use tempfile::TempDir;

use crate::cluster::{Cluster, Setup, partition, run, until};
use crate::controller::topic;

/// A log directory after a crash. Its one log is empty, although five records were committed.
fn directory_that_lost_records() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join(format!("{}-0", topic()));
    fs::create_dir(&log).unwrap();
    let identity = format!("version: 0\ntopic_id: {}", partition(0).topic);
    fs::write(log.join("partition.metadata"), identity).unwrap();
    fs::write(log.join("00000000000000000000.log"), "").unwrap();
    let checkpoint = format!("0\n1\n{} 0 5\n", topic());
    fs::write(directory.path().join("replication-offset-checkpoint"), checkpoint).unwrap();
    directory
}

/// Otherwise the broker would lead after its next start, and the other replica would delete them.
#[test]
fn a_broker_that_stops_does_not_forget_its_missing_records() {
    run(async {
        let mut cluster = Cluster::prepared(Setup::default(), 2).await;
        cluster.start_in(1, directory_that_lost_records()).await;
        let log = cluster.broker(1).store.log(partition(0)).unwrap();
        cluster.assign(0, &[1, 2], &[1, 2], 2);
        let reported = || (cluster.controller.damage_reports() > 0).then_some(());
        until("the report of the damage", reported).await;

        let replica = Arc::downgrade(&cluster.replica(1, 0));
        cluster.broker(1).replicas.stop();
        until("the end of the replica's tasks", || replica.upgrade().is_none().then_some(())).await;
        assert_eq!(log.missing_records_end(), Some(Offset(5)));
    });
}
