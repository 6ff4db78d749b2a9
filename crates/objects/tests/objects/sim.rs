//! The faults of the simulated bucket.

use std::time::Duration;

use bytes::Bytes;
use millrace_objects::sim::{Faults, SimBucket};
use tokio::time::{Instant, sleep, timeout};

use crate::host;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_failed_or_dropped_write_may_be_carried_out() {
    let bucket = SimBucket::default();
    let store = bucket.store(&host());
    for (key, faults) in [
        ("failed", Faults { fail_percent: 100, ..Faults::default() }),
        ("dead", Faults { is_dead: true, ..Faults::default() }),
        ("lost", Faults { lose_answer_percent: 100, ..Faults::default() }),
    ] {
        bucket.set_faults(faults);
        assert!(store.put(key, Bytes::new()).await.unwrap_err().is_retriable());
    }
    bucket.set_faults(Faults { min_delay: 4 * SECOND, ..Faults::default() });
    assert!(timeout(SECOND, store.put("late", Bytes::new())).await.is_err());
    bucket.set_faults(Faults::default());
    assert_eq!(Vec::from_iter(store.list("").await.unwrap().into_keys()), ["lost"]);
    sleep(2 * SECOND).await;
    assert_eq!(Vec::from_iter(store.list("").await.unwrap().into_keys()), ["late", "lost"]);
}

#[tokio::test(start_paused = true)]
async fn one_seed_gives_one_history() {
    let history = async || {
        let bucket = SimBucket::default();
        bucket.set_faults(Faults {
            max_delay: SECOND,
            fail_percent: 30,
            lose_answer_percent: 30,
            ..Faults::default()
        });
        let store = bucket.store(&host());
        let began = Instant::now();
        let mut answers = Vec::new();
        for key in 0..50 {
            answers.push((store.put(&key.to_string(), Bytes::new()).await, began.elapsed()));
        }
        (answers, bucket.content())
    };
    let first = history().await;
    assert!((1..50).contains(&first.1.len()));
    assert_eq!(first, history().await);
}
