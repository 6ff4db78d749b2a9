//! Reads a partition in both clusters, and finds the first record that the source has erased (MIRROR-24).

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use millrace_protocol::compression::output_limit;

use crate::core::convert::{Checked, checked, in_current_format};
use crate::error::{Error, Result};
use crate::limits::{PAUSE, SEARCHED_BYTES, SUSPECTED_KEYS};
use crate::mirror::{Mirror, Topic};
use crate::side::{Bound, INSPECTOR, LedPartition, Side};

/// Which of the records that only this cluster has count as erased.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Suspicion {
    /// All of them, although the source's retention or compaction may have removed them.
    Possible,
    /// Only those that neither retention nor compaction explains.
    Proven,
}

/// A committed record that has a key.
#[derive(Clone, Copy)]
struct Keyed {
    offset: i64,
    key_hash: u64,
    is_tombstone: bool,
}

/// The records with keys in a range of a log.
struct Reader<'a> {
    side: &'a Side,
    place: &'a LedPartition,
    unread: Range<i64>,
    fetched: VecDeque<Keyed>,
}

/// The offsets of records that the source lacks, by the hashes of their keys, while no later record has the key.
type Suspects = BTreeMap<u64, i64>;

/// The offset of a record of the partition that counts as erased, if there is one.
pub async fn first_erased(
    mirror: &Mirror,
    topic: &Topic,
    index: i32,
    suspicion: Suspicion,
) -> Result<Option<i64>> {
    let Mirror { source, here, .. } = mirror;
    source.renew(&topic.source_name).await?;
    let there = source.place(&topic.source_name, index)?;
    if let Some(why) = topic.replacement(&source.cluster_id(), there.id) {
        return Err(Error::refusal(why));
    }
    let ours = LedPartition { id: topic.id, ..here.place(&topic.name, index)? };
    let end = settled_end(mirror, &ours, &there).await?;
    let start = here.offset(&ours, Bound::Start).await?;
    let shared = start.max(source.offset(&there, Bound::Start).await?);
    let from = if suspicion == Suspicion::Possible { start } else { shared };
    let mut copy = Reader::new(here, &ours, from..end);
    let mut original = Reader::new(source, &there, shared..end);
    let may_be_compacted = suspicion == Suspicion::Proven && topic.tombstones_ms.is_some();
    let mut suspects = Suspects::new();
    while let Some(record) = copy.next().await? {
        suspects.remove(&record.key_hash);
        if original.has(record.offset).await? {
            continue;
        }
        if !may_be_compacted {
            return Ok(Some(record.offset));
        }
        if !record.is_tombstone {
            suspects.insert(record.key_hash, record.offset);
        }
        if suspects.len() >= SUSPECTED_KEYS {
            Reader::new(here, &ours, record.offset + 1..end).acquit(&mut suspects).await?;
            // The rest are erased, unless a record that is not copied yet has replaced them.
            acquit_at_source(source, &there, end, &mut suspects).await?;
            if !suspects.is_empty() {
                break;
            }
        }
    }
    acquit_at_source(source, &there, end, &mut suspects).await?;
    Ok(suspects.into_values().min())
}

/// Whether a partition here still has the record at this offset.
pub async fn has_record(mirror: &Mirror, topic: &Topic, index: i32, offset: i64) -> Result<bool> {
    let here = &mirror.here;
    let place = here.place(&topic.name, index)?;
    if here.offset(&place, Bound::Start).await? > offset {
        return Ok(false);
    }
    Reader::new(here, &place, offset..offset + 1).has(offset).await
}

/// The end of the copy, once no process can append batches that it fetched before the erasure. Such batches begin at
/// the present log end, so any append there shuts them out.
async fn settled_end(mirror: &Mirror, ours: &LedPartition, there: &LedPartition) -> Result<i64> {
    let Mirror { source, here, settings, .. } = mirror;
    let first = here.offset(ours, Bound::End).await?;
    let source_end = source.offset(there, Bound::LastStable).await?;
    let needed = if first < source_end { first + 1 } else { first };
    let clock = &mirror.host().clock;
    let deadline = clock.now() + settings.times.beat;
    loop {
        let end = here.offset(ours, Bound::HighWatermark).await?;
        if end >= needed {
            return Ok(end);
        }
        if clock.now() >= deadline {
            return Err(Error::not_yet(format!("{ours} is behind, and is not being copied")));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn acquit_at_source(
    source: &Side,
    there: &LedPartition,
    from: i64,
    suspects: &mut Suspects,
) -> Result<()> {
    if suspects.is_empty() {
        return Ok(());
    }
    let end = source.offset(there, Bound::LastStable).await?;
    Reader::new(source, there, from..end).acquit(suspects).await
}

impl<'a> Reader<'a> {
    fn new(side: &'a Side, place: &'a LedPartition, offsets: Range<i64>) -> Reader<'a> {
        Reader { side, place, unread: offsets, fetched: VecDeque::new() }
    }

    async fn next(&mut self) -> Result<Option<Keyed>> {
        while self.fetched.is_empty() && !self.unread.is_empty() {
            Box::pin(self.fetch()).await?;
        }
        Ok(self.fetched.pop_front())
    }

    /// Whether a record has this offset. It passes all earlier records.
    async fn has(&mut self, offset: i64) -> Result<bool> {
        while let Some(record) = self.next().await? {
            if record.offset >= offset {
                self.fetched.push_front(record);
                return Ok(record.offset == offset);
            }
        }
        Ok(false)
    }

    /// Removes the suspects whose keys occur again, since compaction may have dropped those.
    async fn acquit(mut self, suspects: &mut Suspects) -> Result<()> {
        while !suspects.is_empty()
            && let Some(record) = self.next().await?
        {
            suspects.remove(&record.key_hash);
        }
        Ok(())
    }

    async fn fetch(&mut self) -> Result<()> {
        let Reader { side, place, unread, fetched } = self;
        let wanted = unread.clone();
        // One record needs only one batch.
        let max_bytes = if wanted.end - wanted.start > 1 { SEARCHED_BYTES } else { 1 };
        let answer = side.read(place, wanted.start, INSPECTOR, max_bytes).await?;
        for batch in checked(&in_current_format(&answer.batches)?, &answer.aborted)? {
            let Checked { header, raw, is_visible } = batch?;
            unread.start = unread.start.max(header.next_offset().get());
            if !is_visible {
                continue;
            }
            for record in raw.records(output_limit(raw.bytes.len()))?.iter() {
                let record = record?;
                let offset = record.offset.get();
                if record.key.is_some() && wanted.contains(&offset) {
                    let mut hasher = DefaultHasher::new();
                    record.key.hash(&mut hasher);
                    let is_tombstone = record.value.is_none();
                    fetched.push_back(Keyed { offset, key_hash: hasher.finish(), is_tombstone });
                }
            }
            // Small compressed records could otherwise take much more memory than their response.
            if fetched.len() >= SUSPECTED_KEYS {
                break;
            }
        }
        if *unread == wanted {
            let label = side.label;
            let offset = wanted.start;
            let why = format!("{place} {label} returned no complete batch at offset {offset}");
            return Err(Error::not_yet(why));
        }
        Ok(())
    }
}
