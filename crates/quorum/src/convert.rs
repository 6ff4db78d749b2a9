//! Seals or unseals the metadata of a stopped node, for `millrace storage encrypt` and `decrypt`.
//!
//! Each file is replaced in one step, and a node with keys reads both forms. So a crash at any point
//! leaves metadata with which the node starts.

use std::io;
use std::path::Path;

use bytes::Bytes;
use millrace_host::{Disk, disk};

use crate::checkpoint;
use crate::log::segment;
use crate::sealing::{Kind, Sealing};

/// Rewrites the files in `folder` that are not `sealed` or plain as wanted, with the keys that `disk`
/// has for it. Returns their number. Waits for the disk.
///
/// # Errors
/// If the disk fails, or the log is damaged.
pub fn convert(disk: &dyn Disk, folder: &Path, sealed: bool) -> io::Result<u64> {
    let from = Sealing::of(disk, folder);
    let to = if sealed { from.clone() } else { Sealing::PLAIN };
    let conversion = Conversion { disk, from, to, sealed };
    let names = Vec::from_iter(disk.list(folder)?.into_iter().map(|entry| entry.name));
    for name in names.iter().filter(|name| name.ends_with(".tmp")) {
        disk.remove_file(&folder.join(name))?;
    }
    let mut count = 0;
    // As at a start, only the newest segment with entries may have a torn tail.
    let mut is_last = true;
    for name in names.iter().rev() {
        let path = folder.join(name);
        if segment::first_index(name).is_some() {
            count += u64::from(conversion.segment(&path, &mut is_last)?);
        } else if name.ends_with(checkpoint::SUFFIX) {
            count += u64::from(conversion.checkpoint(&path)?);
        }
    }
    disk.open_directory(folder)?.sync()?;
    Ok(count)
}

struct Conversion<'a> {
    disk: &'a dyn Disk,
    from: Sealing,
    to: Sealing,
    sealed: bool,
}

impl Conversion<'_> {
    fn is_as_wanted(&self, kind: Kind, stored: &[u8]) -> bool {
        stored.starts_with(kind.mark()) == self.sealed
    }

    fn converted(&self, kind: Kind, stored: Bytes) -> io::Result<Bytes> {
        Ok(self.to.seal(kind, self.from.unseal(kind, stored)?))
    }

    /// Returns whether the file was rewritten.
    fn segment(&self, path: &Path, is_last: &mut bool) -> io::Result<bool> {
        let content = Bytes::from(disk::read_file(self.disk, path, segment::MAX_SEGMENT_BYTES)?);
        let (frames, end, unreadable) = segment::split(&content);
        if unreadable > 0 {
            segment::check_torn(&content, end, path, *is_last)?;
        }
        *is_last &= frames.is_empty();
        let is_done = frames.iter().all(|frame| self.is_as_wanted(Kind::Entry, &frame.entry));
        if is_done && unreadable == 0 {
            return Ok(false);
        }
        let mut new = Vec::with_capacity(content.len());
        for frame in frames {
            let entry = self.converted(Kind::Entry, frame.entry)?;
            new.extend_from_slice(&segment::encode(frame.index, new.len() as u64, &entry));
            new.extend_from_slice(&entry);
        }
        new.extend_from_slice(&segment::mark(new.len() as u64));
        disk::replace_file(self.disk, path, new.into()).map(|()| true)
    }

    /// Returns whether the file was rewritten.
    fn checkpoint(&self, path: &Path) -> io::Result<bool> {
        let content = Bytes::from(disk::read_file(self.disk, path, u64::MAX)?);
        if self.is_as_wanted(Kind::Checkpoint, &content) {
            return Ok(false);
        }
        match self.converted(Kind::Checkpoint, content) {
            // A start would skip it as damaged, but without keys it cannot tell.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.disk.remove_file(path)?
            }
            converted => disk::replace_file(self.disk, path, converted?)?,
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use millrace_host::Random;
    use millrace_host::disk::encrypted::EncryptedDisk;
    use millrace_host::disk::sim::SimDisk;
    use millrace_host::encryption::{DirectoryKeys, MasterKeys};

    use super::*;
    use crate::checkpoint::Source;
    use crate::types::{Snapshot, SnapshotMeta, log_id};

    const VALUE: &[u8] = b"a known value";

    /// Two segments, of which the last one is torn, and a checkpoint; all plain.
    fn metadata(sim: &SimDisk, root: &Path) {
        let disk = sim.mount();
        for (first, tail) in [(0, &b""[..]), (1, b"torn")] {
            let frame = segment::encode(first, 0, &Bytes::from_static(VALUE));
            let content = [&frame[..], VALUE, tail].concat();
            disk::replace_file(&*disk, &segment::path(root, first), content.into()).unwrap();
        }
        let meta = SnapshotMeta { last_log_id: Some(log_id(1, 0)), ..SnapshotMeta::default() };
        let snapshot = Snapshot { meta, snapshot: Bytes::from_static(VALUE) };
        checkpoint::save(&*disk, root, &snapshot, Source::OwnLog).unwrap();
    }

    /// Checks that all can be read. Returns the number of files that show the value.
    fn read_back(disk: &dyn Disk, root: &Path) -> usize {
        let content = |path: &Path| Bytes::from(disk::read_file(disk, path, 1000).unwrap());
        for first in [0, 1] {
            let frame = segment::split(&content(&segment::path(root, first))).0.remove(0);
            assert_eq!(Sealing::of(disk, root).unseal(Kind::Entry, frame.entry).unwrap(), VALUE);
        }
        assert_eq!(checkpoint::newest(disk, root).unwrap().unwrap().snapshot, VALUE);
        let files = disk.list(root).unwrap().into_iter().map(|file| content(&root.join(file.name)));
        files.filter(|bytes| bytes.windows(VALUE.len()).any(|found| found == VALUE)).count()
    }

    #[test]
    fn a_power_cut_at_any_step_loses_nothing_and_the_next_run_finishes() {
        let root = Path::new("/");
        for (seed, changes) in (0..100).zip((0..20).cycle()) {
            let sim = SimDisk::new(seed);
            metadata(&sim, root);
            let random = Random::from_seed(seed);
            let text = b"one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
            let master = MasterKeys::parse(text, random.clone()).unwrap();
            let keys = DirectoryKeys::create(&*sim.mount(), root, &master).unwrap();
            let start = || EncryptedDisk::new(sim.mount(), vec![keys.clone()], random.clone());
            for (sealed, readable) in [(true, 0), (false, 3)] {
                sim.crash_after(changes);
                let _ = convert(&start(), root, sealed);
                sim.crash();
                read_back(&start(), root);
                convert(&start(), root, sealed).unwrap();
                sim.crash();
                assert_eq!(read_back(&start(), root), readable);
            }
            read_back(&*sim.mount(), root);
        }
    }
}
