//! Checkpoints: the image as of one entry of the log, each in a file of its own.
//!
//! A file is `magic u32, length u32, crc32c u32`, then `millrace.raft.CheckpointHeader` of that
//! length, which holds length and checksum of the image that follows. The newest two are kept: if
//! the newest cannot be read, the other one and the log make the same image. The log does not lead up to
//! a checkpoint from the leader, so that one is kept twice. A start removes damaged files, and makes up
//! for a missing second one.

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_host::{Disk, disk, log_limited};
use millrace_rpc::proto::raft;
use prost::Message;

use crate::sealing::{Kind, Sealing};
use crate::types::{LogId, Snapshot, SnapshotMeta};
use crate::wire::{self, invalid_data};

pub(crate) const MAGIC: u32 = 0x4d52_4350;
/// The magic number, and the length and checksum of the header.
const PREFIX_BYTES: usize = 12;
pub(crate) const SUFFIX: &str = ".checkpoint";
const KEPT: usize = 2;

/// Where a checkpoint comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    OwnLog,
    Leader,
}

fn path(directory: &Path, meta: &SnapshotMeta) -> PathBuf {
    let (term, index) = meta.last_log_id.map_or((0, 0), |last| (last.leader_id.term, last.index));
    directory.join(format!("{index:020}-{term:010}{SUFFIX}"))
}

