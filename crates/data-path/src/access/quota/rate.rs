//! Measures a rate over a window of samples, as Kafka's classes `Rate` and `QuotaUtils` do.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_config::key::Count;
use millrace_config::{Key, Settings};
use tokio::time::Instant;

/// The longest throttle time. A muted connection is not read, so the node does not see its client
/// leave. The limit is the default of `connections.max.idle.ms`, after which Kafka closes such a
/// connection.
const MAX_THROTTLE: Duration = Duration::from_secs(600);

/// The time over which usage is measured.
#[derive(Clone, Copy)]
pub(super) struct Window {
    /// The number of samples, at least 1.
    pub samples: u32,
    /// The length of one sample, in whole seconds.
    pub sample: Duration,
}

impl Window {
    /// Reads the settings for the number of samples and for the seconds of each.
    pub fn of(settings: &Settings, samples: Key<Count>, seconds: Key<Count>) -> Window {
        Window {
            samples: settings.get(samples),
            sample: Duration::from_secs(settings.get(seconds)),
        }
    }

    pub fn span(self) -> Duration {
        self.sample * self.samples
    }

    /// A rate is measured over at least this time, so that a new client may begin with a burst.
    fn shortest_span(self) -> Duration {
        self.sample * (self.samples - 1).max(1)
    }
}

/// The recent usage of a quota.
pub(super) trait Usage {
    /// An account without usage.
    fn new(window: Window, now: Instant) -> Self;

    /// Whether past usage no longer counts, so that a new value would behave the same.
    fn is_idle(&mut self, now: Instant) -> bool;

    /// For metrics: the recent usage in the quota's unit, and the sum of all throttle times.
    fn measure(&mut self, now: Instant) -> (f64, Duration);
}

/// Amounts, summed by sample.
pub(super) struct Rate {
    pub window: Window,
    /// The sum of the throttle times of its clients.
    pub throttled: Duration,
    /// The refused Fetch response that has waited longest.
    pub first_in_line: Option<Waiter>,
    /// The start and the sum of each sample, the oldest first.
    samples: VecDeque<(Instant, f64)>,
}

/// A response that did not fit the quota, and that its client will ask for again.
#[derive(Clone, Copy)]
pub(super) struct Waiter {
    /// When it was first refused.
    pub since: Instant,
    pub amount: f64,
    /// After this time its client is taken to be gone.
    pub expires_at: Instant,
}

impl Usage for Rate {
    fn new(window: Window, _: Instant) -> Rate {
        Rate { window, throttled: Duration::ZERO, first_in_line: None, samples: VecDeque::new() }
    }

    fn is_idle(&mut self, now: Instant) -> bool {
        self.expire(now);
        self.samples.is_empty()
    }

    fn measure(&mut self, now: Instant) -> (f64, Duration) {
        let (total, span) = self.total_and_span(now);
        (total / span, self.throttled)
    }
}

impl Rate {
    pub fn record(&mut self, amount: f64, now: Instant) {
        self.expire(now);
        match self.samples.back_mut() {
            Some((start, sum)) if now - *start < self.window.sample => *sum += amount,
            _ if amount > 0.0 => self.samples.push_back((now, amount)),
            _ => {}
        }
    }

    /// Records `amount` if it fits `limit` beside `reserved`, or else returns the throttle time. An idle
    /// account with nothing reserved takes any amount, so that a batch larger than a whole window's
    /// quota does not stop its consumer.
    pub fn try_record(
        &mut self,
        amount: f64,
        reserved: f64,
        limit: f64,
        now: Instant,
    ) -> Result<(), Duration> {
        let throttle = self.throttle_with(amount + reserved, limit, now);
        let takes_any_amount = reserved == 0.0 && self.is_idle(now);
        if !throttle.is_zero() && !takes_any_amount {
            return Err(throttle);
        }
        self.record(amount, now);
        Ok(())
    }

    /// The pause that brings the rate down to `limit` a second, if `amount` were recorded now.
    pub fn throttle_with(&mut self, amount: f64, limit: f64, now: Instant) -> Duration {
        let (total, span) = self.total_and_span(now);
        // This formula equals (rate - limit) / limit * span.
        throttle_of((amount + total) / limit - span)
    }

    /// The sum of the samples, and the seconds that it is spread over.
    fn total_and_span(&mut self, now: Instant) -> (f64, f64) {
        self.expire(now);
        let total = self.samples.iter().map(|(_, sum)| sum).sum::<f64>();
        let elapsed = self.samples.front().map_or(0.0, |(start, _)| (now - *start).as_secs_f64());
        let begun_sample = elapsed % self.window.sample.as_secs_f64();
        let span = elapsed.max(self.window.shortest_span().as_secs_f64() + begun_sample);
        (total, span)
    }

    fn expire(&mut self, now: Instant) {
        while self.samples.front().is_some_and(|(start, _)| now - *start >= self.window.span()) {
            self.samples.pop_front();
        }
    }
}

/// A throttle time in whole milliseconds; zero for a negative number.
pub(super) fn throttle_of(seconds: f64) -> Duration {
    Duration::from_millis((seconds * 1000.0).round() as u64).min(MAX_THROTTLE)
}

/// A throttle time as a response carries it.
pub(super) fn millis(throttle: Duration) -> i32 {
    i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX)
}
