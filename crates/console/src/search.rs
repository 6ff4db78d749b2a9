//! Finds records in the partitions of a topic, within a budget of time and bytes.
//!
//! Each partition is read in the order of its offsets, forwards or backwards, and the partitions
//! are merged by timestamp. A search always works on the partition whose next record is due, so a
//! page of 50 records fetches from about 50 partitions, however many the topic has. A [`Position`] holds
//! only the offsets that remain, so the next call neither repeats nor skips a record.

mod by_key;
mod cursors;
mod position;
mod query;
mod render;
mod scan;

use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use futures::future::join_all;
use millrace_client::{ClientError, ClusterClient, KeyQuery};
use millrace_model::special_timestamps::EARLIEST;
use millrace_model::{ErrorCode, Offset};
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;

use crate::error::{Error, Kind, Result};
use crate::limits::{MATCH_BYTES, MAX_SCHEMA_LOOKUPS, MAX_WARNINGS, SEARCH_BYTES, SEARCH_TIME};
pub use cursors::Cursors;
use position::Unread;
pub use position::{Order, Position, Start};
pub use query::{Mistake, Path, Query};
pub use render::{Filter, View};
use scan::{Match, Scan, Scanned};

/// The fewest matches that are kept of a fetch, if the page has room for them.
const MIN_MATCHES_PER_FETCH: usize = 4;

/// One call of a search.
pub struct Search<'a> {
    pub client: &'a ClusterClient,
    pub topic: &'a str,
    pub filter: Arc<Filter>,
    /// The search's turn. Its scans hold the turn too, since they go on if the browser hangs up.
    pub turn: Arc<OwnedSemaphorePermit>,
    /// The key that brokers look up. `None` if the search must compare every record.
    pub exact_key: Option<KeyQuery>,
    pub found: SearchResult,
}

/// What a call has found, and what that has cost.
#[derive(Default)]
pub struct SearchResult {
    pub items: Vec<Value>,
    /// Records that were compared with the filter.
    pub scanned: usize,
    /// Why records may be missing.
    pub warnings: Vec<String>,
    fetched_bytes: usize,
    match_bytes: usize,
    schema_lookups: usize,
}

impl SearchResult {
    fn warn(&mut self, warning: String) {
        if self.warnings.len() < MAX_WARNINGS && !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}

impl Search<'_> {
    /// Finds up to `limit` records, and moves `position` behind them.
    pub async fn run(mut self, position: &mut Position, limit: usize) -> Result<SearchResult> {
        let clock = &self.client.host().clock;
        let deadline = clock.now() + SEARCH_TIME;
        while !position.logs.is_empty() {
            self.look_up(position).await;
            if clock.now() >= deadline && !position.logs.is_empty() {
                return Ok(self.found);
            }
        }
        let order = position.order;
        let partitions = &mut position.partitions;
        let mut matches = Vec::from_iter(partitions.iter().map(|_| VecDeque::<Match>::new()));
        let mut due: BinaryHeap<(i64, usize)> =
            partitions.iter().map(|unread| order.rank(unread.time)).zip(0..).collect();
        while self.found.items.len() < limit
            && let Some((_, index)) = due.pop()
        {
            let unread = &mut partitions[index];
            let waiting = &mut matches[index];
            if let Some(next) = waiting.pop_front() {
                self.found.items.push(next.shown);
            } else if clock.now() >= deadline
                || self.found.fetched_bytes >= SEARCH_BYTES
                || self.found.match_bytes >= MATCH_BYTES
            {
                break;
            } else {
                let room = limit - self.found.items.len();
                let wanted = (2 * limit / (due.len() + 1)).max(MIN_MATCHES_PER_FETCH).min(room);
                match self.read(unread, order, wanted).await {
                    Ok(read) => *waiting = read,
                    Err(error) => self.skip(unread, &error)?,
                }
            }
            if !waiting.is_empty() || !unread.offsets.is_empty() {
                due.push((
                    order.rank(waiting.front().map_or(unread.time, |next| next.time)),
                    index,
                ));
            }
        }
        for (unread, waiting) in partitions.iter_mut().zip(matches) {
            if let Some(next) = waiting.front() {
                unread.resume_at(order, next.offset);
                unread.time = next.time;
            }
        }
        partitions.retain(|unread| !unread.offsets.is_empty());
        Ok(self.found)
    }

