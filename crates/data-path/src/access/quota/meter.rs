//! Counts the bytes and the request time of one connection, and mutes it above its quotas.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::{Clock, Mutex};
use millrace_metadata::QuotaKind;
use millrace_protocol::api::ApiKey;
use tokio::time::Instant;

use super::rate::{Rate, Waiter, millis};
use super::response::raise_throttle_time;
use crate::access::session::Caller;
use crate::net::connection::DispatchedRequest;
use crate::telemetry::metrics::Metrics;

/// The quotas of one connection. The default has none, and each of its methods is one branch.
///
/// A method that returns a throttle time, in milliseconds, has muted the connection for that time.
#[derive(Clone, Default)]
pub struct Meter(Option<Arc<ClientMeter>>);

pub(super) struct ClientMeter {
    /// The version of the quotas that this meter's limits were selected from.
    pub version: u64,
    pub caller: Caller,
    pub produce: Option<RateQuota>,
    pub fetch: Option<RateQuota>,
    pub request: Option<RateQuota>,
    /// When the fetch quota first refused the response that this connection still waits for.
    pub fetch_refused_since: Mutex<Option<Instant>>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
}

/// A limit for each second, and the account that it applies to.
pub(super) struct RateQuota {
    pub limit: f64,
    pub rate: Arc<Mutex<Rate>>,
}

impl Meter {
    pub(super) fn new(meter: ClientMeter) -> Meter {
        Meter(Some(Arc::new(meter)))
    }

    pub(super) fn is_for(&self, version: u64, caller: &Caller) -> bool {
        let meter = self.0.as_ref().filter(|meter| meter.version == version);
        meter.is_some_and(|meter| meter.caller.client_id == caller.client_id)
    }

    /// Counts a Produce request of `bytes`. Returns the throttle time.
    pub fn produced(&self, bytes: usize) -> i32 {
        let Some(meter) = &self.0 else { return 0 };
        let now = meter.clock.now();
        let throttle = meter.produce.as_ref().map(|quota| quota.charge(bytes as f64, now));
        meter.mute(QuotaKind::Produce, throttle, now).max(meter.mute_for_request_time(now))
    }

    /// The most bytes of records in one Fetch response: the quota of one sample. A response that
    /// fills the whole window would cost two throttle times, and halve the consumer's rate.
    pub fn max_fetch_bytes(&self) -> usize {
        let quota = self.0.as_ref().and_then(|meter| meter.fetch.as_ref());
        quota.map_or(usize::MAX, |RateQuota { limit, rate }| {
            (limit * rate.lock().window.sample.as_secs_f64()) as usize
        })
    }

    /// Counts a Fetch response with `bytes` of records. Returns the throttle time. If that is above
    /// zero, the bytes were not counted and the response must leave without them.
    pub fn fetched(&self, bytes: usize) -> i32 {
        let Some(meter) = &self.0 else { return 0 };
        let now = meter.clock.now();
        match (meter.mute_for_request_time(now), &meter.fetch) {
            (0, Some(quota)) => {
                let refused_since = &mut *meter.fetch_refused_since.lock();
                let since = refused_since.unwrap_or(now);
                let throttle = quota.try_charge_in_turn(bytes as f64, since, now).err();
                *refused_since = throttle.map(|_| since);
                meter.mute(QuotaKind::Fetch, throttle, now)
            }
            (throttle_time_ms, _) => throttle_time_ms,
        }
    }

    /// Counts the `bytes` that a look-up by key has read. Returns the throttle time.
    pub fn looked_up(&self, bytes: u64) -> i32 {
        let Some(meter) = &self.0 else { return 0 };
        let now = meter.clock.now();
        meter.mute(
            QuotaKind::Fetch,
            meter.fetch.as_ref().map(|quota| quota.charge(bytes as f64, now)),
            now,
        )
    }

    /// Writes the throttle time into the response `body` of any API but Produce and Fetch. If the
    /// active controller has written a longer one, that one stays and mutes the connection.
    pub fn throttle_response(&self, key: ApiKey, version: i16, mut body: Bytes) -> Bytes {
        let Some(meter) = &self.0 else { return body };
        let now = meter.clock.now();
        let found = raise_throttle_time(key, version, &mut body, meter.mute_for_request_time(now));
        // A look-up has muted the connection itself, for the fetch quota.
        meter.mute(QuotaKind::Mutation, found.filter(|_| key != ApiKey::LookUpKey), now);
        body
    }

