//! Millrace's metadata log and checkpoints. An entry is printed as a batch whose records all have the
//! entry's index as their offset.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_metadata::Record;
use millrace_protocol::values::Value;
use millrace_quorum::inspect::{self, Content, StoredEntry};

use super::Dump;
use crate::files::cannot_read;
use crate::metadata_record::MetadataRecord;

impl Dump<'_> {
    pub(super) fn own_log(&mut self, path: &Path) -> Result<(), Failure> {
        self.log_start(path)?;
        let (entries, unreadable) =
            inspect::entries(&*self.keys.disk, path).map_err(|error| cannot_read(path, error))?;
        let end = self.args.max_bytes.unwrap_or(u64::MAX);
        for entry in entries.iter().take_while(|entry| entry.position + entry.size as u64 <= end) {
            self.own_entry(entry)?;
        }
        self.invalid_end(path, unreadable as u64)
    }

    pub(super) fn own_checkpoint(&mut self, path: &Path) -> Result<(), Failure> {
        let state = inspect::read_checkpoint(&*self.keys.disk, path)
            .map_err(|error| cannot_read(path, error))?;
        self.snapshot_end(state.end.cast_signed(), state.term.cast_signed())?;
        (0..)
            .zip(state.image.records())
            .try_for_each(|(offset, record)| self.own_record(offset, &record))
    }

    fn own_entry(&mut self, entry: &StoredEntry) -> Result<(), Failure> {
        let offset = entry.index.cast_signed();
        let term = entry.term.cast_signed();
        let batch = if let Content::Batch(batch) = &entry.content { Some(batch) } else { None };
        self.out.add(object! {
            "baseOffset": offset,
            "lastOffset": offset,
            "count": batch.map_or(1, |batch| batch.records.len() as i64),
            "partitionLeaderEpoch": term,
            "isControl": batch.is_none(),
            "position": entry.position.cast_signed(),
            "size": entry.size as i64,
        });
        if let Some(batch) = batch {
            self.out.add(object! {"basedOn": batch.based_on.get().cast_signed()});
        }
        self.out.end("batch")?;
        let (label, content) = match &entry.content {
            Content::Batch(batch) => {
                return batch.records.iter().try_for_each(|record| self.own_record(offset, record));
            }
            _ if !self.prints_records() || self.args.skip_record_metadata => return Ok(()),
            Content::LeaderChange => ("LeaderChange:", object! {"epoch": term}),
            Content::Voters(voters) => {
                let voters = voters.iter().map(|(id, address)| {
                    let endpoint = object! {"host": address.host.as_str(), "port": address.port};
                    object! {
                        "voterId": id.node.get(),
                        "voterDirectoryId": id.directory.0,
                        "endpoints": Value::List(vec![endpoint]),
                    }
                });
                ("KRaftVoters", object! {"voters": Value::from_iter(voters)})
            }
        };
        self.out.add(object! {"offset": offset});
        self.out.add_control(label, content);
        self.out.end("record")
    }

    fn own_record(&mut self, offset: i64, record: &Record) -> Result<(), Failure> {
        if !self.prints_records() {
            return Ok(());
        }
        if !self.args.skip_record_metadata {
            self.out.add(object! {"offset": offset});
        }
        if self.decoder.is_some() {
            self.out.add(object! {"payload": MetadataRecord::of_millrace(record)});
        }
        self.out.end("record")
    }
}
