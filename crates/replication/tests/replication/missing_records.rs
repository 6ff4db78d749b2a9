//! A log that ends before its stored high watermark, or that may have other records than were committed.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millrace_model::{BrokerEpoch, BrokerId, DirectoryId, Offset, Timestamp, Uuid};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, batches};
use millrace_replication::{Acks, Events};
use millrace_storage::{LogDirectory, LogSettings, Store, StoreOptions};
use tempfile::TempDir;

use crate::cluster::{Cluster, Setup, host, partition, run, until};
use crate::controller::topic;
use crate::records::{batch, ten_records, values};

const REPLICA_TABLE: &str = "millrace.replicas";

fn batch_offsets(log: &[u8]) -> Vec<i64> {
    batches(log).map(|batch| batch.unwrap().header().unwrap().base_offset.get()).collect()
}

fn lost(cluster: &Cluster, broker: i32) -> Vec<Range<Offset>> {
    cluster.broker(broker).store.losses(None).into_iter().map(|loss| loss.offsets).collect()
}

fn first_segment(directory: &TempDir) -> PathBuf {
    directory.path().join(format!("{}-0/00000000000000000000.log", topic()))
}

/// A log directory whose one log is empty, although five records were committed.
async fn directory_that_lost_records() -> TempDir {
    let directory = directory_with_epoch(0).await;
    fs::write(first_segment(&directory), "").unwrap();
    directory
}

/// Five batches of one record each, in this leader epoch.
fn segment_of(value: &[u8], epoch: i32) -> Vec<u8> {
    let stored = (0..5_i64).flat_map(|offset| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(Timestamp(1_000), None, Some(value), &[]);
        let mut bytes = builder.build().unwrap().to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
        bytes
    });
    stored.collect()
}

/// The log directory of a broker that has committed five records of this leader epoch.
async fn directory_with_epoch(epoch: i32) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let directory = LogDirectory { path: folder.path().to_owned(), id: DirectoryId(Uuid([9; 16])) };
    let options = StoreOptions::new(vec![directory], host(), Arc::new(Events::default()));
    let (store, _) = Store::open(options).await.unwrap();
    let log = store.create(partition(0), &topic(), LogSettings::default()).await.unwrap();
    log.append_as_follower(Offset::ZERO, segment_of(b"written", epoch).into()).unwrap();
    log.make_durable().await.unwrap();
    log.note_high_watermark(Offset(5));
    store.close(BrokerEpoch(1)).await.unwrap();
    folder
}

