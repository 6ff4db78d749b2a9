//! Lets the brokers find the records of a key, where the search knows the key's bytes.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use millrace_client::{ClientError, ConsumerRecord, KeyQuery};
use millrace_model::Offset;
use millrace_protocol::batch::{BatchBuilder, BatchOptions, RecordHeader};

use super::position::Unread;
use super::scan::{Match, Scan};
use super::{Filter, Order, Search, View};
use crate::limits::SEARCH_TIME;

impl Filter {
    /// The bytes that a record's key must have; `None` if the text may also be how other bytes are
    /// shown: as a number, a UUID, hex, or the JSON of a schema.
    pub fn exact_key(&self) -> Option<KeyQuery> {
        let key = self.key.as_deref().filter(|key| !key.contains(char::REPLACEMENT_CHARACTER))?;
        let may_be_decoded = || {
            self.topic.starts_with("__")
                || key.trim_start().starts_with(['{', '[', '"'])
                || ["true", "false", "null"].contains(&key.trim())
                || key.chars().all(|c| c.is_ascii_hexdigit() || " +-.".contains(c))
        };
        let is_exact =
            self.key_view == View::Text || self.key_view == View::Auto && !may_be_decoded();
        let query = KeyQuery::new(self.topic.as_str(), key.to_owned());
        is_exact.then(|| KeyQuery { encodings: self.encoded_keys.clone(), ..query })
    }
}

impl Search<'_> {
    /// Asks a partition's leader once for the records of a key and of each encoding, and returns up to `wanted` matches.
    pub(super) async fn read_key(
        &mut self,
        key: &KeyQuery,
        unread: &mut Unread,
        order: Order,
        wanted: usize,
    ) -> Result<VecDeque<Match>, ClientError> {
        let left = unread.offsets.clone();
        let is_forward = order == Order::Oldest;
        let cursor = if is_forward { left.start } else { left.end };
        let cursors = [(unread.partition, Some(Offset(cursor)))];
        // The offsets that all look-ups have covered.
        let mut offsets = left.clone();
        let mut records = Vec::new();
        for bytes in key.all_bytes() {
            let query = KeyQuery::new(self.topic, bytes);
            let mut round = self.client.look_up_key(&query, is_forward, wanted, &cursors).await?;
            if !round.throttle.is_zero() {
                self.found.warn("A quota slows this search.".to_owned());
                tokio::time::sleep(round.throttle.min(SEARCH_TIME)).await;
            }
            let Some(page) = round.pages.pop() else { return Ok(VecDeque::new()) };
            self.found.fetched_bytes += usize::try_from(page.read_bytes).unwrap_or(0);
            let reached = page.cursor.map_or(cursor, Offset::get).clamp(left.start, left.end);
            match order {
                _ if page.is_complete => {}
                Order::Oldest => offsets.end = offsets.end.min(reached),
                Order::Newest => offsets.start = offsets.start.max(reached),
            }
            records.extend(page.records);
        }
        records.sort_by_key(|record| record.offset);
        let runs = Vec::from_iter(records.iter().filter_map(as_batch));
        let scan = Scan { partition: unread.partition, runs, offsets, order, wanted };
        Ok(self.scan(unread, Arc::new(scan)).await)
    }
}

/// A record as a batch of its own, which the rest of the filter can read.
fn as_batch(record: &ConsumerRecord) -> Option<Bytes> {
    let headers = record.headers.iter();
    let headers =
        headers.map(|(name, value)| RecordHeader { key: name.as_bytes(), value: value.as_deref() });
    let headers: Vec<RecordHeader<'_>> = headers.collect();
    let mut batch =
        BatchBuilder::new(BatchOptions { base_offset: record.offset, ..Default::default() });
    batch.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
    Some(batch.build().ok()?.freeze())
}
