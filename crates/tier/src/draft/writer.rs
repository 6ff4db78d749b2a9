//! Writes the objects of one remote segment. It holds one part in memory.

use std::mem::take;

use millrace_model::{ObjectName, Offset, Planted, Timestamp};
use millrace_protocol::batch::{BatchHeader, batches};
use millrace_storage::AbortedTransaction;

use super::Draft;
use crate::attachment::Attachment;
use crate::error::TierError;
use crate::index::{Block, SegmentIndex};
use crate::limits::ATTACHED_PIECE_BYTES;
use crate::manifest::RemoteSegment;
use crate::names::ObjectKind;
use crate::seal::Seal;
use crate::segment::piece_checksum;

pub(super) struct SegmentWriter<'a> {
    draft: &'a Draft,
    seal: Seal,
    attachment: Option<Box<dyn Attachment>>,
    blocks: Vec<Block>,
    /// The names of the parts. The last may be that of `part`.
    parts: Vec<ObjectName>,
    part: Vec<u8>,
    /// The next block and its batches.
    open: Option<Block>,
    batches: Vec<u8>,
}

/// The batches of `bytes` with their headers.
pub(super) fn split(bytes: &[u8]) -> Result<Vec<(BatchHeader, &[u8])>, TierError> {
    let malformed = |why: String| TierError::Local(format!("a batch is malformed: {why}"));
    let mut all = batches(bytes);
    let whole =
        all.by_ref().map(|batch| batch.and_then(|batch| Ok((batch.header()?, batch.bytes))));
    let whole = whole.collect::<Result<Vec<_>, _>>().map_err(|why| malformed(why.to_string()))?;
    if all.rest().is_empty() { Ok(whole) } else { Err(malformed("it is cut off".to_owned())) }
}

impl<'a> SegmentWriter<'a> {
    pub(super) fn new(draft: &'a Draft, attachment: Option<Box<dyn Attachment>>) -> Self {
        SegmentWriter {
            draft,
            seal: draft.new_seal(),
            attachment,
            blocks: Vec::new(),
            parts: Vec::new(),
            part: Vec::new(),
            open: None,
            batches: Vec::new(),
        }
    }

    /// Adds a batch, which must lie behind all earlier ones.
    pub(super) async fn add(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), TierError> {
        let options = self.draft.remote.0.options;
        let last = self.open.as_ref().or_else(|| self.blocks.last());
        let base = header.base_offset;
        if last.is_some_and(|last| base < last.end) || header.next_offset() <= base {
            return Err(TierError::Local(format!("the batch at offset {base} is out of order")));
        }
        if self.batches.len() + batch.len() > options.block_bytes {
            self.close_block().await;
            if self.part.len() >= options.part_bytes {
                self.write_part().await?;
            }
        }
        let block = self.open.get_or_insert(Block {
            base,
            end: base,
            max_timestamp: Timestamp::NONE,
            part: 0,
            position: 0,
            bytes: 0,
            checksum: 0,
        });
        block.end = header.next_offset();
        if header.record_count > 0 {
            block.max_timestamp = block.max_timestamp.max(header.max_timestamp);
        }
        self.batches.extend_from_slice(batch);
        Ok(())
    }

    /// Writes the rest. The segment begins at `base`, and has these `aborted` transactions.
    pub(super) async fn finish(
        mut self,
        base: Offset,
        mut aborted: Vec<AbortedTransaction>,
    ) -> Result<RemoteSegment, TierError> {
        self.close_block().await;
        self.write_part().await?;
        let SegmentWriter { draft, seal, attachment, blocks, parts, .. } = self;
        let host = &draft.remote.0.host;
        aborted.sort_by_key(|one| one.last);
        aborted.dedup();
        let index = SegmentIndex { blocks, aborted };
        let name = draft.next_name();
        let (plain, index_checksum) = index.encode();
        let mut content = Vec::new();
        seal.write(&host.random, (name, ObjectKind::Index), 0, &plain, &mut content);
        let index_bytes = draft.put_description((name, ObjectKind::Index), content).await?;
        let attached = match attachment {
            Some(attachment) => host.tasks.blocking(move || attachment.finish()).await,
            None => None,
        };
        let attached = attached.unwrap_or_default();
        write_attached(draft, &seal, name, &attached).await?;
        let times = index.blocks.iter().map(|block| block.max_timestamp);
        // As if a time index had lost all entries but its first.
        let counted = if Planted::TimeFromIndex.is_here() { 1 } else { usize::MAX };
        let max_timestamp = times.take(counted).max().unwrap_or(Timestamp::NONE);
        Ok(RemoteSegment {
            base,
            end: index.blocks.last().map_or(base, |block| block.end),
            bytes: index.blocks.iter().map(|block| u64::from(block.bytes)).sum(),
            max_timestamp,
            expires_from: if max_timestamp.get() < 0 { host.clock.wall() } else { max_timestamp },
            index: name,
            index_bytes,
            index_checksum,
            attached_bytes: attached.len() as u64,
            parts,
            seal,
        })
    }

    async fn close_block(&mut self) {
        let Some(block) = self.open.take() else { return };
        let host = &self.draft.remote.0.host;
        if self.part.is_empty() {
            self.parts.push(self.draft.next_name());
        }
        let part = self.parts.len() - 1;
        let number = self.blocks.len();
        self.blocks.push(Block {
            part: part as u32,
            position: self.part.len() as u32,
            bytes: self.batches.len() as u32,
            checksum: crc32c::crc32c(&self.batches),
            ..block
        });
        let object = (self.parts[part], ObjectKind::Part);
        self.seal.write(&host.random, object, number, &self.batches, &mut self.part);
        if let Some(mut attachment) = self.attachment.take() {
            // It may decompress, which must not hold up the downloads.
            let batches = take(&mut self.batches);
            let adding = host.tasks.blocking(move || {
                attachment.add(&batches);
                attachment
            });
            self.attachment = Some(adding.await);
        }
        self.batches.clear();
    }

    async fn write_part(&mut self) -> Result<(), TierError> {
        let Some(name) = self.parts.last().copied().filter(|_| !self.part.is_empty()) else {
            return Ok(());
        };
        let content = take(&mut self.part);
        let capacity = content.len();
        self.draft.put((name, ObjectKind::Part), content).await?;
        self.part.reserve(capacity);
        Ok(())
    }
}

async fn write_attached(
    draft: &Draft,
    seal: &Seal,
    name: ObjectName,
    attached: &[u8],
) -> Result<(), TierError> {
    let object = (name, ObjectKind::Attached);
    let mut content = Vec::new();
    for (number, piece) in attached.chunks(ATTACHED_PIECE_BYTES).enumerate() {
        let checked = [piece, &piece_checksum(object, number, piece)].concat();
        seal.write(&draft.remote.0.host.random, object, number, &checked, &mut content);
    }
    if content.is_empty() { Ok(()) } else { draft.put(object, content).await }
}
