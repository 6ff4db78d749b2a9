//! The store of objects, as the brokers report it: one finding for each kind of problem, however many
//! brokers have it.

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{BrokerId, set_of};
use millrace_protocol::report::{TierProblem, TierProblemReport, TierReport};

use super::causes::{Fault, faults_of};
use crate::commands::doctor::facts::{Facts, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, counted, named, size};

/// A store that is unavailable for this long makes fetches of its records fail.
const FAILING_AFTER_MS: i64 = 30_000;

/// The brokers that report one kind of problem, each with its report. There is at least one.
type Reported<'a> = Vec<(BrokerId, &'a TierProblemReport)>;

/// Checks the store, its objects, and the uploads to it.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut by_kind: BTreeMap<TierProblem, Reported<'_>> = BTreeMap::new();
    for (id, tier) in reports(facts) {
        // A broker with the wrong store misses objects that the cluster's store has.
        let is_wrong = tier.problems.iter().any(|one| one.problem() == TierProblem::WrongBucket);
        let counts =
            |one: &&TierProblemReport| !is_wrong || one.problem() != TierProblem::MissingObject;
        for problem in tier.problems.iter().filter(counts) {
            by_kind.entry(problem.problem()).or_default().push((id, problem));
        }
    }
    let mut findings = Vec::new();
    let mut explained = BTreeSet::new();
    if let Some(reported) = by_kind.remove(&TierProblem::NotOwner) {
        findings.push(not_owned(facts, commands, &reported));
        explained.extend(reports(facts).map(|(id, _)| id));
        // The owner has replaced the objects that this cluster's pointers name.
        by_kind.remove(&TierProblem::MissingObject);
    }
    for (kind, reported) in &by_kind {
        if matches!(kind, TierProblem::MissingObject | TierProblem::DamagedObject) {
            findings.push(lost_objects(*kind, reported));
        } else {
            findings.push(failing_store(facts, *kind, reported));
            explained.extend(reported.iter().map(|(id, _)| *id));
        }
    }
    let late = reports(facts).filter(|(id, tier)| !explained.contains(id) && is_late(facts, tier));
    findings.extend(late_uploads(facts, commands, &Vec::from_iter(late)));
    findings
}

fn reports(facts: &Facts) -> impl Iterator<Item = (BrokerId, &TierReport)> {
    facts.brokers.iter().filter_map(|(id, broker)| Some((*id, broker.tier.as_ref()?)))
}

/// Whether uploads stand still, or are so slow that more waits for them than a filling disk has free.
fn is_late(facts: &Facts, tier: &TierReport) -> bool {
    let outgrows = |id: &BrokerId| {
        let mut disks = facts.brokers[id].directories.values();
        disks.any(|disk| (0..tier.lag_bytes).contains(&disk.free_bytes))
    };
    tier.lagging_partitions > 0
        && (tier.lag_ms >= facts.max_delay_ms || filling_brokers(facts).iter().any(outgrows))
}

fn failing_store(facts: &Facts, kind: TierProblem, reported: &Reported<'_>) -> Finding {
    let (check, problem, advice) = match kind {
        TierProblem::WrongBucket => (
            Check::StoreWrong,
            "does not belong to this cluster",
            "fix millrace.remote.url and the region or endpoint on those brokers, and restart \
             them; or create the bucket, or mount the directory",
        ),
        TierProblem::Denied => (
            Check::StoreDenied,
            "refuses access",
            "grant permission to read, write, list and delete under the URL; or fix the \
             credentials in millrace.remote.option.*, and restart",
        ),
        TierProblem::Unavailable => (
            Check::StoreDown,
            "is unavailable",
            "check the object store and the network path to it; the brokers resume automatically",
        ),
        _ => (Check::StoreWrong, "cannot be used", "fix the cause that the message gives"),
    };
    let ids = set_of(reported.iter().map(|(id, _)| *id));
    let own = Vec::from_iter(reports(facts).filter(|(id, _)| ids.contains(id)));
    let longest = reported.iter().map(|(_, one)| *one).max_by_key(|one| one.since_ms);
    let longest = longest.expect("a kind is listed only with a report");
    let problem =
        format!("the object store of {} {problem}: {}", named("broker", &ids), longest.message);
    let backlog = backlog(&own);
    let is_used =
        backlog.is_some() || facts.topics.values().any(|topic| topic.is(keys::TIERED, "true"));
    let may_pass = kind == TierProblem::Unavailable && longest.since_ms < FAILING_AFTER_MS;
    let is_critical = is_used && (!may_pass || !filling_brokers(facts).is_empty());
    let mut finding = check.found(Severity::critical_if(is_critical), problem);
    if is_used {
        finding = finding.effect(&format!(
            "for {} s, uploads or reads of tiered records have failed; producers and readers \
             of local records are not affected",
            longest.since_ms / 1_000
        ));
    }
    if let Some(backlog) = backlog {
        finding.effects.push(backlog);
        finding.effects.extend(filling_disks(facts));
    }
    finding.step(advice, [])
}

