//! Bytes of a segment file that a reader holds by their place.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::{DiskFile, Tasks};

/// A range of a segment file. It stays readable after the segment was deleted or compacted, as
/// long as it is held.
#[derive(Clone)]
pub struct FileRange {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) position: u64,
    pub(crate) len: usize,
}

impl FileRange {
    /// Bytes of the range.
    pub fn len(&self) -> usize {
        self.len
    }

    /// A number that ranges share if they hold the same open file. It is unique while one of them lives.
    pub fn file_id(&self) -> usize {
        Arc::as_ptr(&self.file).addr()
    }

    /// Whether nothing is left of the range.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Takes off the first `len` bytes, or all if there are fewer.
    pub fn split_to(&mut self, len: usize) -> FileRange {
        let len = len.min(self.len);
        let first = FileRange { len, ..self.clone() };
        self.position += len as u64;
        self.len -= len;
        first
    }

    /// Reads the range: at once if it is in the page cache, else on a blocking thread.
    ///
    /// # Errors
    /// If the disk fails, or the file has become shorter.
    pub async fn read(&self, tasks: &Tasks) -> io::Result<Bytes> {
        let cached = self.file.read_cached(self.len, self.position).ok();
        if let Some(buffer) = cached.filter(|buffer| buffer.len() == self.len) {
            return Ok(buffer.into());
        }
        let FileRange { file, position, len } = self.clone();
        let reading = tasks.blocking(move || {
            let buffer = file.read_new(len, position)?;
            if buffer.len() < len {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            Ok(buffer)
        });
        reading.await.map(Bytes::from)
    }
}