/// Otherwise the broker would lead after its next start, and the other replica would delete them.
#[test]
fn a_broker_that_stops_does_not_forget_its_missing_records() {
    run(async {
        let mut cluster = Cluster::prepared(Setup::default(), 2).await;
        cluster.start_in(1, directory_that_lost_records().await).await;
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

#[test]
fn the_last_in_sync_replica_does_not_make_another_one_delete_what_it_lacks() {
    run(async {
        let mut cluster = Cluster::prepared(Setup::default(), 2).await;
        cluster.start(2).await;
        cluster.create(0, &[2, 1], &[2], 1).await;
        for _ in 0..5 {
            cluster.produce(2, 0, batch(b"kept"), Acks::All).await.unwrap();
        }
        cluster.controller.elect(partition(0), 1, &[1]);
        cluster.start_in(1, directory_that_lost_records().await).await;
        let log = cluster.broker(1).store.log(partition(0)).unwrap();
        let has_decided =
            || cluster.controller.damage_reports() > 0 || log.missing_records_end().is_none();
        until("the decision of the replica", || has_decided().then_some(())).await;
        assert!(!cluster.replica(1, 0).serves());

        cluster.controller.elect(partition(0), 2, &[2]);
        cluster.wait_for_isr(0, &[1, 2]).await;
        assert_eq!(values(&cluster.wait_to_agree(0, &[2, 1]).await), ["kept"; 5]);
    });
}

#[test]
fn a_leader_with_another_segment_feeds_no_follower_while_a_member_of_the_isr_is_away() {
    run(async {
        let mut cluster = Cluster::prepared(Setup::default(), 3).await;
        let directory = directory_with_epoch(0).await;
        fs::write(first_segment(&directory), segment_of(b"foreign", 0)).unwrap();
        cluster.start_in(1, directory).await;
        cluster.start(2).await;
        cluster.assign(0, &[1, 2, 3], &[1, 3], 2);
        until("a second report", || (cluster.controller.damage_reports() > 1).then_some(())).await;
        assert!(!cluster.replica(1, 0).serves());
        assert_eq!(cluster.state(2, 0).log_end, Offset::ZERO);

        cluster.controller.elect(partition(0), 1, &[1]);
        cluster.wait_for_isr(0, &[1, 2]).await;
        assert_eq!(values(&cluster.wait_to_agree(0, &[1, 2]).await).len(), 5);
    });
}

#[test]
fn the_only_replica_goes_on_if_its_folder_is_gone() {
    run(async {
        let mut cluster = Cluster::prepared(Setup::default(), 2).await;
        let directory = directory_with_epoch(0).await;
        fs::remove_dir_all(first_segment(&directory).parent().unwrap()).unwrap();
        cluster.start_in(1, directory).await;
        cluster.create(0, &[1], &[1], 1).await;
        cluster.produce(1, 0, batch(b"new"), Acks::All).await.unwrap();
        // The loss marker, and the new record.
        assert_eq!(batch_offsets(&cluster.wait_to_agree(0, &[1]).await), [5, 6]);
        assert_eq!(lost(&cluster, 1), [Offset(0)..Offset(5)]);

        // A replica that is added later copies the log with its gap.
        cluster.start(2).await;
        let mut grown = cluster.controller.partition(partition(0));
        grown.replicas.push(BrokerId(2));
        cluster.controller.create(partition(0), grown);
        cluster.controller.elect(partition(0), 1, &[1]);
        cluster.wait_for_isr(0, &[1, 2]).await;
        cluster.wait_to_agree(0, &[1, 2]).await;
    });
}

#[test]
fn the_last_in_sync_replica_continues_above_an_accepted_loss() {
    run(async {
        let mut cluster = Cluster::prepared(Setup::default(), 2).await;
        let directory = directory_that_lost_records().await;
        fs::write(first_segment(&directory).with_file_name("accept-loss"), "").unwrap();
        cluster.assign(0, &[1, 2], &[1], 1);
        cluster.controller.elect(partition(0), 1, &[1]);
        cluster.start_in(1, directory).await;
        cluster.wait_to_lead(1, 0).await;
        cluster.produce(1, 0, batch(b"new"), Acks::All).await.unwrap();
        assert!(!cluster.folder(1, 0).join("accept-loss").exists());

        // The other replica has records in the gap, and must drop them.
        cluster.start_in(2, directory_with_epoch(0).await).await;
        cluster.wait_for_isr(0, &[1, 2]).await;
        assert_eq!(batch_offsets(&cluster.wait_to_agree(0, &[1, 2]).await), [0, 5, 6]);
        for broker in [1, 2] {
            assert_eq!(lost(&cluster, broker), [Offset(0)..Offset(5)]);
        }
    });
}

#[test]
fn a_replica_whose_folder_is_gone_does_not_lead_while_another_member_may_have_its_records() {
    run(async {
        let mut cluster = Cluster::prepared(Setup::default(), 2).await;
        let directory = directory_with_epoch(0).await;
        fs::remove_dir_all(first_segment(&directory).parent().unwrap()).unwrap();
        cluster.start_in(1, directory).await;
        cluster.assign(0, &[1, 2], &[1, 2], 2);
        until("a second report", || (cluster.controller.damage_reports() > 1).then_some(())).await;
        assert!(!cluster.replica(1, 0).serves());
    });
}

#[test]
fn a_folder_that_appears_in_the_way_of_a_new_replica_is_set_aside() {
    for identity in ["version: 0\ntopic_id: Tt6qvHRxQMuVfnceAfvNnw", "damaged"] {
        run(async {
            let cluster = Cluster::started(Setup::default(), 2).await;
            cluster.create(1, &[1], &[1], 1).await;
            cluster.produce(1, 1, batch(b"old"), Acks::All).await.unwrap();
            let (name, old) = cluster.segments(1, 1).remove(0);
            let folder = cluster.folder(2, 0);
            std::fs::create_dir(&folder).unwrap();
            std::fs::write(folder.join(&name), &old).unwrap();
            std::fs::write(folder.join("partition.metadata"), identity).unwrap();
            cluster.create(0, &[1, 2], &[1], 1).await;
            cluster.produce(1, 0, batch(b"new"), Acks::All).await.unwrap();
            cluster.wait_for_isr(0, &[1, 2]).await;
            cluster.wait_to_agree(0, &[1, 2]).await;
            let all = std::fs::read_dir(folder.parent().unwrap()).unwrap();
            let mut all = all.map(|entry| entry.unwrap().path());
            let aside = all.find(|path| path.to_str().unwrap().ends_with("-stray")).unwrap();
            assert_eq!(std::fs::read(aside.join(name)).unwrap(), old);
        });
    }
}

#[test]
fn a_follower_gives_up_a_short_log_that_ends_within_a_batch_of_the_leader() {
    run(async {
        // The follower must not leave the ISR for its lag.
        let mut setup = Setup::default();
        setup.settings.lag_max = Duration::from_secs(3_600);
        setup.settings.session_timeout = Duration::from_secs(3_600);
        let mut cluster = Cluster::prepared(setup, 2).await;
        cluster.start(1).await;
        cluster.create(0, &[1, 2], &[1, 2], 1).await;
        cluster.produce(1, 0, ten_records(), Acks::Leader).await.unwrap();

        let directory = directory_with_epoch(0).await;
        let newer = directory_with_epoch(7).await;
        fs::copy(newer.path().join(REPLICA_TABLE), directory.path().join(REPLICA_TABLE)).unwrap();
        cluster.start_in(2, directory).await;
        let reported = || (cluster.controller.damage_reports() > 0).then_some(());
        until("the report of the damage", reported).await;
        assert_eq!(cluster.controller.isr(partition(0)), [1, 2]);

        cluster.controller.elect(partition(0), 1, &[1]);
        let log = cluster.broker(2).store.log(partition(0)).unwrap();
        until("the follower to distrust its log", || log.damaged_from()).await;
        cluster.controller.elect(partition(0), 1, &[1]);
        cluster.wait_for_isr(0, &[1, 2]).await;
        assert_eq!(values(&cluster.wait_to_agree(0, &[1, 2]).await).len(), 10);
    });
}
