//! Transactions across leader changes, and on followers.

use millrace_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, Origin, UnvalidatedBatch};
use millrace_replication::{Acks, AppendFailure, FetchIsolation, ReadRequest};
use millrace_storage::{Joined, Marker, MarkerSource};
use tokio::time::Instant;

use crate::cluster::{Cluster, Setup, partition, run, until};

const PRODUCER: ProducerId = ProducerId(7);
const EPOCH: ProducerEpoch = ProducerEpoch(0);
const STARTED: Timestamp = Timestamp(1);
const JOINED: Joined = Joined {
    producer: PRODUCER,
    epoch: EPOCH,
    started: Some(STARTED),
    coordinator_epoch: 0,
    new_client: false,
};
const ABORT: Marker = Marker {
    producer: PRODUCER,
    epoch: EPOCH,
    coordinator_epoch: 0,
    commit: false,
    source: MarkerSource::Coordinator { started: STARTED, new_client: false },
};
const FIRST_BATCH: ReadRequest = ReadRequest {
    from: Offset::ZERO,
    max_bytes: 1,
    at_least_one: true,
    upper: FetchIsolation::LastStable,
    current_leader_epoch: None,
    last_fetched_epoch: None,
    allow_follower: true,
};

fn transactional() -> UnvalidatedBatch {
    let mut batch = BatchBuilder::new(BatchOptions { transactional: true, ..Default::default() });
    batch.number(PRODUCER, EPOCH, Sequence(0));
    batch.push(STARTED, None, Some(b"value"), &[]);
    UnvalidatedBatch::of(batch.build().unwrap(), Origin::Client { produce_version: 11 }).unwrap()
}

#[test]
fn a_transaction_stays_open_until_a_marker_is_committed() {
    run(async {
        let cluster = Cluster::started(Setup::default(), 3).await;
        cluster.create(0, &[1, 2, 3], &[1, 2, 3], 2).await;
        let old = cluster.replica(1, 0);
        let new = cluster.replica(2, 0);
        let asked_in = old.must_join(PRODUCER, EPOCH).unwrap();
        old.join(asked_in, JOINED).unwrap();
        cluster.produce(1, 0, transactional(), Acks::All).await.unwrap();

        cluster.hold(2, 1);
        cluster.hold(3, 1);
        let lost = old.append_marker(asked_in, ABORT).unwrap();
        assert!(old.wait_marker_committed(lost.last, asked_in, Instant::now()).await.is_err());
        assert_eq!((old.state().high_watermark, old.state().last_stable), (Offset(1), Offset(0)));

        cluster.controller.elect(partition(0), 2, &[2, 3]);
        cluster.wait_to_lead(2, 0).await;
        assert_eq!(new.must_join(PRODUCER, EPOCH), None, "the log shows the open transaction");
        assert!(matches!(new.join(asked_in, JOINED), Err(AppendFailure::NotLeader)));
        assert!(matches!(new.append_marker(asked_in, ABORT), Err(AppendFailure::NotLeader)));
        cluster.wait_for_isr(0, &[1, 2, 3]).await;
        assert_eq!(old.state().log_end, Offset(1), "the marker is truncated");
        assert!(old.read(&FIRST_BATCH).unwrap().plan.is_empty());

        assert!(!new.append_marker(LeaderEpoch(1), ABORT).unwrap().duplicate);
        for replica in [old, new, cluster.replica(3, 0)] {
            let is_stable = || (replica.state().last_stable == Offset(2)).then_some(());
            until("the marker to be committed", is_stable).await;
            let plan = replica.read(&FIRST_BATCH).unwrap().plan;
            let (_, aborted) = replica.log().load_with_aborted(plan).await.unwrap();
            let named: Vec<_> = aborted
                .iter()
                .map(|transaction| (transaction.producer, transaction.first))
                .collect();
            assert_eq!(named, [(PRODUCER, Offset(0))]);
        }
    });
}
