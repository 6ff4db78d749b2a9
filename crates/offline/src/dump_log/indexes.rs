//! The three indexes of a segment. The two sparse ones are compared with the segment.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_protocol::values::Value;
use millrace_storage::inspect::{self, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES, TimeEntry};

use super::Dump;
use super::findings::{Finding, absolute};
use crate::files::{self, Segment, cannot_read};

impl Dump<'_> {
    pub(super) fn offset_index(&mut self, path: &Path) -> Result<(), Failure> {
        let base = files::base_offset(path)?;
        let mut segment = self.open_segment(&path.with_extension("log"))?;
        let content = files::read(path)?;
        let entries = inspect::offset_entries(&content);
        let Some(last) = entries.last().map(|entry| offset(base, entry.offset)) else {
            return self.out.say("empty", format!("{} is empty.", path.display()), Value::Null);
        };
        if self.args.index_sanity_check {
            if last < base {
                return Err(Failure::new(format!(
                    "Corrupt index found, index file {} has non-zero size but the last offset is \
                     {last} which is less than the base offset {base}",
                    absolute(path)
                )));
            }
            return self.check_size("Index", path, content.len(), OFFSET_ENTRY_BYTES);
        }
        for entry in used(&entries, |entry| entry.offset) {
            let indexed = offset(base, entry.offset);
            let position = u64::from(entry.position);
            let limit = self.args.max_message_size;
            let batch = segment.batch(position, position.saturating_add(limit))?;
            let Some(Ok(found)) = batch.map(|batch| batch.last_offset()) else {
                let why =
                    format!("the segment has no batch of at most {limit} bytes at byte {position}");
                return Err(cannot_read(path, why));
            };
            if found.get() != indexed {
                self.findings.add(Finding::OffsetMismatch, path, indexed, found.get());
            }
            self.entry(object! {"offset": indexed, "position": entry.position}, position)?;
        }
        Ok(())
    }

    pub(super) fn time_index(&mut self, path: &Path) -> Result<(), Failure> {
        let base = files::base_offset(path)?;
        let log = path.with_extension("log");
        let mut segment = self.open_segment(&log)?;
        let positions = inspect::offset_entries(&files::read(&path.with_extension("index"))?);
        let positions = used(&positions, |entry| entry.offset);
        let content = files::read(path)?;
        let entries = inspect::time_entries(&content);
        if self.args.index_sanity_check {
            check_ends(path, base, &entries)?;
            return self.check_size("Time index", path, content.len(), TIME_ENTRY_BYTES);
        }
        let mut previous = -1;
        for entry in used(&entries, |entry| entry.offset) {
            let indexed = offset(base, entry.offset);
            let time = entry.timestamp.get();
            let before = &positions[..positions.partition_point(|at| at.offset <= entry.offset)];
            let position = before.last().map_or(0, |at| at.position.into());
            let (found, latest) = find(&mut segment, &log, position, indexed)?.unwrap_or((-1, -1));
            if found == indexed {
                if latest != time {
                    self.findings.add(Finding::TimestampMismatch, path, time, latest);
                }
                if previous >= time {
                    self.findings.add(Finding::TimestampOutOfOrder, path, time, previous);
                }
            } else {
                self.findings.add(Finding::OffsetNotFound, path, indexed, found);
            }
            self.entry(object! {"timestamp": time, "offset": indexed}, position)?;
            previous = time;
        }
        Ok(())
    }

    pub(super) fn transaction_index(&mut self, path: &Path) -> Result<(), Failure> {
        for (version, aborted) in inspect::aborted_transactions(&files::read(path)?) {
            self.out.add(object! {
                "version": version,
                "producerId": aborted.producer.get(),
                "firstOffset": aborted.first.get(),
                "lastOffset": aborted.last.get(),
                "lastStableOffset": aborted.stable.get(),
            });
            self.out.end("abortedTransaction")?;
        }
        Ok(())
    }

    fn entry(&mut self, fields: Value, position: u64) -> Result<(), Failure> {
        self.reached(position);
        if self.args.verify_index_only {
            return Ok(());
        }
        self.out.add(fields);
        self.out.end("indexEntry")
    }

    fn check_size(
        &mut self,
        what: &str,
        path: &Path,
        bytes: usize,
        entry_bytes: usize,
    ) -> Result<(), Failure> {
        if bytes.is_multiple_of(entry_bytes) {
            let text = format!("{} passed sanity check.", path.display());
            return self.out.say("passed", text, Value::Null);
        }
        Err(Failure::new(format!(
            "{what} file {} is corrupt, found {bytes} bytes which is neither positive nor a \
             multiple of {entry_bytes}",
            absolute(path)
        )))
    }
}

fn offset(base: i64, relative: u32) -> i64 {
    base.wrapping_add(relative.cast_signed().into())
}

/// The entries before the zeros with which Kafka fills the index of an open segment.
fn used<E>(entries: &[E], offset: impl Fn(&E) -> u32) -> &[E] {
    let zero = entries.iter().skip(1).position(|entry| offset(entry) == 0);
    zero.map_or(entries, |place| &entries[..=place])
}

fn check_ends(path: &Path, base: i64, entries: &[TimeEntry]) -> Result<(), Failure> {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };
    let times = ("timestamp", first.timestamp.get(), last.timestamp.get());
    for (what, first, last) in [times, ("offset", base, offset(base, last.offset))] {
        if last < first {
            return Err(Failure::new(format!(
                "Corrupt time index found, time index file ({}) has non-zero size but the last \
                 {what} is {last} which is less than the first {what} {first}",
                absolute(path)
            )));
        }
    }
    Ok(())
}

/// The last offset and the latest timestamp of the first batch from `position` on that reaches `offset`.
fn find(
    segment: &mut Segment,
    path: &Path,
    mut position: u64,
    offset: i64,
) -> Result<Option<(i64, i64)>, Failure> {
    let broken = |error| cannot_read(path, error);
    while let Some(batch) = segment.batch(position, u64::MAX)? {
        let last = batch.last_offset().map_err(broken)?.get();
        if last >= offset {
            let mut latest = -1;
            for record in batch.records(MAX_DECOMPRESSED_BATCH_BYTES).map_err(broken)?.iter() {
                latest = record.map_err(broken)?.timestamp.get().max(latest);
            }
            return Ok(Some((last, latest)));
        }
        position += batch.bytes.len() as u64;
    }
    Ok(None)
}
