//! The format of a key index: runs, one behind the other. `KEYS.md` shows the bytes.
//!
//! A run is a header, a filter for each bucket of hashes, and the sorted pairs. A look-up reads one
//! filter, and seldom that bucket's pairs. Each of the three parts has its own checksum. The checksums
//! of a bucket continue that of the header, so bytes of another run or file never pass.

use std::ops::Range;

use bytes::{Buf, BufMut};
use crc32c::{crc32c, crc32c_append};
use millrace_model::{Offset, Uuid};

use super::entries::{self, Entries, Mark};
use super::short_hash;

const MAGIC: u32 = u32::from_be_bytes(*b"MKI1");
pub(crate) const HEADER_BYTES: u64 = 48;
const PAIR_BYTES: u64 = 8;
/// Pairs of an average bucket, which fill a page.
const BUCKET_PAIRS: u64 = 512;
/// Pairs for each 64-bit word of a filter. With [`FILTER_BITS`], 0.5 % of absent keys pass.
const WORD_PAIRS: u64 = 4;
/// Bits that a hash sets in its word.
const FILTER_BITS: u32 = 5;
/// What follows a filter's words: its first pair, the number of its pairs, their checksum, and its own.
const FILTER_TRAILER_BYTES: u64 = 16;

/// The header of a run, and where the run lies in its index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) from: Offset,
    pub(crate) end: Mark,
    pub(crate) pairs: u64,
    position: u64,
    checksum: u32,
}

/// The pairs of one bucket, which must be read.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) bytes: Range<u64>,
    checksum: u32,
}

impl Run {
    /// Makes a run that will lie at `position`.
    pub(crate) fn encode(topic: Uuid, mut entries: Entries, position: u64) -> (Run, Vec<u8>) {
        entries.sort();
        let Entries { from, end, pairs } = entries;
        let mut run = Run { from, end, pairs: pairs.len() as u64, position, checksum: 0 };
        let mut bytes = Vec::with_capacity((run.next_position() - position) as usize);
        bytes.put_u32(MAGIC);
        bytes.put_u32(pairs.len() as u32);
        bytes.put_i64(from.get());
        bytes.put_i64(end.offset.get());
        bytes.put_u64(end.position);
        bytes.put_u32(end.batch_bytes);
        bytes.put_u32(end.batch_crc);
        bytes.put_i32(end.batch_epoch);
        run.checksum = crc32c_append(crc32c(&topic.0), &bytes);
        bytes.put_u32(run.checksum);
        let stored: Vec<[u8; 8]> = pairs.iter().map(|pair| pair.to_be_bytes()).collect();
        let buckets = run.buckets();
        let words = run.words();
        let mut filter = vec![0u64; words as usize];
        let mut next = 0;
        for bucket in 0..buckets {
            let first = next;
            filter.fill(0);
            while let Some(hash) = pairs.get(next).map(|pair| short_hash(*pair))
                && bucket_of(hash, buckets) == bucket
            {
                filter[word_of(hash, buckets, words)] |= bits_of(hash);
                next += 1;
            }
            let start = bytes.len();
            filter.iter().for_each(|word| bytes.extend_from_slice(&word.to_be_bytes()));
            bytes.put_u32(first as u32);
            bytes.put_u32((next - first) as u32);
            bytes.put_u32(run.checksum_of(bucket, stored[first..next].as_flattened()));
            let checksum = run.checksum_of(bucket, &bytes[start..]);
            bytes.put_u32(checksum);
        }
        bytes.extend_from_slice(stored.as_flattened());
        (run, bytes)
    }

    /// Reads the header at `position`; `None` if it is damaged, or of another topic.
    pub(crate) fn parse(topic: Uuid, header: &[u8], position: u64) -> Option<Run> {
        let header = header.get(..HEADER_BYTES as usize)?;
        let (mut fields, checksum) = header.split_last_chunk::<4>()?;
        let checksum = u32::from_be_bytes(*checksum);
        if crc32c_append(crc32c(&topic.0), fields) != checksum || fields.get_u32() != MAGIC {
            return None;
        }
        let pairs = fields.get_u32().into();
        let from = Offset(fields.get_i64());
        let end = Mark {
            offset: Offset(fields.get_i64()),
            position: fields.get_u64(),
            batch_bytes: fields.get_u32(),
            batch_crc: fields.get_u32(),
            batch_epoch: fields.get_i32(),
        };
        (from < end.offset).then_some(Run { from, end, pairs, position, checksum })
    }

