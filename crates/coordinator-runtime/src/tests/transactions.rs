//! What the driver does for the transaction coordinator: TXN-1 and TXN-8.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use millrace_config::Config;
use millrace_coordinator::txn::{
    AddPartitions, Change, End, InitProducerId, Outcome, Producer, Request, Response,
};
use millrace_host::{Budget, Clock, ConnectionHandle};
use millrace_model::{ErrorCode, Timestamp};
use tokio::sync::{mpsc, oneshot};

use super::{Driver, FakeLog, QueuedRequest, ShardHandle, settle};
use crate::kind::CoordinatorKind;
use crate::ledger::Ledger;
use crate::{ProducerConnection, TransactionalIds};

const PROPERTIES: &str = "process.roles=broker,controller\nnode.id=1\n\
    controller.quorum.voters=1@localhost:9093\ncontroller.listener.names=CONTROLLER\n\
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n";

#[tokio::test(start_paused = true)]
async fn markers_wait_for_a_late_commit_and_connections_end_with_the_shard() {
    let log = FakeLog::leading();
    let (sender, mut decided) = mpsc::unbounded_channel();
    log.hold_commits();
    let kind = Arc::new(TransactionalIds::new(&Config::parse(PROPERTIES).unwrap(), sender));
    let driver = Driver::new(kind, 0, log.clone(), Clock::with_wall_clock(|| Timestamp(0)));
    let (handle, task, running) = ShardHandle::new(driver);
    let task = tokio::spawn(task);
    let producer = Producer::new(7, 0);
    let client = ConnectionHandle::new(1);
    let fresh_id = Some(producer.id);
    let partitions = vec![("a".into(), 0)];
    for change in [
        Change::InitProducerId(InitProducerId { timeout_ms: 60_000, producer: None, fresh_id }),
        Change::AddPartitions(AddPartitions { producer, partitions, verify_only: false }),
        Change::End(End { producer, outcome: Outcome::Commit, new_client: false, fresh_id: None }),
    ] {
        let request = Request::Change("t".into(), change);
        let (reply, answer) = oneshot::channel();
        let connection =
            Some(ProducerConnection::new("t", producer, client.clone(), Some("librdkafka")));
        assert!(handle.requests.try_send(QueuedRequest { request, connection, reply }).is_ok());
        assert_eq!(answer.await.unwrap(), Err(ErrorCode::RequestTimedOut));
    }
    log.commit(2);
    settle().await;
    assert!(decided.try_recv().is_err(), "the outcome is not committed");
    log.commit(3);
    settle().await;
    assert_eq!(decided.try_recv().unwrap().1.transaction.producer, producer);
    assert!(!client.is_closed());
    drop(running);
    task.await.unwrap();
    assert!(client.is_closed());
}

#[tokio::test(start_paused = true)]
async fn the_oldest_idle_ids_make_room_but_no_recent_or_open_one() {
    let (sender, _decided) = mpsc::unbounded_channel();
    let kind = Arc::new(TransactionalIds::new(&Config::parse(PROPERTIES).unwrap(), sender));
    let wall_ms = Arc::new(AtomicI64::new(0));
    let wall = wall_ms.clone();
    let clock = Clock::with_wall_clock(move || Timestamp(wall.load(Ordering::Relaxed)));
    let memory = Budget::new(40_000);
    let mut driver = Driver::new(kind, 0, FakeLog::leading(), clock);
    driver.ledger = Ledger::new(&memory, TransactionalIds::CHARGES);
    let (handle, task, _running) = ShardHandle::new(driver);
    tokio::spawn(task);
    let ask = async |request| {
        let (reply, answer) = oneshot::channel();
        assert!(
            handle.requests.try_send(QueuedRequest { request, connection: None, reply }).is_ok()
        );
        answer.await.unwrap()
    };
    let init = |number: i64| {
        let fresh_id = Some(Producer::new(number, 0).id);
        let init = InitProducerId { timeout_ms: 900_000, producer: None, fresh_id };
        Request::Change(format!("{number:03}").into(), Change::InitProducerId(init))
    };
    let is_known = async |number: i64| {
        let described = ask(Request::Describe(format!("{number:03}").into())).await;
        matches!(described, Ok(Response::Described(_)))
    };

    let mut count = 0;
    while ask(init(count)).await.is_ok() {
        count += 1;
    }
    let partitions = vec![("a".into(), 0)];
    let open = AddPartitions { producer: Producer::new(0, 0), partitions, verify_only: false };
    let added = ask(Request::Change("000".into(), Change::AddPartitions(open))).await;
    assert!(matches!(added, Ok(Response::Added(_))), "{added:?}");
    wall_ms.store(299_999, Ordering::Relaxed);
    assert_eq!(ask(init(count)).await, Err(ErrorCode::CoordinatorNotAvailable));

    wall_ms.store(300_000, Ordering::Relaxed);
    assert_eq!(ask(init(count)).await, Ok(Response::Producer(Producer::new(count, 0))));
    assert!(is_known(0).await && !is_known(1).await && is_known(count - 1).await);
    assert_eq!(memory.expired_early(), 16);

    // Another shard fills the budget. This one gives memory back, although only queries keep it awake.
    let _other = memory.try_take(memory.free());
    for _ in 0..7 {
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(is_known(0).await && is_known(count).await);
    }
    assert!(!is_known(count - 1).await);
}
