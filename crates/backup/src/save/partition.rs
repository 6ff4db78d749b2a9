//! Copies the new batches of one partition into files.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use millrace_command_support::failure::Failure;
use millrace_command_support::progress::Progress;
use millrace_protocol::batch::{self, BatchHeader, check_crc, restored};
use tokio::time::Instant;

use super::journal::{Interrupted, Journal};
use crate::archive::{Archive, data_key};
use crate::erasures::Erasures;
use crate::leader::Leader;
use crate::limits::{
    FILE_BYTES, MAX_CATCH_UPS, MAX_NOTED_GAPS, MAX_RESTARTS, REQUEST_BYTES, RETRY_BACKOFF,
};
use crate::manifest::{DataFile, Partition, Topic};
use crate::retry::{Stall, cannot};

/// What the partitions of one backup share.
pub struct Run<'a> {
    pub archive: &'a Archive,
    pub snapshot: u32,
    /// Tells this run from others for the same snapshot.
    pub id: u64,
    /// What earlier runs for this snapshot have copied.
    pub interrupted: Interrupted,
    pub journal: Journal,
    /// The count and the size of the files so far.
    pub files: Cell<u64>,
    pub bytes: Cell<u64>,
    pub transaction_wait: Duration,
    pub progress: Progress,
    /// The topics with a log that has lost records of the previous snapshot.
    pub truncated: RefCell<BTreeSet<String>>,
    /// The topics with a log in which the last saved batch has changed. That is a loss unless an erasure explains it.
    pub rewritten: RefCell<BTreeSet<String>>,
    /// The erasures when the run began.
    pub erasures: Erasures,
}

/// How a log differs from what was saved of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    /// The log lacks the last saved offset, or has it from another leader.
    Truncated,
    /// The last saved batch has another checksum: keys were erased, or the whole cluster was put back.
    Rewritten,
}

impl Run<'_> {
    /// Notes that a log may have lost saved records.
    pub fn note_difference(&self, leader: Leader<'_>, difference: Difference) {
        let topics = match difference {
            Difference::Truncated => &self.truncated,
            Difference::Rewritten => &self.rewritten,
        };
        topics.borrow_mut().insert(leader.topic.to_owned());
    }

    /// Tells the operator why earlier files of a partition are not used.
    pub fn note_anew(&self, leader: Leader<'_>, why: &str) {
        self.progress.suspend(|| eprintln!("Note: saving {leader} from its start, because {why}."));
    }
}

/// Where a snapshot of a partition ends.
#[derive(Clone, Copy)]
pub struct Cut {
    /// The high watermark at the start of the topic's stage.
    pub end: i64,
    /// Until this time, the copy goes beyond `end` for the markers of earlier transactions. A
    /// producer learns of its commit before the markers are written.
    pub deadline: Instant,
}

struct Copier<'a> {
    run: &'a Run<'a>,
    leader: Leader<'a>,
    cut: Cut,
    /// The copy so far. It counts the batches of `buffer`, but has no file for them yet.
    saved: Partition,
    buffer: Vec<u8>,
    oldest_ms: Option<i64>,
    topic: &'a Topic,
    /// Whether the topic is compacted, so that gaps are expected.
    is_compacted: bool,
    /// How many files of `saved` the journal knows.
    noted_files: usize,
    /// Whether the copy continues that of an earlier backup.
    is_continued: bool,
}

