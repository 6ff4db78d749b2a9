//! The objects of a tier, in a store's folder or downloaded under their own names. A sealed object
//! needs a manifest beside it, which has its key; a sealed part also needs its index.

use std::path::Path;

use bytes::Bytes;
use millrace_command_support::failure::Failure;
use millrace_model::ObjectName;
use millrace_protocol::batch;
use millrace_protocol::values::Value;
use millrace_tier::{Manifest, Object, ObjectKind, SegmentIndex, TierError, object_key, parse_key};

use super::Dump;
use crate::files::{self, cannot_read};

const IF_SEALED: &str = "if it is sealed, put its manifest and its index beside it";

impl Dump<'_> {
    pub(super) fn object(&mut self, path: &Path, object: Object) -> Result<(), Failure> {
        let stored = Bytes::from(files::read(path)?);
        let broken = |error: TierError| cannot_read(path, error);
        match object.1 {
            ObjectKind::Manifest | ObjectKind::Spare => {
                self.manifest(&Manifest::decode_without_keys(&stored).map_err(broken)?)
            }
            ObjectKind::Index => {
                let manifest = self.sealing_manifest(path, object)?;
                let mut segments = manifest.iter().flat_map(|manifest| &manifest.segments);
                let index = match segments.find(|segment| segment.index == object.0) {
                    Some(segment) => segment.index_in(&stored).map_err(broken)?,
                    None => SegmentIndex::decode(&stored)
                        .map_err(|error| cannot_read(path, format!("{error}; {IF_SEALED}")))?,
                };
                self.blocks(&index)
            }
            ObjectKind::Part => {
                let manifest = self.sealing_manifest(path, object)?;
                let mut segments = manifest.iter().flat_map(|manifest| &manifest.segments);
                let sealed = segments.find(|one| one.is_sealed() && one.parts.contains(&object.0));
                let Some(segment) = sealed else { return self.part(path, &stored) };
                let index = path.with_file_name(object_key("", segment.index, ObjectKind::Index));
                let index = segment.index_in(&files::read(&index)?).map_err(broken)?;
                self.part(path, &segment.batches_in(&index, object.0, &stored).map_err(broken)?)
            }
            ObjectKind::Snapshot => {
                let manifest = self.sealing_manifest(path, object)?;
                match manifest.and_then(|manifest| manifest.snapshot) {
                    Some(snapshot) => {
                        self.producers(&snapshot.producers_in(&stored).map_err(broken)?)
                    }
                    None => self.producers(&stored),
                }
            }
            ObjectKind::Attached => {
                eprintln!("Ignoring the index of keys {}", path.display());
                Ok(())
            }
        }
    }

    /// The newest manifest beside an object that names it, unsealed; `None` if there is none, or
    /// if that one seals nothing.
    fn sealing_manifest(&self, path: &Path, object: Object) -> Result<Option<Manifest>, Failure> {
        let entries = std::fs::read_dir(path.with_file_name(".")).into_iter().flatten().flatten();
        let objects = entries.filter_map(|entry| parse_key(entry.file_name().to_str()?));
        let mut manifests =
            Vec::from_iter(objects.filter(|(_, kind)| *kind == ObjectKind::Manifest));
        manifests.sort_unstable();
        for (name, kind) in manifests.into_iter().rev() {
            let key = object_key("", name, kind);
            // A broker may delete an old manifest at any time.
            let content = files::read(&path.with_file_name(&key)).unwrap_or_default();
            let locked = Manifest::decode_without_keys(&content).ok();
            let Some(locked) = locked.filter(|one| one.objects().contains(&object)) else {
                continue;
            };
            let Some(id) = locked.master_key else { break };
            let Some(keys) = &self.keys.master else {
                let why = format!(
                    "its tier is sealed under the master key {id}; name a node's properties with --config"
                );
                return Err(cannot_read(path, why));
            };
            let manifest = Manifest::decode(&content, &key, Some(keys));
            return manifest.map(Some).map_err(|error| cannot_read(path, error));
        }
        Ok(None)
    }

    fn manifest(&mut self, manifest: &Manifest) -> Result<(), Failure> {
        let file = |name: ObjectName, kind| object_key("", name, kind);
        self.out.add(object! {
            "topic": manifest.topic.as_str(),
            "partition": manifest.partition,
            "partitionCount": manifest.partition_count,
            "endOffset": manifest.end.get(),
            "snapshot": manifest.snapshot.as_ref().map(|one| file(one.name, ObjectKind::Snapshot)),
            "masterKey": manifest.master_key.as_deref(),
        });
        self.out.end("manifest")?;
        for (name, value) in &manifest.settings {
            self.out.add(object! {"setting": name.as_str(), "value": value.as_str()});
            self.out.end("setting")?;
        }
        for (epoch, start) in &manifest.epochs {
            self.out.add(object! {"leaderEpoch": epoch.get(), "startOffset": start.get()});
            self.out.end("leaderEpoch")?;
        }
        for segment in &manifest.segments {
            self.out.add(object! {
                "baseOffset": segment.base.get(),
                "lastOffset": segment.end.get() - 1,
                "size": segment.bytes.cast_signed(),
                "maxTimestamp": segment.max_timestamp.get(),
                "isSealed": segment.is_sealed(),
                "index": file(segment.index, ObjectKind::Index),
            });
            let parts =
                Vec::from_iter(segment.parts.iter().map(|part| file(*part, ObjectKind::Part)));
            let text = format!("parts: [{}]", parts.join(","));
            self.out.add_as(text, object! {"parts": Value::from_iter(parts)});
            self.out.end("remoteSegment")?;
        }
        Ok(())
    }

    fn blocks(&mut self, index: &SegmentIndex) -> Result<(), Failure> {
        for (block, number) in index.blocks.iter().zip(0_u32..) {
            self.out.add(object! {
                "block": number,
                "baseOffset": block.base.get(),
                "lastOffset": block.end.get() - 1,
                "maxTimestamp": block.max_timestamp.get(),
                "part": block.part,
                "position": block.position,
                "size": block.bytes,
                "crc": block.checksum,
            });
            self.out.end("block")?;
        }
        for aborted in &index.aborted {
            self.out.add(object! {
                "producerId": aborted.producer.get(),
                "firstOffset": aborted.first.get(),
                "lastOffset": aborted.last.get(),
                "lastStableOffset": aborted.stable.get(),
            });
            self.out.end("abortedTransaction")?;
        }
        Ok(())
    }

    fn part(&mut self, path: &Path, content: &[u8]) -> Result<(), Failure> {
        let first = batch::batches(content).next().and_then(Result::ok);
        let first =
            first.ok_or_else(|| cannot_read(path, format!("it has no batch; {IF_SEALED}")))?;
        let mut previous = first.base_offset().get().wrapping_sub(1);
        let limit = self.args.max_bytes.map_or(usize::MAX, |bytes| bytes as usize);
        let mut position = 0;
        for batch in batch::batches(&content[..content.len().min(limit)]) {
            let broken = |error| cannot_read(path, format!("batch at byte {position}: {error}"));
            let batch = batch.map_err(broken)?;
            self.batch(path, batch, position, &mut previous)?;
            position += batch.bytes.len() as u64;
        }
        self.invalid_end(path, content.len() as u64 - position)
    }
}
