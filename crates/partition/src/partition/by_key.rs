//! Finds the records of one key in partitions that this broker leads, as a `read_committed` consumer
//! sees them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::log_limited;
use millrace_model::{Offset, PartitionId};
use millrace_replication::OffsetsView;
use millrace_storage::{KeySearch, Log, LogSearch, LookUpBudget, ReadError, look_up};
use tokio::time::Instant;

use super::cold::{error_of_tier, without_erased};
use super::{Partition, Partitions, Reader, RowOrLog};
use crate::error::RecordsError;
use crate::tiers::with_pointer;

/// A look-up begins no further step in a tier after this long, so that a slow store does not make the
/// client's request time out.
const TIER_TIME: Duration = Duration::from_secs(3);

/// A look-up by key.
pub struct KeyQuery {
    /// The key.
    pub key: Bytes,
    /// Whether the search goes forward. Otherwise it begins at the newest record.
    pub oldest_first: bool,
    /// The search of a partition pauses when it has found so many records.
    pub max_records: usize,
    /// The whole look-up pauses when it has read so many bytes, or its own limit.
    pub max_read_bytes: u64,
}

/// How far the look-up has come in one partition.
pub struct KeysFound {
    /// The records, and the offsets that are left.
    pub search: KeySearch,
    /// The log start after the search.
    pub log_start: Offset,
    /// The last stable offset before the search.
    pub last_stable: Offset,
}

impl KeyQuery {
    fn search(&self, cursor: Option<Offset>, view: &OffsetsView) -> KeySearch {
        let offsets = match cursor {
            None => view.log_start..view.last_stable,
            Some(cursor) if self.oldest_first => cursor.max(view.log_start)..view.last_stable,
            Some(cursor) => view.log_start..cursor.min(view.last_stable),
        };
        KeySearch::new(self.key.clone(), self.oldest_first, offsets, self.max_records)
    }
}

impl Partitions {
    /// Searches partitions, each from its cursor on. A cursor is the first offset that is left going
    /// forward, and the end of those that are left going back; `None` begins a search.
    ///
    /// Returns the results of the first partitions, and the bytes that were read. The others would have
    /// woken too many replicas.
    pub async fn look_up(
        &self,
        query: &KeyQuery,
        cursors: &[(PartitionId, Option<Offset>)],
    ) -> (Vec<Result<KeysFound, RecordsError>>, u64) {
        let asleep = self.wake_needed(cursors.iter().map(|(id, _)| *id), Reader::OF_LEADER);
        let mut results = Vec::new();
        let mut leading = Vec::new();
        let mut searches = Vec::new();
        for (id, cursor) in &cursors[..asleep.unwrap_or(cursors.len())] {
            let result = self.get(*id).settled_holder().await.map(|(holder, view)| {
                if let RowOrLog::Log(replica) = holder {
                    let search = query.search(*cursor, &view);
                    searches.push(LogSearch { log: replica.log().clone(), search, failure: None });
                    leading.push((results.len(), replica, view));
                }
                // That is the whole answer for a row, which has no records.
                let search = query.search(None, &view);
                KeysFound { search, log_start: view.log_start, last_stable: view.last_stable }
            });
            results.push(result);
        }
        if searches.is_empty() {
            return (results, 0);
        }
        let mut budget = LookUpBudget::default();
        budget.read_bytes = budget.read_bytes.min(query.max_read_bytes).max(1);
        // The semaphore is never closed.
        let turn = self.look_ups.acquire().await;
        let searches = look_up(&self.node.host.tasks, searches, &mut budget).await;
        drop(turn);
        let deadline = self.node.host.clock.now() + TIER_TIME;
        let mut read_bytes = 0;
        for ((place, replica, view), searched) in leading.into_iter().zip(searches) {
            let LogSearch { log, mut search, failure } = searched;
            let partition = self.get(log.id());
            let outcome = match failure {
                Some(error) => Err(error_of_log(&log, &error)),
                None => partition.look_up_in_tier(&log, &mut search, &mut budget, deadline).await,
            };
            read_bytes += search.read_bytes;
            // A replica that has stopped leading may have been truncated meanwhile.
            results[place] = match replica.offsets(Some(view.leader_epoch), false) {
                Ok(OffsetsView { log_start, .. }) => {
                    outcome.map(|()| KeysFound { search, log_start, last_stable: view.last_stable })
                }
                Err(_) => Err(RecordsError::NotLeader),
            };
        }
        (results, read_bytes)
    }
}

impl Partition<'_> {
    /// The leader's log, or its row if that has no records.
    async fn settled_holder(&self) -> Result<(RowOrLog, OffsetsView), RecordsError> {
        let needs_no_log = |row: &_| {
            let view = RowOrLog::Row(*row).offsets(Reader::OF_LEADER);
            !view.is_ok_and(|view| view.log_start != view.log_end)
        };
        let holder = self.holder(needs_no_log).await?;
        let view = holder.offsets(Reader::OF_LEADER)?;
        // The previous leader may have shown a newer record.
        if view.is_settled() { Ok((holder, view)) } else { Err(RecordsError::Unsettled) }
    }

    /// Goes on in the tier, if the next offset lies before the local log.
    async fn look_up_in_tier(
        &self,
        log: &Arc<Log>,
        search: &mut KeySearch,
        budget: &mut LookUpBudget,
        deadline: Instant,
    ) -> Result<(), RecordsError> {
        let node = &self.all.node;
        let Some(cold) = self.cold_part(log) else { return Ok(()) };
        let Some(tier) = with_pointer(&node.image(), self.id, cold.pointer) else { return Ok(()) };
        search.offsets.start = search.offsets.start.max(cold.log_start());
        let is_cold = search.next_offset(budget).is_some_and(|at| at < cold.local_start);
        if !is_cold || node.host.clock.now() >= deadline {
            return Ok(());
        }
        let filter = without_erased(log);
        let remote = &cold.tiers.remote;
        let searching = remote.look_up(&tier, cold.local_start, filter, search, budget, deadline);
        // The client asks again after either error. An object may have been replaced meanwhile.
        Box::pin(searching).await.map_err(|error| {
            let topic = log.topic().as_str();
            let partition = self.id.index;
            log_limited!(warn, format!("{topic}-{partition}"), topic, partition, %error,
                "cannot read the tier for a look-up by key");
            error_of_tier(&error)
        })
    }
}

fn error_of_log(log: &Log, error: &ReadError) -> RecordsError {
    if matches!(error, ReadError::Deleted) {
        return RecordsError::NotLeader;
    }
    let topic = log.topic().as_str();
    let partition = log.id().index;
    log_limited!(warn, format!("{topic}-{partition}"), topic, partition, %error,
        "cannot read records for a look-up by key; check the disk of this partition");
    match error {
        ReadError::Damaged { .. } => RecordsError::Damaged(error.to_string()),
        _ => RecordsError::Unreadable(error.to_string()),
    }
}