/// Continues `base` up to the cut, or saves the whole log if that does not continue it.
pub async fn save(
    run: &Run<'_>,
    leader: Leader<'_>,
    topic: &Topic,
    mut base: Option<Partition>,
    mut cut: Cut,
) -> Result<Partition, Failure> {
    for _ in 0..=MAX_RESTARTS {
        // A log that has never had a record needs no request, and a read would wake its replica.
        if cut.end == 0 && base.as_ref().is_none_or(|base| base.end == 0) {
            return Ok(Partition::default());
        }
        let start = leader.start().await?;
        let empty = Partition { end: start, ..Partition::default() };
        let is_continued = base.is_some();
        let mut saved = base.take().unwrap_or(empty);
        // The files before the previous log start are dropped, so it cannot go back.
        saved.start = saved.start.max(start);
        saved.files.retain(|file| file.end > start);
        saved.gaps.retain(|gap| *gap >= start);
        let mut copier = Copier {
            run,
            leader,
            cut,
            saved,
            buffer: Vec::new(),
            oldest_ms: None,
            topic,
            is_compacted: topic.is_compacted(),
            noted_files: 0,
            is_continued,
        };
        let difference = compare(leader, topic, &copier.saved).await?;
        if difference.is_none() && copier.copy_all(topic).await? {
            copier.close_file().await?;
            return Ok(copier.saved);
        }
        let start = leader.start().await?;
        let end = copier.saved.end;
        let why = if start > end {
            format!("offsets {end} to {} were deleted before a backup saved them", start - 1)
        } else {
            let difference = difference.unwrap_or(Difference::Truncated);
            run.note_difference(leader, difference);
            match difference {
                Difference::Truncated => format!("its log was truncated below offset {end}"),
                Difference::Rewritten => {
                    format!("its log was truncated or erased below offset {end}")
                }
            }
        };
        run.note_anew(leader, &why);
        cut.end = leader.end().await?;
    }
    Err(Failure::new("its records are deleted faster than they are saved; raise its retention"))
}

/// How the log may have lost records of `saved`, other than by a deletion at its start.
pub async fn difference(
    leader: Leader<'_>,
    topic: &Topic,
    saved: &Partition,
) -> Result<Option<Difference>, Failure> {
    if saved.end == 0 {
        return Ok(None);
    }
    let Some(difference) = compare(leader, topic, saved).await? else { return Ok(None) };
    Ok((leader.start().await? <= saved.end).then_some(difference))
}

/// Whether there is a [`difference`], or a compacted log has another last batch. Compaction may be
/// the cause, so this is no loss; but so may a cluster that was put back to an earlier state.
pub async fn has_changed(
    leader: Leader<'_>,
    topic: &Topic,
    saved: &Partition,
) -> Result<bool, Failure> {
    if difference(leader, topic, saved).await?.is_some() {
        return Ok(true);
    }
    let Some((_, crc)) = saved.last_batch.filter(|_| topic.is_compacted()) else {
        return Ok(false);
    };
    Ok(leader.batch_before(saved.end).await?.is_some_and(|last| last.crc != crc))
}

/// `None` if the log still has what was saved last. Leader epochs show a truncation. Only the
/// checksum shows that a whole cluster was put back to an earlier state.
async fn compare(
    leader: Leader<'_>,
    topic: &Topic,
    saved: &Partition,
) -> Result<Option<Difference>, Failure> {
    let Partition { start, end, last_batch, .. } = *saved;
    if start > end || leader.fetch(end, last_batch.map(|(epoch, _)| epoch), 1).await?.is_none() {
        return Ok(Some(Difference::Truncated));
    }
    let Some((_, crc)) = last_batch.filter(|_| !topic.is_compacted()) else { return Ok(None) };
    Ok(leader
        .batch_before(end)
        .await?
        .filter(|last| last.crc != crc)
        .map(|_| Difference::Rewritten))
}

