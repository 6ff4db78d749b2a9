//! Reads the metadata of Millrace or Kafka into the shell's tree.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_host::Disk;
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_quorum::inspect;

use super::layout::Layout;
use super::tree::Node;
use crate::files::{self, Segment, cannot_read};
use crate::metadata_record::MetadataRecord;

/// A segment of Millrace's log stands for its directory, since it needs the entries before it.
pub fn tree(disk: &dyn Disk, path: &Path) -> Result<Node, Failure> {
    let stored = if path.is_dir() {
        inspect::replay(disk, path)
    } else if path.is_file() && files::name(path).ends_with(".entries") {
        inspect::replay(disk, &path.with_file_name("."))
    } else if files::is_own_checkpoint(path) {
        inspect::read_checkpoint(disk, path)
    } else {
        return of_kafka(disk, path);
    };
    let stored = stored.map_err(|error| cannot_read(path, error))?;
    let mut layout = Layout::new();
    stored.image.records().for_each(|record| layout.add(&MetadataRecord::of_millrace(&record)));
    Ok(layout.finish(stored.end.cast_signed() - 1, stored.term.cast_signed()))
}

fn of_kafka(disk: &dyn Disk, path: &Path) -> Result<Node, Failure> {
    let mut segment = Segment::open(disk, path)?;
    if !files::name(path).ends_with(".checkpoint") {
        return Err(cannot_read(
            path,
            "name a metadata directory of Millrace or a .checkpoint file",
        ));
    }
    let broken = |error| cannot_read(path, error);
    let mut layout = Layout::new();
    let mut position = 0;
    let mut last = None;
    while let Some(batch) = segment.batch(position, u64::MAX)? {
        position += batch.bytes.len() as u64;
        let header = batch.check().and_then(|()| batch.header()).map_err(broken)?;
        last = Some(header);
        if header.is_control() {
            continue;
        }
        for record in batch.records(MAX_DECOMPRESSED_BATCH_BYTES).map_err(broken)?.iter() {
            let value = record.map_err(broken)?.value.unwrap_or_default();
            layout.add(&MetadataRecord::of_kafka(value).map_err(|why| cannot_read(path, why))?);
        }
    }
    // A control batch with the footer ends a snapshot.
    let footer = last.filter(|last| last.is_control() && position == segment.bytes);
    let footer = footer.ok_or_else(|| cannot_read(path, "it is cut off"))?;
    Ok(layout.finish(footer.base_offset.get().saturating_sub(1), footer.leader_epoch.get().into()))
}
