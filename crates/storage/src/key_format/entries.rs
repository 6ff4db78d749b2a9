//! The keys of consecutive batches, as pairs of hash and batch.

use std::ops::Range;

use millrace_model::limits::KEY_RUN_ENTRIES;
use millrace_model::{Offset, Uuid};

use super::{key_fingerprint, short_hash};
use crate::batch::{self, Header};

/// Where entries end in a segment. The last batch shows whether they still belong to that segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    /// The offset behind the last batch.
    pub(crate) offset: Offset,
    /// The position behind the last batch.
    pub(crate) position: u64,
    pub(crate) batch_bytes: u32,
    pub(crate) batch_crc: u32,
    pub(crate) batch_epoch: i32,
}

impl Mark {
    /// The beginning of a segment.
    pub(crate) fn start(base: Offset) -> Mark {
        Mark { offset: base, ..Mark::default() }
    }

    /// The end of the batch that begins at `position`.
    pub(crate) fn behind(position: u64, header: &Header) -> Mark {
        Mark {
            offset: header.next_offset(),
            position: position + header.size as u64,
            batch_bytes: header.size as u32,
            batch_crc: header.crc,
            batch_epoch: header.leader_epoch.get(),
        }
    }
}

/// The entries of all batches from `from` to `end`.
#[derive(Clone, Debug)]
pub(crate) struct Entries {
    pub(crate) from: Offset,
    pub(crate) end: Mark,
    /// A key's hash in the upper half, and its batch's base offset less `from` in the lower half. For
    /// one hash the offsets do not fall.
    pub(crate) pairs: Vec<u64>,
}

impl Entries {
    /// No entries yet, for the batches behind `mark`.
    pub(crate) fn behind(mark: Mark) -> Entries {
        Entries { from: mark.offset, end: mark, pairs: Vec::new() }
    }

    /// The offsets that the entries cover.
    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.from..self.end.offset
    }

    /// Whether the entries make a whole run.
    pub(crate) fn is_full(&self) -> bool {
        self.pairs.len() >= KEY_RUN_ENTRIES
    }

    /// Adds the keys of the next batch. Records of aborted transactions count, markers do not. Returns
    /// the bytes that decompression has added.
    pub(crate) fn add(
        &mut self,
        topic: Uuid,
        header: &Header,
        whole: &[u8],
    ) -> Result<u64, String> {
        let mut unpacked = 0usize;
        let distance = u32::try_from(header.base_offset.get() - self.from.get());
        let distance = distance.map_err(|_| "a batch has a wrong offset".to_owned())?;
        if !header.is_control() {
            let records = batch::records(whole)?;
            for record in records.iter() {
                let record = record.map_err(|error| error.to_string())?;
                unpacked += record.size;
                if let Some(key) = record.key {
                    let hash = short_hash(key_fingerprint(topic, key));
                    self.pairs.push(u64::from(hash) << 32 | u64::from(distance));
                }
            }
        }
        self.end = Mark::behind(self.end.position, header);
        Ok(unpacked.saturating_sub(whole.len()) as u64)
    }

    /// The base offsets of the batches with this hash, rising.
    pub(crate) fn batches_with(&self, hash: u32) -> Vec<Offset> {
        batches_with(self.pairs.iter().copied(), hash, self.from)
    }

    /// Sorts the pairs and removes repeated ones. A radix sort takes a third of a general sort's time.
    pub(crate) fn sort(&mut self) {
        const DIGIT_BITS: usize = 11;
        let mut sorted = vec![0; self.pairs.len()];
        for shift in (32..64).step_by(DIGIT_BITS) {
            let digit = |pair: u64| (pair >> shift) as usize & ((1 << DIGIT_BITS) - 1);
            let mut places = [0u32; 1 << DIGIT_BITS];
            self.pairs.iter().for_each(|pair| places[digit(*pair)] += 1);
            let mut next = 0;
            for place in &mut places {
                next += std::mem::replace(place, next);
            }
            for pair in &self.pairs {
                let place = &mut places[digit(*pair)];
                sorted[*place as usize] = *pair;
                *place += 1;
            }
            std::mem::swap(&mut self.pairs, &mut sorted);
        }
        self.pairs.dedup();
    }
}

/// The base offsets of the batches with this hash, among pairs that count from `from`.
pub(crate) fn batches_with(
    pairs: impl Iterator<Item = u64>,
    hash: u32,
    from: Offset,
) -> Vec<Offset> {
    let pairs = pairs.filter(|pair| short_hash(*pair) == hash);
    let mut offsets: Vec<Offset> = pairs.map(|pair| from.plus((pair as u32).into())).collect();
    offsets.dedup();
    offsets
}
