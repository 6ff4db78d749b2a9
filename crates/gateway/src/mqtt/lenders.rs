//! Chooses the subscriber whose login a feed reads with. Pure.
//!
//! A quota shows as a feed that lags. The feed then notes its rate, and moves to a user that may be faster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::{Offset, Principal, set_of};
use tokio::time::Instant;

use super::audience::Member;
use super::limits::{LASTING_LAG, LENDER_LAG, LENDER_RATE_LIFETIME};

/// See the module.
#[derive(Default)]
pub struct Lenders {
    /// The records a second that the feed has read while it lagged, and when.
    rates: BTreeMap<Principal, (u64, Instant)>,
    /// The start of the running measurement, and the ends of the partitions at that time.
    lap: Option<(Instant, BTreeMap<i32, Offset>)>,
    /// The records that the feed has read in the running measurement.
    pub records: usize,
    /// Since when each measurement has shown a lag.
    lags_since: Option<Instant>,
}

impl Lenders {
    /// The oldest member of the fastest user. A user without a recent rate counts as fastest.
    pub fn choose(&mut self, members: &[Arc<Member>], now: Instant) -> Option<Arc<Member>> {
        let users = set_of(members.iter().map(|member| &member.caller.principal));
        self.rates.retain(|user, _| users.contains(user));
        let best = members.iter().min_by_key(|member| {
            let known = self.rates.get(&member.caller.principal);
            let recent = known.filter(|(_, time)| now < *time + LENDER_RATE_LIFETIME);
            (Reverse(recent.map_or(u64::MAX, |(rate, _)| *rate)), known.map(|(_, time)| *time))
        });
        best.cloned()
    }

    /// Drops the running measurement, because it says nothing about the present login.
    pub fn restart(&mut self) {
        self.lap = None;
        self.lags_since = None;
    }

    /// Whether the feed has lagged for [`LASTING_LAG`] with the present login.
    pub fn has_lasting_lag(&self, now: Instant) -> bool {
        self.lags_since.is_some_and(|since| since + LASTING_LAG <= now)
    }

    /// Takes in the present `ends`. Returns whether the feed has failed to reach earlier ones in time.
    pub fn lags(
        &mut self,
        user: &Principal,
        ends: &BTreeMap<i32, Offset>,
        position: impl Fn(i32) -> Option<Offset>,
        now: Instant,
    ) -> bool {
        if self.lap.as_ref().is_some_and(|(since, _)| now < *since + LENDER_LAG) {
            return false;
        }
        let records = std::mem::take(&mut self.records);
        let Some((since, due)) = self.lap.replace((now, ends.clone())) else { return false };
        let lags = due
            .iter()
            .any(|(index, end)| ends.contains_key(index) && position(*index) < Some(*end));
        self.lags_since = lags.then_some(self.lags_since.unwrap_or(since));
        if lags {
            let rate = records as u128 * 1000 / (now - since).as_millis();
            self.rates.insert(user.clone(), (rate as u64, now));
        }
        lags
    }
}
