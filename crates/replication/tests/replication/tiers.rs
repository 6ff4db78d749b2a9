//! Replicas of a partition whose older records are in a tier.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{ObjectName, Offset, PartitionId, Tier, TierId};
use millrace_replication::{
    Acks, FetchIsolation, ReadFailure, ReadRequest, TierSnapshot, TierSource,
};
use tokio::time::Instant;

use crate::cluster::{Cluster, Setup, partition, run, until};
use crate::records::{batch, idempotent};

/// A store with one snapshot.
struct Store {
    producers: Bytes,
    works: AtomicBool,
    requests: AtomicUsize,
}

impl TierSource for Store {
    fn snapshot(
        &self,
        _: PartitionId,
        _: Tier,
    ) -> BoxFuture<'static, Result<TierSnapshot, String>> {
        self.requests.fetch_add(1, SeqCst);
        let snapshot = TierSnapshot { producers: self.producers.clone(), epochs: Vec::new() };
        let answer = if self.works.load(SeqCst) { Ok(snapshot) } else { Err("it is down".into()) };
        Box::pin(std::future::ready(answer))
    }
}

/// Broker 1 has six records of one producer, of which four are uploaded and deleted locally. Broker 2 is
/// a replica that does not run yet.
async fn uploaded() -> (Cluster, Arc<Store>) {
    let mut cluster = Cluster::prepared(Setup::default(), 2).await;
    cluster.start(1).await;
    cluster.create(0, &[1, 2], &[1], 1).await;
    for sequence in 0..6 {
        cluster.produce(1, 0, idempotent(b"value", sequence), Acks::All).await.unwrap();
    }
    let log = cluster.replica(1, 0).log().clone();
    let producers = log.producer_snapshot_at(Offset(4)).await.unwrap();
    let end_epoch = log.epoch_at(Offset(3));
    let manifest = Some(ObjectName { epoch: end_epoch, number: 1 });
    let tier = Tier { manifest, end: Offset(4), end_epoch, ..Tier::new(TierId::default()) };
    cluster.controller.point(partition(0), Some(tier));
    log.advance_log_start(Offset(4));
    (cluster, Arc::new(Store { producers, works: false.into(), requests: 0.into() }))
}

/// Whether a read from this offset is sent to the tier.
fn is_cold(cluster: &Cluster, broker: i32, from: i64) -> Result<bool, ReadFailure> {
    let request = ReadRequest {
        from: Offset(from),
        max_bytes: 1000,
        at_least_one: true,
        upper: FetchIsolation::HighWatermark,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        allow_follower: true,
    };
    Ok(cluster.replica(broker, 0).read(&request)?.cold.is_some())
}

#[test]
fn a_new_replica_waits_for_the_store_and_copies_only_what_is_not_uploaded() {
    run(async {
        let (mut cluster, store) = uploaded().await;
        cluster.start(2).await;
        cluster.broker(2).replicas.set_tier_source(store.clone());
        until("two attempts", || (store.requests.load(SeqCst) >= 2).then_some(())).await;
        assert_eq!(cluster.state(2, 0).log_end, Offset::ZERO);
        // A consumer would take its empty log for the end of the partition.
        assert!(matches!(is_cold(&cluster, 2, 0), Err(ReadFailure::NotLeader)));
        store.works.store(true, SeqCst);
        cluster.wait_for_isr(0, &[1, 2]).await;
        let offsets = cluster.replica(2, 0).offsets(None, true).unwrap();
        assert_eq!([offsets.log_start.0, offsets.local_start.0, offsets.log_end.0], [0, 4, 6]);
        assert!(is_cold(&cluster, 2, 3).unwrap() && !is_cold(&cluster, 2, 4).unwrap());
    });
}

