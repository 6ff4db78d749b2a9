//! How far a job is: a bar on a terminal, and a line now and then in a log.

use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

use millrace_command_support::moves::jobs;
use millrace_command_support::progress::Progress;
use millrace_protocol::messages::describe_moves_response::DescribedJob;

/// A job that ends sooner gets no line.
const FIRST_LINE_AFTER: Duration = Duration::from_secs(1);

/// How often a line is written where there is no bar.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Shows the progress of one job.
pub struct Meter {
    bar: Progress,
    line_at: Instant,
    reason: String,
    /// The numbers in a reason may change with each look, so a new reason waits until this time.
    reason_at: Instant,
}

impl Meter {
    /// A meter for `job`.
    pub fn of(job: &DescribedJob) -> Meter {
        let soon = Instant::now() + FIRST_LINE_AFTER;
        let bar = Progress::bytes("copied", Some(job.bytes.unsigned_abs()));
        Meter { bar, line_at: soon, reason: String::new(), reason_at: soon }
    }

    /// Shows the progress, and what blocks the job if that is new.
    pub fn show(&mut self, job: &DescribedJob) {
        let now = Instant::now();
        if job.reason != self.reason && now >= self.reason_at {
            self.reason.clone_from(&job.reason);
            self.reason_at = now + LINE_INTERVAL;
            if !job.reason.is_empty() {
                self.say(&format!("WARN: {}.", job.reason));
            }
        }
        self.bar.set(jobs::copied(job));
        // Empty partitions copy no bytes.
        self.bar.set_label(format!("moved {}/{}, copied", jobs::moved(job), job.moves));
        if now >= self.line_at && !stderr().is_terminal() {
            self.line_at = now + LINE_INTERVAL;
            self.say(&format!("Moved {}.", jobs::progress(job)));
        }
    }

    fn say(&self, line: &str) {
        // A closed pipe must not end the command with a panic.
        let _ = self.bar.suspend(|| writeln!(stderr(), "{line}"));
    }
}
