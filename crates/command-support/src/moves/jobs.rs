//! The cluster's jobs in words and as JSON, for the commands and the console.

use millrace_model::space::Size;
use millrace_protocol::messages::describe_moves_response::{DescribeMovesResponse, DescribedJob};
use millrace_protocol::moves::state;
use serde_json::{Value, json};

/// The job that is running.
pub fn running(status: &DescribeMovesResponse) -> Option<&DescribedJob> {
    status.jobs.last().filter(|job| job.state == state::RUNNING)
}

/// The number of moves that a job has made.
pub fn moved(job: &DescribedJob) -> i32 {
    job.moves - job.moves_left - job.moves_dropped
}

/// The bytes that a running job has copied.
pub fn copied(job: &DescribedJob) -> u64 {
    (job.bytes - job.bytes_left).try_into().unwrap_or(0)
}

/// How far a running job is, such as `3 of 8 partitions, 1.20 GiB of 4.00 GiB, about 2 minutes left`.
pub fn progress(job: &DescribedJob) -> String {
    let left = match job.seconds_left {
        ..=0 => String::new(),
        seconds @ ..120 => format!(", about {seconds} s left"),
        seconds @ ..7_200 => format!(", about {} minutes left", seconds / 60),
        seconds => format!(", about {} hours left", seconds / 3_600),
    };
    let bytes = Size(job.bytes.unsigned_abs());
    format!("{} of {} partitions, {} of {bytes}{left}", moved(job), job.moves, Size(copied(job)))
}

/// What a job is for and where it stands, without its reason.
pub fn summary(job: &DescribedJob) -> String {
    let owner = if job.is_automatic { "the balancer's" } else { "the" };
    let counts = format!("{} of {} partitions", moved(job), job.moves);
    let end = match job.state {
        state::RUNNING => format!("has moved {}", progress(job)),
        state::COMPLETE => format!("is complete, and has changed {} partition(s)", job.moves),
        state::CANCELLED => format!("was cancelled after {counts}"),
        _ => format!("has stopped after {counts}"),
    };
    format!("{owner} {} {end}", job.title)
}

/// The jobs, the newest first, and the balancer.
pub fn document(status: &DescribeMovesResponse) -> Value {
    let known = |number: i64| (number >= 0).then_some(number);
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let jobs = status.jobs.iter().rev().map(|job| {
        let state = match job.state {
            state::RUNNING => "running",
            state::COMPLETE => "complete",
            state::CANCELLED => "cancelled",
            _ => "stopped",
        };
        json!({
            "id": job.job_id.to_string(),
            "title": job.title,
            "automatic": job.is_automatic,
            "state": state,
            "summary": summary(job),
            "reason": text(&job.reason),
            "throttle": known(job.throttle),
            "partitions": job.moves,
            "moved": moved(job),
            "bytes": job.bytes,
            "bytes_left": job.bytes_left,
            "seconds_left": known(job.seconds_left),
            "ended_ms": known(job.ended_time_ms),
        })
    });
    json!({
        "jobs": Value::from_iter(jobs),
        "balancer": {"mode": status.balancer_mode, "paused": status.is_paused, "note": text(&status.balancer_note)},
    })
}