    /// Counts the time since `began`, in which a thread has worked for this client alone.
    pub fn worked_since(&self, began: Instant) {
        if let Some(meter) = &self.0 {
            meter.worked_since(began);
        }
    }

    /// Counts the time that `request` has occupied a thread since `began`, and will occupy one.
    /// Waits for disks, replicas, records and other tasks do not count.
    pub fn timed(&self, began: Instant, request: DispatchedRequest) -> DispatchedRequest {
        let Some(meter) = self.0.as_ref().filter(|meter| meter.request.is_some()) else {
            return request;
        };
        meter.worked_since(began);
        match request {
            DispatchedRequest::Pipelined(reply) => DispatchedRequest::Pipelined(meter.time(reply)),
            DispatchedRequest::Barrier(reply) => DispatchedRequest::Barrier(meter.time(reply)),
            DispatchedRequest::Waking(request) => DispatchedRequest::Waking(meter.time(request)),
            DispatchedRequest::Blocked(request) => DispatchedRequest::Blocked(meter.time(request)),
        }
    }
}

impl ClientMeter {
    fn time<T: 'static>(
        self: &Arc<Self>,
        mut work: BoxFuture<'static, T>,
    ) -> BoxFuture<'static, T> {
        let meter = self.clone();
        Box::pin(poll_fn(move |context| {
            let began = meter.clock.now();
            let polled = work.as_mut().poll(context);
            meter.worked_since(began);
            polled
        }))
    }

    fn worked_since(&self, began: Instant) {
        let Some(quota) = &self.request else { return };
        let now = self.clock.now();
        quota.rate.lock().record((now - began).as_secs_f64() * 100.0, now);
    }

    fn mute_for_request_time(&self, now: Instant) -> i32 {
        let throttle = self.request.as_ref().map(|quota| quota.capped(quota.charge(0.0, now)));
        self.mute(QuotaKind::Request, throttle, now)
    }

    fn mute(&self, kind: QuotaKind, throttle: Option<Duration>, now: Instant) -> i32 {
        let Some(throttle) = throttle.filter(|throttle| !throttle.is_zero()) else { return 0 };
        self.caller.mute_until(now + throttle);
        self.metrics.client_throttled(kind.name(), throttle);
        let quota = match kind {
            QuotaKind::Produce => &self.produce,
            QuotaKind::Fetch => &self.fetch,
            QuotaKind::Request => &self.request,
            QuotaKind::Mutation | QuotaKind::Connection => &None,
        };
        if let Some(quota) = quota {
            quota.rate.lock().throttled += throttle;
        }
        millis(throttle)
    }
}

impl RateQuota {
    /// Counts `amount`. Returns the throttle time.
    pub fn charge(&self, amount: f64, now: Instant) -> Duration {
        let mut rate = self.rate.lock();
        rate.record(amount, now);
        rate.throttle_with(0.0, self.limit, now)
    }

    /// Counts `amount` if it fits the quota, or else returns the throttle time.
    pub fn try_charge(&self, amount: f64, now: Instant) -> Result<(), Duration> {
        self.rate.lock().try_record(amount, 0.0, self.limit, now)
    }

    /// As [`RateQuota::try_charge`], for a client that has asked for `amount` since `since`. It must
    /// leave room for the client that has waited longest. Otherwise small responses would take the
    /// quota as soon as it is free, and a large batch would never fit.
    fn try_charge_in_turn(
        &self,
        amount: f64,
        since: Instant,
        now: Instant,
    ) -> Result<(), Duration> {
        let mut rate = self.rate.lock();
        let ahead =
            rate.first_in_line.filter(|first| first.since < since && now < first.expires_at);
        if let Some(first) = ahead {
            let reserved = if amount > 0.0 { first.amount } else { 0.0 };
            return rate.try_record(amount, reserved, self.limit, now);
        }
        let charged = rate.try_record(amount, 0.0, self.limit, now);
        let gone_after = |throttle| now + throttle + rate.window.span();
        let waiter = |throttle| Waiter { since, amount, expires_at: gone_after(throttle) };
        rate.first_in_line = charged.err().map(waiter);
        charged
    }

    /// `throttle`, but at most one sample, so that a stall of the node does not mute for long.
    pub fn capped(&self, throttle: Duration) -> Duration {
        throttle.min(self.rate.lock().window.sample)
    }
}