    /// The offsets that the run covers.
    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.from..self.end.offset
    }

    /// Where the next run begins.
    pub(crate) fn next_position(&self) -> u64 {
        self.pair_position(self.pairs)
    }

    /// The bytes of the filter that decides about a hash.
    pub(crate) fn filter_of(&self, hash: u32) -> Range<u64> {
        let bucket = bucket_of(hash, self.buckets());
        self.filter_position(bucket)..self.filter_position(bucket + 1)
    }

    /// Whether these are the bytes of [`Run::filter_of`].
    pub(crate) fn is_filter_of(&self, hash: u32, filter: &[u8]) -> bool {
        self.is_filter(bucket_of(hash, self.buckets()), filter)
    }

    /// The pairs to read for a hash, by its checked filter; `None` if the run lacks the hash.
    pub(crate) fn page_of(&self, hash: u32, filter: &[u8]) -> Option<Page> {
        let word = (&filter[8 * word_of(hash, self.buckets(), self.words())..]).get_u64();
        let bits = bits_of(hash);
        (word & bits == bits).then(|| self.page(filter))
    }

    /// The base offsets of the batches with this hash, rising; `None` if the bytes are not the page.
    pub(crate) fn batches_with(&self, hash: u32, page: &Page, bytes: &[u8]) -> Option<Vec<Offset>> {
        let is_intact = self.checksum_of(bucket_of(hash, self.buckets()), bytes) == page.checksum;
        is_intact.then(|| entries::batches_with(pairs_in(bytes), hash, self.from))
    }

    /// All bytes of the run.
    pub(crate) fn bytes(&self) -> Range<u64> {
        self.position..self.next_position()
    }

    /// Adds the run, given by all its bytes, to the entries before it; `None` if it is damaged.
    pub(crate) fn add_to(&self, merged: &mut Entries, whole: &[u8]) -> Option<()> {
        let part = |bytes: Range<u64>| {
            whole.get((bytes.start - self.position) as usize..(bytes.end - self.position) as usize)
        };
        let distance = u64::try_from(self.from.get() - merged.from.get()).ok()?;
        for bucket in 0..self.buckets() {
            let filter = part(self.filter_position(bucket)..self.filter_position(bucket + 1))?;
            let page = self.is_filter(bucket, filter).then(|| self.page(filter))?;
            let bytes = part(page.bytes)
                .filter(|bytes| self.checksum_of(bucket, bytes) == page.checksum)?;
            merged.pairs.extend(pairs_in(bytes).map(|pair| pair + distance));
        }
        merged.end = self.end;
        Some(())
    }

    fn buckets(&self) -> u64 {
        self.pairs.div_ceil(BUCKET_PAIRS).max(1)
    }

    /// The words of each filter.
    fn words(&self) -> u64 {
        self.pairs.div_ceil(self.buckets() * WORD_PAIRS).max(1)
    }

    fn filter_bytes(&self) -> u64 {
        8 * self.words() + FILTER_TRAILER_BYTES
    }

    fn filter_position(&self, bucket: u64) -> u64 {
        self.position + HEADER_BYTES + bucket * self.filter_bytes()
    }

    fn pair_position(&self, pair: u64) -> u64 {
        self.filter_position(self.buckets()) + pair.min(self.pairs) * PAIR_BYTES
    }

    fn checksum_of(&self, bucket: u64, bytes: &[u8]) -> u32 {
        crc32c_append(self.checksum ^ bucket as u32, bytes)
    }

    fn is_filter(&self, bucket: u64, filter: &[u8]) -> bool {
        let Some((content, checksum)) = filter.split_last_chunk::<4>() else { return false };
        filter.len() as u64 == self.filter_bytes()
            && self.checksum_of(bucket, content) == u32::from_be_bytes(*checksum)
    }

    fn page(&self, filter: &[u8]) -> Page {
        let mut trailer = &filter[filter.len() - FILTER_TRAILER_BYTES as usize..];
        let first = u64::from(trailer.get_u32());
        let end = first + u64::from(trailer.get_u32());
        Page {
            bytes: self.pair_position(first)..self.pair_position(end),
            checksum: trailer.get_u32(),
        }
    }
}

