//! A disk below the encrypting one, which sees every byte that a process tries to write. So it also sees
//! what a crash, a truncation or a removal hides from a look at the files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::disk::encrypted::{HEADER_BYTES, is_encrypted_name};
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{DirectoryEntry, OpenMode, Space, replace_file};
use millrace_host::{Disk, DiskDirectory, DiskFile, Mutex};

use super::KEY_FILE;
use crate::invariants::no_known_value::has_known_value;

/// The first bytes of an encrypted file: the mark, the key's number and the salt. They decide the
/// keystream.
type Keystream = [u8; 56];

/// What the processes of a run have written.
#[derive(Default)]
pub struct Writes {
    /// The encrypted byte at each position of each keystream.
    encrypted: BTreeMap<Keystream, Vec<Option<u8>>>,
    /// Where a position got another byte than before.
    pub reused: Vec<String>,
    /// Where a process with keys wrote a known value.
    pub readable: Vec<String>,
    /// The writes with known values by processes without keys.
    pub plain_values: u64,
    /// What processes without keys have written to segments: the broker, the file, the position and the bytes.
    plain: BTreeSet<(i32, PathBuf, u64, Bytes)>,
}

impl Writes {
    /// The number of encrypted files so far.
    pub fn keystreams(&self) -> usize {
        self.encrypted.len()
    }
}

/// The disk of one process.
pub struct WatchedDisk {
    inner: Arc<dyn Disk>,
    process: Arc<Process>,
    key_file: Box<dyn Fn() -> String + Send + Sync>,
}

struct Process {
    broker: i32,
    has_keys: bool,
    writes: Arc<Mutex<Writes>>,
}

struct WatchedFile {
    inner: Arc<dyn DiskFile>,
    path: PathBuf,
    process: Arc<Process>,
    keystream: Mutex<Option<Keystream>>,
}

impl WatchedDisk {
    /// Watches `inner`, and adds a file of master keys with the content that `key_file` gives.
    pub fn new(
        inner: Arc<dyn Disk>,
        broker: i32,
        has_keys: bool,
        key_file: Box<dyn Fn() -> String + Send + Sync>,
        writes: Arc<Mutex<Writes>>,
    ) -> WatchedDisk {
        WatchedDisk { inner, process: Arc::new(Process { broker, has_keys, writes }), key_file }
    }
}

impl WatchedFile {
    /// Whether a process with keys repeats exactly what one without keys has written here. The replay of a journal
    /// does that, before the directory gets its keys.
    fn repeats_plain_write(&self, bufs: &[Bytes], offset: u64) -> bool {
        let Process { broker, has_keys, writes } = &*self.process;
        let plain = &mut writes.lock().plain;
        let mut position = offset;
        let mut is_repeated = *has_keys;
        for buf in bufs {
            let write = (*broker, self.path.clone(), position, buf.clone());
            position += buf.len() as u64;
            is_repeated = is_repeated && plain.contains(&write);
            if !has_keys && self.path.extension().is_some_and(|suffix| suffix == "log") {
                plain.insert(write);
            }
        }
        is_repeated
    }

    fn watch(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let Process { broker, has_keys, writes } = &*self.process;
        let place = || format!("{} on broker {broker}", self.path.display());
        match (has_known_value(bytes), *has_keys) {
            (true, true) => writes.lock().readable.push(place()),
            (true, false) => writes.lock().plain_values += 1,
            (false, _) => {}
        }
        let name = self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if !has_keys || !is_encrypted_name(name) {
            return Ok(());
        }
        let keystream = self.keystream(bytes, offset)?;
        let content = bytes.iter().zip(offset..).skip_while(|(_, at)| *at < HEADER_BYTES);
        let Writes { encrypted, reused, .. } = &mut *writes.lock();
        let known = encrypted.entry(keystream).or_default();
        for (byte, at) in content {
            let position = (at - HEADER_BYTES) as usize;
            known.resize(known.len().max(position + 1), None);
            if known[position].replace(*byte).is_some_and(|before| before != *byte) {
                reused.push(format!("position {position} of {} got another byte", place()));
                break;
            }
        }
        Ok(())
    }

    /// The keystream of a write: from the header that it has, or that the file has.
    fn keystream(&self, bytes: &[u8], offset: u64) -> io::Result<Keystream> {
        let in_write = bytes.first_chunk().filter(|_| offset == 0).copied();
        let known = in_write.or_else(|| *self.keystream.lock());
        let mut keystream = known.unwrap_or([0; _]);
        if known.is_none() {
            self.inner.read_at(&mut keystream, 0)?;
        }
        *self.keystream.lock() = Some(keystream);
        Ok(keystream)
    }
}

impl Disk for WatchedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if path == Path::new(KEY_FILE) {
            let volume = SimDisk::new(0).mount();
            replace_file(&*volume, path, (self.key_file)().into())?;
            return volume.open(path, mode);
        }
        Ok(Arc::new(WatchedFile {
            inner: self.inner.open(path, mode)?,
            path: path.to_owned(),
            process: self.process.clone(),
            keystream: Mutex::default(),
        }))
    }

    fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn DiskDirectory>> {
        self.inner.open_directory(path)
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        self.inner.create_directories(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.inner.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.inner.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_directory(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.inner.lock(path)
    }
}

impl DiskFile for WatchedFile {
    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        if !self.repeats_plain_write(bufs, offset) {
            self.watch(&bufs.concat(), offset)?;
        }
        self.inner.write_at(bufs, offset)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buf, offset)
    }

    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at_nowait(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.inner.drop_cache()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}
