//! Records of `__transaction_state` against those of a stock broker.

use std::sync::Arc;

use millrace_model::{ProducerId, Timestamp};
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;

use crate::txn::record::batch_bytes;
use crate::txn::{Outcome, Producer, Record, State};

const KEY: &[u8] = b"\0\0\0\x09left-open";

/// An open transaction as Kafka wrote it, without the tagged fields.
const VALUE: &[u8] = b"\0\x01\0\0\0\0\0\0\0\x13\0\0\0\x0d\xbb\xa0\x01\x02\x04txn\x02\0\0\0\0\0\
    \0\0\x01\xa2\x8a\xa0\x65\x8b\0\0\x01\xa2\x8a\xa0\x65\x8b";

fn kafkas_record() -> Record {
    let value = [VALUE, b"\x02\0\x08\0\0\0\0\0\0\0\x13\x02\x02\0\x02"].concat();
    Record::decode(KEY, Some(&value)).unwrap().unwrap()
}

#[test]
fn records_have_kafkas_bytes() {
    let record = kafkas_record();
    let open = record.transaction.as_deref().unwrap();
    assert_eq!((&*record.id, open.producer), ("left-open", Producer::new(19, 0)));
    assert_eq!((open.state, open.timeout_ms), (State::Ongoing, 900_000));
    assert_eq!(open.partitions, [("txn".into(), 0)].into());
    let (key, value) = record.encode().unwrap();
    assert_eq!(key, KEY);
    assert_eq!(value.unwrap(), [VALUE, b"\x01\x02\x02\0\x02"].concat());
}

#[test]
fn unknown_types_are_skipped_and_cut_records_refused() {
    assert_eq!(Record::decode(b"\0\x07", None), Ok(None));
    for length in 0..=VALUE.len() {
        assert!(Record::decode(KEY, Some(&VALUE[..length])).is_err());
    }
}

#[test]
fn the_record_that_ends_a_transaction_is_within_the_estimate() {
    let Record { id, transaction } = kafkas_record();
    let mut open = Arc::unwrap_or_clone(transaction.unwrap());
    open.partitions.extend((0..20_000).map(|index| ("x".repeat(249).into(), index)));
    let estimate = batch_bytes(&id, &open);
    let mut ending = open.fenced(Outcome::Commit, Some(open.producer));
    ending.next_id = Some(ProducerId(20));
    let (key, value) = Record { id, transaction: Some(Arc::new(ending)) }.encode().unwrap();
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(0), Some(&key), value.as_deref(), &[]);
    assert!(batch.build().unwrap().len() <= estimate);
}
