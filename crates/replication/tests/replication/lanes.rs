//! Streams with several lanes.

use std::sync::atomic::Ordering;

use millrace_model::Offset;
use millrace_replication::{Acks, ReplicaSettings};
use millrace_storage::PreviousBatch;

use crate::cluster::{Cluster, Setup, run, until};
use crate::records::{batch, values};

const LANES: usize = 3;
const PARTITIONS: i32 = 9;

/// Two brokers with small windows, and no partition yet.
async fn brokers(lanes: usize) -> Cluster {
    let setup = Setup::default();
    let settings = ReplicaSettings { lanes, live_window_bytes: 16 << 10, ..setup.settings };
    Cluster::started(Setup { settings, ..setup }, 2).await
}

/// Makes partitions that broker 1 leads and broker 2 follows, each with one committed value.
async fn create_all(cluster: &Cluster) {
    for index in 0..PARTITIONS {
        cluster.create(index, &[1, 2], &[1, 2], 2).await;
        until("the follower to join", || cluster.state(1, index).followers[0].durable_end).await;
        cluster.produce(1, index, batch(value(0).as_bytes()), Acks::All).await.unwrap();
    }
}

/// The value of this number: about 2 KiB.
fn value(n: usize) -> String {
    format!("{n:04} ").repeat(400)
}

/// Appends the values of these numbers to all partitions, without waiting.
fn append_to_all(cluster: &Cluster, numbers: std::ops::Range<usize>) {
    for n in numbers {
        for index in 0..PARTITIONS {
            let batch = batch(value(n).as_bytes());
            cluster.replica(1, index).append(batch, Acks::All, PreviousBatch::Unknown).unwrap();
        }
    }
}

async fn expect_in_all(cluster: &Cluster, count: usize) {
    let expected: Vec<_> = (0..count).map(value).collect();
    for index in 0..PARTITIONS {
        let log = cluster.wait_to_agree(index, &[1, 2]).await;
        assert!(values(&log) == expected, "other values than were sent to partition {index}");
    }
    assert!(cluster.controller.granted().is_empty(), "the ISR has changed");
}

/// Holds up the connection at `place`, and appends the value of number `n`. Returns when some
/// partitions have committed it, while the follower lacks it in others.
async fn append_beside_held_lane(cluster: &Cluster, place: usize, n: usize) {
    cluster.broker(2).wires.hold_one(cluster.port(1), place);
    append_to_all(cluster, n..n + 1);
    let has_committed = |index| cluster.state(1, index).high_watermark.get() > n as i64;
    until("the other lanes to commit", || (0..PARTITIONS).any(has_committed).then_some(())).await;
    assert!((0..PARTITIONS).any(|index| cluster.state(2, index).log_end.get() == n as i64));
}

#[test]
fn each_lane_carries_its_own_partitions_and_waits_for_no_other() {
    run(async {
        let cluster = brokers(LANES).await;
        create_all(&cluster).await;
        assert_eq!(cluster.opened(2, 1), LANES);
        for place in 0..LANES {
            append_beside_held_lane(&cluster, place, 1 + place).await;
            cluster.release(2, 1);
            expect_in_all(&cluster, 2 + place).await;
        }
    });
}

#[test]
fn the_end_of_any_lane_leaves_no_gap_and_no_repetition() {
    const BATCHES: usize = 10;
    run(async {
        let cluster = brokers(LANES).await;
        create_all(&cluster).await;
        for place in 0..LANES {
            let first = 1 + place * BATCHES;
            cluster.broker(2).wires.hold_one(cluster.port(1), place);
            append_to_all(&cluster, first..first + BATCHES);
            cluster.broker(2).wires.cut_one(cluster.port(1), place);
            expect_in_all(&cluster, first + BATCHES).await;
            assert!(cluster.opened(2, 1) > LANES + place, "nothing was cut");
        }
    });
}

#[test]
fn the_number_of_lanes_changes_while_batches_are_under_way() {
    run(async {
        let cluster = brokers(1).await;
        create_all(&cluster).await;
        let open = || cluster.broker(2).wires.open(cluster.port(1));
        for (round, (lanes, connections)) in [(4, 4), (2, 4), (1_000, 18)].into_iter().enumerate() {
            append_to_all(&cluster, 1 + 4 * round..3 + 4 * round);
            cluster.broker(2).replicas.set_lanes(lanes);
            append_to_all(&cluster, 3 + 4 * round..5 + 4 * round);
            until("the lanes", || (cluster.opened(2, 1) >= connections).then_some(())).await;
            // One more connection may be that of `CatchUp`.
            until("other lanes to close", || (open() <= lanes + 1).then_some(())).await;
            expect_in_all(&cluster, 5 + 4 * round).await;
        }
        assert!(open() <= 17, "more than 16 lanes and CatchUp");
    });
}

#[test]
fn a_follower_that_cannot_open_all_lanes_uses_one() {
    run(async {
        let cluster = brokers(LANES).await;
        cluster.broker(2).wires.limit(cluster.port(1), LANES - 1);
        create_all(&cluster).await;
        expect_in_all(&cluster, 1).await;
    });
}

#[test]
fn lanes_that_are_not_used_leave_room_for_catching_up() {
    run(async {
        let setup = Setup::default();
        let settings = ReplicaSettings { lanes: LANES, ..setup.settings };
        let setup = Setup { settings, tail_budget_bytes: 0, ..setup };
        let cluster = Cluster::started(setup, 2).await;
        cluster.broker(2).wires.limit(cluster.port(1), 0);
        cluster.create(0, &[1, 2], &[1], 1).await;
        cluster.produce(1, 0, batch(b"value"), Acks::All).await.unwrap();
        let leader = cluster.replica(1, 0);
        let read = || leader.log().read(Offset::ZERO, 1 << 20, Offset(1), true).unwrap();
        until("the batch to leave the memory", || read().needs_disk().then_some(())).await;
        cluster.broker(2).wires.limit(cluster.port(1), LANES - 1);
        cluster.wait_to_agree(0, &[1, 2]).await;
    });
}

#[test]
fn a_quiet_partition_waits_behind_few_batches_of_a_flood() {
    const BATCH_BYTES: usize = 100_000;
    run(async {
        let cluster = Cluster::started(Setup::default(), 2).await;
        create_all(&cluster).await;
        let sent = || cluster.broker(1).replicas.metrics().sent.all.load(Ordering::Relaxed);
        cluster.hold(2, 1);
        // The high watermarks that these partitions have just reached may still wait to be sent.
        for index in (1..PARTITIONS).cycle().take(200) {
            let batch = batch(&vec![0; BATCH_BYTES]);
            cluster.replica(1, index).append(batch, Acks::All, PreviousBatch::Unknown).unwrap();
        }
        cluster.produce(1, 0, batch(b"quiet"), Acks::Leader).await.unwrap();
        until("the window to fill", || (sent() >= 1 << 20).then_some(())).await;
        assert!(sent() < 3 << 20, "{} bytes are ahead of the quiet batch", sent());
        cluster.release(2, 1);
        for index in 0..PARTITIONS {
            cluster.wait_to_agree(index, &[1, 2]).await;
        }
    });
}