fn names(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<String>> {
    let entries = disk.list(directory)?.into_iter().map(|entry| entry.name);
    let mut names: Vec<String> = entries.filter(|name| name.ends_with(SUFFIX)).collect();
    names.sort();
    Ok(names)
}

/// Writes a checkpoint and removes all but the newest two.
pub(crate) fn save(
    disk: &dyn Disk,
    directory: &Path,
    checkpoint: &Snapshot,
    source: Source,
) -> io::Result<()> {
    let image = &checkpoint.snapshot;
    let meta = Some(wire::encode_meta(&checkpoint.meta));
    let length = image.len() as u64;
    let checksum = crc32c::crc32c(image);
    let header = raft::CheckpointHeader { meta, length, checksum }.encode_to_vec();
    let mut content = BytesMut::with_capacity(PREFIX_BYTES + header.len() + image.len());
    content.put_u32(MAGIC);
    content.put_u32(u32::try_from(header.len()).map_err(io::Error::other)?);
    content.put_u32(crc32c::crc32c(&header));
    content.put_slice(&header);
    content.put_slice(image);
    let path = path(directory, &checkpoint.meta);
    let content = Sealing::of(disk, directory).seal(Kind::Checkpoint, content.freeze());
    disk::replace_file(disk, &path, content.clone())?;
    if source == Source::Leader {
        disk::replace_file(disk, &path.with_extension(format!("copy{SUFFIX}")), content)?;
    }
    for name in names(disk, directory)?.iter().rev().skip(KEPT) {
        match disk.remove_file(&directory.join(name)) {
            // Checkpoints of both sources may be saved at the same time.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Copies the newest checkpoint, if it is the only one that reaches a log which begins after `purged`.
pub(crate) fn keep_spare(disk: &dyn Disk, directory: &Path, purged: LogId) -> io::Result<()> {
    let least = format!("{:020}", purged.index);
    if names(disk, directory)?.iter().filter(|name| **name > least).count() >= KEPT {
        return Ok(());
    }
    let only = newest(disk, directory)?;
    only.map_or(Ok(()), |only| save(disk, directory, &only, Source::Leader))
}

/// The newest readable checkpoint; damaged ones are logged and skipped. The caller must check that
/// the log continues where this checkpoint ends.
pub(crate) fn newest(disk: &dyn Disk, directory: &Path) -> io::Result<Option<Snapshot>> {
    Ok(search(disk, directory)?.0)
}

/// Like [`newest`], and also the damaged files that it has skipped.
pub(crate) fn search(
    disk: &dyn Disk,
    directory: &Path,
) -> io::Result<(Option<Snapshot>, Vec<PathBuf>)> {
    let mut damaged = Vec::new();
    for name in names(disk, directory)?.iter().rev() {
        let path = directory.join(name);
        match read(disk, &path) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                damaged.push(path.clone());
                let path = path.display();
                log_limited!(error, path, %error, "skipped damaged checkpoint {path}; check the disk");
            }
            outcome => return outcome.map(|found| (Some(found), damaged)),
        }
    }
    Ok((None, damaged))
}

pub(crate) fn read(disk: &dyn Disk, path: &Path) -> io::Result<Snapshot> {
    let stored = Bytes::from(disk::read_file(disk, path, u64::MAX)?);
    let mut rest = Sealing::of(disk, path).unseal(Kind::Checkpoint, stored)?;
    if rest.len() < PREFIX_BYTES || rest.get_u32() != MAGIC {
        return Err(invalid_data("it does not begin like a checkpoint"));
    }
    let length = rest.get_u32() as usize;
    let checksum = rest.get_u32();
    if rest.get(..length).map(crc32c::crc32c) != Some(checksum) {
        return Err(invalid_data("its header is cut off or fails its checksum"));
    }
    let header = raft::CheckpointHeader::decode(rest.split_to(length)).map_err(invalid_data)?;
    if rest.len() as u64 != header.length || crc32c::crc32c(&rest) != header.checksum {
        return Err(invalid_data("the checksum of its image does not match"));
    }
    let meta = header.meta.ok_or_else(|| invalid_data("it names no entry"))?;
    Ok(Snapshot { meta: wire::decode_meta(&meta)?, snapshot: rest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;
    use millrace_host::disk::{OpenMode, RealDisk};

    fn checkpoint(index: u64) -> Snapshot {
        let meta = SnapshotMeta { last_log_id: Some(log_id(1, index)), ..SnapshotMeta::default() };
        Snapshot { meta, snapshot: Bytes::from(format!("image {index}")) }
    }

    #[test]
    fn a_checkpoint_from_the_leader_survives_damage_to_either_file() {
        for damaged in 0..KEPT {
            let dir = tempfile::tempdir().unwrap();
            save(&RealDisk, dir.path(), &checkpoint(5), Source::OwnLog).unwrap();
            save(&RealDisk, dir.path(), &checkpoint(90), Source::Leader).unwrap();
            let damaged = dir.path().join(&names(&RealDisk, dir.path()).unwrap()[damaged]);
            RealDisk.open(&damaged, OpenMode::ReadWrite).unwrap().set_len(7).unwrap();
            assert_eq!(newest(&RealDisk, dir.path()).unwrap().unwrap().meta, checkpoint(90).meta);
        }
    }

    #[test]
    fn a_checkpoint_is_copied_only_if_no_other_reaches_the_log() {
        let dir = tempfile::tempdir().unwrap();
        for index in [5, 90] {
            save(&RealDisk, dir.path(), &checkpoint(index), Source::OwnLog).unwrap();
        }
        let kept_after = |purged| {
            keep_spare(&RealDisk, dir.path(), log_id(1, purged)).unwrap();
            let files = names(&RealDisk, dir.path()).unwrap().into_iter();
            Vec::from_iter(files.map(|name| read(&RealDisk, &dir.path().join(name)).unwrap().meta))
        };
        assert_eq!(kept_after(5), [checkpoint(5).meta, checkpoint(90).meta]);
        assert_eq!(kept_after(6), [checkpoint(90).meta, checkpoint(90).meta]);
    }

    #[test]
    fn two_are_kept_and_a_damaged_one_is_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        for index in [5, 10, 15] {
            save(&RealDisk, dir.path(), &checkpoint(index), Source::OwnLog).unwrap();
        }
        assert_eq!(names(&RealDisk, dir.path()).unwrap().len(), 2);
        let found = newest(&RealDisk, dir.path()).unwrap().unwrap();
        assert_eq!(found.meta, checkpoint(15).meta);
        let damaged = path(dir.path(), &checkpoint(15).meta);
        let file = RealDisk.open(&damaged, OpenMode::ReadWrite).unwrap();
        let end = file.len().unwrap();
        file.write_at(&[Bytes::from_static(b"x")], end - 1).unwrap();
        let found = newest(&RealDisk, dir.path()).unwrap().unwrap();
        assert_eq!(found.snapshot, checkpoint(10).snapshot);
        file.set_len(7).unwrap();
        assert_eq!(newest(&RealDisk, dir.path()).unwrap().unwrap().meta, checkpoint(10).meta);
    }
}
