//! An open file of an encrypted disk.
//!
//! A handle keeps the header from its first read or write on. So once a file is begun anew, older
//! handles that have read it must not be used; `storage` retires them anyway.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use bytes::Bytes;
use millrace_model::{Planted, Timestamp};

use super::header::{self, Beginning, HEADER_BYTES, Header, STAMP_AT, UnreadableHeader};
use super::{Ciphertext, Shared, StoredFile};
use crate::keys::{DirectoryKeys, Key};
use crate::{DiskFile, Mutex};

/// Bytes of a block of AES.
const BLOCK_BYTES: usize = 16;

/// Bytes that are copied, encrypted and written at a time, so that they stay in the processor's cache.
const CACHED_PIECE_BYTES: usize = 256 << 10;

/// The same for writes that pass by the page cache. Each piece waits for a round trip to the disk.
const DIRECT_PIECE_BYTES: usize = 2 << 20;

pub(super) struct EncryptedFile {
    inner: Arc<dyn DiskFile>,
    keys: DirectoryKeys,
    shared: Arc<Shared>,
    /// `None` until the file has content that this handle has read or written.
    layout: Mutex<Option<Layout>>,
}

#[derive(Clone)]
enum Layout {
    Plain,
    Encrypted(Arc<Keystream>),
}

struct Keystream {
    /// See [`StoredFile::keystream`].
    name: u64,
    cipher: EncryptingKey,
    takes_appends: AtomicBool,
    /// No position from here on was written. The largest number as long as that is not known.
    unused_from: AtomicU64,
}

impl Keystream {
    fn new(key: &Key, header: &Header, takes_appends: bool, unused_from: u64) -> Arc<Keystream> {
        let derived = key.derive(b"file", &header.salt);
        let cipher = UnboundCipherKey::new(&AES_256, &derived[..]).and_then(EncryptingKey::ctr);
        Arc::new(Keystream {
            name: header.keystream_name(),
            cipher: cipher.expect("the key has 256 bits"),
            takes_appends: AtomicBool::new(takes_appends),
            unused_from: AtomicU64::new(unused_from),
        })
    }

    /// Encrypts or decrypts the bytes at a position of the content.
    fn apply(&self, bytes: &mut [u8], position: u64) {
        let block = position / BLOCK_BYTES as u64;
        let skipped = (position % BLOCK_BYTES as u64) as usize;
        if skipped == 0 {
            return self.apply_from_block(bytes, block);
        }
        let (head, rest) = bytes.split_at_mut(bytes.len().min(BLOCK_BYTES - skipped));
        let mut stream = [0; BLOCK_BYTES];
        self.apply_from_block(&mut stream, block);
        head.iter_mut().zip(&stream[skipped..]).for_each(|(byte, mask)| *byte ^= mask);
        self.apply_from_block(rest, block + 1);
    }

    fn apply_from_block(&self, bytes: &mut [u8], block: u64) {
        let counter = EncryptionContext::Iv128(u128::from(block).to_be_bytes().into());
        self.cipher.less_safe_encrypt(bytes, counter).expect("CTR takes any length");
    }
}

fn refused(why: &str) -> io::Error {
    io::Error::other(format!("refusing a write to an encrypted file: {why}"))
}

impl EncryptedFile {
    pub(super) fn new(inner: Arc<dyn DiskFile>, keys: DirectoryKeys, shared: Arc<Shared>) -> Self {
        EncryptedFile { inner, keys, shared, layout: Mutex::default() }
    }

    fn known_layout(&self) -> Option<Layout> {
        self.layout.lock().clone()
    }

    fn beginning(&self) -> io::Result<Beginning> {
        header::read(&*self.inner, |number| self.shared.find(number).is_some())
    }

    /// Reads the header unless it is known; `None` for a file without content.
    fn layout(&self) -> io::Result<Option<Layout>> {
        if let Some(known) = self.known_layout() {
            return Ok(Some(known));
        }
        let found = match self.beginning()? {
            Beginning::Empty => return Ok(None),
            Beginning::Plain => Layout::Plain,
            Beginning::Damaged => return Err(UnreadableHeader::Damaged.into()),
            Beginning::Encrypted(header) => {
                let key = self.shared.find(header.key).ok_or(UnreadableHeader::ForeignKey)?;
                let mut is_own = header.stamp == self.shared.stamp;
                if Planted::KeystreamReused.is_here() {
                    is_own = true;
                }
                Layout::Encrypted(Keystream::new(&key, &header, is_own, u64::MAX))
            }
        };
        Ok(Some(self.layout.lock().get_or_insert(found).clone()))
    }

