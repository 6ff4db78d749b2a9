//! The scrub reads all closed segments again and again, to find damaged batches while other
//! replicas still have them.
//!
//! It reads small pieces with pauses, at the configured rate, and occupies at most one blocking
//! thread. It leaves the page cache as it was. The position is written to disk now and then, so
//! that a broker that is restarted every day completes its passes. It opens a dormant log for itself,
//! reads its last segment too, and has it woken only if it finds damage.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_host::Disk;
use millrace_model::{Offset, PartitionId, Timestamp, TopicName};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::StoreInner;
use super::making::MakerJob;
use crate::directory::Directory;
use crate::error::StorageError;
use crate::log::{Log, LogMode, LogState};
use crate::names::{LogName, SCRUB};
use crate::segment_view::SegmentView;
use crate::table::PAGE_ROWS;
use crate::text_files;
use crate::verify::{SegmentVerifier, VerifyProgress};

/// Bytes of one piece: half a second's worth, within these bounds.
const MIN_PIECE_BYTES: u64 = 64 << 10;
const MAX_PIECE_BYTES: u64 = 4 << 20;

/// Least pause after a segment of a dormant log. To open such a log costs more than its few bytes say.
const DORMANT_PAUSE: Duration = Duration::from_millis(100);

/// Time between two writes of the position.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Longest sleep between two checks whether a pass is due.
const LONGEST_SLEEP: Duration = Duration::from_secs(3600);

/// Largest position file that is read; real ones have less than 400 bytes.
const MAX_POSITION_BYTES: u64 = 64 << 10;

/// The position of the pass over one directory.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ScrubPosition {
    /// When the pass began; `NONE` if there was none.
    began: Timestamp,
    /// The next segment; `None` if the pass is over.
    at: Option<(LogName, Offset)>,
}

impl Default for ScrubPosition {
    fn default() -> ScrubPosition {
        ScrubPosition { began: Timestamp::NONE, at: None }
    }
}

impl ScrubPosition {
    fn encode(&self) -> String {
        let at = match &self.at {
            Some(((topic, index), offset)) => format!("{topic} {index} {offset}\n"),
            None => String::new(),
        };
        format!("0\n{}\n{at}", self.began)
    }

    /// Reads the content of the file. A damaged one begins a new pass.
    fn decode(text: &str) -> Option<ScrubPosition> {
        let mut lines = text.lines();
        if lines.next()? != "0" {
            return None;
        }
        let began = Timestamp(lines.next()?.parse().ok()?);
        let Some(line) = lines.next() else {
            return Some(ScrubPosition { began, at: None });
        };
        let mut words = line.split(' ');
        let topic = TopicName::new(words.next()?).ok()?;
        let index = words.next()?.parse().ok()?;
        let offset = Offset(words.next()?.parse().ok()?);
        Some(ScrubPosition { began, at: Some(((topic, index), offset)) })
    }

    fn read(disk: &dyn Disk, directory: &Path) -> ScrubPosition {
        let text = text_files::read_text(disk, &directory.join(SCRUB), MAX_POSITION_BYTES);
        let position = text.ok().flatten().and_then(|text| ScrubPosition::decode(&text));
        position.unwrap_or_default()
    }
}

/// The scrub of one directory.
struct DirectoryScrub {
    /// The index of the directory in the store. A reference would keep the directory locked after
    /// the store is dropped.
    place: usize,
    position: ScrubPosition,
    saved: Instant,
    /// The logs of this pass by name, the next one last.
    left: Vec<(LogName, PartitionId)>,
    /// The dormant log that is being read.
    inspected: Option<Arc<Log>>,
    in_progress: Option<SegmentVerifier>,
}

/// Runs until the store is closed or dropped.
pub(super) async fn run(store: Weak<StoreInner>) {
    let Some(inner) = store.upgrade() else { return };
    let context = inner.context.clone();
    let delay = inner.context.options.initial_task_delay;
    let directories = inner.directories.iter();
    let paths: Vec<_> = directories.map(|open| open.directory.path.clone()).collect();
    drop(inner);
    // After a start the disks are busy.
    tokio::time::sleep(delay).await;
    let mut scrubs = Vec::new();
    for (place, path) in paths.into_iter().enumerate() {
        let disk = context.host.disk.clone();
        let reading = move || ScrubPosition::read(disk.as_ref(), &path);
        let position = context.host.tasks.blocking(reading).await;
        let saved = context.host.clock.now();
        scrubs.push(DirectoryScrub {
            place,
            position,
            saved,
            left: Vec::new(),
            inspected: None,
            in_progress: None,
        });
    }
    loop {
        for scrub in &mut scrubs {
            scrub.pass(&store).await;
        }
        let Some(inner) = StoreInner::if_open(&store) else { return };
        let now = context.host.clock.wall();
        let waits = scrubs.iter().map(|scrub| scrub.wait(&inner, now));
        let wait = waits.min().unwrap_or(LONGEST_SLEEP);
        drop(inner);
        tokio::time::sleep(wait.clamp(Duration::from_millis(1), LONGEST_SLEEP)).await;
    }
}