    /// Fetches once from a partition, and returns up to `wanted` matches.
    async fn read(
        &mut self,
        unread: &mut Unread,
        order: Order,
        wanted: usize,
    ) -> std::result::Result<VecDeque<Match>, ClientError> {
        if let Some(key) = self.exact_key.clone() {
            match Box::pin(self.read_key(&key, unread, order, wanted)).await {
                Err(ClientError::NeedsMillrace { .. }) => self.exact_key = None,
                read => return read,
            }
        }
        let (from, max_bytes) = unread.next_fetch(order);
        let fetch =
            self.client.fetch_committed(self.topic, unread.partition, Offset(from), max_bytes);
        let fetched = match fetch.await {
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                let start = self.client.list_offset(self.topic, unread.partition, EARLIEST).await?;
                if start.get() <= from {
                    return Err(error);
                }
                unread.offsets.start = start.get();
                return Ok(VecDeque::new());
            }
            fetched => fetched?,
        };
        self.found.fetched_bytes += fetched.size;
        if fetched.offsets.is_empty() {
            if !fetched.throttle.is_zero() {
                self.found.warn("A quota slows this search.".to_owned());
            }
            tokio::time::sleep(fetched.throttle.min(SEARCH_TIME)).await;
            return Ok(VecDeque::new());
        }
        let Some(offsets) = unread.accept(order, &fetched) else { return Ok(VecDeque::new()) };
        let scan = Scan { partition: unread.partition, runs: fetched.runs, offsets, order, wanted };
        Ok(self.scan(unread, Arc::new(scan)).await)
    }

    /// Compares records with the filter, and moves `unread` behind them.
    async fn scan(&mut self, unread: &mut Unread, scan: Arc<Scan>) -> VecDeque<Match> {
        let order = scan.order;
        let scanned = self.scan_with_schemas(scan).await;
        unread.resume_at(order, scanned.next_offset);
        unread.time = scanned.last_time.unwrap_or(unread.time);
        self.found.scanned += scanned.records;
        self.found.match_bytes += scanned.notes.shown_bytes;
        scanned.notes.warnings.into_iter().for_each(|warning| self.found.warn(warning));
        scanned.matches
    }

    /// Scans again as long as that brings schemas which the last scan lacked.
    async fn scan_with_schemas(&mut self, scan: Arc<Scan>) -> Scanned {
        let host = self.client.host();
        loop {
            let scan = scan.clone();
            let filter = self.filter.clone();
            let clock = host.clock.clone();
            let turn = self.turn.clone();
            let (scanned, _) = host.tasks.blocking(move || (scan.run(&filter, &clock), turn)).await;
            let allowed = MAX_SCHEMA_LOOKUPS - self.found.schema_lookups;
            let ids = Vec::from_iter(scanned.notes.missing_schemas.iter().take(allowed).cloned());
            if ids.is_empty() {
                return scanned;
            }
            self.found.schema_lookups += ids.len();
            join_all(ids.into_iter().map(|id| self.filter.registry.load(self.client, id))).await;
        }
    }

    /// Leaves out the rest of a partition that its broker cannot read. Any other error fails the
    /// call, whose cursor stays valid.
    fn skip(&mut self, unread: &mut Unread, cause: &ClientError) -> Result<()> {
        let error = Error::from(cause);
        if cause.code().is_none() || matches!(error.kind, Kind::Denied | Kind::NotFound) {
            return Err(error);
        }
        let Unread { partition, offsets, .. } = unread;
        self.found.warn(format!(
            "Offsets {} to {} of partition {partition} are left out: {cause}.",
            offsets.start,
            offsets.end - 1
        ));
        offsets.end = offsets.start;
        Ok(())
    }
}
