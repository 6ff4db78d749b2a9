//! Reads the files of every replica after all brokers have stopped cleanly. Batches are read by a parser of its own.
//!
//! A broker's answers come from its memory and its open files, and most come from leaders. Only the
//! files show what the next start and the next leader will have.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::Disk;
use millrace_host::disk::read_file;
use millrace_model::TopicId;
use millrace_storage::inspect::ManifestInfo;

use super::batches::{self, Batch};
use super::{Ledger, Plan};
use crate::stored;

/// More than a file of these tests ever has.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// The disk of a broker.
pub struct BrokerDisk {
    /// `node.id`.
    pub broker: i32,
    /// The broker's files.
    pub disk: Arc<dyn Disk>,
    /// `log.dirs`.
    pub directories: Vec<PathBuf>,
}

/// A partition whose replicas were all in sync before the brokers stopped.
pub struct Partition {
    /// The name of the partition's topic.
    pub topic: String,
    /// The id of the partition's topic.
    pub id: TopicId,
    /// The index of the partition.
    pub index: i32,
    /// Whether the partition's topic is compacted.
    pub compacts: bool,
    /// The brokers that must have it.
    pub replicas: Vec<i32>,
}

/// What the files of one replica say.
struct Replica {
    broker: i32,
    log_start: i64,
    high_watermark: i64,
    batches: Vec<Batch>,
}

/// A sentence for each thing that is wrong with the files of these partitions. Those that the ledger
/// knows are compared with it, and the replicas of the others with each other.
pub fn check(
    disks: &[BrokerDisk],
    partitions: &[Partition],
    ledger: &mut Ledger,
    now_ms: i64,
) -> Vec<String> {
    let now_ms = (!ledger.clocks_jump).then_some(now_ms);
    let mut findings = Vec::new();
    for partition in partitions {
        let mut report = |broker: i32, what: String| {
            let Partition { topic, index, .. } = partition;
            findings.push(format!("{what}; {topic}-{index} on broker {broker}"));
        };
        let mut replicas = Vec::new();
        let mut absent = Vec::new();
        for disk in disks {
            match read_replica(disk, partition) {
                Ok(None) if partition.replicas.contains(&disk.broker) => absent.push(disk.broker),
                Ok(replica) => replicas.extend(replica),
                Err(what) => report(disk.broker, what),
            }
        }
        // A replica gets its directory with its first record.
        let was_written = ledger.logs.contains_key(&partition.id)
            || replicas.iter().any(|replica| replica.log_start > 0 || !replica.batches.is_empty());
        for broker in absent.into_iter().filter(|_| was_written) {
            report(broker, "a replica has no directory".to_owned());
        }
        for replica in &replicas {
            let checked = match ledger.logs.get_mut(&partition.id) {
                Some(log) => log
                    .check_start(replica.log_start, now_ms)
                    .and_then(|()| log.check_stored(replica.log_start, &replica.batches)),
                None => replica.check_against(&replicas, partition.compacts),
            };
            checked.unwrap_or_else(|what| report(replica.broker, what));
            ledger.count("replicas read from files");
        }
    }
    findings
}

/// A sentence for each folder in which a broker has set aside committed records that its leader lacked,
/// but for those of the topic `unclean`.
pub fn cut_records(broker: &BrokerDisk, unclean: &str) -> Vec<String> {
    let mut findings = Vec::new();
    for directory in &broker.directories {
        for entry in broker.disk.list(directory).unwrap_or_default() {
            let folder = directory.join(&entry.name);
            let label = read_file(&*broker.disk, &folder.join("set-aside"), MAX_FILE_BYTES);
            let is_cut = label.is_ok_and(|label| label.starts_with(b"reason=cut\n"));
            if is_cut && !entry.name.starts_with(&format!("{unclean}-")) {
                let place = format!("{} on broker {}", folder.display(), broker.broker);
                findings.push(format!("committed records were cut without a cause: {place}"));
            }
        }
    }
    findings
}

/// Checks the recovery points of the plan's topics, at any moment: a start must find the batches
/// and the leader epochs before them. Nothing may write to the disk meanwhile.
pub fn check_recovery_points(broker: &BrokerDisk, plan: &Plan) -> Vec<String> {
    let mut findings = Vec::new();
    for directory in &broker.directories {
        for row in stored::rows(&*broker.disk, directory) {
            let folder = directory.join(format!("{}-{}", row.topic, row.id.index));
            if plan.topics.iter().any(|known| known.name == row.topic.as_str())
                && let Err(what) = check_recovery_point(&broker.disk, &folder, row.log_end.get())
            {
                findings.push(format!("{what}; {} on broker {}", folder.display(), broker.broker));
            }
        }
    }
    findings
}

/// Reads only the last segment: the others may be in the middle of a swap or a removal.
fn check_recovery_point(disk: &Arc<dyn Disk>, folder: &Path, point: i64) -> Result<(), String> {
    let entries = disk.list(folder).unwrap_or_default();
    let bases = entries.iter().filter_map(|entry| entry.name.strip_suffix(".log")?.parse().ok());
    let Some(base): Option<i64> = bases.max() else { return Ok(()) };
    let bytes = read_file(&**disk, &folder.join(format!("{base:020}.log")), MAX_FILE_BYTES);
    let batches = batches::parse_valid(&bytes.unwrap_or_default()).0;
    let end = batches.last().map_or(base, |batch| batch.end);
    if end < point {
        return Err(format!("a recovery point lies behind its log: {point}, not up to {end}"));
    }
    let manifest =
        stored::manifest(disk.clone(), folder).ok_or("a log with a row has no manifest")?;
    check_epochs(&manifest, manifest.start.get(), batches.iter().filter(|batch| batch.base < point))
}

