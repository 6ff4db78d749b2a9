//! Compares the replicas of one partition, from the leader's log start to its high watermark.
//!
//! Without compaction, one reading shows every difference. With compaction, each replica removes
//! records at its own time, and also while it is read. So [`suspects`] takes two readings:
//!
//! 1. The first collects the records that some replica lacks and that no later record explains. It
//!    goes on to the high watermark of its own end, since compaction may have used those records.
//! 2. The second confirms them. A replica that still has a record was not compacted beyond it, so
//!    the first reading has seen all that could replace the record. A replica that still has an
//!    older record of a key cannot have removed that key's tombstone by right.

mod suspects;
#[cfg(test)]
mod tests;

use std::hash::RandomState;

use futures::future::try_join_all;

use super::findings::Findings;
use super::merge::{Logs, Merge, Set, Unreadable, places};
use suspects::{Kind, Share, Suspect, Suspects};

/// What may have removed records of a topic.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub is_compacted: bool,
    /// Retention may have deleted a record with an earlier timestamp than this, in milliseconds.
    pub expired_before_ms: i64,
    /// A record with an earlier timestamp may have had a tombstone that is removed by now.
    pub forgotten_before_ms: i64,
    /// See [`super::limits::MAX_SUSPECTS`].
    pub max_suspects: usize,
}

/// The log start offsets after a reading.
struct Starts {
    leader: i64,
    replicas: Vec<i64>,
}

/// Reads all replicas, and returns the differences that `rules` do not explain.
pub async fn compare(logs: &impl Logs, rules: Rules) -> Result<Findings, Unreadable> {
    let hasher = RandomState::new();
    let mut findings = Findings::none(logs.count());
    if !rules.is_compacted {
        compare_all(logs, rules, &hasher, &mut findings).await?;
        return Ok(findings);
    }
    let mut next = (logs.count() > 1).then_some(Share::ALL);
    while let Some(share) = next {
        let mut suspects = Suspects::new(share, rules.max_suspects, logs.all(), &hasher);
        compare_share(logs, rules, &mut suspects, &mut findings).await?;
        next = suspects.next_share();
    }
    Ok(findings)
}

/// Compares logs without compaction, where each replica must have each record.
async fn compare_all(
    logs: &impl Logs,
    rules: Rules,
    hasher: &RandomState,
    findings: &mut Findings,
) -> Result<(), Unreadable> {
    let start = logs.start().await?;
    let end = logs.end().await?;
    let mut merge = Merge::new(logs, start);
    // Retention goes from the start, so it cannot have passed a batch that is too young.
    let mut covered = start;
    let mut first_young = i64::MAX;
    while let Some(group) = merge.next(end).await? {
        let header = group.header();
        findings.gone.add_all(covered, header.base_offset.get() - 1);
        covered = covered.max(header.next_offset().get());
        if header.max_timestamp.get() >= rules.expired_before_ms {
            first_young = first_young.min(header.base_offset.get());
        }
        if group.is_alike_on(logs.all()) {
            continue;
        }
        for entry in group.entries(hasher)? {
            findings.note_versions(&entry);
            for place in places(logs.all() & !entry.holders) {
                findings.replicas[place].lacking.add(entry.offset);
            }
        }
    }
    findings.gone.add_all(covered, end - 1);
    if !findings.is_empty() {
        let starts = Starts::now(logs).await?;
        findings.gone.drop_before(starts.leader);
        for (replica, own) in findings.replicas.iter_mut().zip(starts.replicas) {
            replica.lacking.drop_before(own.min(first_young).max(starts.leader));
        }
    }
    Ok(())
}

/// Compares one share of the keys of compacted logs, where each replica must have the newest record
/// of each key.
async fn compare_share(
    logs: &impl Logs,
    rules: Rules,
    suspects: &mut Suspects<'_>,
    findings: &mut Findings,
) -> Result<(), Unreadable> {
    let start = logs.start().await?;
    let end = logs.end().await?;
    let mut merge = Merge::new(logs, start);
    while let Some(group) = merge.next(end).await? {
        let entries = suspects.collect(&group, end)?;
        if suspects.is_first_share() {
            entries.iter().for_each(|entry| findings.note_versions(entry));
        }
    }
    if suspects.is_empty() {
        return Ok(());
    }
    let later_end = logs.end().await?.max(end);
    while let Some(group) = merge.next(later_end).await? {
        suspects.collect(&group, end)?;
    }
    let last_gap = suspects.last_gap(later_end);
    if suspects.is_empty() {
        return Ok(());
    }
    suspects.begin_confirming();
    let mut merge = Merge::new(logs, start);
    while let Some(group) = merge.next(end).await? {
        suspects.confirm(&group)?;
    }
    let starts = Starts::now(logs).await?;
    for (offset, suspect) in suspects.iter().filter(|(offset, _)| *offset >= starts.leader) {
        let may_be_deleted = offset < last_gap && suspect.timestamp < rules.forgotten_before_ms;
        let mut lacking = logs.all() & !suspect.holders & !suspect.confirmed;
        if suspect.timestamp < rules.expired_before_ms {
            let expired = places(lacking).filter(|place| offset < starts.replicas[*place]);
            lacking &= !expired.fold(0, |set, place| set | (1 << place));
        }
        judge(offset, suspect, lacking, may_be_deleted, findings);
    }
    Ok(())
}

/// Notes what it means that the replicas `lacking` have had no record at `offset` in both readings.
fn judge(offset: i64, suspect: &Suspect, lacking: Set, may_be_deleted: bool, found: &mut Findings) {
    let holders = suspect.holders & suspect.confirmed;
    match suspect.kind {
        // What explains the record may have been removed before the first reading came there.
        Kind::Value | Kind::Tombstone if holders == 0 || lacking == 0 => {}
        Kind::Tombstone => places(lacking & suspect.with_older)
            .for_each(|place| found.replicas[place].tombstones.add(offset)),
        Kind::Marker { .. } => places(lacking & suspect.with_older)
            .for_each(|place| found.replicas[place].markers.add(offset)),
        Kind::Value if may_be_deleted && holders.count_ones() <= lacking.count_ones() => {
            found.note_disputed(offset, holders);
        }
        Kind::Value => places(lacking).for_each(|place| found.replicas[place].lacking.add(offset)),
    }
}

impl Starts {
    async fn now(logs: &impl Logs) -> Result<Starts, Unreadable> {
        let replicas = try_join_all((0..logs.count()).map(|place| logs.start_of(place))).await?;
        // Followers take over the leader's start, so the leader is asked last.
        Ok(Starts { leader: logs.start().await?, replicas })
    }
}
