//! Committed records that brokers know to be lost.

use millrace_command_support::txn_diagnosis::moment;
use millrace_model::{BrokerId, Timestamp};
use millrace_protocol::report::LossReport;

use crate::commands::doctor::facts::{Facts, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, counted, partitions};

/// One finding for each broker with losses that no operator has acknowledged.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let brokers = facts.brokers.iter();
    brokers.filter_map(|(id, broker)| finding(*id, &broker.losses, facts.now, commands)).collect()
}

fn finding(
    id: BrokerId,
    losses: &[LossReport],
    now: Timestamp,
    commands: &Commands,
) -> Option<Finding> {
    let newest = losses.last()?.found_ms;
    let mut names = Vec::from_iter(losses.iter().map(|loss| (loss.topic.clone(), loss.partition)));
    names.sort();
    names.dedup();
    let names = partitions(&Vec::from_iter(&names));
    let problem = format!("broker {id} reports that committed records of {names} are lost");
    let mut finding = Check::LostRecords.found(Severity::Critical, problem);
    for loss in losses {
        let cause = match loss.cause.as_str() {
            "dropped" => "the leader did not have them",
            "aborted" => "a transaction among them was aborted, since its marker may be lost",
            _ => "their files were missing",
        };
        let found = moment(Timestamp(loss.found_ms), now);
        finding = finding.effect(&format!("{loss}: {cause}; found at {found}"));
    }
    if let unlisted @ 1.. = losses.iter().map(|loss| loss.unlisted as usize).sum::<usize>() {
        let more = counted(unlisted, "more range");
        finding = finding.effect(&format!("the broker's log names {more} of lost offsets"));
    }
    let setting = keys::ACKNOWLEDGED_LOSS;
    let acknowledge =
        format!("--alter --entity-type brokers --entity-name {id} --add-config {setting}={newest}");
    Some(finding.step(
        "recover the records that you need, as \"Lost records\" in the manual describes; then \
         acknowledge these losses",
        [commands.line("configs", &acknowledge)],
    ))
}