impl DirectoryScrub {
    fn directory<'a>(&self, inner: &'a StoreInner) -> &'a Arc<Directory> {
        &inner.directories[self.place].directory
    }

    /// Time until the next pass is due.
    fn wait(&self, inner: &StoreInner, now: Timestamp) -> Duration {
        if self.directory(inner).is_offline() {
            return LONGEST_SLEEP;
        }
        if self.position.at.is_some() || self.position.began == Timestamp::NONE {
            return Duration::ZERO;
        }
        let interval = inner.context.options.scrub_interval;
        let passed = now.get().saturating_sub(self.position.began.get());
        match u64::try_from(passed) {
            Ok(passed) => interval.saturating_sub(Duration::from_millis(passed)),
            // The clock was set back.
            Err(_) => interval,
        }
    }

    /// Runs one pass over the directory if it is due.
    async fn pass(&mut self, store: &Weak<StoreInner>) {
        let Some(inner) = StoreInner::if_open(store) else { return };
        let now = inner.context.host.clock.wall();
        if self.position.began > now && self.position.at.is_none() {
            // If the clock was set back, the scrub must not wait for it.
            self.position.began = now;
        }
        if !self.wait(&inner, now).is_zero() {
            return;
        }
        if self.position.at.is_none() {
            self.position.began = now;
        }
        self.list_logs(&inner).await;
        drop(inner);
        while let Some(inner) = StoreInner::if_open(store)
            && !self.directory(&inner).is_offline()
        {
            let rate = inner.scrub_rate.load(Ordering::Relaxed);
            if rate == 0 {
                // The wait is limited, so that the store can be dropped.
                let _ = tokio::time::timeout(LONGEST_SLEEP, inner.scrub_changed.notified()).await;
                continue;
            }
            let Some(bytes) = self.step(&inner, rate).await else { return };
            drop(inner);
            let mut pause = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate);
            if self.inspected.is_some() && self.in_progress.is_none() {
                pause = pause.max(DORMANT_PAUSE);
            }
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Lists the logs from the position on.
    async fn list_logs(&mut self, inner: &Arc<StoreInner>) {
        let directory = self.directory(inner).clone();
        let from = self.position.at.clone();
        let list = move |_: &StoreInner| {
            let mut left = logs_to_read(&directory);
            left.retain(|(key, _)| from.as_ref().is_none_or(|(from, _)| key >= from));
            left.sort_by(|a, b| b.cmp(a));
            left.dedup();
            left
        };
        self.left = inner.blocking(list).await;
    }

    /// Reads the next piece. Returns its bytes; `None` if the pass is over.
    async fn step(&mut self, inner: &Arc<StoreInner>, rate: u64) -> Option<u64> {
        if self.in_progress.is_none() {
            self.in_progress = self.next_segment(inner).await;
        }
        let Some(mut verifier) = self.in_progress.take() else {
            self.position.at = None;
            inner.context.scrubbed.lock().passes += 1;
            self.save_position(inner).await;
            return None;
        };
        let bytes = (rate / 2).clamp(MIN_PIECE_BYTES, MAX_PIECE_BYTES);
        let verify = move || (verifier.verify_next_keeping_cache(bytes), verifier);
        let (progress, verifier) = inner.context.host.tasks.blocking(verify).await;
        let read = match progress {
            Ok(VerifyProgress::More(read)) => {
                self.in_progress = Some(verifier);
                read
            }
            Ok(VerifyProgress::Done(read)) => {
                self.report_dormant_damage(inner);
                self.passed();
                read
            }
            // The file became shorter while it was read. The next pass finds that.
            Err(StorageError::Corrupt { .. }) => {
                self.passed();
                0
            }
            // The directory failed.
            Err(_) => 0,
        };
        inner.context.scrubbed.lock().bytes += read;
        if inner.context.host.clock.now() >= self.saved + SAVE_INTERVAL {
            self.save_position(inner).await;
        }
        Some(read)
    }

    /// The current segment is done.
    fn passed(&mut self) {
        if let Some((_, offset)) = &mut self.position.at {
            *offset = offset.next();
        }
    }

    /// Has a dormant log woken if the segment that was just read is damaged.
    fn report_dormant_damage(&self, inner: &StoreInner) {
        let Some((log, (_, base))) = self.inspected.as_ref().zip(self.position.at.as_ref()) else {
            return;
        };
        let state = log.state();
        let is_damaged = state.damages.is_in(*base);
        drop(state);
        if is_damaged {
            inner.note_suspect(&log.directory(), log.id(), Some(*base));
        }
    }

    /// The log of a partition, which is opened for the scrub if it is dormant.
    async fn log(
        &mut self,
        inner: &StoreInner,
        key: &LogName,
        id: PartitionId,
    ) -> Option<Arc<Log>> {
        let is_usable =
            |log: &Arc<Log>| log.id() == id && log.state().active().files.check().is_ok();
        if let Some(inspected) = self.inspected.take_if(|log| !is_usable(log)) {
            inner.inspected.lock().remove(&inspected.id());
        }
        let awake = || inner.logs.read().get(&id).cloned();
        if self.inspected.is_none() && awake().is_none() {
            let (reply, opened) = oneshot::channel();
            inner.makers.of(&key.0, key.1).submit(MakerJob::Inspect(id, reply));
            self.inspected = opened.await.ok().and_then(Result::ok);
        }
        self.inspected.clone().or_else(awake)
    }

    /// The next segment of this log or the next one.
    async fn next_segment(&mut self, inner: &StoreInner) -> Option<SegmentVerifier> {
        while let Some((key, id)) = self.left.last().cloned() {
            let from = match &self.position.at {
                Some((at, offset)) if *at == key => *offset,
                _ => Offset::ZERO,
            };
            let found = self.log(inner, &key, id).await.and_then(|log| {
                let next = resting_segment(&log.state(), from)?;
                Some((log, next))
            });
            let Some((log, segment)) = found else {
                if self.inspected.take().is_some() {
                    inner.inspected.lock().remove(&id);
                }
                self.left.pop();
                continue;
            };
            self.position.at = Some((key, segment.base()));
            return Some(SegmentVerifier::of(log, segment));
        }
        None
    }

    async fn save_position(&mut self, inner: &StoreInner) {
        let context = &inner.context;
        self.saved = context.host.clock.now();
        let directory = self.directory(inner);
        if directory.is_offline() || directory.is_full() {
            return;
        }
        let path = directory.path.join(SCRUB);
        let text = self.position.encode();
        let disk = context.host.disk.clone();
        // If this fails, a later pass begins earlier than necessary.
        let _ = context.host.tasks.blocking(move || text_files::replace(&*disk, &path, text)).await;
    }
}

