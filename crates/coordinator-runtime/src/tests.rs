//! Drivers over a log in memory, with a small shard that adds numbers.

mod fake_log;
mod sums;
mod transactions;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_host::Clock;
use millrace_model::{ErrorCode, Timestamp};
use millrace_replication::AppendFailure;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use crate::driver::{Driver, InlineResult, QueuedRequest, ResponseResult};
use crate::handle::{Command, ShardHandle};
use fake_log::FakeLog;
use sums::{SumRequest, Sums};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

struct RunningDriver {
    _running: DropGuard,
    handle: Arc<ShardHandle<Sums, Arc<FakeLog>>>,
    driver: JoinHandle<()>,
}

type PendingResponse = oneshot::Receiver<ResponseResult<Sums>>;

fn start(log: &Arc<FakeLog>) -> RunningDriver {
    start_with(Arc::default(), log)
}

fn start_with(kind: Arc<Sums>, log: &Arc<FakeLog>) -> RunningDriver {
    let began = Instant::now();
    let wall = move || Timestamp(i64::try_from(began.elapsed().as_millis()).unwrap());
    let driver = Driver::new(kind, 0, log.clone(), Clock::with_wall_clock(wall));
    let (handle, task, _running) = ShardHandle::new(driver);
    RunningDriver { _running, handle, driver: tokio::spawn(task) }
}

impl RunningDriver {
    fn send(&self, request: SumRequest) -> PendingResponse {
        let (reply, answer) = oneshot::channel();
        let call = QueuedRequest { request, connection: None, reply };
        assert!(self.handle.requests.try_send(call).is_ok());
        answer
    }

    /// Tries to decide a request in the caller's task.
    fn run_inline(&self, request: SumRequest) -> InlineResult<Sums> {
        self.handle.try_inline(request, &mut None)
    }

    async fn ask(&self, request: SumRequest) -> ResponseResult<Sums> {
        let answer = self.send(request).await;
        answer.unwrap_or(Err(ErrorCode::NotCoordinator))
    }
}

fn add(subject: i32, number: i64) -> SumRequest {
    SumRequest::Add { subject, numbers: vec![number], atomic: true, producer: None }
}

