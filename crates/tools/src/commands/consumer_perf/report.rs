//! The lines of the consumer's perf test.

use millrace_command_support::output::Output;
use millrace_model::Timestamp;
use serde_json::{Value, json};

use crate::date_format::DateFormat;
use crate::measure::{MEBIBYTE, Metrics, ratio};

/// The sums from the start of the run to one moment.
pub(super) struct Sample {
    pub(super) time: Timestamp,
    pub(super) records: u64,
    /// The bytes of keys and values.
    pub(super) bytes: u64,
    pub(super) rebalance_ms: u64,
}

impl Sample {
    pub(super) fn ms_since(&self, earlier: &Sample) -> u64 {
        self.time.get().abs_diff(earlier.time.get())
    }

    /// MiB and records a second, if what was read since `earlier` took `ms`.
    pub(super) fn rates(&self, earlier: &Sample, ms: u64) -> [f64; 2] {
        let megabytes = (self.bytes - earlier.bytes) as f64 / MEBIBYTE;
        [megabytes, (self.records - earlier.records) as f64]
            .map(|sum| ratio(sum * 1000.0, ms as f64))
    }

    /// The values of `--print-metrics`, for a run that began with `first`.
    pub(super) fn metrics(&self, first: &Sample) -> Vec<(&'static str, f64)> {
        let [megabytes, rate] = self.rates(first, self.ms_since(first));
        vec![
            ("bytes-consumed-rate", megabytes * MEBIBYTE),
            ("bytes-consumed-total", self.bytes as f64),
            ("records-consumed-rate", rate),
            ("records-consumed-total", self.records as f64),
        ]
    }
}

pub(super) fn header(is_detailed: bool) -> String {
    let times = if is_detailed { "time, threadId" } else { "start.time, end.time" };
    format!(
        "{times}, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
         rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec"
    )
}

pub(super) struct Report {
    pub(super) dates: DateFormat,
    pub(super) output: Output,
}

impl Report {
    pub(super) fn print_interval(&self, from: &Sample, to: &Sample) {
        let (columns, document) = figures("interval", from, to);
        self.output.print(format_args!("{}, 0, {columns}", self.dates.format(to.time)), &document);
    }

    /// Prints the total: as text only if `has_line`, as JSON always. `metrics_of` is the client id,
    /// if metrics are wanted.
    pub(super) fn print_total(
        &self,
        from: &Sample,
        to: &Sample,
        has_line: bool,
        metrics_of: Option<&str>,
    ) {
        let (columns, mut document) = figures("total", from, to);
        if has_line {
            let start = self.dates.format(from.time);
            let end = self.dates.format(to.time);
            self.output.line(format_args!("{start}, {end}, {columns}"));
        }
        if let Some(client_id) = metrics_of {
            let values = to.metrics(from);
            let metrics = Metrics { group: "consumer-fetch-manager-metrics", values };
            self.output.line(metrics.table(client_id));
            document["metrics"] = metrics.json();
        }
        self.output.json(&document);
    }
}

/// The columns after the times, and the same as JSON. Amounts are those of the whole run so far.
fn figures(report: &str, from: &Sample, to: &Sample) -> (String, Value) {
    let rebalance_ms = to.rebalance_ms - from.rebalance_ms;
    let fetch_ms = to.ms_since(from).saturating_sub(rebalance_ms);
    let [megabytes, rate] = to.rates(from, to.ms_since(from));
    let [fetch_megabytes, fetch_rate] = to.rates(from, fetch_ms);
    let columns = format!(
        "{:.4}, {megabytes:.4}, {}, {rate:.4}, {rebalance_ms}, {fetch_ms}, \
         {fetch_megabytes:.4}, {fetch_rate:.4}",
        to.bytes as f64 / MEBIBYTE,
        to.records
    );
    let document = json!({
        "report": report,
        "startTimestamp": from.time.get(),
        "endTimestamp": to.time.get(),
        "records": to.records,
        "bytes": to.bytes,
        "recordsPerSecond": rate,
        "mebibytesPerSecond": megabytes,
        "rebalanceMs": rebalance_ms,
        "fetchMs": fetch_ms,
        "fetchRecordsPerSecond": fetch_rate,
        "fetchMebibytesPerSecond": fetch_megabytes,
    });
    (columns, document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetch_rates_leave_out_the_rebalance() {
        let from = Sample { time: Timestamp(1000), records: 10, bytes: 1 << 20, rebalance_ms: 100 };
        let to = Sample { time: Timestamp(3000), records: 40, bytes: 4 << 20, rebalance_ms: 600 };
        let (columns, _) = figures("interval", &from, &to);
        assert_eq!(columns, "4.0000, 1.5000, 40, 15.0000, 500, 1500, 2.0000, 20.0000");
    }
}
