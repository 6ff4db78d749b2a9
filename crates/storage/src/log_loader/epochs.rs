//! Finds the leader epochs of a log that is being opened.
//!
//! Usually the epoch file and the newest batches agree, and no more is read. Otherwise the headers of
//! all batches are read, and [`RecoveredEpochs`] weighs them against the file.

use millrace_host::log_grouped;
use millrace_model::{Offset, PartitionId};

use super::LogLoader;
use crate::batch::Header;
use crate::epochs::{Epochs, RecoveredEpochs, Witness};
use crate::error::StorageError;
use crate::files::Folder;
use crate::names::{FileKind, LEADER_EPOCHS};
use crate::scan::Scanner;
use crate::text_files;

/// Largest leader epoch file that is read: some 3,000,000 epochs.
const MAX_EPOCHS_BYTES: u64 = 64 << 20;

/// The epoch file of a folder.
#[derive(Default)]
pub(super) struct EpochFile {
    /// `None` if the file is missing or damaged.
    epochs: Option<Epochs>,
    pub(super) has_checksum: bool,
    /// A release that makes end marks has written the file.
    pub(super) has_tag: bool,
}

impl EpochFile {
    pub(super) fn read(folder: &Folder, id: PartitionId) -> Result<EpochFile, StorageError> {
        let path = folder.path.join(LEADER_EPOCHS);
        let text = match text_files::read_text(folder.disk.as_ref(), &path, MAX_EPOCHS_BYTES) {
            Ok(Some(text)) => text,
            Ok(None) => return Ok(EpochFile::default()),
            // Decoding refuses an empty text.
            Err(StorageError::Corrupt { .. }) => String::new(),
            Err(error) => return Err(error),
        };
        // The batches have the epochs too, so a damaged file is no error.
        let entries = text_files::decode_epochs(id, &text).inspect_err(|why| {
            tracing::warn!(path = %path.display(), why, "leader epoch file is damaged; reading the epochs from the batches");
        });
        let epochs = entries.ok().map(Epochs::from_file);
        let has_tag = text_files::last_tag(&text).is_some();
        Ok(EpochFile { epochs, has_checksum: text_files::has_checksum(&text), has_tag })
    }

    /// The first offset that the file knows.
    pub(super) fn start(&self) -> Option<Offset> {
        self.epochs.as_ref()?.entries().first().map(|(_, start)| *start)
    }

    /// Whether the file has entries and no checksum: Kafka wrote it, or it has lost its end.
    pub(super) fn lacks_checksum(&self) -> bool {
        self.start().is_some() && !self.has_checksum
    }
}

impl LogLoader<'_> {
    /// Prepares for the claims of the scanned batches.
    pub(super) fn begin_epochs(
        &mut self,
        bases: &[Offset],
        log_start: Option<Offset>,
    ) -> Result<(), StorageError> {
        if log_start.is_none() && self.begins_before(bases, self.epoch_file.start())? {
            self.epoch_file.epochs = None;
        }
        let current_end = if self.ends_cleanly() {
            Offset(i64::MAX)
        } else if self.epoch_file.lacks_checksum() {
            // Kafka does not write the file before its checkpoints.
            Offset::ZERO
        } else {
            self.recovery_point.max(self.high_watermark)
        };
        let in_file = self.epoch_file.epochs.clone().unwrap_or_default();
        self.found.epochs = RecoveredEpochs::new(in_file, self.log_start, current_end);
        Ok(())
    }

    /// The epochs of the loaded segments. A segment with a batch of a wrong epoch becomes a suspect.
    pub(super) fn finish_epochs(&mut self) -> Result<Epochs, StorageError> {
        let mut claims = std::mem::take(&mut self.found.epochs);
        if let Some(last) = self.found.last_batch.filter(|_| !claims.has_claims()) {
            claims.claim(&last);
        }
        let mut is_unusable = self.epoch_file.epochs.is_none();
        let lacks_checksum = self.epoch_file.lacks_checksum();
        if lacks_checksum && self.adopted_gaps.is_none() {
            // The file may have lost digits with its checksum. It counts only if all batches agree.
            let in_file = self.epoch_file.epochs.clone().unwrap_or_default();
            claims = RecoveredEpochs::new(in_file, self.log_start, Offset(i64::MAX));
            self.claim_all(&mut claims)?;
            is_unusable = claims.is_contradicted();
            if is_unusable {
                claims = RecoveredEpochs::new(Epochs::default(), self.log_start, Offset::ZERO);
                self.claim_all(&mut claims)?;
            }
        } else if (is_unusable || claims.is_contradicted()) && self.found.has_unclaimed {
            self.claim_all(&mut claims)?;
        }
        let is_contradicted = !is_unusable && claims.is_contradicted();
        let (mut epochs, doubted) = claims.settle(&self.witnesses());
        if is_contradicted && epochs.changes() > 0 {
            log_grouped!(
                warn,
                self.folder.path.display(),
                "the leader epoch file is older than the batches; making it anew from them"
            );
        }
        if lacks_checksum || (is_unusable && !self.found.segments.is_empty()) {
            epochs.note_unwritten();
        }
        for offset in doubted {
            let mut bases = self.found.segments.iter().map(|segment| segment.base);
            self.found.suspects.extend(bases.rfind(|base| *base <= offset));
        }
        self.found.suspects.sort_unstable();
        self.found.suspects.dedup();
        Ok(epochs)
    }

    /// Replaces the claims by those of all batches.
    fn claim_all(&self, claims: &mut RecoveredEpochs) -> Result<(), StorageError> {
        claims.forget_claims();
        for segment in self.found.segments.iter().filter(|segment| segment.size > 0) {
            let claim = |header: &Header| claims.claim(header);
            let file = self.folder.reader(segment.base, FileKind::Log)?;
            file.read(|file| Scanner::headers(file, 0, segment.size).for_each(claim))?;
        }
        Ok(())
    }

    fn witnesses(&self) -> Vec<Witness> {
        let of_mark = self
            .end_mark
            .map(|mark| Witness { epoch: mark.epoch, offsets: mark.epoch_start..Offset(i64::MAX) });
        of_mark.into_iter().chain(self.params.row_witness.clone()).collect()
    }
}
