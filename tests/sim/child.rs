//! A run in a process of its own: what a library counts for its whole process (tokio's seeds among
//! it) begins anew, so a seed gives the same run whatever ran before it.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::plan::Plan;
use crate::speed::Speed;

/// How many seconds of CPU a run may take. One that takes more goes round in circles without ever waiting,
/// which is a failure like any other.
const MAX_CPU_SECONDS: u32 = 300;
/// How long a run may take by the real clock, if it is stuck in a wait. On a busy machine, a run at a low priority
/// gets only a small part of a core.
const PATIENCE: Duration = Duration::from_secs(1800);

/// What came of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Whether every invariant held.
    pub sound: bool,
    /// All that it printed: its figures, or why it failed.
    pub report: String,
    /// How quick it was, if it came to its end.
    pub speed: Option<Speed>,
}

/// Runs one plan with these further arguments.
pub fn run(plan: Plan, arguments: &[&str]) -> Outcome {
    let began = Instant::now();
    let program = std::env::current_exe().expect("a process knows what it runs");
    let mut child = Command::new("sh")
        .args(["-c", &format!("ulimit -t {MAX_CPU_SECONDS} && exec \"$@\""), "sim"])
        .arg(program)
        .args(plan.to_string().split(' '))
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .expect("the simulation can start itself");
    let mut output = child.stdout.take().expect("its output is piped");
    let reading = thread::spawn(move || {
        let mut text = String::new();
        // What is not text is no report of ours.
        let _ = std::io::Read::read_to_string(&mut output, &mut text);
        text
    });
    let mut hung = false;
    let status = loop {
        match child.try_wait().expect("a child can be asked for its end") {
            Some(status) => break status,
            None if began.elapsed() > PATIENCE => {
                hung = true;
                // It may have ended in this moment.
                let _ = child.kill();
                break child.wait().expect("a child can be asked for its end");
            }
            None => thread::sleep(Duration::from_millis(5)),
        }
    };
    let mut report = reading.join().unwrap_or_default();
    if hung {
        report.push_str(&format!("{plan} did not end within {PATIENCE:?}\n"));
    } else if status.code().is_none() {
        report.push_str(&format!("{plan} crashed, or took {MAX_CPU_SECONDS} s of CPU: {status}\n"));
    }
    Outcome { sound: status.success() && !hung, speed: Speed::find(&report), report }
}

/// Does `work` for each item, as many at a time as there are cores. The results are in the items' order.
pub fn on_all_cores<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let take_one = || {
        let place = next.fetch_add(1, Ordering::Relaxed);
        Some((place, work(items.get(place)?)))
    };
    let cores = thread::available_parallelism().map_or(1, |count| count.get());
    let mut results: Vec<(usize, R)> = thread::scope(|scope| {
        let start = |_| scope.spawn(|| Vec::from_iter(std::iter::from_fn(take_one)));
        let workers = Vec::from_iter((0..cores).map(start));
        workers.into_iter().flat_map(|worker| worker.join().expect("no worker panics")).collect()
    });
    results.sort_by_key(|(place, _)| *place);
    results.into_iter().map(|(_, result)| result).collect()
}
