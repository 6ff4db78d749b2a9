//! Checkpoints: the image as of one entry of the log, each in a file of its own.
//!
//! A file is `magic u32, length u32, crc32c u32`, then `millrace.raft.CheckpointHeader` of that
//! length, which holds length and checksum of the image that follows. The newest two are kept: if
//! the newest cannot be read, the other one and the log make the same image. The log does not lead up to
//! a checkpoint from the leader, so that one is kept twice. A start checks both files, and makes up for
//! one that is damaged or missing.

use std::io;
use std::path::Path;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_host::disk::{self, UNFINISHED_SUFFIX};
use millrace_host::{Disk, log_limited};
use millrace_rpc::proto::raft;
use prost::Message;

use crate::sealing::{Kind, Sealing};
use crate::types::{LogId, Snapshot, SnapshotMeta};
use crate::wire::{self, invalid_data};

pub(crate) const MAGIC: u32 = 0x4d52_4350;
/// The magic number, and the length and checksum of the header.
const PREFIX_BYTES: usize = 12;
pub(crate) const SUFFIX: &str = ".checkpoint";
const COPY_SUFFIX: &str = ".copy.checkpoint";
const KEPT: usize = 2;

/// Where a checkpoint comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    OwnLog,
    Leader,
}

fn name(meta: &SnapshotMeta) -> String {
    let (term, index) = meta.last_log_id.map_or((0, 0), |last| (last.leader_id.term, last.index));
    format!("{index:020}-{term:010}{SUFFIX}")
}

/// The other name of a checkpoint that is kept twice.
fn twin(name: &str) -> String {
    match name.strip_suffix(COPY_SUFFIX) {
        Some(stem) => format!("{stem}{SUFFIX}"),
        None => name.replace(SUFFIX, COPY_SUFFIX),
    }
}

