//! Batches that wait while the leadership changes.

use std::pin::pin;
use std::time::Duration;

use millrace_model::LeaderEpoch;
use millrace_replication::{Acks, AppendFailure};
use millrace_storage::{Appended, PreviousBatch};
use tokio::time::Instant;

use crate::cluster::{Cluster, Setup, end_of, partition, run, until};
use crate::records::{batch, values};

type Waiting = (Appended, LeaderEpoch);

async fn led_by_broker_1() -> Cluster {
    let cluster = Cluster::started(Setup::default(), 3).await;
    cluster.create(0, &[1, 2, 3], &[1, 2, 3], 2).await;
    cluster.produce(1, 0, batch(b"first"), Acks::All).await.unwrap();
    cluster
}

fn append(cluster: &Cluster, value: &str) -> Waiting {
    let leader = cluster.replica(1, 0);
    leader.append(batch(value.as_bytes()), Acks::All, PreviousBatch::Unknown).unwrap()
}

async fn outcome(cluster: &Cluster, (appended, epoch): Waiting) -> Result<(), AppendFailure> {
    let deadline = Instant::now() + Duration::from_secs(30);
    cluster.replica(1, 0).wait_committed(appended.last, epoch, Acks::All, deadline).await
}

#[test]
fn a_new_epoch_of_the_same_leader_fails_no_waiting_batch() {
    run(async {
        let cluster = led_by_broker_1().await;
        cluster.hold(3, 1);
        let waiting = append(&cluster, "second");
        let (outcome, ()) = futures::join!(outcome(&cluster, waiting), async {
            for _ in 0..2 {
                cluster.controller.elect(partition(0), 1, &[1, 2, 3]);
                cluster.wait_to_lead(1, 0).await;
            }
            assert!(cluster.state(1, 0).high_watermark < end_of(&waiting.0));
            cluster.release(3, 1);
        });
        outcome.unwrap();
        assert_eq!(values(&cluster.on_disk(3, 0)), ["first", "second"]);
    });
}

#[test]
fn a_batch_that_was_committed_is_acknowledged_though_its_caller_looks_late() {
    run(async {
        let cluster = led_by_broker_1().await;
        let waiting = append(&cluster, "second");
        cluster.wait_to_agree(0, &[1, 2, 3]).await;
        cluster.hold(1, 2);
        cluster.controller.elect(partition(0), 2, &[2, 3]);
        outcome(&cluster, waiting).await.unwrap();
    });
}

#[test]
fn exactly_the_batches_that_the_successor_has_are_acknowledged() {
    run(async {
        let cluster = led_by_broker_1().await;
        cluster.hold(3, 1);
        let inherited = append(&cluster, "inherited");
        let has_arrived = || (cluster.state(2, 0).log_end == end_of(&inherited.0)).then_some(());
        until("the batch to reach the successor", has_arrived).await;
        cluster.hold(2, 1);
        let left_behind = append(&cluster, "left behind");
        cluster.controller.elect(partition(0), 2, &[1, 2, 3]);

        outcome(&cluster, inherited).await.unwrap();
        assert_eq!(values(&cluster.on_disk(3, 0)), ["first", "inherited"]);
        // Another batch is committed at the offset of the one that was left behind.
        cluster.produce(2, 0, batch(b"next"), Acks::All).await.unwrap();
        assert!(matches!(outcome(&cluster, left_behind).await, Err(AppendFailure::NotLeader)));
    });
}

#[test]
fn a_batch_that_the_successor_cannot_commit_is_not_acknowledged() {
    run(async {
        let cluster = led_by_broker_1().await;
        cluster.hold(3, 1);
        cluster.hold(3, 2);
        let waiting = append(&cluster, "second");
        let has_arrived = || (cluster.state(2, 0).log_end == end_of(&waiting.0)).then_some(());
        until("the batch to reach the successor", has_arrived).await;
        cluster.controller.elect(partition(0), 2, &[1, 2, 3]);
        assert!(matches!(outcome(&cluster, waiting).await, Err(AppendFailure::NotLeader)));
    });
}

#[test]
fn a_hand_over_waits_until_the_isr_has_what_acks_one_acknowledged() {
    run(async {
        let cluster = led_by_broker_1().await;
        cluster.hold(2, 1);
        cluster.produce(1, 0, batch(b"alone"), Acks::Leader).await.unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        let mut prepared = pin!(cluster.broker(1).replicas.prepare_hand_over(deadline));
        assert!(futures::poll!(&mut prepared).is_pending());
        cluster.release(2, 1);
        prepared.await;
        assert_eq!(values(&cluster.on_disk(2, 0)), ["first", "alone"]);
    });
}

