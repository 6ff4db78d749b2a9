//! A batch of a log that a disk changed by itself, and whether the broker has repaired it.
//!
//! Only batches that every replica has are changed (`committed`), so that the broker can fetch them
//! again, and only below the checkpointed high watermark: above it, a start cannot tell damage from
//! an incomplete write.

use std::fmt;
use std::path::{Path, PathBuf};

use millrace_host::Disk;
use millrace_host::disk::read_file;
use millrace_host::disk::sim::SimDisk;
use millrace_protocol::batch;
use millrace_tests::stored;

use crate::cluster::folder_of;
use crate::encryption::decrypted;

/// More than a file of the simulation ever has.
const FILE_LIMIT: u64 = 1 << 30;

/// The log directory that has the metadata log.
const DATA: &str = "/data";

/// A batch as it lies in a file.
pub struct Batch {
    /// The file.
    pub path: PathBuf,
    /// Where the batch begins in its file.
    pub at: u64,
    /// The first offset of the batch.
    base: i64,
    /// All bytes of the batch.
    pub bytes: Vec<u8>,
}

/// A batch that was changed.
pub struct Rot {
    /// On the disk of this broker.
    pub broker: i32,
    was: Batch,
}

/// The segments of the log with the changed batch, with their lengths, for the report.
pub fn files(disk: &SimDisk, rot: &Rot) -> String {
    let disk = decrypted(disk);
    let folder = &rot.folder(&*disk);
    let entries = disk.list(folder).unwrap_or_default().into_iter();
    let names = entries.map(|entry| entry.name);
    let lengths = names.filter(|name| name.ends_with(".log")).map(|name| {
        let bytes = read_file(&*disk, &folder.join(&name), FILE_LIMIT).unwrap_or_default();
        format!("{name} {}", bytes.len())
    });
    lengths.collect::<Vec<_>>().join(", ")
}

impl Rot {
    /// A batch that is about to be changed.
    pub fn of(broker: i32, was: Batch) -> Rot {
        Rot { broker, was }
    }

    /// Where the log is now; it may have moved to the other log directory.
    fn folder(&self, disk: &dyn Disk) -> PathBuf {
        let partition = self.was.path.parent().and_then(Path::file_name);
        folder_of(disk, &partition.expect("a segment lies in a folder").to_string_lossy())
    }

    /// Whether the log has the original batch again, in any segment.
    pub fn is_mended(&self, disk: &SimDisk) -> bool {
        let disk = decrypted(disk);
        let batches = batches(&*disk, &self.folder(&*disk));
        batches.iter().any(|batch| batch.base == self.was.base && batch.bytes == self.was.bytes)
    }

    /// Whether the log has left the broker, or is sound and reaches beyond the batch. Erasure may have
    /// changed that batch since, and a tier may have taken it.
    pub fn is_replaced(&self, disk: &SimDisk) -> bool {
        let disk = disk.mount();
        let folder = self.folder(&*disk);
        let found = batches(&*disk, &folder);
        let was = batch::BatchHeader::parse(&self.was.bytes).expect("the batch was sound");
        let mut end = 0;
        let mut parsed_bytes = 0;
        for batch in &found {
            let Ok(header) = batch::check_crc(&batch.bytes) else { return false };
            let has_other_epoch =
                batch.base == self.was.base && header.leader_epoch != was.leader_epoch;
            if (end > 0 && batch.base != end) || has_other_epoch {
                return false;
            }
            end = header.next_offset().get();
            parsed_bytes += batch.bytes.len();
        }
        let segments = disk
            .list(&folder)
            .unwrap_or_default()
            .into_iter()
            .filter(|entry| entry.name.ends_with(".log"));
        let read = segments.map(|entry| {
            read_file(&*disk, &folder.join(entry.name), FILE_LIMIT).unwrap_or_default()
        });
        let is_parsed = read.map(|bytes| bytes.len()).sum::<usize>() == parsed_bytes;
        is_parsed && (found.is_empty() || end > self.was.base)
    }
}

impl fmt::Display for Rot {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.was.path.display();
        let base = self.was.base;
        write!(out, "the batch at offset {base} of {path} rotted on broker {}", self.broker)
    }
}

/// The batches of one partition of the workload that are below the checkpointed high watermark.
pub fn committed(disk: &SimDisk, topic: &str, partition: i32) -> Vec<Batch> {
    let folder = folder_of(&*disk.mount(), &format!("{topic}-{partition}"));
    let directory = folder.parent().expect("a folder lies in a log directory");
    let row = stored::row(&*decrypted(&disk.synced_copy()), directory, topic, partition);
    let limit = row.map_or(0, |row| row.high_watermark.get());
    let mut batches = batches(&*decrypted(disk), &folder);
    batches.retain(|batch| {
        let header = batch::BatchHeader::parse(&batch.bytes);
        header.is_ok_and(|header| header.next_offset().get() <= limit)
    });
    batches
}

/// All batches of a partition that can be parsed.
fn batches(disk: &dyn Disk, folder: &Path) -> Vec<Batch> {
    let entries = disk.list(folder).unwrap_or_default().into_iter();
    let mut names: Vec<String> = entries.map(|entry| entry.name).collect();
    names.retain(|name| name.ends_with(".log"));
    names.sort_unstable();
    let mut found = Vec::new();
    for name in names {
        let path = folder.join(name);
        let bytes = read_file(disk, &path, FILE_LIMIT).unwrap_or_default();
        let mut at = 0;
        for raw in batch::batches(&bytes).map_while(Result::ok) {
            found.push(Batch {
                path: path.clone(),
                at,
                base: raw.base_offset().get(),
                bytes: raw.bytes.to_vec(),
            });
            at += raw.bytes.len() as u64;
        }
    }
    found
}

/// A file of the metadata log that was durable up to a limit.
pub struct Promised {
    /// The file.
    pub path: PathBuf,
    /// Bytes.
    pub limit: u64,
}

/// The files of the metadata log, with the length that was durable.
pub fn metadata(disk: &SimDisk) -> Vec<Promised> {
    let folder = Path::new(DATA).join("__millrace_metadata");
    let mounted = disk.mount();
    let entries = mounted.list(&folder).unwrap_or_default().into_iter();
    let mut names: Vec<String> = entries.map(|entry| entry.name).collect();
    names.sort_unstable();
    let promised = names.into_iter().map(|name| {
        let path = folder.join(&name);
        let bytes = read_file(&*mounted, &path, FILE_LIMIT).unwrap_or_default();
        let limit = match name.as_str() {
            "quorum-state" => bytes.len() as u64,
            name if name.ends_with(".entries") => promised_by(&bytes),
            _ => 0,
        };
        Promised { path, limit }
    });
    promised.filter(|promised| promised.limit > 0).collect()
}

/// How much of a segment its frames call durable. A frame has magic, length, index, durable length,
/// checksum and entry.
fn promised_by(mut frames: &[u8]) -> u64 {
    let mut promised = 0;
    while let Some(header) = frames.first_chunk::<28>() {
        let length = u32::from_be_bytes(header[4..8].try_into().expect("four bytes"));
        let durable = u64::from_be_bytes(header[16..24].try_into().expect("eight bytes"));
        let Some(rest) = frames.get(28 + length as usize..) else {
            break;
        };
        promised = durable.max(promised);
        frames = rest;
    }
    promised
}
