//! What manifests and indexes share: a mark, a version, big-endian fields, and a CRC-32C at the end.

use bytes::BufMut;
use millrace_model::{LeaderEpoch, ObjectName, Offset, Timestamp};

const VERSION: u16 = 1;

/// Why bytes are not what they should be, in a few words.
pub(crate) type Malformed = &'static str;

/// The beginning of an object with this mark.
pub(crate) fn begin(mark: &[u8; 4]) -> Vec<u8> {
    [&mark[..], &VERSION.to_be_bytes()[..]].concat()
}

/// Appends the checksum, and returns it.
pub(crate) fn finish(out: &mut Vec<u8>) -> u32 {
    let checksum = crc32c::crc32c(out);
    out.put_u32(checksum);
    checksum
}

/// The checksum with which an object ends.
pub(crate) fn checksum_of(content: &[u8]) -> Option<u32> {
    content.last_chunk().map(|bytes| u32::from_be_bytes(*bytes))
}

/// Writes a length. The limit on an object's size keeps it within 32 bits.
pub(crate) fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32(u32::try_from(count).unwrap_or(u32::MAX));
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.put_slice(bytes);
}

pub(crate) fn put_name(out: &mut Vec<u8>, name: ObjectName) {
    out.put_i32(name.epoch.get());
    out.put_u64(name.number);
}

/// The fields of an object that have not been read.
pub(crate) struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// Checks mark, checksum and version.
    pub(crate) fn open(content: &'a [u8], mark: &[u8; 4]) -> Result<Fields<'a>, Malformed> {
        let (checked, checksum) = content.split_last_chunk::<4>().ok_or("it is too short")?;
        let mut fields = Fields(checked);
        if fields.take::<4>()? != *mark {
            return Err("it does not begin with the expected magic bytes");
        }
        if crc32c::crc32c(checked) != u32::from_be_bytes(*checksum) {
            return Err("its checksum does not match");
        }
        if u16::from_be_bytes(fields.take()?) != VERSION {
            return Err("a newer release has written it");
        }
        Ok(fields)
    }

    /// The bytes that are left.
    pub(crate) fn remaining(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn end(self) -> Result<(), Malformed> {
        if self.0.is_empty() { Ok(()) } else { Err("bytes follow its last field") }
    }

    pub(crate) fn take<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.0.split_first_chunk::<N>().ok_or("it is too short")?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, Malformed> {
        match self.take::<1>()? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err("a flag is neither 0 nor 1"),
        }
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Malformed> {
        self.take().map(u32::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, Malformed> {
        self.take().map(i32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Malformed> {
        self.take().map(u64::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, Malformed> {
        self.take().map(i64::from_be_bytes)
    }

    pub(crate) fn offset(&mut self) -> Result<Offset, Malformed> {
        self.i64().map(Offset)
    }

    pub(crate) fn timestamp(&mut self) -> Result<Timestamp, Malformed> {
        self.i64().map(Timestamp)
    }

    pub(crate) fn name(&mut self) -> Result<ObjectName, Malformed> {
        Ok(ObjectName { epoch: LeaderEpoch(self.i32()?), number: self.u64()? })
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.u32()? as usize;
        let (taken, rest) = self.0.split_at_checked(len).ok_or("it is too short")?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn text(&mut self) -> Result<String, Malformed> {
        String::from_utf8(self.bytes()?.to_vec()).map_err(|_| "a text is not UTF-8")
    }

    /// A count and as many entries. The list grows with the entries that are really there.
    pub(crate) fn list<T>(
        &mut self,
        entry: impl Fn(&mut Fields<'a>) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let mut entries = Vec::new();
        for _ in 0..self.u32()? {
            entries.push(entry(self)?);
        }
        entries.shrink_to_fit();
        Ok(entries)
    }
}
