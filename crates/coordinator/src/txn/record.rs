//! The records of `__transaction_state`, in Kafka's format (class `TransactionLog`).

use std::sync::Arc;

use bytes::Bytes;
use millrace_model::{ProducerId, Timestamp};
use millrace_protocol::messages::transaction_log_key::TransactionLogKey;
use millrace_protocol::messages::transaction_log_value::{PartitionsSchema, TransactionLogValue};
use millrace_protocol::{DecodeError, EncodeError, Message, Reader};

use super::state::{Producer, State, Transaction, by_topic};
use crate::wire::{key_bytes, read_key, read_value, value_bytes};

/// The version in which values are written, at any `transaction.version`.
const VALUE_VERSION: i16 = 1;

/// A tagged field of Millrace, which Kafka skips: the epoch of [`Transaction::previous`].
const PREVIOUS_EPOCH_TAG: u32 = 10_000;

/// The `ClientTransactionVersion` from which ending a transaction raises the epoch (KIP-890).
const RAISES_EPOCH: i16 = 2;

/// The new state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The transactional id.
    pub id: Arc<str>,
    /// The id's state; `None` forgets the id.
    pub transaction: Option<Arc<Transaction>>,
}

impl Record {
    /// The bytes of key and value.
    ///
    /// # Errors
    /// If a text is longer than the format can say.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        let key = key_bytes(&TransactionLogKey { transactional_id: self.id.to_string() })?;
        let value = self.transaction.as_deref().map(to_value);
        Ok((key, value.map(|value| value_bytes(&value, VALUE_VERSION)).transpose()?))
    }

    /// Reads a record of the log; `None` if only a newer version knows its type.
    ///
    /// # Errors
    /// If the record is malformed; the text says how.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, String> {
        let text = |error: DecodeError| error.to_string();
        let mut key = Reader::new(key);
        if key.i16().map_err(text)? != TransactionLogKey::API_KEY {
            return Ok(None);
        }
        let key: TransactionLogKey = read_key(&mut key).map_err(text)?;
        let transaction = read_value(value).map_err(text)?.map(from_value).transpose()?;
        Ok(Some(Record { id: key.transactional_id.into(), transaction: transaction.map(Arc::new) }))
    }
}

/// An upper bound for a batch with one record of this transaction, in any state.
pub(super) fn batch_bytes(id: &str, transaction: &Transaction) -> usize {
    /// The headers of batch and record, and all fields of fixed size.
    const FIXED_BYTES: usize = 192;
    /// Two lengths and a count of tagged fields.
    const TOPIC_BYTES: usize = 8;
    let topics = by_topic(&transaction.partitions);
    let names: usize = topics.iter().map(|(name, _)| name.len() + TOPIC_BYTES).sum();
    FIXED_BYTES + id.len() + names + transaction.partitions.len() * size_of::<i32>()
}

fn to_value(transaction: &Transaction) -> TransactionLogValue {
    let Transaction { producer, previous, next_id, state, .. } = *transaction;
    let topics = by_topic(&transaction.partitions).into_iter();
    let topics = topics.map(|(name, indexes)| PartitionsSchema::new(name.to_owned(), indexes));
    let status = (0..).zip(State::ALL).find(|(_, known)| *known == state);
    let mut value = TransactionLogValue {
        producer_id: producer.id.get(),
        producer_epoch: producer.epoch.get(),
        previous_producer_id: previous.map_or(-1, |previous| previous.id.get()),
        next_producer_id: next_id.map_or(-1, ProducerId::get),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: status.expect("every state has a number").0,
        transaction_partitions: (state != State::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: transaction.updated.get(),
        transaction_start_timestamp_ms: transaction.started.get(),
        client_transaction_version: if transaction.epoch_raised { RAISES_EPOCH } else { 0 },
        ..Default::default()
    };
    if let Some(previous) = previous {
        value.unknown_tagged_fields.push(PREVIOUS_EPOCH_TAG, &previous.epoch.get().to_be_bytes());
    }
    value
}

fn from_value(value: TransactionLogValue) -> Result<Transaction, String> {
    let status = value.transaction_status;
    let state = usize::try_from(status).ok().and_then(|number| State::ALL.get(number));
    let tagged = value.unknown_tagged_fields.iter().find(|(tag, _)| *tag == PREVIOUS_EPOCH_TAG);
    let epoch = tagged.and_then(|(_, bytes)| bytes.try_into().ok()).map(i16::from_be_bytes);
    let partitions = value.transaction_partitions.iter().flatten().flat_map(|topic| {
        let name: Arc<str> = topic.topic.as_str().into();
        topic.partition_ids.iter().map(move |index| (name.clone(), *index))
    });
    Ok(Transaction {
        producer: Producer::new(value.producer_id, value.producer_epoch),
        previous: epoch.map(|epoch| Producer::new(value.previous_producer_id, epoch)),
        next_id: (value.next_producer_id >= 0).then_some(ProducerId(value.next_producer_id)),
        timeout_ms: value.transaction_timeout_ms,
        state: *state.ok_or_else(|| format!("transaction state {status} is not known"))?,
        partitions: partitions.collect(),
        started: Timestamp(value.transaction_start_timestamp_ms),
        updated: Timestamp(value.transaction_last_update_timestamp_ms),
        epoch_raised: value.client_transaction_version >= RAISES_EPOCH,
    })
}
