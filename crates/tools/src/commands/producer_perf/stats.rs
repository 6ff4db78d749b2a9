//! Counts acknowledged records, and prints the reports of the producer's perf test.

use std::time::{Duration, Instant};

use millrace_client::{RequestTotals, SendResult};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use serde_json::{Value, json};

use crate::measure::{Latencies, MEBIBYTE, Metrics, ratio};

pub(super) struct Stats {
    total: Period,
    /// The records after the warm-up; `None` until the warm-up is sent.
    steady: Option<Period>,
    /// The records since the last report.
    window: Period,
    failed: u64,
    interval: Duration,
    output: Output,
    progress: Progress,
}

/// The records that were acknowledged since a moment.
struct Period {
    began: Instant,
    bytes: u64,
    latencies: Latencies,
}

impl Stats {
    pub(super) fn new(records: u64, interval: Duration, output: Output) -> Stats {
        let progress = Progress::new("records sent", Some(records));
        let total = Period::begin();
        let window = Period::begin();
        Stats { total, steady: None, window, failed: 0, interval, output, progress }
    }

    pub(super) fn has_failures(&self) -> bool {
        self.failed > 0
    }

    pub(super) fn begin_steady_state(&mut self) {
        self.steady = Some(Period::begin());
        self.window = Period::begin();
    }

    /// Counts a record, and prints a report if one is due.
    pub(super) fn note(
        &mut self,
        outcome: &SendResult,
        sent_at: Instant,
        bytes: usize,
        is_steady: bool,
    ) {
        self.progress.advance(1);
        if let Err(error) = outcome {
            self.failed += 1;
            return self.progress.suspend(|| eprintln!("{}", java::exception(error)));
        }
        let now = Instant::now();
        self.total.note(now - sent_at, bytes);
        match &mut self.steady {
            Some(steady) if is_steady => steady.note(now - sent_at, bytes),
            Some(_) => return,
            None => {}
        }
        self.window.note(now - sent_at, bytes);
        if now - self.window.began >= self.interval {
            self.progress.suspend(|| self.print_window(now));
            self.window = Period::begin();
        }
    }

    fn print_window(&self, now: Instant) {
        let latencies = &self.window.latencies;
        let records = latencies.len();
        let mean = latencies.mean_ms();
        let max = latencies.max_ms();
        if self.steady.as_ref().is_some_and(|steady| steady.latencies.len() == records) {
            self.output.line("In steady state.");
        }
        let (rate, megabytes) = self.window.rates(now);
        let text = format!(
            "{records} records sent, {rate:.1} records/sec ({megabytes:.2} MB/sec), \
             {mean:.1} ms avg latency, {max:.1} ms max latency."
        );
        self.output.print(text, &self.window.json("interval", now));
    }

    /// Prints the totals, and with `requests` the metrics.
    pub(super) fn print_summary(&self, requests: Option<RequestTotals>, client_id: &str) {
        let now = Instant::now();
        let mut lines = vec![self.total.summary("records", now)];
        let mut document = self.total.json("total", now);
        document["failed"] = self.failed.into();
        if let Some(steady) = &self.steady {
            lines.push(steady.summary("steady state records", now));
            document["steadyState"] = steady.json("total", now);
        }
        if let Some(metrics) = requests.map(|requests| self.metrics(requests, now)) {
            lines.push(metrics.table(client_id));
            document["metrics"] = metrics.json();
        }
        self.progress.suspend(|| self.output.print(lines.join("\n"), &document));
    }

    fn metrics(&self, sent: RequestTotals, now: Instant) -> Metrics {
        let seconds = (now - self.total.began).as_secs_f64();
        let records = self.total.latencies.len() as f64;
        let requests = sent.requests as f64;
        let values = vec![
            ("batch-size-avg", ratio(sent.batch_bytes as f64, sent.batches as f64)),
            ("record-error-rate", ratio(self.failed as f64, seconds)),
            ("record-error-total", self.failed as f64),
            ("record-send-rate", ratio(records, seconds)),
            ("record-send-total", records),
            ("records-per-request-avg", ratio(records, requests)),
            ("request-latency-avg", ratio(sent.latency.as_secs_f64() * 1000.0, requests)),
            ("request-rate", ratio(requests, seconds)),
            ("request-total", requests),
        ];
        Metrics { group: "producer-metrics", values }
    }
}

impl Period {
    fn begin() -> Period {
        Period { began: Instant::now(), bytes: 0, latencies: Latencies::default() }
    }

    fn note(&mut self, latency: Duration, bytes: usize) {
        self.latencies.note(latency);
        self.bytes += bytes as u64;
    }

    /// Records and MiB a second.
    fn rates(&self, now: Instant) -> (f64, f64) {
        let seconds = (now - self.began).as_secs_f64();
        (ratio(self.latencies.len() as f64, seconds), ratio(self.bytes as f64 / MEBIBYTE, seconds))
    }

    fn summary(&self, noun: &str, now: Instant) -> String {
        let latencies = &self.latencies;
        let (rate, megabytes) = self.rates(now);
        let records = latencies.len();
        let max = latencies.max_ms();
        let mean = if latencies.is_empty() { f64::NAN } else { latencies.mean_ms() };
        let p50 = latencies.percentile_ms(50.0);
        let p95 = latencies.percentile_ms(95.0);
        let p99 = latencies.percentile_ms(99.0);
        let p999 = latencies.percentile_ms(99.9);
        format!(
            "{records} {noun} sent, {rate:.6} records/sec ({megabytes:.2} MB/sec), \
             {mean:.2} ms avg latency, {max:.2} ms max latency, {p50:.0} ms 50th, \
             {p95:.0} ms 95th, {p99:.0} ms 99th, {p999:.0} ms 99.9th."
        )
    }

    fn json(&self, report: &str, now: Instant) -> Value {
        let (rate, megabytes) = self.rates(now);
        json!({
            "report": report,
            "records": self.latencies.len(),
            "bytes": self.bytes,
            "recordsPerSecond": rate,
            "mebibytesPerSecond": megabytes,
            "latencyMs": self.latencies.json(),
        })
    }
}
