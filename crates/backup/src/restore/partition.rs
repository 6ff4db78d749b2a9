//! Fills one log, from wherever it ends.
//!
//! A leader appends restored batches only at the offsets that they state. So after a batch of
//! another client it appends no more, and the last batch of a log shows whether all are restored
//! ones. A new run and a retry after a change of leader both begin with that check.

use bytes::Bytes;
use millrace_client::ClientError;
use millrace_command_support::failure::Failure;
use millrace_command_support::progress::Progress;
use millrace_model::{ErrorCode, Offset};
use millrace_protocol::batch::{BatchHeader, restored};

use super::layout::{self, Layout, LogEnd};
use crate::archive::Archive;
use crate::leader::Leader;
use crate::retry::{Stall, cannot};

/// A partition to be restored.
pub struct TargetLog<'a> {
    pub archive: &'a Archive,
    pub leader: Leader<'a>,
    pub layout: Layout<'a>,
}

impl TargetLog<'_> {
    /// The end of the committed log; `None` if its last batch is not from the backup.
    pub async fn position(&self) -> Result<Option<i64>, Failure> {
        let end = self.leader.end().await?;
        if end == 0 {
            return Ok(Some(0));
        }
        let fits = match self.leader.batch_before(end).await? {
            // Records are deleted only from a complete log.
            None => end == self.layout.end(),
            Some(last) if restored::is_filler(&last) => self.is_gap(&last).await?,
            Some(last) => layout::headers(&self.piece(self.layout.piece_of(end - 1)).await?)
                .any(|own| (own.base_offset, own.crc) == (last.base_offset, last.crc)),
        };
        Ok(fits.then_some(end))
    }

    /// Whether the backup has no record at the offsets of `filler`, and a restore would end it there.
    async fn is_gap(&self, filler: &BatchHeader) -> Result<bool, Failure> {
        let from = filler.base_offset;
        let to = filler.next_offset();
        let has_records = |own: BatchHeader| {
            own.record_count > 0 && own.base_offset < to && from < own.next_offset()
        };
        for number in self.layout.piece_of(from.get())..=self.layout.piece_of(to.get() - 1) {
            if layout::headers(&self.piece(number).await?).any(has_records) {
                return Ok(false);
            }
        }
        // A wider gap than one batch can span has several fillers.
        if filler.last_offset_delta == i32::MAX - 1 || to.get() >= self.layout.saved.end {
            return Ok(to.get() <= self.layout.saved.end);
        }
        let following = self.piece(self.layout.piece_of(to.get())).await?;
        Ok(layout::headers(&following).any(|own| own.base_offset == to))
    }

    /// Appends what the log lacks, and moves its start.
    pub async fn fill(self, progress: &Progress) -> Result<(), Failure> {
        let failed = || cannot(format!("restore {}", self.leader));
        Box::pin(self.append_all(progress)).await.map_err(failed())?;
        let Leader { cluster, topic, index, .. } = self.leader;
        if let start @ 1.. = self.layout.saved.start {
            let deleted = cluster.delete_records(topic, index, Offset(start)).await;
            deleted.map_err(Failure::from).map_err(failed())?;
        }
        Ok(())
    }

    async fn append_all(&self, progress: &Progress) -> Result<(), Failure> {
        let mixed =
            || Failure::new("another client wrote to it; stop that client, and delete the topic");
        let mut end = self.position().await?.ok_or_else(mixed)?;
        let mut uncounted = self.layout.saved.files.iter().peekable();
        let mut stall = Stall::default();
        let mut log = LogEnd::at(end);
        let mut number = self.layout.piece_of(end);
        loop {
            while let Some(file) = uncounted.next_if(|file| file.end <= end) {
                progress.advance(file.bytes.into());
            }
            if end == self.layout.end() {
                return Ok(());
            }
            let batches = self.layout.continuation(&mut log, number, &self.piece(number).await?);
            number += 1;
            let before = end;
            let appended = self.append(&batches, &mut end).await;
            if end > before {
                stall = Stall::default();
            }
            if let Err(error) = appended {
                // The log may end with batches whose answer was lost.
                let may_pass =
                    error.is_temporary() || error.code() == Some(ErrorCode::OffsetOutOfRange);
                if !may_pass || !stall.pause(self.leader.cluster).await {
                    return Err(error.into());
                }
                self.leader.cluster.refresh_after_error(self.leader.topic).await;
                end = self.position().await?.ok_or_else(mixed)?;
                log = LogEnd::at(end);
                number = self.layout.piece_of(end);
            }
        }
    }

    /// Appends the batches of a continuation from `end` on, and moves `end` behind the committed ones.
    async fn append(&self, piece: &[u8], end: &mut i64) -> Result<(), ClientError> {
        while let Some((batches, next)) = layout::next_request(piece, *end) {
            self.leader.append(batches).await?;
            *end = next;
        }
        Ok(())
    }

    async fn piece(&self, number: usize) -> Result<Bytes, Failure> {
        let Some(file) = self.layout.saved.files.get(number) else {
            return Ok(self.layout.last_piece());
        };
        let piece = self.layout.piece(number, &self.archive.batches(file).await?);
        piece.ok_or_else(|| {
            self.archive.fault(&file.key, "has different batches than its manifest lists")
        })
    }
}
