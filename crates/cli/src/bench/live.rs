//! What a bench shows while it runs.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use super::ReportArgs;
use super::stats::BenchStats;

/// Erases what stands on the terminal's line.
const ERASE: &str = "\r\x1b[K";

/// A status line that is rewritten each second, and erased when this value is dropped.
pub struct Live(Option<tokio::task::JoinHandle<()>>);

impl Live {
    /// Shows `stats` if standard error is a terminal.
    pub fn show(report_args: &ReportArgs, stats: &BenchStats) -> Live {
        if report_args.quiet || !std::io::stderr().is_terminal() {
            return Live(None);
        }
        let stats = stats.clone();
        Live(Some(tokio::spawn(async move {
            let mut seconds = tokio::time::interval(Duration::from_secs(1));
            seconds.tick().await;
            loop {
                seconds.tick().await;
                eprint!("{ERASE}{}", line(&stats));
                let _ = std::io::stderr().flush();
            }
        })))
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        if let Some(task) = self.0.take() {
            task.abort();
            eprint!("{ERASE}");
        }
    }
}

fn line(stats: &BenchStats) -> String {
    let second = stats.second();
    let now = std::time::Instant::now();
    let start = stats.window().start();
    let mut line = match now.checked_duration_since(start) {
        Some(since) => format!("{:>4} s ", since.as_secs()),
        None => "warm-up".to_owned(),
    };
    let megabytes = second.bytes as f64 / 1e6;
    line += &format!("{:>11} records/s {megabytes:>8.1} MB/s", second.records);
    if !second.latencies.is_empty() {
        let p50 = second.latencies.percentile_ms(50.0);
        let p99 = second.latencies.percentile_ms(99.0);
        let max = second.latencies.max_ms();
        line += &format!("  p50 {p50:.1} ms  p99 {p99:.1} ms  max {max:.1} ms");
    }
    line
}