#[test]
fn acks_one_is_not_acknowledged_in_a_hand_over_if_the_successor_lacks_the_batch() {
    run(async {
        let cluster = led_by_broker_1().await;
        let deadline = Instant::now() + Duration::from_secs(30);
        cluster.broker(1).replicas.prepare_hand_over(deadline).await;
        cluster.hold(2, 1);
        let leader = cluster.replica(1, 0);
        let (appended, epoch) =
            leader.append(batch(b"left behind"), Acks::Leader, PreviousBatch::Unknown).unwrap();
        let is_durable = || (leader.log().bounds().durable_end == end_of(&appended)).then_some(());
        until("the batch to be durable on the leader", is_durable).await;
        let mut waiting = pin!(leader.wait_committed(appended.last, epoch, Acks::Leader, deadline));
        assert!(futures::poll!(&mut waiting).is_pending());
        cluster.controller.elect(partition(0), 2, &[2, 3]);
        assert!(matches!(waiting.await, Err(AppendFailure::NotLeader)));
    });
}

#[test]
fn a_hand_over_with_too_small_an_isr_refuses_acks_one_and_waits_for_a_follower() {
    run(async {
        let cluster = Cluster::started(Setup::default(), 2).await;
        cluster.hold(2, 1);
        cluster.create(0, &[1, 2], &[1], 2).await;
        cluster.produce(1, 0, batch(b"alone"), Acks::Leader).await.unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        let mut prepared = pin!(cluster.broker(1).replicas.prepare_hand_over(deadline));
        assert!(futures::poll!(&mut prepared).is_pending());
        let refused = cluster.produce(1, 0, batch(b"late"), Acks::Leader).await;
        assert!(matches!(refused, Err(AppendFailure::NotLeader)));
        cluster.release(2, 1);
        prepared.await;
        assert_eq!(values(&cluster.on_disk(2, 0)), ["alone"]);
    });
}

#[test]
fn the_only_replica_commits_what_it_took_before_a_hand_over_and_takes_no_more() {
    run(async {
        let cluster = Cluster::started(Setup::default(), 1).await;
        cluster.create(0, &[1], &[1], 1).await;
        cluster.produce(1, 0, batch(b"first"), Acks::All).await.unwrap();
        cluster.broker(1).syncs.hold();
        let waiting = append(&cluster, "second");
        let deadline = Instant::now() + Duration::from_secs(30);
        let mut prepared = pin!(cluster.broker(1).replicas.prepare_hand_over(deadline));
        assert!(futures::poll!(&mut prepared).is_pending());
        let refused = cluster.produce(1, 0, batch(b"late"), Acks::All).await;
        assert!(matches!(refused, Err(AppendFailure::NotLeader)));
        cluster.broker(1).syncs.release();
        prepared.await;
        assert_eq!(cluster.state(1, 0).high_watermark, end_of(&waiting.0));
        assert_eq!(values(&cluster.on_disk(1, 0)), ["first", "second"]);
    });
}

#[test]
fn acks_one_waits_for_the_isr_only_while_its_leader_is_slow() {
    run(async {
        let cluster = led_by_broker_1().await;
        let deadline = Instant::now() + Duration::from_secs(30);
        cluster.broker(1).replicas.prepare_slow_hand_over(deadline).await;
        cluster.hold(2, 1);
        let leader = cluster.replica(1, 0);
        let (appended, epoch) =
            leader.append(batch(b"second"), Acks::Leader, PreviousBatch::Unknown).unwrap();
        let is_durable = || (leader.log().bounds().durable_end == end_of(&appended)).then_some(());
        until("the batch to be durable on the leader", is_durable).await;
        let waiting = leader.wait_committed(appended.last, epoch, Acks::Leader, deadline);
        assert!(futures::poll!(pin!(waiting)).is_pending());
        cluster.broker(1).replicas.end_slow_hand_over();
        cluster.produce(1, 0, batch(b"third"), Acks::Leader).await.unwrap();
    });
}

#[test]
fn a_slow_leader_that_keeps_its_leadership_refuses_no_batch() {
    run(async {
        let cluster = Cluster::started(Setup::default(), 2).await;
        cluster.hold(2, 1);
        cluster.create(0, &[1], &[1], 1).await;
        cluster.create(1, &[1, 2], &[1], 2).await;
        let deadline = Instant::now() + Duration::from_secs(30);
        cluster.broker(1).replicas.prepare_slow_hand_over(deadline).await;
        cluster.produce(1, 0, batch(b"only replica"), Acks::All).await.unwrap();
        cluster.produce(1, 1, batch(b"only member"), Acks::Leader).await.unwrap();
    });
}
