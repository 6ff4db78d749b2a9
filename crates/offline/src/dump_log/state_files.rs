//! The files that describe the logs of a node: `manifest`, `millrace.replicas` and `millrace.runs`.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_model::Offset;
use millrace_protocol::values::Value;
use millrace_storage::StorageError;
use millrace_storage::inspect::{self, ManifestInfo, PrefixInfo};

use super::Dump;
use crate::files;

impl Dump<'_> {
    pub(super) fn log_manifest(&mut self, path: &Path) -> Result<(), Failure> {
        let manifest = self.read_manifest(path)?;
        self.line(
            "logManifest",
            object! {
                "topicId": manifest.id.topic.0,
                "partition": manifest.id.index,
                "run": hex(manifest.run),
                "logStartOffset": manifest.start.get(),
                "gapsEndOffset": manifest.gaps_end.get(),
                "droppedEndOffset": manifest.dropped_end.get(),
                "compactedEndOffset": manifest.compacted_end.get(),
                "erasure": manifest.erasure,
                "unprovenFromOffset": manifest.unproven_from.map(Offset::get),
                "journalKey": hex(manifest.journal_key),
            },
        )?;
        if let Some(matched) = manifest.matched {
            let fields = object! {
                "matchedInEpoch": matched.epoch.get(),
                "endOffset": matched.end.get(),
                "lastEpoch": matched.last_epoch.get(),
            };
            self.line("match", fields)?;
        }
        for (epoch, start) in manifest.epochs {
            self.line("epoch", object! {"leaderEpoch": epoch.get(), "startOffset": start.get()})?;
        }
        for segment in manifest.segments {
            self.out.add(object! {"segment": segment.base.get()});
            self.out.add(prefix(segment.synced));
            let state = object! {"closed": segment.is_closed, "endsEarly": segment.ends_early};
            self.line("segment", state)?;
            for announced in segment.announced {
                self.out.add(object! {"announcedForSegment": segment.base.get()});
                self.line("announcement", prefix(announced))?;
            }
        }
        self.invalid_end(path, manifest.invalid_bytes)
    }

    fn read_manifest(&self, path: &Path) -> Result<ManifestInfo, Failure> {
        // This reports a missing file as for all other kinds.
        files::read(path)?;
        match inspect::manifest(self.keys.disk.clone(), path.parent().unwrap_or(path)) {
            Ok(Some(manifest)) => Ok(manifest),
            Ok(None) => Err(files::cannot_read(path, "it is damaged, or needs another node's key")),
            Err(StorageError::Corrupt { why, .. }) => {
                let why = format!("{why}; name the node's properties with --config");
                Err(files::cannot_read(path, why))
            }
            Err(error) => Err(files::cannot_read(path, error)),
        }
    }

    pub(super) fn replica_table(&mut self, path: &Path) -> Result<(), Failure> {
        let table = inspect::replica_table(&files::read(path)?);
        let table = table.map_err(|why| files::cannot_read(path, why))?;
        let head = object! {
            "run": hex(table.run),
            "cleanShutdown": table.stop.is_some(),
            "brokerEpoch": table.stop.map(|epoch| epoch.get()),
        };
        self.line("table", head)?;
        for row in table.rows {
            let fields = object! {
                "topic": row.topic.as_str(),
                "partition": row.id.index,
                "topicId": row.id.topic.0,
                "logStartOffset": row.log_start.get(),
                "logEndOffset": row.log_end.get(),
                "lastEpoch": row.last_epoch.get(),
                "highWatermark": row.high_watermark.get(),
                "dormant": row.is_dormant,
                "size": row.is_dormant.then_some(row.size_bytes.cast_signed()),
            };
            self.line("replica", fields)?;
        }
        self.invalid_end(path, table.invalid_bytes)
    }

    pub(super) fn journal(&mut self, path: &Path) -> Result<(), Failure> {
        for entry in inspect::journal_entries(&files::read(path)?.into()) {
            let fields = object! {
                "topic": entry.topic,
                "partition": entry.partition,
                "run": hex(entry.run),
                "journalKey": hex(entry.key),
                "segment": entry.base,
                "position": entry.position.cast_signed(),
                "size": (entry.batches.len() as u64).cast_signed(),
            };
            self.line("journalEntry", fields)?;
        }
        Ok(())
    }

    pub(super) fn runs(&mut self, path: &Path) -> Result<(), Failure> {
        let runs = millrace_quorum::inspect::runs(&files::read(path)?);
        let runs = runs.ok_or_else(|| files::cannot_read(path, "it is damaged"))?;
        for run in runs.of_store {
            self.line("run", object! {"run": hex(run)})?;
        }
        for (controller, run) in runs.of_controllers {
            self.line("controllerRun", object! {"controller": controller.get(), "run": hex(run)})?;
        }
        Ok(())
    }

    fn line(&mut self, kind: &str, fields: Value) -> Result<(), Failure> {
        self.out.add(fields);
        self.out.end(kind)
    }
}

fn prefix(prefix: PrefixInfo) -> Value {
    object! {
        "endOffset": prefix.end.get(),
        "size": prefix.size.cast_signed(),
        "firstCrc": prefix.first_checksum,
        "digest": hex(prefix.digest),
    }
}

/// Numbers of 64 bits are text, since many readers of JSON would round them.
fn hex(number: u64) -> String {
    format!("{number:016x}")
}