/// The first segment with a base from `from` on that no longer grows.
fn resting_segment(state: &LogState, from: Offset) -> Option<SegmentView> {
    let mut closed = state.complete_segments(from).map(|segment| (*segment).clone());
    closed.find(|segment| segment.base() >= from).or_else(|| {
        let last = state.view(state.segments.len() - 1);
        (state.mode == LogMode::Dormant && last.base() >= from && last.size > 0).then_some(last)
    })
}

/// The open logs of a directory, and the dormant ones that have records.
fn logs_to_read(directory: &Directory) -> Vec<(LogName, PartitionId)> {
    let mut logs: Vec<_> = directory.open_logs().iter().map(|log| (log.name(), log.id())).collect();
    let mut after = None;
    loop {
        let before = after;
        for (id, row) in directory.table.lock().behind(after).take(PAGE_ROWS) {
            logs.extend((row.is_asleep() && row.size_bytes > 0).then(|| (row.name(id), id)));
            after = Some(id);
        }
        if after == before {
            return logs;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_file_is_read_as_written() {
        let topic = TopicName::new("a.b").unwrap();
        let positions = [
            ScrubPosition::default(),
            ScrubPosition {
                began: Timestamp(1_700_000_000_000),
                at: Some(((topic, 7), Offset(12))),
            },
        ];
        for position in positions {
            assert_eq!(ScrubPosition::decode(&position.encode()), Some(position));
        }
        for bad in ["", "1\n5\n", "0\n", "0\nx\n", "0\n5\ntopic\n", "0\n5\nt 0 x\n"] {
            assert_eq!(ScrubPosition::decode(bad), None, "{bad:?}");
        }
    }
}
