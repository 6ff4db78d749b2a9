//! Claims in a store that keeps the old ones (TIER-24 and TIER-25).

use std::ops::RangeInclusive;

use millrace_model::StoreClaim;

use super::*;
use crate::names::{mark_key, parse_claim};

/// The requests of a search that begins at the newest series.
const SHORT_SEARCH: u64 = 4;

fn claim(generation: u64) -> StoreClaim {
    StoreClaim { generation, token: 7 }
}

impl Bench {
    /// Adds claims without marks, as release 0.4.0 writes them.
    fn add_claims(&self, generations: RangeInclusive<u64>, token: u64) {
        for generation in generations {
            let key = format!("home/owner/{generation}-{token:016x}");
            self.bucket.set_object(&key, Some(Bytes::new()));
        }
    }

    /// Another broker, which remembers nothing.
    fn other_broker(&self) -> Remote {
        Remote::new(self.host.clone(), self.bucket.store(&self.host), self.options)
    }

    async fn write_claim(&self, generation: u64) {
        self.remote.store().write_claim("home", claim(generation), Duration::ZERO).await.unwrap();
    }

    /// The newest claims that `broker` finds, and the number of its requests.
    async fn search(&self, broker: &Remote) -> (Vec<StoreClaim>, u64) {
        let before = self.bucket.counts().lists;
        let claims = broker.store().claims("home").await.unwrap();
        (Vec::from_iter(claims), self.bucket.counts().lists - before)
    }
}

#[tokio::test(start_paused = true)]
async fn a_few_claims_take_one_request_whatever_their_gaps() {
    let bench = Bench::new(SMALL).await;
    bench.write_claim(500).await;
    bench.add_claims(90_000..=90_000, 7);
    assert_eq!(bench.search(&bench.remote).await, (vec![claim(90_000)], 1));
}

#[tokio::test(start_paused = true)]
async fn a_mark_leads_to_the_newest_claim_among_many() {
    let bench = Bench::new(SMALL).await;
    bench.add_claims(1..=9_998, 7);
    // The names get longer, and then the cluster skips generations, as after a change of its store.
    for generation in [9_999, 10_000, 10_001, 25_000] {
        bench.write_claim(generation).await;
        let found = bench.search(&bench.other_broker()).await;
        assert_eq!(found, (vec![claim(generation)], SHORT_SEARCH));
    }
    let counts = bench.bucket.counts();
    assert_eq!((counts.writes, counts.deletes), (8, 0), "the identity, four claims, three marks");
}

#[tokio::test(start_paused = true)]
async fn the_claims_of_an_older_release_are_found_after_a_mark() {
    let bench = Bench::new(SMALL).await;
    bench.add_claims(1..=9_998, 7);
    bench.write_claim(9_999).await;
    let rival = |generation| StoreClaim { generation, token: 8 };
    bench.add_claims(9_999..=9_999, 8);
    assert_eq!(bench.search(&bench.remote).await.0, [claim(9_999), rival(9_999)]);
    for last in [10_000, 10_250, 10_650, 13_000] {
        bench.add_claims(10_000..=last, 8);
        assert_eq!(bench.search(&bench.other_broker()).await.0, [rival(last)]);
        assert_eq!(bench.search(&bench.remote).await.0, [rival(last)]);
        assert_eq!(bench.search(&bench.remote).await, (vec![rival(last)], SHORT_SEARCH));
    }
}

#[tokio::test(start_paused = true)]
async fn claims_without_a_mark_are_listed_once() {
    let bench = Bench::new(SMALL).await;
    bench.add_claims(1..=15_000, 7);
    bench.add_claims(77_777..=77_777, 7);
    let delay = Duration::from_millis(10);
    bench.bucket.set_faults(Faults { min_delay: delay, max_delay: delay, ..Faults::default() });
    let both = tokio::join!(bench.search(&bench.remote), bench.search(&bench.remote));
    assert_eq!([both.0.0, both.1.0], [[claim(77_777)]; 2]);
    assert_eq!(bench.bucket.counts().lists, 2 + 16 + SHORT_SEARCH);
    assert_eq!(bench.search(&bench.remote).await, (vec![claim(77_777)], SHORT_SEARCH));
}

#[tokio::test(start_paused = true)]
async fn a_mark_without_claims_hides_none_and_costs_one_listing() {
    // An older release has deleted the marked series, or a replica has got the mark before its claim.
    for series in [20, 91] {
        let bench = Bench::new(SMALL).await;
        bench.add_claims(3_000..=9_099, 7);
        bench.bucket.set_object(&mark_key("home", series), Some(Bytes::new()));
        assert_eq!(bench.search(&bench.remote).await.0, [claim(9_099)]);
        let (found, requests) = bench.search(&bench.remote).await;
        assert!(found == [claim(9_099)] && requests <= SHORT_SEARCH + 1, "{found:?} {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_review_finds_what_an_older_release_has_written_after_a_gap() {
    let bench = Bench::new(SMALL).await;
    bench.add_claims(1..=4_999, 7);
    bench.write_claim(5_000).await;
    bench.add_claims(5_199..=5_199, 7);
    assert_eq!(bench.search(&bench.remote).await.0, [claim(5_199)], "a small gap needs no review");
    bench.add_claims(8_000..=8_000, 7);
    bench.remote.store().review_claims("home").await.unwrap();
    assert_eq!(bench.search(&bench.remote).await, (vec![claim(8_000)], SHORT_SEARCH));
}

#[tokio::test(start_paused = true)]
async fn old_claims_and_marks_go_in_bounded_rounds() {
    let bench = Bench::new(SMALL).await;
    bench.add_claims(1..=2_498, 7);
    bench.write_claim(2_499).await;
    bench.write_claim(2_500).await;
    // A round takes one page, and the second page also has the two claims that stay.
    for deletes in [1_000, 1_998, 2_499, 2_499] {
        bench.remote.store().delete_old_claims("home", claim(2_500)).await;
        assert_eq!(bench.bucket.counts().deletes, deletes);
        assert_eq!(bench.search(&bench.other_broker()).await.0, [claim(2_500)]);
    }
    let left = [
        "home/identity",
        "home/owner/2499-0000000000000007",
        "home/owner/2500-0000000000000007",
        "home/owner/marks/18446744073709551590",
    ];
    assert_eq!(Vec::from_iter(bench.bucket.content().into_keys()), left);
    assert_eq!(left.map(parse_claim), [None, Some(claim(2_499)), Some(claim(2_500)), None]);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_refuses_deletions_is_asked_for_few() {
    let bench = Bench::new(SMALL).await;
    bench.add_claims(1..=2_500, 7);
    bench.bucket.set_faults(Faults { refuses_deletions: true, ..Faults::default() });
    bench.remote.store().delete_old_claims("home", claim(2_500)).await;
    assert_eq!(bench.bucket.counts().deletes, 10);
    assert!(bench.remote.store().health.problems(Duration::MAX).is_empty());
}
