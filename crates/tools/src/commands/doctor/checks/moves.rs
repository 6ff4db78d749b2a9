//! The cluster's jobs, and its balancer.

use millrace_command_support::moves::jobs;
use millrace_protocol::messages::describe_moves_response::DescribedJob;
use millrace_protocol::moves::state;

use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::Commands;

/// For this long, a job that the controller has stopped is reported, unless another job has followed.
const STOPPED_SHOWN_MS: i64 = 24 * 3_600_000;

/// Tells what moves and why, or why nothing moves.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let Some(status) = &facts.jobs else { return Vec::new() };
    let last = status.jobs.last().filter(|job| !job.is_automatic || status.balancer_mode == "on");
    let mut findings = Vec::from_iter(last.and_then(|job| of_job(facts, job, commands)));
    if status.is_paused && status.balancer_mode == "on" {
        let finding = Check::Balancer.warning("the balancer is paused".to_owned()).effect(
            "the cluster does not replace a lost broker, fill a new one, or relieve a full disk",
        );
        findings.push(finding.step("let the balancer resume", [commands.line("moves resume", "")]));
    }
    findings
}

/// Tells what the balancer waits for, or why it does nothing. That is a part of the finding about the broker or disk, if
/// there is one.
pub fn add_balancer_note(facts: &Facts, findings: &mut Vec<Finding>) {
    let status =
        facts.jobs.as_ref().filter(|status| !status.is_paused && !status.balancer_note.is_empty());
    let Some(note) = status.map(|status| status.balancer_note.clone()) else { return };
    let causes = [
        Check::BrokerDown,
        Check::BrokerCutOff,
        Check::BrokerUnreachable,
        Check::BrokerFlaps,
        Check::BrokerHangs,
        Check::DiskFull,
    ];
    match findings.iter_mut().find(|finding| causes.contains(&finding.check)) {
        Some(cause) => cause.effects.push(note),
        None => findings.push(Check::Balancer.found(Severity::Note, note)),
    }
}

fn of_job(facts: &Facts, job: &DescribedJob, commands: &Commands) -> Option<Finding> {
    let is_recent = facts.now.get() - job.ended_time_ms < STOPPED_SHOWN_MS;
    if job.state != state::RUNNING && !(job.state == state::STOPPED && is_recent) {
        return None;
    }
    let watch = [commands.line("moves status", "")];
    Some(if job.reason.is_empty() {
        let advice = match job.throttle {
            ..0 => "watch the progress; for a quicker job, raise millrace.move.bytes.per.second",
            _ => "watch the progress; for a quicker job, run its command with a higher --throttle",
        };
        Check::Job.found(Severity::Note, jobs::summary(job)).step(advice, watch)
    } else {
        let advice = match (job.state, job.is_automatic) {
            (state::RUNNING, _) if job.moves_dropped > 0 => {
                "the job continues, but will not repeat the moves that it has given up"
            }
            (state::RUNNING, _) => "remove the cause, and the job continues",
            (_, true) => "remove the cause, and the balancer tries again",
            (_, false) => "remove the cause, and run the command again",
        };
        Check::Job.warning(jobs::summary(job)).effect(&job.reason).step(advice, watch)
    })
}