    fn read_with(
        layout: &Layout,
        buf: &mut [u8],
        offset: u64,
        read: impl FnOnce(&mut [u8], u64) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let Layout::Encrypted(keystream) = layout else { return read(buf, offset) };
        let count = read(buf, offset.saturating_add(HEADER_BYTES))?;
        keystream.apply(&mut buf[..count], offset);
        Ok(count)
    }

    /// Empties the file, and puts a header with a new salt into `buffer`.
    fn begin_anew(&self, buffer: &mut Vec<u8>) -> io::Result<Arc<Keystream>> {
        if !self.inner.is_empty()? {
            self.set_len(0)?;
        }
        let (number, key) = self.keys.current();
        let salt = self.shared.random.bytes();
        let header = Header { key: number, salt, stamp: self.shared.stamp };
        header.encode(buffer);
        let keystream = Keystream::new(&key, &header, true, 0);
        *self.layout.lock() = Some(Layout::Encrypted(keystream.clone()));
        Ok(keystream)
    }

    fn keystream_to_append(&self) -> io::Result<Arc<Keystream>> {
        match self.layout()? {
            Some(Layout::Encrypted(found)) if found.takes_appends.load(Ordering::Relaxed) => {
                Ok(found)
            }
            _ => Err(refused("this process has not begun it, or has cut it")),
        }
    }

    /// Notes that `encrypted` is about to be written. Fails if the file has other bytes there.
    fn claim(&self, keystream: &Keystream, encrypted: &[u8], position: u64) -> io::Result<()> {
        if position < keystream.unused_from.load(Ordering::Relaxed) {
            let mut found = vec![0; encrypted.len()];
            let count = self.inner.read_at(&mut found, position + HEADER_BYTES)?;
            if found[..count] != encrypted[..count] {
                return Err(refused("it has other bytes at that position"));
            }
            if count == encrypted.len() {
                return Ok(());
            }
        }
        keystream.unused_from.store(position + encrypted.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Encrypts `bufs` piece by piece, and has `write` put each piece into the inner file.
    fn write_with(
        &self,
        bufs: &[Bytes],
        offset: u64,
        piece_bytes: usize,
        write: impl Fn(&[Bytes], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let total: usize = bufs.iter().map(Bytes::len).sum();
        let header_bytes = if offset == 0 { HEADER_BYTES as usize } else { 0 };
        let mut buffer = Vec::with_capacity(header_bytes + total.min(piece_bytes));
        let keystream =
            if offset == 0 { self.begin_anew(&mut buffer)? } else { self.keystream_to_append()? };
        let mut parts = bufs.iter().flat_map(|buf| buf.chunks(piece_bytes)).peekable();
        let mut position = offset;
        while parts.peek().is_some() {
            // Only the first piece of a file has bytes before it: the header.
            let start = buffer.len();
            while let Some(part) =
                parts.next_if(|part| buffer.len() + part.len() <= start + piece_bytes)
            {
                buffer.extend_from_slice(part);
            }
            keystream.apply(&mut buffer[start..], position);
            self.claim(&keystream, &buffer[start..], position)?;
            let piece = [Bytes::from(buffer)];
            write(&piece, position + HEADER_BYTES - start as u64)?;
            let [written] = piece;
            position += (written.len() - start) as u64;
            buffer = written.into();
            buffer.clear();
        }
        Ok(())
    }

    /// Where the inner file has `offset`, as far as that is known without reading it.
    fn hinted_position(&self, offset: u64) -> u64 {
        let is_plain = matches!(self.known_layout(), Some(Layout::Plain));
        if is_plain { offset } else { offset + HEADER_BYTES }
    }
}

impl DiskFile for EncryptedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let Some(layout) = self.layout()? else { return Ok(0) };
        EncryptedFile::read_with(&layout, buf, offset, |buf, at| self.inner.read_at(buf, at))
    }

    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let layout = self.known_layout().ok_or(io::ErrorKind::WouldBlock)?;
        EncryptedFile::read_with(&layout, buf, offset, |buf, at| self.inner.read_at_nowait(buf, at))
    }

