//! The decisions of a feed: where subscriptions start, how long it waits, and when it lags.

use std::collections::BTreeMap;

use futures::FutureExt;
use millrace_model::Offset;

use super::*;
use crate::mqtt::allowance::Allowance;
use crate::mqtt::audience::Audience;
use crate::mqtt::lenders::Lenders;
use crate::mqtt::place::ReadPosition;

#[test]
fn no_subscription_starts_before_the_feed_has_all_ends() {
    let audience = Audience::default();
    assert_eq!(audience.start(1, false), 1);
    assert!(audience.hurry(1).now_or_never().is_none());
    assert_eq!(audience.start(1, true), 1);
    assert!(audience.hurry(2).now_or_never().is_some());
    assert_eq!(audience.start(2, true), 3, "a late survey moves no granted subscription");
    assert!(audience.members().is_empty());
    assert!(audience.hurry(3).now_or_never().is_none());
}

#[test]
fn a_feed_that_lags_gives_no_subscription_an_earlier_record() {
    let mut place = ReadPosition::new(Offset(1));
    for (ticket, offset) in [(2, 2), (2, 3), (3, 3), (5, 4)] {
        place.start_at(ticket, Offset(offset));
    }
    let late_from = [0, 2, 3, 4, 4].map(|offset| place.pass(Offset(offset)));
    assert_eq!(late_from, [None, Some(2), Some(5), Some(u64::MAX), None]);
}

#[test]
fn a_gap_concerns_only_the_subscriptions_that_started_before_its_end() {
    let mut place = ReadPosition::new(Offset(3));
    place.start_at(2, Offset(6));
    place.start_at(3, Offset(7));
    let gaps = [0, 3, 7, 7].map(|start| place.skip_to(Offset(start)));
    assert_eq!(gaps, [None, None, Some((4, 3)), None]);
}

#[test]
fn a_wait_cannot_be_repeated_at_once() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let mut allowance = Allowance::new(Duration::from_secs(3), 60, start);
    for (begin, deadline, end) in [(0, 3, 1), (1, 3, 3), (3, 3, 3), (63, 64, 64), (900, 903, 903)] {
        assert_eq!(allowance.begin(at(begin)), at(deadline));
        allowance.end(at(end));
    }
}

#[test]
fn a_feed_lags_when_it_has_not_reached_the_ends_of_a_second_ago() {
    let start = Instant::now();
    let mut lenders = Lenders::default();
    let lags = [(0, 5, 0), (0, 6, 0), (1, 9, 5), (2, 9, 8)].map(|(seconds, end, position)| {
        let ends = BTreeMap::from([(0, Offset(end))]);
        let now = start + Duration::from_secs(seconds);
        lenders.lags(&Principal::anonymous(), &ends, |_| Some(Offset(position)), now)
    });
    assert_eq!(lags, [false, false, false, true]);
}
