//! A key index that is no file of a log: the tier keeps one beside each remote segment.

use std::ops::Range;

use bytes::Bytes;
use millrace_model::{Offset, Uuid};

use crate::batch;
use crate::key_format::entries::{Entries, Mark};
use crate::key_format::run::{HEADER_BYTES, Run};
use crate::key_format::short_hash;

/// The largest index that is made in memory, which is that of 25 million records. A segment with more
/// gets none.
const MAX_INDEX_BYTES: usize = 256 << 20;

/// Makes the key index of batches that pass by in their order.
pub struct KeyIndexBuilder {
    topic: Uuid,
    entries: Option<Entries>,
    /// The finished runs; `None` once the index is given up.
    content: Option<Vec<u8>>,
}

impl KeyIndexBuilder {
    /// An index for a topic with this id.
    pub fn new(topic: Uuid) -> KeyIndexBuilder {
        KeyIndexBuilder { topic, entries: None, content: Some(Vec::new()) }
    }

    /// Adds whole batches that are verified. It may decompress, so it must not run on a thread that
    /// serves sockets.
    pub fn add(&mut self, batches: &[u8]) {
        for (at, header) in batch::whole_batches(batches) {
            if self.content.is_none() {
                return;
            }
            let first = || Entries::behind(Mark::start(header.base_offset));
            let entries = self.entries.get_or_insert_with(first);
            if entries.add(self.topic, &header, &batches[at..at + header.size]).is_err() {
                self.content = None;
            } else if entries.is_full() {
                self.close_run();
            }
        }
    }

    /// The index; `None` if it would be too large, or if a batch is malformed.
    pub fn finish(mut self) -> Option<Bytes> {
        self.close_run();
        self.content.map(Bytes::from)
    }

    fn close_run(&mut self) {
        let (Some(entries), Some(content)) = (self.entries.take(), &mut self.content) else {
            return;
        };
        self.entries = Some(Entries::behind(entries.end));
        if !entries.offsets().is_empty() {
            content.extend(Run::encode(self.topic, entries, content.len() as u64).1);
        }
        if content.len() > MAX_INDEX_BYTES {
            self.content = None;
        }
    }
}

/// The base offsets of the batches that may hold one of these keys, rising, by an index that `read`
/// reads. `None` if the index cannot be read, is damaged, or does not cover all of `offsets`.
pub async fn batches_by_index<F: Future<Output = Option<Bytes>>>(
    topic: Uuid,
    fingerprints: &[u64],
    offsets: Range<Offset>,
    read: impl Fn(Range<u64>) -> F,
) -> Option<Vec<Offset>> {
    let mut batches = Vec::new();
    let mut position = 0;
    let mut covered = offsets.start;
    while covered < offsets.end {
        let run = Run::parse(topic, &read(position..position + HEADER_BYTES).await?, position)?;
        // Compaction may have left a gap before the first batch.
        if position > 0 && run.from != covered {
            return None;
        }
        for fingerprint in fingerprints {
            let hash = short_hash(*fingerprint);
            let filter = read(run.filter_of(hash)).await?;
            if !run.is_filter_of(hash, &filter) {
                return None;
            }
            if let Some(page) = run.page_of(hash, &filter) {
                batches.extend(run.batches_with(hash, &page, &read(page.bytes.clone()).await?)?);
            }
        }
        (position, covered) = (run.next_position(), run.end.offset);
    }
    batches.sort_unstable();
    Some(batches)
}
