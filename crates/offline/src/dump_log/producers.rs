//! Producer snapshots. Millrace's older batches behind Kafka's part of the file are not printed.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_protocol::messages::producer_snapshot::ProducerSnapshot;
use millrace_protocol::{Decode, DecodeError, Reader};

use super::Dump;
use crate::files;

/// The checksum covers what follows the version and the checksum itself.
const CHECKED_FROM: usize = 2 + 4;

impl Dump<'_> {
    pub(super) fn producer_snapshot(&mut self, path: &Path) -> Result<(), Failure> {
        self.producers(&files::read(path)?)
    }

    pub(super) fn producers(&mut self, content: &[u8]) -> Result<(), Failure> {
        let snapshot = decode(content).inspect_err(|why| eprintln!("{why}"));
        for producer in snapshot.unwrap_or_default().producer_entries {
            self.out.add(object! {
                "producerId": producer.producer_id,
                "producerEpoch": producer.epoch,
                "coordinatorEpoch": producer.coordinator_epoch,
            });
            let start = producer.current_txn_first_offset;
            self.out.add_optional("currentTxnFirstOffset", (start >= 0).then_some(start));
            self.out.add(object! {"lastTimestamp": producer.timestamp});
            if producer.last_offset >= 0 {
                // Sequences begin again at 0 after the largest i32.
                let first = producer.last_sequence.wrapping_sub(producer.offset_delta) & i32::MAX;
                self.out.add(object! {
                    "firstSequence": first,
                    "lastSequence": producer.last_sequence,
                    "lastOffset": producer.last_offset,
                    "offsetDelta": producer.offset_delta,
                    "timestamp": producer.timestamp,
                });
            }
            self.out.end("producer")?;
        }
        Ok(())
    }
}

fn decode(content: &[u8]) -> Result<ProducerSnapshot, String> {
    let invalid = |error: DecodeError| format!("Snapshot failed schema validation: {error}");
    let mut input = Reader::new(content);
    let version = input.i16().map_err(invalid)?;
    let snapshot = ProducerSnapshot::decode(&mut input, version).map_err(invalid)?;
    let stored = snapshot.crc;
    let computed = crc32c::crc32c(&content[CHECKED_FROM..]);
    if stored != computed {
        return Err(format!(
            "Snapshot is corrupt (CRC is no longer valid). Stored crc: {stored}. Computed crc: \
             {computed}"
        ));
    }
    Ok(snapshot)
}