fn not_owned(facts: &Facts, commands: &Commands, reported: &Reported<'_>) -> Finding {
    let cause = reported[0].1.message.trim_end_matches("; see `millrace doctor`");
    let is_used = facts.topics.values().any(|topic| topic.is(keys::TIERED, "true"));
    let problem = format!("this cluster does not own its object store: {cause}");
    let mut finding = Check::StoreNotOwned
        .found(Severity::critical_if(is_used), problem)
        .effect("new records stay on the disks, and records in the object store may be unreadable");
    finding.effects.extend(filling_disks(facts));
    let advice = "if this cluster replaces the original cluster, or the takeover has already \
                  begun, stop the producers of tiered topics and take over the object store. Never \
                  do this on a clone for testing";
    finding.step(advice, [commands.line("tier adopt", "")])
}

fn lost_objects(kind: TierProblem, reported: &Reported<'_>) -> Finding {
    let state = if kind == TierProblem::MissingObject { "missing" } else { "damaged" };
    let partitions = reported.iter().map(|(_, one)| (&one.topic, one.partition));
    let partitions = set_of(partitions).into_iter();
    let partitions =
        named("partition", partitions.map(|(topic, index)| format!("{topic}-{index}")));
    let problem =
        format!("the object store has {state} objects of {partitions}: {}", reported[0].1.message);
    Check::TierDamaged
        .found(Severity::Critical, problem)
        .effect("consumers stop at those records, unless a broker still has them on its disk")
        .step(
            "restore the objects from the bucket's earlier object versions; the brokers' logs list \
             them. Remove any lifecycle rule that deletes or archives objects. If you have changed \
             to another object store, copy the objects from the old one again",
            [],
        )
        .step(
            "as a last resort, run millrace delete-records, and LOSE all records up to the end of \
             the damage",
            [],
        )
}

fn late_uploads(
    facts: &Facts,
    commands: &Commands,
    late: &[(BrokerId, &TierReport)],
) -> Option<Finding> {
    let seconds = late.iter().map(|(_, tier)| tier.lag_ms).max()? / 1_000;
    let brokers = named("broker", late.iter().map(|(id, _)| id));
    let filling = filling_disks(facts);
    let problem = format!(
        "the uploads of {brokers} are behind; one partition has uploaded nothing for {seconds} s"
    );
    let mut finding = Check::UploadsBehind.found(Severity::critical_if(filling.is_some()), problem);
    finding.effects.extend(backlog(late).into_iter().chain(filling));
    let arguments = format!("--describe --all --broker {} | grep manager.cop", late[0].0);
    let advice = "wait if tiering was just enabled for a large topic; otherwise check the network \
                  to the object store, and raise the upload rate limit and the number of copier \
                  threads";
    Some(finding.step(advice, [commands.line("configs", &arguments)]))
}

/// What waits for an upload on these brokers.
fn backlog(reports: &[(BrokerId, &TierReport)]) -> Option<String> {
    let tiers = || reports.iter().map(|(_, tier)| tier);
    let partitions: usize = tiers().map(|tier| tier.lagging_partitions as usize).sum();
    let bytes = tiers().fold(0, |sum: i64, tier| sum.saturating_add(tier.lag_bytes));
    (partitions > 0).then(|| {
        let partitions = counted(partitions, "partition");
        format!("{} of {partitions} stay on the disks until they are uploaded", size(bytes))
    })
}

/// Followers keep what their leader has not uploaded, so the disks of all brokers count.
fn filling_brokers(facts: &Facts) -> Vec<BrokerId> {
    let is_filling = |id: &BrokerId| {
        let mut faults = faults_of(facts, *id).into_iter();
        faults.any(|fault| matches!(fault, Fault::DiskFull(_) | Fault::DiskNearlyFull(_)))
    };
    facts.brokers.keys().copied().filter(is_filling).collect()
}

fn filling_disks(facts: &Facts) -> Option<String> {
    let brokers = filling_brokers(facts);
    (!brokers.is_empty()).then(|| {
        format!(
            "disk space is running out on {}, and local retention cannot free it",
            named("broker", brokers)
        )
    })
}
