//! The decisions of a mirror, on logs that are written as words.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_command_support::mirror_notes::{PartitionNote, State};
use millrace_model::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use millrace_protocol::batch::restored::{MAX_SPAN, RestoredBatches, abort_marker};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, batches};
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::fetch_response::AbortedTransaction;

use super::compare::Tail;
use super::convert::convert;
use super::members::Members;

const PRODUCER: ProducerId = ProducerId(1 << 62);

/// Each word is a batch, as `OFFSET:LETTERS`. Capitals are aborted records, and `!` is their marker.
fn fetched(words: &str) -> (Bytes, Vec<AbortedTransaction>) {
    let mut bytes = BytesMut::new();
    let mut aborted = Vec::new();
    for (offset, letters) in words.split(' ').filter_map(|word| word.split_once(':')) {
        let base_offset = Offset(offset.parse().unwrap());
        if letters == "!" {
            bytes.extend(abort_marker(base_offset, PRODUCER, ProducerEpoch(0), Timestamp(1)));
            continue;
        }
        if letters.contains(char::is_uppercase) {
            aborted.push(AbortedTransaction {
                producer_id: PRODUCER.get(),
                first_offset: base_offset.get(),
                ..Default::default()
            });
        }
        let options = BatchOptions {
            base_offset,
            transactional: true,
            compression: Compression::Lz4,
            ..Default::default()
        };
        let mut batch = BatchBuilder::new(options);
        batch.number(PRODUCER, ProducerEpoch(0), Sequence(0));
        letters.bytes().for_each(|letter| batch.push(Timestamp(1), None, Some(&[letter]), &[]));
        bytes.extend(batch.build().unwrap());
    }
    (bytes.freeze(), aborted)
}

/// The same words; a filler has no letters.
fn words(bytes: &[u8]) -> String {
    let all = batches(bytes).flatten().map(|batch| {
        let records = batch.records(1 << 20).unwrap();
        let letters =
            records.iter().flatten().map(|record| char::from(record.value.unwrap()[0].max(b'!')));
        format!("{}:{}", batch.base_offset(), String::from_iter(letters))
    });
    Vec::from_iter(all).join(" ")
}

#[test]
fn converted_batches_continue_the_log_and_a_broker_takes_them() {
    for (from, source, expected, end, has_removed) in [
        (0, "0:ab 2:c", "0:ab 2:c", 3, false),
        (0, "0:a 1:XY 3:Z 4:! 5:b", "0:a 1: 4:! 5:b", 6, false),
        (0, "0:a 1:XY", "0:a 1:", 3, false),
        (2, "7:a", "2: 7:a", 8, true),
        (1, "1000000000:!", "1: 1000000000:!", 1_000_000_001, false),
        (1, "1000000009:a", "1: 1000000009:a", 1_000_000_010, true),
        (3, "0:a 1:bcde", "3:de", 5, false),
        (4, "", "", 4, false),
    ] {
        let (bytes, aborted) = fetched(source);
        let found = convert(from, &bytes, &aborted).unwrap();
        assert_eq!(
            (&*words(&found.batches), found.end, found.has_removed),
            (expected, end, has_removed)
        );
        assert!(
            expected.is_empty() || RestoredBatches::validate(found.batches).is_ok(),
            "{source}"
        );
    }
}

#[test]
fn a_wide_gap_takes_several_requests() {
    let (bytes, _) = fetched(&format!("{}:a", MAX_SPAN + 5));
    let first = convert(0, &bytes, &[]).unwrap();
    assert_eq!(convert(first.end, &bytes, &[]).unwrap().end, MAX_SPAN + 6);
    RestoredBatches::validate(first.batches).unwrap();
}

#[test]
fn the_copy_ends_before_a_batch_that_is_cut_off_or_damaged() {
    let (bytes, _) = fetched("0:a 1:b");
    assert_eq!(convert(0, &bytes.slice(..bytes.len() - 1), &[]).unwrap().end, 1);
    let mut damaged = bytes.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let damaged = Bytes::from(damaged);
    assert_eq!(convert(0, &damaged, &[]).unwrap().end, 1);
    assert!(convert(1, &damaged, &[]).is_err());
}

#[test]
fn only_a_contradiction_is_a_difference() {
    let (bytes, aborted) = fetched("5:ab 7:XY");
    let ours = convert(5, &bytes, &aborted).unwrap();
    let mut tail = Tail::at(ours.end);
    for batch in Vec::from_iter(batches(&ours.batches).flatten()).iter().rev() {
        assert!(tail.extend_back(batch.bytes).unwrap());
    }
    for (source, difference, shares) in [
        ("5:ab 7:XY 9:! 10:c", None, true),
        ("6:b 10:c", None, true),
        ("10:c", None, false),
        ("5:ac", Some(6), true),
        ("5:!", Some(5), false),
        ("5:ab 7:c", Some(7), true),
    ] {
        let (bytes, aborted) = fetched(source);
        let found = tail.compare(5, &bytes, &aborted).unwrap();
        assert_eq!((found.difference, found.shared.is_some()), (difference, shares), "{source}");
    }
}

#[test]
fn a_process_lives_while_its_note_changes_whatever_its_clock_shows() {
    let session = Duration::from_secs(10);
    let now = tokio::time::Instant::now();
    let signs = |late: i64| [("ahead".to_owned(), i64::MAX), ("late".to_owned(), late)].into();
    let mut members = Members::default();
    members.observe(signs(1), now, 1_000);
    assert_eq!(members.living(now, session), ["ahead"]);
    members.observe(signs(2), now + session, 11_000);
    assert_eq!(members.living(now + session, session), ["late"]);
}

#[test]
fn a_partition_that_never_reached_its_source_has_a_lag() {
    let note = PartitionNote { state: State::Waiting, first_noted_ms: 1_000, ..Default::default() };
    assert_eq!(note.lag_ms(Timestamp(8_000)), 7_000);
}