impl Copier<'_> {
    /// Copies up to the cut, and a compacted log up to its present end: compaction may have removed
    /// a key's record before the cut because of a newer one behind it.
    async fn copy_all(&mut self, topic: &Topic) -> Result<bool, Failure> {
        let mut is_whole = self.copy().await?;
        for _ in 0..MAX_CATCH_UPS {
            if !is_whole || !topic.is_compacted() {
                break;
            }
            self.cut.end = self.leader.end().await?;
            if self.cut.end <= self.saved.end {
                break;
            }
            is_whole = self.copy().await?;
        }
        Ok(is_whole)
    }

    /// Copies up to the cut. False if the log lost the next batch meanwhile.
    async fn copy(&mut self) -> Result<bool, Failure> {
        let clock = &self.leader.cluster.host().clock;
        let mut goal = self.cut.end;
        let mut is_last_look = false;
        let mut stall = Stall::default();
        while !self.is_complete() {
            let from = self.saved.end;
            if from >= goal {
                if is_last_look {
                    break;
                }
                is_last_look = clock.now() >= self.cut.deadline;
                tokio::time::sleep_until(self.cut.deadline.min(clock.now() + RETRY_BACKOFF)).await;
                goal = self.leader.end().await?;
                continue;
            }
            let Some(batches) = self.fetch().await? else { return Ok(false) };
            self.take(&batches).map_err(cannot(format!("read after offset {from}")))?;
            if self.saved.end > from {
                stall = Stall::default();
            } else if !stall.pause(self.leader.cluster).await {
                return Err(Failure::new(format!(
                    "its leader returned no batch at offset {from}; if the topic has a tier, check \
                     the object store"
                )));
            }
            if self.buffer.len() >= FILE_BYTES {
                self.close_file().await?;
            }
        }
        Ok(true)
    }

    fn is_complete(&self) -> bool {
        let mut open = self.saved.open_transactions.values();
        self.saved.end >= self.cut.end && open.all(|(_, first)| *first >= self.cut.end)
    }

    async fn fetch(&self) -> Result<Option<Bytes>, Failure> {
        let last_epoch = self.saved.last_batch.map(|(epoch, _)| epoch);
        Ok(self.leader.read(self.saved.end, last_epoch, REQUEST_BYTES).await?)
    }

    /// Buffers the whole batches of an answer that belong to the snapshot.
    fn take(&mut self, batches: &[u8]) -> Result<(), batch::BatchError> {
        for batch in batch::batches(batches) {
            let bytes = &*batch?.in_current_format()?;
            let header = check_crc(bytes)?;
            if header.next_offset().get() > self.saved.end && !self.is_complete() {
                self.buffer.extend_from_slice(bytes);
                self.note(&header);
            }
        }
        Ok(())
    }

    fn note(&mut self, header: &BatchHeader) {
        if restored::lost_part(header).is_some() {
            let leader = self.leader;
            let offset = header.base_offset;
            self.run.progress.suspend(|| {
                eprintln!("WARN: the cluster has lost records of {leader} before offset {offset}.");
            });
            if self.is_continued {
                self.run.note_difference(leader, Difference::Truncated);
            }
        }
        let is_behind_gap = header.base_offset.get() > self.saved.end && !self.is_compacted;
        if is_behind_gap && self.saved.gaps.len() < MAX_NOTED_GAPS {
            self.saved.gaps.push(self.saved.end);
        }
        self.saved.end = header.next_offset().get();
        self.saved.last_batch = Some((header.leader_epoch.get(), header.crc));
        if let time @ 0.. = header.max_timestamp.get() {
            self.oldest_ms = Some(self.oldest_ms.map_or(time, |oldest| oldest.min(time)));
        }
        let open = &mut self.saved.open_transactions;
        let producer = header.producer_id.get();
        if header.is_control() {
            open.remove(&producer);
        } else if header.is_transactional() {
            open.entry(producer)
                .or_insert_with(|| (header.producer_epoch.get(), header.base_offset.get()));
        }
    }

    async fn close_file(&mut self) -> Result<(), Failure> {
        let run = self.run;
        let content = Bytes::from(std::mem::take(&mut self.buffer));
        if content.is_empty() {
            return Ok(());
        }
        let file = DataFile {
            key: data_key(run.snapshot, run.id, run.files.replace(run.files.get() + 1)),
            end: self.saved.end,
            oldest_ms: self.oldest_ms.take(),
            bytes: content.len().try_into().expect("a file exceeds its size by one answer at most"),
            crc32c: crc32c::crc32c(&content),
            seen: None,
        };
        if !run.archive.store.create(&file.key, content).await? {
            return Err(run.archive.fault(&file.key, "exists already"));
        }
        run.bytes.set(run.bytes.get() + u64::from(file.bytes));
        run.progress.set(run.bytes.get());
        self.saved.files.push(file);
        run.journal.note(self.topic, self.leader.index, &self.saved, self.noted_files);
        self.noted_files = self.saved.files.len();
        Box::pin(run.journal.write_if_due(run.archive)).await;
        Ok(())
    }
}
