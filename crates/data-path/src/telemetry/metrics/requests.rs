//! The requests of one API (Kafka class `RequestMetrics`).

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_host::{Histogram, Mutex};
use millrace_model::ErrorCode;
use millrace_protocol::api::ApiKey;

use super::{Page, catalog};

/// How many versions are counted. No API has a version as high.
const VERSIONS: usize = 32;

/// The counters of one API. A request that has begun, and is neither answered nor abandoned, is
/// waiting.
#[derive(Default)]
pub struct RequestMetrics {
    by_version: [AtomicU64; VERSIONS],
    bytes: AtomicU64,
    durations: Histogram,
    abandoned: AtomicU64,
    errors: Mutex<BTreeMap<&'static str, u64>>,
}

impl RequestMetrics {
    /// A request of `bytes` was read.
    pub fn begun(&self, version: i16, bytes: usize) {
        self.by_version[usize::from(version.unsigned_abs()) % VERSIONS].fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// A request was answered, `duration` after it was read.
    pub fn answered(&self, duration: Duration) {
        self.durations.observe(duration);
    }

    /// A request ended without an answer, together with its connection.
    pub fn abandoned(&self) {
        self.abandoned.fetch_add(1, Relaxed);
    }

    /// An answer has these error codes, each so often.
    pub fn failed(&self, errors: &[(i16, u64)]) {
        for (code, count) in errors {
            let error = ErrorCode::from_code(*code).unwrap_or(ErrorCode::UnknownServerError);
            *self.errors.lock().entry(error.name()).or_default() += count;
        }
    }

    /// How long the answered requests took.
    pub fn durations(&self) -> &Histogram {
        &self.durations
    }

    pub(super) fn write(&self, api: ApiKey, page: &mut Page) {
        let api = api.name();
        let answered = self.durations.count();
        let ended = answered + self.abandoned.load(Relaxed);
        let by_version = self.by_version.each_ref().map(|count| count.load(Relaxed));
        page.add(catalog::REQUESTS, &[&api], answered);
        page.histogram(catalog::REQUEST_DURATION_SECONDS, &[&api], &self.durations);
        for (version, count) in by_version.iter().enumerate().filter(|(_, count)| **count > 0) {
            page.add(catalog::REQUESTS_BEGUN, &[&api, &version], count);
        }
        let begun: u64 = by_version.iter().sum();
        if begun > 0 {
            page.add(catalog::REQUESTS_WAITING, &[&api], begun.saturating_sub(ended));
            page.add(catalog::REQUEST_BYTES, &[&api], self.bytes.load(Relaxed));
        }
        for (error, count) in self.errors.lock().iter() {
            page.add(catalog::REQUEST_ERRORS, &[&api, error], count);
        }
    }
}
