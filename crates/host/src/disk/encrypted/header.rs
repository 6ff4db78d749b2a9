//! The first 4 KiB of an encrypted file: twice the key's number and the salt, and the writer's stamp.

use std::io;

use crate::DiskFile;
use crate::keys::{CHECKSUM_BYTES, checksum, without_checksum};

/// Bytes before the content: a page, so that the pages of the content stay aligned.
pub const HEADER_BYTES: u64 = 4096;

/// No plain segment begins like this: its first offset would be negative.
const MARK: &[u8; 16] = b"\x89Millrace-CTR-1\n";

/// A mark with so many of its bytes is a damaged one.
const LEAST_MARK_BYTES: usize = 10;

const SALT_BYTES: usize = 32;
const COPY_BYTES: usize = MARK.len() + size_of::<u64>() + SALT_BYTES + CHECKSUM_BYTES;

/// Each copy lies within a sector of its own, so a power cut leaves it whole or not at all.
const COPIES_AT: [usize; 2] = [0, 2048];

/// Where the stamp of the process is that may append.
pub(super) const STAMP_AT: usize = 1024;

/// A plain segment has this byte at this position: the magic number of its first batch.
const BATCH_MAGIC: (usize, u8) = (16, 2);

/// Why an encrypted file cannot be read. It is the source of an error of the kind `InvalidData`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnreadableHeader {
    /// Neither copy is intact.
    #[error("both copies of its encryption header are damaged")]
    Damaged,
    /// The file comes from another node, or from a directory that is not in use.
    #[error("it is encrypted with a key that no directory of this node has")]
    ForeignKey,
}

impl From<UnreadableHeader> for io::Error {
    fn from(error: UnreadableHeader) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

impl UnreadableHeader {
    /// The reason for `error`, if it is one of these.
    pub fn of(error: &io::Error) -> Option<UnreadableHeader> {
        error.get_ref()?.downcast_ref().copied()
    }
}

pub(super) struct Header {
    /// The number of the directory's key.
    pub(super) key: u64,
    pub(super) salt: [u8; SALT_BYTES],
    pub(super) stamp: u64,
}

/// What the beginning of a file shows.
pub(super) enum Beginning {
    /// No content, and perhaps a header or a part of one.
    Empty,
    /// Not encrypted, or all of the header is lost. The checks of batches tell which.
    Plain,
    Encrypted(Header),
    /// A header that cannot be read.
    Damaged,
}

/// Whether a file begins with the header of an encrypted one. Needs no key.
pub fn is_encrypted(file: &dyn DiskFile) -> io::Result<bool> {
    Ok(has_mark(&first_bytes(file)?))
}

/// Reads the beginning of a file. `is_known` tells the numbers of the node's keys.
pub(super) fn read(file: &dyn DiskFile, is_known: impl Fn(u64) -> bool) -> io::Result<Beginning> {
    let start = first_bytes(file)?;
    if start.len() as u64 <= HEADER_BYTES {
        let is_empty = start.is_empty() || has_mark(&start);
        return Ok(if is_empty { Beginning::Empty } else { Beginning::Plain });
    }
    // In a plain file a producer's bytes lie where the second copy would. It knows no key's number.
    let second = || decode(&start, COPIES_AT[1]).filter(|header| is_known(header.key));
    Ok(match decode(&start, COPIES_AT[0]).or_else(second) {
        Some(header) => Beginning::Encrypted(header),
        None if has_mark(&start) => Beginning::Damaged,
        None => Beginning::Plain,
    })
}

/// The header and one more byte, as far as the file has them.
fn first_bytes(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let mut start = vec![0; HEADER_BYTES as usize + 1];
    let read = file.read_at(&mut start, 0)?;
    start.truncate(read);
    Ok(start)
}

fn has_mark(start: &[u8]) -> bool {
    let is_at = |at: usize| {
        let pairs = start.iter().skip(at).zip(MARK);
        pairs.filter(|(found, wanted)| found == wanted).count() >= LEAST_MARK_BYTES
    };
    let (magic_at, magic) = BATCH_MAGIC;
    is_at(COPIES_AT[0]) || is_at(COPIES_AT[1]) && start.get(magic_at) != Some(&magic)
}

fn decode(start: &[u8], at: usize) -> Option<Header> {
    let fields = without_checksum(start.get(at..at + COPY_BYTES)?)?.strip_prefix(MARK)?;
    let (key, salt) = fields.split_first_chunk()?;
    let stamp = u64::from_be_bytes(*start.get(STAMP_AT..)?.first_chunk()?);
    Some(Header { key: u64::from_be_bytes(*key), salt: salt.try_into().ok()?, stamp })
}

impl Header {
    /// The beginning of the salt, which is no secret. Never 0.
    pub(super) fn keystream_name(&self) -> u64 {
        u64::from_be_bytes(*self.salt.first_chunk().expect("a salt has 32 bytes")).max(1)
    }

    /// Writes all [`HEADER_BYTES`] into an empty buffer.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut copy = [&MARK[..], &self.key.to_be_bytes()[..], &self.salt[..]].concat();
        copy.extend_from_slice(&checksum(&copy));
        out.resize(HEADER_BYTES as usize, 0);
        for at in COPIES_AT {
            out[at..at + COPY_BYTES].copy_from_slice(&copy);
        }
        out[STAMP_AT..STAMP_AT + size_of::<u64>()].copy_from_slice(&self.stamp.to_be_bytes());
    }
}
