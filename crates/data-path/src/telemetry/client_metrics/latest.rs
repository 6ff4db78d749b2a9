//! The latest push of each client, within bounds on clients, bytes and age.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::ErrorCode;
use millrace_model::limits::{MAX_PUSHED_BYTES, MAX_PUSHING_CLIENTS};
use tokio::time::Instant;

use super::series::Series;
use super::subscription::Requested;

/// As in Kafka, a silent client is kept for three intervals, and at least this long.
const MIN_LIFETIME: Duration = Duration::from_secs(60);

/// The least time between two searches for expired clients. A search visits all clients, so not
/// every push starts one.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct LatestPushes {
    by_sender: BTreeMap<String, Push>,
    /// The bytes of all series together.
    bytes: usize,
    next_expiry: Option<Instant>,
}

struct Push {
    at: Instant,
    interval: Duration,
    subscription_id: i32,
    /// Whether the client has said that it closes.
    is_last: bool,
    series: Arc<Series>,
}

impl LatestPushes {
    /// Notes a push before it is unpacked, unless it comes too early or after the client's last.
    pub fn admit(
        &mut self,
        sender: &str,
        requested: &Requested,
        is_last: bool,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        self.expire(now);
        let interval = Duration::from_millis(requested.interval_ms.unsigned_abs().into());
        // A client that has asked for its subscription again may push after half the interval.
        let is_early =
            |push: &Push| push.subscription_id == requested.id && now < push.at + interval / 2;
        let series = match self.by_sender.get(sender) {
            Some(push) if push.is_last => return Err(ErrorCode::InvalidRequest),
            Some(push) if is_early(push) && !is_last => {
                return Err(ErrorCode::ThrottlingQuotaExceeded);
            }
            Some(push) => push.series.clone(),
            None if self.by_sender.len() < MAX_PUSHING_CLIENTS => Arc::default(),
            None => {
                log_full();
                return Err(ErrorCode::ThrottlingQuotaExceeded);
            }
        };
        let push = Push { at: now, interval, subscription_id: requested.id, is_last, series };
        self.by_sender.insert(sender.to_owned(), push);
        Ok(())
    }

    /// Keeps the values of an admitted push if they fit. The client's older values go in any case.
    pub fn replace(&mut self, sender: &str, series: Series) {
        let Some(push) = self.by_sender.get_mut(sender) else { return };
        self.bytes -= std::mem::take(&mut push.series).bytes;
        if self.bytes + series.bytes > MAX_PUSHED_BYTES {
            return log_full();
        }
        self.bytes += series.bytes;
        push.series = Arc::new(series);
    }

    pub fn all(&mut self, now: Instant) -> Vec<Arc<Series>> {
        self.expire(now);
        self.by_sender.values().map(|push| push.series.clone()).collect()
    }

    fn expire(&mut self, now: Instant) {
        if self.next_expiry.is_none_or(|next| now >= next) {
            self.next_expiry = Some(now + EXPIRY_INTERVAL);
            self.by_sender.retain(|_, push| now < push.at + MIN_LIFETIME.max(push.interval * 3));
            self.bytes = self.by_sender.values().map(|push| push.series.bytes).sum();
        }
    }
}

fn log_full() {
    log_limited!(
        warn,
        "",
        "this broker has no room for more client metrics and leaves clients \
        out; subscribe to fewer clients or metrics"
    );
}
