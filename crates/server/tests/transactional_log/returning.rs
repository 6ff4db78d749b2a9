//! A replica that is moved away and back while its broker is down (TXN-23).

use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use millrace_model::{LeaderEpoch, PartitionId};
use millrace_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_protocol::messages::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::configs::alter;
use crate::fetching::until;
use crate::support::node::TestNode;
use crate::support::second_broker::SecondBroker;

const PAUSE: Duration = Duration::from_millis(5);

async fn reassign(wire: &mut Wire, replicas: &[i32]) {
    let partition = ReassignablePartition { replicas: Some(replicas.into()), ..Default::default() };
    let topics = vec![ReassignableTopic::new(NAME.into(), vec![partition])];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let answer: AlterPartitionReassignmentsResponse = wire.ask(0, &request).await;
    assert_eq!(answer.responses[0].partitions[0].error_code, 0, "{answer:?}");
}

async fn wait_for_two_in_sync(node: &TestNode) {
    let mut images = node.broker.node().quorum.images();
    let topic = images.borrow().topic_named(NAME).unwrap().id;
    let id = PartitionId { topic, index: 0 };
    images.wait_for(|image| image.partition(id).unwrap().isr.len() == 2).await.unwrap();
}

/// The offset of the first record or marker that a replica serves.
async fn first_offset(wire: &mut Wire) -> i64 {
    let mut fetch_offset = 0;
    loop {
        let partition =
            FetchPartition { fetch_offset, partition_max_bytes: 1, ..Default::default() };
        let topic = FetchTopic { topic: NAME, partitions: vec![partition], ..Default::default() };
        let request = FetchRequest { topics: vec![topic], ..Default::default() };
        let answer: FetchResponse = wire.ask(12, &request).await;
        let bytes = answer.responses[0].partitions[0]
            .records
            .as_ref()
            .and_then(|records| records.as_bytes());
        match bytes.and_then(|bytes| batches(bytes).next()?.unwrap().header().ok()) {
            Some(header) if header.record_count > 0 => return header.base_offset.get(),
            Some(emptied) => fetch_offset = emptied.next_offset().get(),
            None => sleep(PAUSE).await,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aborted_record_does_not_come_back_with_an_old_log() {
    timeout(Duration::from_secs(60), Box::pin(move_away_and_back())).await.unwrap();
}

async fn move_away_and_back() {
    let (leader, mut producer) = start("log.cleaner.backoff.ms=5").await;
    let port = leader.broker.port("CONTROLLER").unwrap();
    let follower = TestNode::start(&format!(
        "process.roles=broker\nnode.id=2\ncontroller.quorum.voters=1@127.0.0.1:{port}\n\
         listeners=PLAINTEXT://127.0.0.1:0"
    ))
    .await;
    let admin = &mut leader.connect().await;
    let settings = [
        ("cleanup.policy", 0, Some("compact")),
        ("segment.ms", 0, Some("1")),
        ("delete.retention.ms", 0, Some("0")),
        ("min.cleanable.dirty.ratio", 0, Some("0")),
    ];
    alter(admin, false, &[(2, NAME, &settings)]).await;
    assert_eq!(write(&mut producer, 12, Some(NAME), 0).await, OK);
    reassign(admin, &[1, 2]).await;
    wait_for_two_in_sync(&leader).await;
    assert_eq!(first_offset(&mut follower.connect().await).await, 0);

    let follower = follower.restart_after(Box::pin(async {
        reassign(admin, &[1]).await;
        assert_eq!(producer.end(5, false).await, OK);
        // Until compaction has removed the record and its marker.
        while first_offset(admin).await <= 1 {
            if write(&mut producer, 12, Some(NAME), 0).await == OK {
                assert_eq!(producer.end(5, true).await, OK);
            }
            sleep(PAUSE).await;
        }
        reassign(admin, &[1, 2]).await;
    }));
    let follower = follower.await;
    wait_for_two_in_sync(&leader).await;
    assert!(first_offset(&mut follower.connect().await).await > 1);
}

/// A waker that stops the first thread that calls it. It reports that, and waits for its release.
struct Trap(Mutex<Option<(oneshot::Sender<()>, mpsc::Receiver<()>)>>);

impl Wake for Trap {
    fn wake(self: Arc<Self>) {
        let channels = self.0.lock().unwrap().take();
        if let Some((report, released)) = channels {
            let _ = report.send(());
            let _ = released.recv();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_wakes_during_the_first_image_keeps_the_log_that_it_acknowledges() {
    timeout(Duration::from_secs(60), Box::pin(wake_during_the_first_image())).await.unwrap();
}

async fn wake_during_the_first_image() {
    let (leader, mut producer) = start("").await;
    let second = SecondBroker::beside(&leader, "");
    let follower = second.start().await;
    follower.ready().await.unwrap();
    let admin = &mut leader.connect().await;
    alter(admin, false, &[(2, NAME, &[("cleanup.policy", 0, Some("compact"))])]).await;
    assert_eq!(write(&mut producer, 12, Some(NAME), 0).await, OK);
    reassign(admin, &[1, 2]).await;
    wait_for_two_in_sync(&leader).await;
    follower.stop().await;
    reassign(admin, &[1]).await;
    reassign(admin, &[1, 2]).await;

    let id =
        PartitionId { topic: leader.broker.node().image().topic_named(NAME).unwrap().id, index: 0 };
    let standstill = second.reconciler.stop().await;
    let follower = second.start().await;
    let node = follower.node().clone();
    let replicas = &node.broker().replicas;
    let outdated = node.broker().store.log(id).unwrap();
    assert!(outdated.first_unstable().is_some());
    // The reconciler wakes a caller that waits for a replica as soon as replicas can wake.
    let (report, trapped) = oneshot::channel();
    let (release, released) = mpsc::channel();
    let waker = Waker::from(Arc::new(Trap(Mutex::new(Some((report, released))))));
    let far = Duration::from_secs(3_600);
    let waiting = replicas.wait_until_serving(id, LeaderEpoch(0), far, Instant::now() + far);
    let mut waiting = Box::pin(unconstrained(waiting));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    drop(standstill);
    trapped.await.unwrap();

    let replica = replicas.awake(id).await.unwrap();
    until(|| replica.state().high_watermark.get() == 1).await;
    let acknowledged = replica.log().clone();
    drop((release, waiting));
    wait_for_two_in_sync(&leader).await;
    replicas.wait_for_deletions().await;
    let kept = node.broker().store.log(id).is_some_and(|log| Arc::ptr_eq(&log, &acknowledged));
    assert!(kept, "the replica is in the ISR without the log that it acknowledged");
    assert!(!Arc::ptr_eq(&acknowledged, &outdated), "the log was not copied anew");
    follower.stop().await;
}