/// Buckets divide the hashes evenly, in their order.
fn bucket_of(hash: u32, buckets: u64) -> u64 {
    (u64::from(hash) * buckets) >> 32
}

/// The words of a filter divide the hashes of its bucket in the same way.
fn word_of(hash: u32, buckets: u64, words: u64) -> usize {
    ((u64::from((u64::from(hash) * buckets) as u32) * words) >> 32) as usize
}

fn bits_of(hash: u32) -> u64 {
    let mixed = u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
    (1..=FILTER_BITS).fold(0, |bits, n| bits | 1 << ((mixed >> (64 - 6 * n)) & 63))
}

fn pairs_in(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks::<8>().0.iter().map(|pair| u64::from_be_bytes(*pair))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_format::key_fingerprint;

    const FROM: Offset = Offset(700);

    fn hash(key: u64) -> u32 {
        short_hash(key_fingerprint(Uuid::ONE, &key.to_be_bytes()))
    }

    /// A run in which key `n` is in the batch at `FROM + n`.
    fn run_of(keys: u64) -> (Run, Vec<u8>) {
        let pairs = (0..keys).map(|key| u64::from(hash(key)) << 32 | key).collect();
        let end = Mark::start(FROM.plus(keys.cast_signed() + 1));
        Run::encode(Uuid::ONE, Entries { from: FROM, end, pairs }, 0)
    }

    /// What the run says about a key; `None` if it notices damage.
    fn find(bytes: &[u8], key: u64) -> Option<Vec<Offset>> {
        let part = |range: Range<u64>| &bytes[range.start as usize..range.end as usize];
        let run = Run::parse(Uuid::ONE, bytes, 0)?;
        let hash = hash(key);
        let filter =
            Some(part(run.filter_of(hash))).filter(|bytes| run.is_filter_of(hash, bytes))?;
        let Some(page) = run.page_of(hash, filter) else { return Some(Vec::new()) };
        run.batches_with(hash, &page, part(page.bytes.clone()))
    }

    #[test]
    fn a_run_finds_every_key_and_merges_back_to_its_pairs() {
        for keys in [0, 1, 5, 512, 513, 3000] {
            let (run, bytes) = run_of(keys);
            assert_eq!(run.next_position(), bytes.len() as u64);
            for key in 0..keys {
                assert!(find(&bytes, key).unwrap().contains(&FROM.plus(key.cast_signed())));
            }
            let mut merged = Entries::behind(Mark::start(FROM));
            run.add_to(&mut merged, &bytes).unwrap();
            assert!(merged.pairs.is_sorted());
            assert_eq!(Run::encode(Uuid::ONE, merged, 0).1, bytes);
        }
    }

    #[test]
    fn filters_stop_99_of_100_absent_keys_and_a_key_takes_under_11_bytes() {
        let (run, bytes) = run_of(50_000);
        let passes = |key: &u64| {
            let filter = run.filter_of(hash(*key));
            run.page_of(hash(*key), &bytes[filter.start as usize..filter.end as usize]).is_some()
        };
        let passed = (50_000..100_000).filter(passes).count();
        assert!(passed < 500, "{passed} of 50,000");
        assert!(bytes.len() < 11 * 50_000, "{} bytes", bytes.len());
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let (_, mut bytes) = run_of(9);
        assert!(Run::parse(Uuid::ZERO, &bytes, 0).is_none(), "another topic");
        for bit in 0..8 * bytes.len() {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(find(&bytes, 3), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