#[test]
fn an_unclean_leader_goes_on_behind_the_tier_and_knows_its_producers() {
    run(async {
        let (mut cluster, store) = uploaded().await;
        cluster.controller.elect(partition(0), 2, &[2]);
        cluster.start(2).await;
        store.works.store(true, SeqCst);
        cluster.broker(2).replicas.set_tier_source(store);
        cluster.wait_to_lead(2, 0).await;
        // Broker 1 has no store, and needs none to cut what the new leader lacks.
        cluster.wait_for_isr(0, &[1, 2]).await;
        let again = cluster.produce(2, 0, idempotent(b"value", 3), Acks::All).await.unwrap();
        assert_eq!((again.duplicate, again.first, again.log_start), (true, Offset(3), Offset(0)));
        let next = cluster.produce(2, 0, idempotent(b"other", 4), Acks::All).await.unwrap();
        assert_eq!((next.first, cluster.state(1, 0).log_end), (Offset(4), Offset(5)));
    });
}

/// Two leaders write other records at offsets 2 to 5, and the second leader uploads up to offset 4. Returns the losses
/// that the first one reports when it follows. With `first_isr` it has committed its records, or has not.
async fn losses_of_a_former_leader(first_isr: &[i32]) -> Vec<Range<Offset>> {
    let cluster = Cluster::started(Setup::default(), 2).await;
    cluster.create(0, &[1, 2], &[1, 2], 1).await;
    for _ in 0..2 {
        cluster.produce(1, 0, batch(b"common"), Acks::All).await.unwrap();
    }
    cluster.hold(2, 1);
    cluster.controller.elect(partition(0), 1, first_isr);
    let epoch = cluster.controller.partition(partition(0)).leader_epoch;
    until("the new epoch", || (cluster.state(1, 0).leader_epoch == epoch).then_some(())).await;
    cluster.wait_to_lead(1, 0).await;
    for _ in 0..4 {
        cluster.produce(1, 0, batch(b"first"), Acks::Leader).await.unwrap();
    }
    cluster.controller.keep_from(1);
    cluster.controller.elect(partition(0), 2, &[2]);
    cluster.wait_to_lead(2, 0).await;
    for _ in 0..4 {
        cluster.produce(2, 0, batch(b"second"), Acks::All).await.unwrap();
    }
    let log = cluster.replica(2, 0).log().clone();
    let producers = log.producer_snapshot_at(Offset(4)).await.unwrap();
    let end_epoch = log.epoch_at(Offset(3));
    let manifest = Some(ObjectName { epoch: end_epoch, number: 1 });
    let tier = Tier { manifest, end: Offset(4), end_epoch, ..Tier::new(TierId::default()) };
    let store = Store { producers, works: true.into(), requests: 0.into() };
    cluster.broker(1).replicas.set_tier_source(Arc::new(store));
    cluster.controller.point(partition(0), Some(tier));
    cluster.release(2, 1);
    cluster.controller.tell(1);
    cluster.wait_for_isr(0, &[1, 2]).await;
    cluster.broker(1).store.losses(None).into_iter().map(|loss| loss.offsets).collect()
}

#[test]
fn a_former_leader_reports_a_loss_only_if_the_tier_contradicts_committed_records() {
    run(async {
        assert_eq!(losses_of_a_former_leader(&[1]).await, [Offset(0)..Offset(6)]);
        assert_eq!(losses_of_a_former_leader(&[1, 2]).await, []);
    });
}

#[test]
fn records_are_deleted_through_the_pointer_and_disabling_leaves_the_local_ones() {
    run(async {
        let (cluster, _) = uploaded().await;
        let leader = cluster.replica(1, 0);
        let delete =
            |to| leader.delete_records(Some(Offset(to)), Instant::now() + Duration::from_secs(60));
        let log_start = || leader.offsets(None, false).unwrap().log_start.0;
        assert_eq!(delete(2).await.unwrap(), Offset(2));
        assert!(matches!(is_cold(&cluster, 1, 1), Err(ReadFailure::OutOfRange { .. })));
        assert!(is_cold(&cluster, 1, 2).unwrap());

        let tier = leader.tier();
        cluster.controller.point(partition(0), None);
        assert_eq!(log_start(), 4);
        cluster.controller.point(partition(0), tier);
        assert_eq!(delete(5).await.unwrap(), Offset(5));
        assert_eq!((log_start(), leader.log().durable_log_start()), (5, Offset(5)));
        assert_eq!(leader.tier().map(|tier| tier.end), Some(Offset(5)));
    });
}