fn names(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<String>> {
    names_ending(disk, directory, SUFFIX)
}

fn names_ending(disk: &dyn Disk, directory: &Path, end: &str) -> io::Result<Vec<String>> {
    let entries = disk.list(directory)?.into_iter().map(|entry| entry.name);
    let mut names: Vec<String> = entries.filter(|name| name.ends_with(end)).collect();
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
    let name = name(&checkpoint.meta);
    let content = Sealing::of(disk, directory).seal(Kind::Checkpoint, content.freeze());
    disk::replace_file(disk, &directory.join(&name), content.clone())?;
    if source == Source::Leader {
        disk::replace_file(disk, &directory.join(twin(&name)), content)?;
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

/// Makes sure that the next start can do without any one checkpoint. The log begins after `purged`.
/// Removes the files that are unfinished, damaged or end before that, and copies a checkpoint that is
/// then the only one.
///
/// The caller must have found that the newest readable checkpoint and the log are whole.
pub(crate) fn keep_spare(
    disk: &dyn Disk,
    directory: &Path,
    purged: Option<LogId>,
) -> io::Result<()> {
    for name in names_ending(disk, directory, &format!("{SUFFIX}{UNFINISHED_SUFFIX}"))? {
        disk.remove_file(&directory.join(name))?;
    }
    let mut reaching = Vec::new();
    for name in names(disk, directory)?.into_iter().rev() {
        let path = directory.join(&name);
        match read(disk, &path) {
            Ok(found) if found.meta.last_log_id >= purged => reaching.push(name),
            Ok(_) if reaching.is_empty() => {}
            Ok(_) => {
                // The name of the newer one may not be durable yet.
                disk.open_directory(directory)?.sync()?;
                disk.remove_file(&path)?;
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                disk.remove_file(&path)?;
                tracing::error!(%error, "removed damaged checkpoint {}; check the disk", path.display());
            }
            Err(error) => {
                tracing::error!(%error, "cannot read checkpoint {}; check the disk", path.display());
            }
        }
    }
    let (Some(_), [only]) = (purged, reaching.as_slice()) else { return Ok(()) };
    // The checkpoint may be from before the node had keys.
    let sealing = Sealing::of(disk, directory);
    let stored = disk::read_file(disk, &directory.join(only), u64::MAX)?;
    let content = sealing.seal(Kind::Checkpoint, sealing.unseal(Kind::Checkpoint, stored.into())?);
    disk::replace_file(disk, &directory.join(twin(only)), content)
}

/// The newest readable checkpoint; damaged ones are logged and skipped. The caller must check that
/// the log continues where this checkpoint ends.
pub(crate) fn newest(disk: &dyn Disk, directory: &Path) -> io::Result<Option<Snapshot>> {
    for name in names(disk, directory)?.iter().rev() {
        let path = directory.join(name);
        match read(disk, &path) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let path = path.display();
                log_limited!(error, path, %error, "skipped damaged checkpoint {path}; check the disk");
            }
            outcome => return outcome.map(Some),
        }
    }
    Ok(None)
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
    use millrace_host::Random;
    use millrace_host::disk::encrypted::EncryptedDisk;
    use millrace_host::disk::sim::SimDisk;
    use millrace_host::disk::{OpenMode, RealDisk};
    use millrace_host::encryption::{DirectoryKeys, MasterKeys};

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

    /// The last entry of each checkpoint after a start whose log begins after `purged`.
    fn kept_by_start(disk: &dyn Disk, directory: &Path, purged: u64) -> Vec<u64> {
        keep_spare(disk, directory, Some(log_id(1, purged))).unwrap();
        let files = names_ending(disk, directory, "").unwrap().into_iter();
        let kept = files.map(|name| read(disk, &directory.join(name)).unwrap());
        kept.map(|found| found.meta.last_log_id.unwrap().index).collect()
    }

    #[test]
    fn a_start_copies_a_checkpoint_only_if_no_other_reaches_the_log() {
        let dir = tempfile::tempdir().unwrap();
        for index in [5, 90] {
            save(&RealDisk, dir.path(), &checkpoint(index), Source::OwnLog).unwrap();
        }
        std::fs::write(dir.path().join("99.checkpoint.tmp"), "unfinished").unwrap();
        assert_eq!(kept_by_start(&RealDisk, dir.path(), 5), [5, 90]);
        assert_eq!(kept_by_start(&RealDisk, dir.path(), 6), [90, 90]);
    }

    #[test]
    fn a_start_makes_up_for_either_damaged_checkpoint() {
        let dir = tempfile::tempdir().unwrap();
        for index in [5, 90] {
            save(&RealDisk, dir.path(), &checkpoint(index), Source::OwnLog).unwrap();
        }
        for damaged in [0, 0, 1] {
            let damaged = dir.path().join(&names(&RealDisk, dir.path()).unwrap()[damaged]);
            std::fs::write(damaged, "rotted").unwrap();
            assert_eq!(kept_by_start(&RealDisk, dir.path(), 5), [90, 90]);
        }
    }

    #[test]
    fn a_checkpoint_that_finds_no_space_takes_none() {
        let sim = SimDisk::new(1);
        let disk = sim.mount();
        let directory = Path::new("/metadata");
        disk.create_directories(directory).unwrap();
        save(&*disk, directory, &checkpoint(5), Source::OwnLog).unwrap();
        sim.set_capacity(sim.used() + 10);
        assert!(keep_spare(&*disk, directory, Some(log_id(1, 5))).is_err());
        assert!(save(&*disk, directory, &checkpoint(9), Source::OwnLog).is_err());
        assert_eq!(names_ending(&*disk, directory, "").unwrap(), [name(&checkpoint(5).meta)]);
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
        let damaged = dir.path().join(name(&checkpoint(15).meta));
        let file = RealDisk.open(&damaged, OpenMode::ReadWrite).unwrap();
        let end = file.len().unwrap();
        file.write_at(&[Bytes::from_static(b"x")], end - 1).unwrap();
        let found = newest(&RealDisk, dir.path()).unwrap().unwrap();
        assert_eq!(found.snapshot, checkpoint(10).snapshot);
        file.set_len(7).unwrap();
        assert_eq!(newest(&RealDisk, dir.path()).unwrap().unwrap().meta, checkpoint(10).meta);
    }

    #[test]
    fn a_node_with_keys_encrypts_its_copy_of_a_plain_checkpoint() {
        let plain = SimDisk::new(1).mount();
        let directory = Path::new("/metadata");
        plain.create_directories(directory).unwrap();
        let only = checkpoint(5);
        save(&*plain, directory, &only, Source::OwnLog).unwrap();
        let random = Random::from_seed(1);
        let text = b"one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
        let master = MasterKeys::parse(text, random.clone()).unwrap();
        let keys = DirectoryKeys::create(&*plain, Path::new("/"), &master).unwrap();
        let encrypted = EncryptedDisk::new(plain.clone(), vec![keys], random);

        assert_eq!(kept_by_start(&encrypted, directory, 5), [5, 5]);
        let copy = directory.join(twin(&name(&only.meta)));
        let stored = disk::read_file(&*plain, &copy, u64::MAX).unwrap();
        assert!(!stored.windows(only.snapshot.len()).any(|part| part == only.snapshot));
    }
}
