//! Reads files of any size batch by batch (Kafka class `FileLogInputStream`), and small ones whole.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_host::disk::{OpenMode, encrypted};
use millrace_host::{Disk, DiskFile};
use millrace_protocol::batch::RawBatch;

/// The offset and the size with which a batch begins.
const PREFIX_BYTES: u64 = 12;
const MAGIC_AT: usize = 16;
/// The size of the smallest batch: a message of magic 0 without key and value.
const MIN_SIZE: i32 = 14;

/// A file of record batches.
pub struct Segment {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    /// The length of the file when it was opened.
    pub bytes: u64,
    batch: Vec<u8>,
}

impl Segment {
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Segment, Failure> {
        let file = disk.open(path, OpenMode::Read).map_err(|error| cannot_open(path, &error))?;
        if encrypted::is_encrypted(&*file).map_err(|error| cannot_read(path, error))? {
            let why = "it is encrypted; name the node's properties with --config, and keep the \
                       file's name";
            return Err(cannot_read(path, why));
        }
        let bytes = file.len()?;
        Ok(Segment { file, path: path.to_owned(), bytes, batch: Vec::new() })
    }

    /// The batch that begins at byte `position`, if it is complete before byte `end`.
    pub fn batch(&mut self, position: u64, end: u64) -> Result<Option<RawBatch<'_>>, Failure> {
        let left = end.min(self.bytes).saturating_sub(position);
        let mut start = [0; MAGIC_AT + 1];
        if left <= start.len() as u64 {
            return Ok(None);
        }
        let failed = |error| cannot_read(&self.path, error);
        read_exactly(&*self.file, &mut start, position).map_err(failed)?;
        let size = i32::from_be_bytes([start[8], start[9], start[10], start[11]]);
        if size < MIN_SIZE {
            let reason = format!(
                "Found record size {size} smaller than minimum record overhead ({MIN_SIZE}) in file \
                 {}.",
                self.path.display()
            );
            let class = "org.apache.kafka.common.errors.CorruptRecordException";
            return Err(Failure::new(java::with_class(class, reason)));
        }
        let size = PREFIX_BYTES + u64::from(size.unsigned_abs());
        if size > left {
            return Ok(None);
        }
        self.batch.resize(size as usize, 0);
        read_exactly(&*self.file, &mut self.batch, position).map_err(failed)?;
        Ok(Some(RawBatch { bytes: &self.batch, magic: start[MAGIC_AT].cast_signed() }))
    }
}

fn read_exactly(file: &dyn DiskFile, buffer: &mut [u8], position: u64) -> io::Result<()> {
    let is_whole = file.read_at(buffer, position)? == buffer.len();
    if is_whole { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// The content of an index or a producer snapshot.
pub fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|error| cannot_open(path, &error))
}

/// Whether this is a checkpoint of Millrace, and not one of Kafka.
pub fn is_own_checkpoint(path: &Path) -> bool {
    let mut start = [0; 8];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut start, 0));
    read.is_ok() && millrace_quorum::inspect::is_checkpoint(&start)
}

/// The last part of a path.
pub fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// The offset in a file's name.
pub fn base_offset(path: &Path) -> Result<i64, Failure> {
    let digits = name(path).split('.').next().unwrap_or_default();
    digits.parse().map_err(|_| {
        cannot_read(path, "its name does not begin with an offset")
            .or_stock(|_| Failure::new(format!("For input string: \"{digits}\"")))
    })
}

pub fn cannot_read(path: &Path, why: impl Display) -> Failure {
    Failure::new(format!("Cannot read {}: {why}", path.display()))
}

fn cannot_open(path: &Path, error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::NotFound {
        return cannot_read(path, error).or_stock(|_| {
            Failure::new(format!("java.nio.file.NoSuchFileException: {}", path.display()))
        });
    }
    cannot_read(path, error)
}