/// Lets the driver do everything it can without time passing.
async fn settle() {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn decisions_follow_each_other_before_they_are_committed() {
    let log = FakeLog::leading();
    log.hold_commits();
    let running = start(&log);
    settle().await;
    let mut first = running.send(add(1, 5));
    settle().await;
    let mut second = running.send(add(1, 6));
    let mut read = running.send(SumRequest::Get(1));
    settle().await;
    assert_eq!(log.batches().len(), 2);
    assert!(first.try_recv().is_err(), "it is not committed yet");
    log.commit(1);
    settle().await;
    assert_eq!(first.try_recv().unwrap(), Ok(5));
    assert!(second.try_recv().is_err());
    assert!(read.try_recv().is_err(), "a read waits like a write");
    log.commit(2);
    settle().await;
    assert_eq!(second.try_recv().unwrap(), Ok(11));
    assert_eq!(read.try_recv().unwrap(), Ok(11));
    assert_eq!(running.ask(SumRequest::Get(2)).await, Ok(0));
}

/// A request that is decided in the caller's task is answered at once if nothing must be committed,
/// and sees earlier decisions.
#[tokio::test(start_paused = true)]
async fn a_request_can_be_decided_in_the_callers_task() {
    let log = FakeLog::leading();
    let running = start(&log);
    assert!(
        matches!(running.run_inline(SumRequest::Get(1)), InlineResult::MustQueue(_)),
        "it is not loaded"
    );
    settle().await;
    log.hold_commits();
    assert!(
        matches!(running.run_inline(SumRequest::GetAll), InlineResult::MustQueue(_)),
        "it is not brief"
    );
    let InlineResult::Answered(answer) = running.run_inline(SumRequest::Get(1)) else {
        panic!("everything is committed");
    };
    assert_eq!(answer, Ok(0));
    let InlineResult::Pending(mut added) = running.run_inline(add(1, 5)) else {
        panic!("it is not committed yet");
    };
    let InlineResult::Pending(mut read) = running.run_inline(SumRequest::Get(1)) else {
        panic!("a read waits like a write");
    };
    settle().await;
    assert!(added.try_recv().is_err() && read.try_recv().is_err());
    log.commit(1);
    settle().await;
    assert_eq!(added.try_recv().unwrap(), Ok(5));
    assert_eq!(read.try_recv().unwrap(), Ok(5));
    // The caller does not wait for the task to notice.
    log.cut_off(true);
    tokio::time::advance(Duration::from_millis(1)).await;
    assert!(matches!(running.run_inline(SumRequest::Get(1)), InlineResult::Pending(_)));
    log.cut_off(false);
    log.fail_next(AppendFailure::Offline);
    let InlineResult::Answered(failed) = running.run_inline(add(1, 5)) else {
        panic!("nothing was appended");
    };
    assert_eq!(failed, Err(ErrorCode::KafkaStorageError));
}

/// The task sleeps for long, and wakes up for an earlier deadline.
#[tokio::test(start_paused = true)]
async fn an_earlier_deadline_wakes_the_task() {
    let log = FakeLog::leading();
    let running = start(&log);
    settle().await;
    let began = Instant::now();
    let InlineResult::Pending(waiting) =
        running.run_inline(SumRequest::WaitUntil(Timestamp(7_000)))
    else {
        panic!("the time has not come");
    };
    assert_eq!(waiting.await.unwrap(), Ok(-1));
    assert_eq!(began.elapsed(), Duration::from_secs(7));
}

/// Waiting and later requests get NOT_COORDINATOR.
#[tokio::test(start_paused = true)]
async fn a_request_after_the_leadership_is_refused() {
    let log = FakeLog::leading();
    let running = start(&log);
    settle().await;
    let InlineResult::Pending(waiting) =
        running.run_inline(SumRequest::WaitUntil(Timestamp(1_000_000)))
    else {
        panic!("the time has not come");
    };
    let told_so = |tried| match tried {
        InlineResult::Answered(answer) => assert_eq!(answer, Err(ErrorCode::NotCoordinator)),
        _ => panic!("the request would never be answered"),
    };
    log.lose();
    told_so(running.run_inline(SumRequest::Get(1)));
    assert!(waiting.await.is_err());
    log.lead();
    told_so(running.run_inline(SumRequest::Get(1)));
}

/// Requests that wait together, and the number of records in each resulting batch.
#[tokio::test(start_paused = true)]
async fn requests_that_wait_together_share_a_batch() {
    let check = async |asked: Vec<SumRequest>, expected: &[usize]| {
        let log = FakeLog::leading();
        let running = start(&log);
        let answers: Vec<_> = asked.into_iter().map(|ask| running.send(ask)).collect();
        for answer in answers {
            assert!(answer.await.unwrap().is_ok());
        }
        assert_eq!(log.batches(), expected);
    };
    check((0..100).map(|subject| add(subject, 1)).collect(), &[100]).await;
    // A decision sees the earlier records of the same subject.
    check(vec![add(1, 1), add(2, 1), add(1, 1)], &[2, 1]).await;
    check(vec![add(1, 1), SumRequest::Get(1), add(2, 1)], &[1, 1]).await;
    check(vec![add(1, 1), SumRequest::GetAll, add(2, 1)], &[1, 1]).await;
    check(vec![add(1, 1), SumRequest::Get(2), add(2, 1)], &[2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_append_applies_nothing() {
    let log = FakeLog::leading();
    let running = start(&log);
    assert_eq!(running.ask(add(1, 5)).await, Ok(5));
    let few = || AppendFailure::NotEnoughReplicas { isr: 1, min: 2 };
    for (failure, expected) in [
        (few(), ErrorCode::NotEnoughReplicas),
        (AppendFailure::Offline, ErrorCode::KafkaStorageError),
    ] {
        log.fail_next(failure);
        assert_eq!(running.ask(add(1, 100)).await, Err(expected));
        assert_eq!(running.ask(SumRequest::Get(1)).await, Ok(5));
    }
    assert_eq!(running.ask(add(1, 1)).await, Ok(6));
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_is_refused_when_the_leadership_ends() {
    let log = FakeLog::leading();
    log.hold_commits();
    let running = start(&log);
    settle().await;
    let uncommitted = running.send(add(1, 5));
    let kept = running.send(SumRequest::WaitUntil(Timestamp(1_000_000)));
    settle().await;
    log.lose();
    running.driver.await.unwrap();
    assert!(uncommitted.await.is_err());
    assert!(kept.await.is_err());
    assert!(running.handle.requests.is_closed());
}

#[tokio::test(start_paused = true)]
async fn an_answer_does_not_wait_for_ever() {
    let log = FakeLog::leading();
    log.hold_commits();
    let running = start(&log);
    settle().await;
    let began = Instant::now();
    let late = running.ask(add(1, 5)).await;
    assert_eq!(late, Err(ErrorCode::RequestTimedOut));
    assert!(began.elapsed() >= COMMIT_TIMEOUT);
    // It was appended all the same.
    log.commit(1);
    assert_eq!(running.ask(SumRequest::Get(1)).await, Ok(5));
}

/// Another broker may have been elected, and have committed more.
#[tokio::test(start_paused = true)]
async fn a_broker_that_is_cut_off_answers_nothing() {
    let log = FakeLog::leading();
    let running = start(&log);
    assert_eq!(running.ask(add(1, 5)).await, Ok(5));
    log.cut_off(true);
    tokio::time::advance(Duration::from_millis(1)).await;
    let late = running.ask(SumRequest::Get(1)).await;
    assert_eq!(late, Err(ErrorCode::RequestTimedOut));
    let mut read = running.send(SumRequest::Get(1));
    settle().await;
    assert!(read.try_recv().is_err());
    log.cut_off(false);
    assert_eq!(read.await.unwrap(), Ok(5));
}

/// Followers confirm a leader while no controller does.
#[tokio::test(start_paused = true)]
async fn without_a_controller_a_read_waits_for_a_later_confirmation() {
    let log = FakeLog::leading();
    let running = start(&log);
    log.cut_off(true);
    tokio::time::advance(Duration::from_millis(1)).await;
    assert_eq!(running.ask(add(1, 5)).await, Ok(5), "its commit is the proof");
    let mut read = running.send(SumRequest::Get(1));
    settle().await;
    assert!(read.try_recv().is_err());
    log.cut_off(true);
    assert_eq!(read.await.unwrap(), Ok(5));
}

#[tokio::test(start_paused = true)]
async fn deadlines_and_cluster_events_reach_the_shard() {
    let log = FakeLog::leading();
    let running = start(&log);
    let began = Instant::now();
    let waiting = running.send(SumRequest::WaitUntil(Timestamp(90_000)));
    assert_eq!(waiting.await.unwrap(), Ok(-1));
    assert_eq!(began.elapsed(), Duration::from_secs(90));
    assert!(running.handle.commands.send(Command::Event(7)).is_ok());
    settle().await;
    assert_eq!(running.ask(SumRequest::Get(7)).await, Ok(7));
    let (reply, measured) = oneshot::channel();
    assert!(running.handle.commands.send(Command::CollectMetrics(reply)).is_ok());
    assert_eq!(measured.await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_served_before_the_leadership_begins_and_all_is_loaded() {
    let log = FakeLog::leading();
    let earlier = start(&log);
    for number in 1..=50 {
        earlier.ask(add(number % 3, i64::from(number))).await.unwrap();
    }
    earlier.driver.abort();
    log.stop_leading();
    let running = start(&log);
    let early = running.send(SumRequest::Get(0));
    settle().await;
    assert!(!running.handle.is_loaded());
    log.lead();
    settle().await;
    assert!(running.handle.is_loaded());
    let expected: i64 = (1..=50).filter(|number| number % 3 == 0).sum();
    assert_eq!(early.await.unwrap(), Ok(expected));
    assert!(log.reads() > 10, "it is read a piece at a time");
    assert_eq!(running.ask(add(0, 1)).await, Ok(expected + 1));
}

#[tokio::test(start_paused = true)]
async fn a_load_skips_replaced_records_and_keeps_their_order_with_the_others() {
    let log = FakeLog::leading();
    let earlier = start(&log);
    let subject = sums::REPLACED;
    let in_transaction =
        SumRequest::Add { subject, numbers: vec![100], atomic: true, producer: Some(9) };
    earlier.ask(in_transaction).await.unwrap();
    for number in 1..=50 {
        earlier.ask(add(subject, number)).await.unwrap();
    }
    earlier.driver.abort();
    let kind = Arc::new(Sums::default());
    let before_marker = start_with(kind.clone(), &log);
    assert_eq!(before_marker.ask(SumRequest::Get(subject)).await, Ok(50));
    assert_eq!(kind.decoded.load(Ordering::Relaxed), 2);
    before_marker.driver.abort();
    log.append_marker(9, true);
    assert_eq!(start(&log).ask(SumRequest::Get(subject)).await, Ok(150));
}

#[tokio::test(start_paused = true)]
async fn a_load_goes_on_after_reads_that_fail() {
    let log = FakeLog::leading();
    let earlier = start(&log);
    earlier.ask(add(0, 5)).await.unwrap();
    earlier.driver.abort();
    log.fail_reads(3);
    let running = start(&log);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(running.ask(SumRequest::Get(0)).await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_cannot_be_read_is_not_served() {
    let log = FakeLog::leading();
    let earlier = start(&log);
    earlier.ask(add(sums::BROKEN, 1)).await.unwrap();
    earlier.driver.abort();
    let running = start(&log);
    running.driver.await.unwrap();
    assert!(!running.handle.is_loaded());
}

#[tokio::test(start_paused = true)]
async fn large_decisions_are_split_where_they_may_be() {
    let log = FakeLog::leading();
    let limit = 300;
    log.limit_batches(limit);
    let running = start(&log);
    let many =
        |atomic| SumRequest::Add { subject: 1, numbers: vec![1; 40], atomic, producer: None };
    let refused = running.ask(many(true)).await;
    assert_eq!(refused, Err(ErrorCode::MessageTooLarge));
    assert_eq!(running.ask(SumRequest::Get(1)).await, Ok(0));
    assert_eq!(running.ask(many(false)).await, Ok(40));
    assert!(log.batches().len() > 3);
    assert_eq!(log.batches().iter().sum::<usize>(), 40);
}

/// What belongs to a transaction takes effect by its marker, live and when loaded.
#[tokio::test(start_paused = true)]
async fn transactions_have_batches_of_their_own() {
    let log = FakeLog::leading();
    let running = start(&log);
    let in_transaction = |producer| SumRequest::Add {
        subject: 1,
        numbers: vec![producer],
        atomic: true,
        producer: Some(producer),
    };
    let asked = [add(1, 1), in_transaction(10), in_transaction(20), add(2, 1)];
    let answers: Vec<_> = asked.into_iter().map(|ask| running.send(ask)).collect();
    for answer in answers {
        answer.await.unwrap().unwrap();
    }
    assert_eq!(log.batches(), [1, 1, 1, 1]);
    assert_eq!(log.producers(), [-1, 10, 20, -1]);
    assert_eq!(running.ask(SumRequest::Get(1)).await, Ok(1));
    running.driver.abort();
    log.append_marker(10, true);
    log.append_marker(20, false);
    let reloaded = start(&log);
    assert_eq!(reloaded.ask(SumRequest::Get(1)).await, Ok(11));
}
