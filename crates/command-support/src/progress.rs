//! The progress of long work. It is drawn on standard error, and only if that is a terminal.

use std::time::Duration;

pub use indicatif::HumanBytes;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// How often the line is drawn while the count stands still.
const TICK: Duration = Duration::from_millis(250);

/// One line that counts work. It is cleared when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Progress(ProgressBar);

impl Progress {
    /// Progress that counts items. With a `total` it shows a bar and the remaining time.
    pub fn new(label: &str, total: Option<u64>) -> Progress {
        Progress::counting(label, total, "{human_pos}", "{human_len}")
    }

    /// Progress that counts bytes. With a `total` it shows a bar and the remaining time.
    pub fn bytes(label: &str, total: Option<u64>) -> Progress {
        Progress::counting(label, total, "{bytes}", "{total_bytes}")
    }

    fn counting(label: &str, total: Option<u64>, done: &str, all: &str) -> Progress {
        let template = match total {
            Some(_) => format!("{{msg}} {{wide_bar}} {done}/{all}, {{eta}} left"),
            None => format!("{{msg}} {{spinner}} {done} in {{elapsed}}"),
        };
        let bar = total
            .map_or_else(ProgressBar::no_length, ProgressBar::new)
            .with_style(ProgressStyle::with_template(&template).expect("the template is valid"))
            .with_message(label.to_owned())
            .with_finish(ProgressFinish::AndClear);
        if !bar.is_hidden() {
            bar.enable_steady_tick(TICK);
        }
        Progress(bar)
    }

    /// Adds to the work that is done.
    pub fn advance(&self, count: u64) {
        self.0.inc(count);
    }

    /// Sets how much work is done.
    pub fn set(&self, count: u64) {
        self.0.set_position(count);
    }

    /// Replaces the words at the start of the line.
    pub fn set_label(&self, label: String) {
        self.0.set_message(label);
    }

    /// Hides the line while `print` writes to the terminal.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.0.suspend(print)
    }
}
