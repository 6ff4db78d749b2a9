//! Loads and saves windows (QUEUE-8, QUEUE-9 and QUEUE-19).
//!
//! A window has one request under way at a time, which is repeated until it is answered. Changes and
//! sessions that come meanwhile join the next. The windows of one client's request share a message
//! and a commit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_coordinator::share_state::{Operation, ShareState};
use millrace_host::log_limited;
use millrace_model::{ErrorCode, LeaderEpoch, Offset, Planted};
use millrace_partition::{Patience, Reader};
use millrace_queue::Window;

use super::partition::{Live, Loaded, SharePartition};
use super::{Queues, RETRIES, is_overdue};

/// After a save, its windows wait a millisecond for each so many bytes. A large window is saved less
/// often then.
const BYTES_PER_MILLISECOND: usize = 4 << 10;

/// A request for one window, and what its success will mean.
struct WindowRequest {
    partition: Arc<SharePartition>,
    operation: Operation,
    /// The version of the window that is saved.
    version: u64,
    /// The sessions that had arrived when the step began.
    arrivals: u64,
}

impl Queues {
    /// Syncs windows of one group until none needs it. The caller has called
    /// [`Live::begin_sync`] for each.
    pub(super) fn sync(self: &Arc<Self>, partitions: Vec<Arc<SharePartition>>) {
        if let Some(first) = partitions.first() {
            self.spawn(self.clone().run_sync(first.group.clone(), partitions));
        }
    }

    async fn run_sync(self: Arc<Self>, group: Arc<str>, mut partitions: Vec<Arc<SharePartition>>) {
        let mut steps = Vec::new();
        let mut backoff = RETRIES;
        loop {
            steps.extend(partitions.drain(..).filter_map(WindowRequest::next));
            if steps.is_empty() {
                return;
            }
            let operations = steps.iter().map(|step| (step.partition.id, step.operation.clone()));
            let results = self.ask_state_shard(&group, &Vec::from_iter(operations)).await;
            let largest = steps.iter().map(WindowRequest::size).max().unwrap_or(0);
            for (step, result) in std::mem::take(&mut steps).into_iter().zip(results) {
                if let Ok(Some(found)) = &result
                    && step.loads_older_epoch(found)
                {
                    self.spawn(self.clone().finish_at_epoch_end(step, found.clone()));
                } else if result != Err(ErrorCode::CoordinatorNotAvailable) {
                    partitions.push(step.finish(result, None));
                } else if step.partition.if_live(|_| ()).is_some() {
                    steps.push(step);
                }
            }
            if steps.is_empty() {
                backoff.reset();
            } else {
                if is_overdue(&backoff) {
                    log_limited!(
                        warn,
                        &*group,
                        group = &*group,
                        "cannot load or save the state of a share group, so its members wait; check \
                         that __share_group_state has leaders and enough replicas in sync"
                    );
                }
                backoff.pause().await;
            }
            if let pause @ 1.. = (largest / BYTES_PER_MILLISECOND) as u64 {
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
        }
    }

    /// Loads a state that an earlier leader epoch has saved. If an unclean election has cut that epoch, the
    /// state's offsets behind its end belong to other records now.
    ///
    /// Only the store may know that end. So this is a task of its own, and no other window waits for it.
    async fn finish_at_epoch_end(self: Arc<Self>, step: WindowRequest, found: ShareState) {
        let SharePartition { group, id, .. } = &*step.partition;
        let records = self.records.get(*id);
        let mut backoff = RETRIES;
        while step.partition.with(Live::offsets).is_ok() {
            match records.epoch_end(Reader::OF_LEADER, found.saved_in, Patience::OneAttempt).await {
                Ok(end) => {
                    let end = end.map_or(Offset(i64::MAX), |(_, end)| end);
                    return self.sync(vec![step.finish(Ok(Some(found)), Some(end))]);
                }
                Err(error) if is_overdue(&backoff) => log_limited!(
                    warn, &**group, group = &**group, %error,
                    "cannot read the tiered records at a share group's next offset, so its \
                     members wait; check the object store"
                ),
                Err(_) => {}
            }
            backoff.pause().await;
        }
    }
}

impl WindowRequest {
    /// The next request of a window. If it needs none, its sync ends.
    fn next(partition: Arc<SharePartition>) -> Option<WindowRequest> {
        let next = partition.if_live(|live| {
            let epoch = live.epoch;
            let (operation, version) = match &live.loaded {
                Some(Loaded { window, stored }) if partition.has_changed(window) => {
                    let next = ShareState {
                        number: stored.number.wrapping_add(1),
                        saved_in: epoch,
                        snapshot: window.snapshot(),
                        ..*stored
                    };
                    (Operation::Save(next), window.version())
                }
                _ if live.confirmed_arrivals < live.arrivals => (Operation::Load(epoch), 0),
                _ => {
                    live.is_syncing = false;
                    return None;
                }
            };
            Some((operation, version, live.arrivals))
        });
        let (operation, version, arrivals) = next??;
        Some(WindowRequest { partition, operation, version, arrivals })
    }

