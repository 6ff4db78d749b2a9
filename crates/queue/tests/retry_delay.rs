//! Records wait before they are delivered again, and other records go on meanwhile (QUEUE-25 to QUEUE-27).

use std::sync::Arc;

use millrace_model::{Offset, Timestamp};
use millrace_queue::limits::{MAX_DELAYED_RECORDS, MAX_EXTRA_LOCKS, MAX_SAVED_RANGES};
use millrace_queue::{Acknowledgement, Demand, Rules, Snapshot, Span, Verdict, Window};

const RULES: Rules = Rules {
    delivery_limit: 5,
    max_locks: 100,
    lock_duration_ms: 30_000,
    allows_renewal: true,
    has_dead_letters: true,
    retry_delay_ms: 1_600,
    max_retry_delay_ms: 6_400,
};

/// Locks what one fetch gets from a log of `end` records, and returns the first offset and the number of records.
fn fetch(window: &mut Window, rules: &Rules, end: i64, now: i64) -> Option<(i64, i64)> {
    window.expire(rules, Timestamp(now));
    let offsets = window.next_available(rules)?..Offset(end);
    let spans = [Span { offsets: offsets.clone(), batch: 0 }];
    let selection =
        window.select(&offsets, &spans, Demand { max_records: 100, is_exact: true }, rules);
    window.acquire(&selection, &Arc::from("worker"), rules, Timestamp(now));
    Some((selection.acquired.first()?.offsets.start.get(), selection.records))
}

fn release(window: &mut Window, rules: &Rules, jobs: (i64, i64), now: i64) {
    let (first, count) = jobs;
    let types = vec![Verdict::Release as i8];
    let batch = Acknowledgement { first: Offset(first), last: Offset(first + count - 1), types };
    window.acknowledge("worker", &[batch], false, rules, Timestamp(now)).expect("they are locked");
}

#[test]
fn the_delay_doubles_up_to_its_maximum_and_the_last_delivery_ends_at_once() {
    let window = &mut Window::new(&Snapshot::default());
    let mut now = 0;
    for delay in [1_600, 3_200, 6_400, 6_400] {
        let job = fetch(window, &RULES, 1, now).unwrap();
        release(window, &RULES, job, now);
        assert_eq!(fetch(window, &RULES, 1, now + delay - 1), None);
        let due = window.next_deadline().unwrap().get();
        assert!((now + delay..now + delay + delay / 16).contains(&due), "{now} {delay} {due}");
        now = due;
    }
    let job = fetch(window, &RULES, 1, now).unwrap();
    release(window, &RULES, job, now);
    assert_eq!((window.dead_letters().count(), window.next_deadline()), (1, None));
}

#[test]
fn a_lock_that_ends_without_a_verdict_delays_too_and_a_delay_of_0_does_not() {
    for (rules, again) in [(RULES, None), (Rules { retry_delay_ms: 0, ..RULES }, Some((0, 1)))] {
        let window = &mut Window::new(&Snapshot::default());
        fetch(window, &rules, 1, 0).unwrap();
        assert_eq!(fetch(&mut window.clone(), &rules, 1, 30_000), again);
        window.release("worker", &rules, Timestamp(5));
        assert_eq!(fetch(window, &rules, 1, 5), again);
    }
}

#[test]
fn new_records_pass_delayed_ones_until_their_limit_and_the_snapshot_stays_bounded() {
    for max_locks in [100, 10_000] {
        let rules = Rules { max_locks, ..RULES };
        let window = &mut Window::new(&Snapshot::default());
        let mut delivered = 0;
        while let Some(jobs) = fetch(window, &rules, 1_000_000, 0) {
            release(window, &rules, jobs, 0);
            delivered += jobs.1;
        }
        assert!(delivered >= MAX_DELAYED_RECORDS + 100, "{delivered}");
        assert!(2 * (delivered + MAX_EXTRA_LOCKS) <= MAX_SAVED_RANGES as i64, "{delivered}");
        assert_eq!(fetch(window, &rules, 1_000_000, 1_600), Some((0, 100)));
    }
}

#[test]
fn a_new_leader_starts_the_delays_again_and_saves_that_it_has() {
    let window = &mut Window::new(&Snapshot::default());
    let job = fetch(window, &RULES, 1, 0).unwrap();
    release(window, &RULES, job, 0);
    let next = &mut Window::new(&window.snapshot());
    next.restart_delays(&RULES, Timestamp(1_000));
    assert_eq!((next.version(), next.snapshot()), (1, window.snapshot()));
    assert_eq!(fetch(next, &RULES, 2, 2_599), Some((1, 1)));
    assert_eq!(fetch(next, &RULES, 2, 2_600), Some((0, 1)));
}

#[test]
fn a_delayed_record_that_retention_deletes_is_finished() {
    let window = &mut Window::new(&Snapshot::default());
    let job = fetch(window, &RULES, 1, 0).unwrap();
    release(window, &RULES, job, 0);
    assert_eq!((window.follow_log_start(Offset(1)), window.start()), (1, Offset(1)));
}