fn check_epochs<'a>(
    manifest: &ManifestInfo,
    log_start: i64,
    batches: impl Iterator<Item = &'a Batch>,
) -> Result<(), String> {
    for Batch { base, leader_epoch, .. } in batches.filter(|batch| batch.end > log_start) {
        let base = log_start.max(*base);
        let entry = manifest.epochs.iter().rfind(|(_, start)| start.get() <= base);
        let in_file = entry.map(|(epoch, _)| epoch.get());
        if in_file != Some(*leader_epoch) {
            return Err(format!(
                "the manifest has a wrong leader epoch: {in_file:?} at {base}, not {leader_epoch}"
            ));
        }
    }
    Ok(())
}

/// `None` if the broker has no directory of the partition.
fn read_replica(broker: &BrokerDisk, partition: &Partition) -> Result<Option<Replica>, String> {
    let disk = &*broker.disk;
    let name = format!("{}-{}", partition.topic, partition.index);
    let holders = broker.directories.iter().filter(|directory| disk.exists(&directory.join(&name)));
    let is_replica = partition.replicas.contains(&broker.broker);
    let directory = match (Vec::from_iter(holders).as_slice(), is_replica) {
        ([], _) => return Ok(None),
        ([directory], true) => *directory,
        (all, _) => return Err(format!("there is a stray directory: in {all:?}")),
    };
    let folder = directory.join(name);
    let (first_base, batches) = read_segments(disk, &folder)?;
    let manifest =
        stored::manifest(broker.disk.clone(), &folder).ok_or("a log has no readable manifest")?;
    let row = stored::row(disk, directory, &partition.topic, partition.index);
    if row.is_none() && !batches.is_empty() {
        return Err("a log with records has no row".to_owned());
    }
    let (row_start, high_watermark) =
        row.map_or((0, 0), |row| (row.log_start.get(), row.high_watermark.get()));
    let log_start = manifest.start.get().max(row_start).max(first_base);
    let replica = Replica { broker: broker.broker, log_start, high_watermark, batches };
    check_epochs(&manifest, replica.log_start, replica.batches.iter())?;
    if !partition.compacts {
        replica.check_no_gap()?;
    }
    Ok(Some(replica))
}

/// The base of the first segment, and the batches of all segments.
fn read_segments(disk: &dyn Disk, folder: &Path) -> Result<(i64, Vec<Batch>), String> {
    let entries =
        disk.list(folder).map_err(|error| format!("a directory is unreadable: {error}"))?;
    let bases = |suffix: &str| -> BTreeSet<i64> {
        entries.iter().filter_map(|entry| entry.name.strip_suffix(suffix)?.parse().ok()).collect()
    };
    let segments = bases(".log");
    let first_base = segments.first().copied().unwrap_or(0);
    if let Some(base) = bases(".index").range(first_base..).find(|base| !segments.contains(base)) {
        return Err(format!("a segment has an index and no batches: {base}"));
    }
    let mut all = Vec::new();
    let mut end = 0;
    for base in segments {
        if base < end {
            return Err(format!("there is a stray segment: {base}, within one that ends at {end}"));
        }
        end = base;
        let bytes = read_file(disk, &folder.join(format!("{base:020}.log")), MAX_FILE_BYTES);
        let batches =
            bytes.map_err(|error| error.to_string()).and_then(|bytes| batches::parse(&bytes));
        for batch in batches.map_err(|why| format!("a segment is damaged: {base}, {why}"))? {
            if batch.base < end {
                return Err(format!("offsets go back in a file: from {end} to {}", batch.base));
            }
            end = batch.end;
            all.push(batch);
        }
    }
    Ok((first_base, all))
}

impl Replica {
    fn check_no_gap(&self) -> Result<(), String> {
        let mut next = self.log_start;
        for batch in self.batches.iter().filter(|batch| batch.end > self.log_start) {
            if batch.base > next {
                return Err(format!("the files have a gap: {next}..{}", batch.base));
            }
            next = batch.end;
        }
        Ok(())
    }

    /// A replica must have each committed record of the others, or a newer one of that key.
    fn check_against(&self, all: &[Replica], compacts: bool) -> Result<(), String> {
        let own = BTreeMap::from_iter(
            self.batches.iter().flat_map(|batch| &batch.records).map(|(at, record)| (at, record)),
        );
        let newest = BTreeMap::from_iter(own.iter().map(|(offset, record)| (&record.key, *offset)));
        for other in all.iter().filter(|other| other.broker != self.broker) {
            let shared =
                self.log_start.max(other.log_start)..self.high_watermark.min(other.high_watermark);
            // Compaction removes aborted records and old markers; the checks of transactions know which.
            let batches =
                other.batches.iter().filter(|batch| !(compacts && batch.is_transactional));
            for (offset, record) in batches.flat_map(|batch| &batch.records) {
                let is_replaced = compacts && newest.get(&record.key) > Some(&offset);
                if shared.contains(offset) && !is_replaced && own.get(offset) != Some(&record) {
                    let broker = other.broker;
                    return Err(format!(
                        "the files lack a record of a peer: {offset} of broker {broker}"
                    ));
                }
            }
        }
        Ok(())
    }
}