    fn size(&self) -> usize {
        match &self.operation {
            Operation::Save(state) => state.size(),
            _ => 0,
        }
    }

    fn loads_older_epoch(&self, found: &ShareState) -> bool {
        let is_older = |live: &mut Live| {
            live.loaded.is_none() && (LeaderEpoch(0)..live.epoch).contains(&found.saved_in)
        };
        self.partition.if_live(is_older) == Some(true)
    }

    /// Takes the state shard's answer. A refusal ends the partition. A new window keeps nothing from `cut` on.
    fn finish(
        self,
        result: Result<Option<ShareState>, ErrorCode>,
        cut: Option<Offset>,
    ) -> Arc<SharePartition> {
        let WindowRequest { partition, operation, version, arrivals } = self;
        // Clients get the error from the partition, which has ended with it.
        let _ = partition.with(|live| {
            match (operation, result, &mut live.loaded) {
                (Operation::Save(saved), Ok(_), Some(loaded)) => loaded.stored = saved,
                (_, Ok(Some(found)), None) => {
                    live.loaded = Some(load(&partition, live, found, cut)?);
                    partition.wakeup.notify_one();
                }
                (_, Ok(Some(found)), Some(Loaded { stored, .. }))
                    if (found.order, found.number) == (stored.order, stored.number) =>
                {
                    stored.leader_epoch = found.leader_epoch;
                }
                (_, Ok(Some(_)), Some(_)) if Planted::WindowSurvivesReset.is_here() => {}
                (Operation::Load(_), Err(error @ ErrorCode::UnknownTopicOrPartition), _) => {
                    return Err(error);
                }
                _ => return Err(ErrorCode::NotLeaderOrFollower),
            }
            partition.saved_version.fetch_max(version, Ordering::Release);
            partition.saved.notify_waiters();
            if std::mem::replace(&mut live.confirmed_arrivals, arrivals) < arrivals {
                live.waiting.iter().for_each(|fetch| fetch.notify_one());
            }
            let loaded = live.loaded.as_ref();
            if live.sessions == 0
                || loaded.is_some_and(|loaded| loaded.stored.snapshot.archiving() > 0)
            {
                partition.wakeup.notify_one();
            }
            Ok(())
        });
        partition
    }
}

/// The window of a stored state, without the offsets from `cut` or from the log end on.
fn load(
    partition: &SharePartition,
    live: &mut Live,
    stored: ShareState,
    cut: Option<Offset>,
) -> Result<Loaded, ErrorCode> {
    live.offsets()?;
    let mut window = Window::new(&stored.snapshot);
    if let Some(cut) = cut {
        window.truncate(cut.min(live.replica.log().bounds().log_end));
        let queues = &partition.queues;
        window.restart_delays(&queues.settings_of(&partition.group).rules, queues.now());
    }
    Ok(Loaded { window, stored })
}
