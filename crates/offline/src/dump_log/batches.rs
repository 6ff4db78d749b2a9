//! Files of record batches: segments, and Kafka's metadata snapshots.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_decode::coordinator::versioned;
use millrace_model::Timestamp;
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_protocol::Reader;
use millrace_protocol::batch::{BatchError, ControlType, RawBatch, Record};
use millrace_protocol::compression::Compression;
use millrace_protocol::values::Value;

use super::Dump;
use super::findings::Finding;
use crate::files::{self, cannot_read};

/// Bits of the attributes, the same in every magic.
const CODEC: u8 = 0b111;
const LOG_APPEND_TIME: u8 = 0b1000;

impl Dump<'_> {
    pub(super) fn log(&mut self, path: &Path) -> Result<(), Failure> {
        self.log_start(path)?;
        self.batches(path)
    }

    pub(super) fn kafka_checkpoint(&mut self, path: &Path) -> Result<(), Failure> {
        let name = files::name(path).trim_end_matches(".checkpoint");
        match name.split_once('-').map(|(offset, epoch)| (offset.parse(), epoch.parse())) {
            Some((Ok(offset), Ok(epoch))) => self.snapshot_end(offset, epoch)?,
            _ if name == "bootstrap" => {
                self.out.say("snapshot", "KRaft bootstrap snapshot", Value::Null)?
            }
            _ => return Err(cannot_read(path, "its name is not OFFSET-EPOCH.checkpoint")),
        }
        self.batches(path)
    }

    fn batches(&mut self, path: &Path) -> Result<(), Failure> {
        let mut segment = self.open_segment(path)?;
        // As in Kafka's tool, a first offset above 0 counts as a gap.
        let mut position = 0;
        let mut previous = -1_i64;
        while let Some(batch) = segment.batch(position, self.args.max_bytes.unwrap_or(u64::MAX))? {
            self.batch(path, batch, position, &mut previous)?;
            position += batch.bytes.len() as u64;
            self.reached(position);
        }
        self.invalid_end(path, segment.bytes - position)
    }

    /// `previous` is the offset of the last record that was printed.
    pub(super) fn batch(
        &mut self,
        path: &Path,
        batch: RawBatch<'_>,
        position: u64,
        previous: &mut i64,
    ) -> Result<(), Failure> {
        let broken = |error| cannot_read(path, format!("batch at byte {position}: {error}"));
        let clock = self.add_header(batch, position).map_err(broken)?;
        self.out.end("batch")?;
        if self.prints_records() {
            for record in batch.records(MAX_DECOMPRESSED_BATCH_BYTES).map_err(broken)?.iter() {
                let record = record.map_err(broken)?;
                let offset = record.offset.get();
                if previous.wrapping_add(1) != offset {
                    self.findings.add(Finding::OffsetGap, path, *previous, offset);
                }
                *previous = offset;
                self.record(batch, clock, &record)?;
            }
        }
        Ok(())
    }

    /// Returns the name of the batch's timestamp type.
    fn add_header(
        &mut self,
        batch: RawBatch<'_>,
        position: u64,
    ) -> Result<&'static str, BatchError> {
        let (crc, attributes) = if batch.magic < 2 {
            self.out.add(object! {"offset": batch.base_offset().get()});
            legacy_crc_and_attributes(batch).ok_or(BatchError::Truncated)?
        } else {
            let header = batch.header()?;
            self.out.add(object! {
                "baseOffset": header.base_offset.get(),
                "lastOffset": header.last_offset().get(),
                "count": header.record_count,
                "baseSequence": header.base_sequence.get(),
                "lastSequence": header.last_sequence().get(),
                "producerId": header.producer_id.get(),
                "producerEpoch": header.producer_epoch.get(),
                "partitionLeaderEpoch": header.leader_epoch.get(),
                "isTransactional": header.is_transactional(),
                "isControl": header.is_control(),
            });
            self.out.add_optional("deleteHorizonMs", header.delete_horizon().map(Timestamp::get));
            (header.crc, header.attributes.to_be_bytes()[1])
        };
        let clock = match (batch.magic, attributes & LOG_APPEND_TIME) {
            (0, _) => "NoTimestampType",
            (_, 0) => "CreateTime",
            _ => "LogAppendTime",
        };
        self.out.add(object! {"position": position.cast_signed()});
        self.add_time(clock, batch.max_timestamp()?);
        self.out.add(object! {
            "size": batch.bytes.len() as i64,
            "magic": batch.magic,
            "compresscodec": Compression::from_id(attributes & CODEC)?.name(),
            "crc": crc,
            "isvalid": batch.check().is_ok(),
        });
        Ok(clock)
    }

    fn record(
        &mut self,
        batch: RawBatch<'_>,
        clock: &str,
        record: &Record<'_>,
    ) -> Result<(), Failure> {
        let is_control = batch.header().is_ok_and(|header| header.is_control());
        if !self.args.skip_record_metadata {
            let size = |part: Option<&[u8]>| part.map_or(-1, |bytes| bytes.len() as i64);
            self.out.add(object! {"offset": record.offset.get()});
            self.add_time(clock, record.timestamp);
            self.out.add(object! {"keySize": size(record.key), "valueSize": size(record.value)});
            if batch.magic == 2 {
                self.out.add(object! {"sequence": record.sequence.get()});
                let keys = record.headers().map(|header| String::from_utf8_lossy(header.key));
                let keys = Vec::from_iter(keys.map(String::from));
                let text = format!("headerKeys: [{}]", keys.join(","));
                self.out.add_as(text, object! {"headerKeys": Value::from_iter(keys)});
            }
            if is_control && self.add_control(record).is_none() {
                let offset = record.offset;
                return Err(Failure::new(format!(
                    "The control record at offset {offset} is damaged"
                )));
            }
        }
        if let Some(decoder) = self.decoder.filter(|_| !is_control) {
            self.out.add(decoder.decode(record)?);
        }
        self.out.end("record")
    }

    fn add_time(&mut self, clock: &str, time: Timestamp) {
        let fields = object! {"timestampType": clock, "timestamp": time.get()};
        self.out.add_as(format_args!("{clock}: {}", time.get()), fields);
    }

    fn add_control(&mut self, record: &Record<'_>) -> Option<()> {
        let (label, schema) = match ControlType::of_key(record.key?)? {
            kind @ (ControlType::Abort | ControlType::Commit) => {
                let (_, marker) = versioned("EndTxnMarker", record.value?).ok()?;
                let outcome = if kind == ControlType::Abort { "ABORT" } else { "COMMIT" };
                self.out.add(object! {"endTxnMarker": outcome});
                self.out.add(marker);
                return Some(());
            }
            ControlType::Unknown(id) => {
                self.out.add(object! {"controlType": format!("UNKNOWN({id})")});
                return Some(());
            }
            ControlType::LeaderChange => ("LeaderChange:", "LeaderChangeMessage"),
            ControlType::SnapshotHeader => ("SnapshotHeader", "SnapshotHeaderRecord"),
            ControlType::SnapshotFooter => ("SnapshotFooter", "SnapshotFooterRecord"),
            ControlType::KraftVersion => ("KRaftVersion", "KRaftVersionRecord"),
            ControlType::KraftVoters => ("KRaftVoters", "VotersRecord"),
        };
        // The version is the first field of these records.
        let version = Reader::new(record.value?).i16().ok()?;
        let content =
            millrace_protocol::values::decode(schema, version, &mut Reader::new(record.value?));
        self.out.add_control(label, content.ok()?);
        Some(())
    }
}

/// In magic 0 and 1, the checksum, the magic and the attributes follow the offset and the size.
fn legacy_crc_and_attributes(batch: RawBatch<'_>) -> Option<(u32, u8)> {
    let [crc @ .., _magic, attributes] = *batch.bytes.get(12..)?.first_chunk::<6>()?;
    Some((u32::from_be_bytes(crc), attributes))
}