    fn read_cached(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let layout = self.known_layout().ok_or(io::ErrorKind::WouldBlock)?;
        let Layout::Encrypted(keystream) = layout else {
            return self.inner.read_cached(len, offset);
        };
        let mut bytes = self.inner.read_cached(len, offset.saturating_add(HEADER_BYTES))?;
        keystream.apply(&mut bytes, offset);
        Ok(bytes)
    }

    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        self.write_with(bufs, offset, CACHED_PIECE_BYTES, |piece, at| {
            self.inner.write_at(piece, at)
        })
    }

    fn write_uncached(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        self.write_with(bufs, offset, DIRECT_PIECE_BYTES, |piece, at| {
            self.inner.write_uncached(piece, at)
        })
    }

    fn write_keeping_ciphertext(&self, bufs: &[Bytes], offset: u64) -> io::Result<Ciphertext> {
        let keystream = self.keystream_to_append()?;
        let mut bytes = bufs.concat();
        keystream.apply(&mut bytes, offset);
        self.claim(&keystream, &bytes, offset)?;
        let bytes = Bytes::from(bytes);
        self.inner.write_at(std::slice::from_ref(&bytes), offset + HEADER_BYTES)?;
        Ok(Ciphertext { keystream: keystream.name, bytes })
    }

    fn below_encryption(&self) -> io::Result<Option<StoredFile>> {
        let file = self.inner.clone();
        Ok(self.layout()?.map(|layout| match layout {
            Layout::Plain => StoredFile { file, keystream: 0, content_start: 0 },
            Layout::Encrypted(keystream) => {
                StoredFile { file, keystream: keystream.name, content_start: HEADER_BYTES }
            }
        }))
    }

    fn takes_appends(&self) -> io::Result<bool> {
        Ok(match self.layout()? {
            None => true,
            Some(Layout::Plain) => false,
            Some(Layout::Encrypted(keystream)) => keystream.takes_appends.load(Ordering::Relaxed),
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            *self.layout.lock() = None;
            return self.inner.set_len(0);
        }
        let layout = self.layout()?;
        let before = self.len()?;
        if len > before {
            return Err(refused("only a write can make it longer"));
        }
        let Some(Layout::Encrypted(keystream)) = layout else { return self.inner.set_len(len) };
        if Planted::KeystreamReused.is_here() {
            return self.inner.set_len(len + HEADER_BYTES);
        }
        if len < before && keystream.takes_appends.load(Ordering::Relaxed) {
            // The stamp needs no sync: the next process has another one.
            self.inner.write_at(&[Bytes::from_static(&[0; size_of::<u64>()])], STAMP_AT as u64)?;
            keystream.takes_appends.store(false, Ordering::Relaxed);
        }
        self.inner.set_len(len + HEADER_BYTES)
    }

    fn len(&self) -> io::Result<u64> {
        let stored = self.inner.len()?;
        let is_plain = match self.known_layout() {
            Some(layout) => matches!(layout, Layout::Plain),
            None => matches!(self.beginning()?, Beginning::Plain),
        };
        Ok(if is_plain { stored } else { stored.saturating_sub(HEADER_BYTES) })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.inner.drop_cache()
    }

    fn drop_cache_range(&self, offset: u64, len: u64) -> io::Result<()> {
        self.inner.drop_cache_range(self.hinted_position(offset), len)
    }

    fn begin_writeback(&self, offset: u64, len: u64) {
        self.inner.begin_writeback(self.hinted_position(offset), len);
    }

    fn wait_for_writeback(&self, offset: u64, len: u64) -> io::Result<()> {
        self.inner.wait_for_writeback(self.hinted_position(offset), len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.inner.reserve(len + HEADER_BYTES)
    }

    fn modified(&self) -> io::Result<Timestamp> {
        self.inner.modified()
    }
}
