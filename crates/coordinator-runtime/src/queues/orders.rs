//! Carries out the orders of share groups, as their coordinator (QUEUE-3 and QUEUE-5).

use std::sync::Arc;

use millrace_coordinator::group::share::{Action, CompleteOrder, Order};
use millrace_coordinator::group::{CallVariant, ClientInfo, Request};
use millrace_coordinator::share_state::{Operation, ShareState};
use millrace_host::log_limited;
use millrace_model::special_timestamps::EARLIEST;
use millrace_model::{ErrorCode, LeaderEpoch, PartitionId};

use super::refresh::Occasion;
use super::{QueueSettings, Queues, RETRIES, is_overdue};
use crate::{Conditions, ShardId};

impl Queues {
    /// Tries an order until a part of it is complete, it is replaced, or the shard is deposed. The
    /// shard orders the rest anew, so a partition without a leader holds up no other.
    pub(super) async fn carry_out(self: Arc<Self>, (shard, epoch): ShardId, order: Order) {
        let mut backoff = RETRIES;
        loop {
            let done = self.attempt(&order).await;
            let has_progress = !done.is_empty();
            self.have_refreshed(&order.group, &done, Occasion::NewState);
            let call =
                CompleteOrder { group: order.group.clone(), number: order.number, done }.into();
            let request = Request { client: ClientInfo::default(), call };
            let conditions = Conditions { epoch: Some(epoch), connection: None };
            let response = self.groups.call_if(shard, conditions, request).await;
            match response.map(CompleteOrder::from_response) {
                Ok(Some(ErrorCode::None)) if !has_progress => {}
                Ok(_) | Err(ErrorCode::NotCoordinator) => {
                    return self.order_completed.notify_waiters();
                }
                Err(_) => {}
            }
            if is_overdue(&backoff) {
                log_limited!(
                    warn,
                    shard,
                    group = &*order.group,
                    partitions = order.actions.len(),
                    "cannot set up or delete partitions of a share group; check that a controller is active, \
                     and that they and __share_group_state have leaders and enough replicas in sync"
                );
            }
            backoff.pause().await;
        }
    }

    /// The settings of a group with every change that was confirmed before now; `None` without a controller.
    /// This broker's own image may lack such a change, and a group's start is decided for good.
    async fn newest_settings(&self, group: &str) -> Option<QueueSettings> {
        let image = self.quorum.newest_image().await.ok()?;
        Some(QueueSettings::of_group(&self.config.read().settings, &image, group))
    }

    /// Sends the actions whose start offsets are known to the state shard. Returns the partitions
    /// that are done.
    async fn attempt(&self, order: &Order) -> Vec<PartitionId> {
        let needs_setting =
            order.actions.values().any(|action| *action == Action::StartAsConfigured);
        let newest = if needs_setting { self.newest_settings(&order.group).await } else { None };
        let now = self.host.clock.wall();
        let configured = newest.as_ref().map(|settings| settings.start_timestamp(now));
        let settings = newest.map_or_else(|| self.settings_of(&order.group), Arc::new);
        let queries = order.actions.iter().filter_map(|(id, action)| match action {
            Action::StartAsConfigured => Some((*id, configured?)),
            Action::StartAtLogStart => Some((*id, EARLIEST)),
            Action::StartAt(_) | Action::Delete => None,
        });
        let found = self.find_offsets(queries.collect(), settings.read_committed).await;
        let image = self.quorum.image();
        let begin =
            |start, epoch| Operation::Initialize(ShareState::first(order.number, start, epoch));
        let mut done = Vec::new();
        let mut operations = Vec::new();
        for (&id, action) in &order.actions {
            match (action, found.get(&id)) {
                _ if image.topic(id.topic).is_none() => done.push(id),
                (Action::Delete, _) => operations.push((id, Operation::Delete(order.number))),
                (Action::StartAt(start), _) => {
                    operations.push((id, begin(*start, LeaderEpoch::NONE)))
                }
                (_, Some(found)) => operations.push((id, begin(found.offset, found.leader_epoch))),
                (_, None) => {}
            }
        }
        let results = self.ask_state_shard(&Arc::from(&*order.group), &operations).await;
        let committed = operations.iter().zip(results).filter(|((_, operation), result)| {
            let has_no_state = *result == Err(ErrorCode::UnknownTopicOrPartition);
            result.is_ok() || (has_no_state && matches!(operation, Operation::Delete(_)))
        });
        done.extend(committed.map(|((id, _), _)| *id));
        done
    }
}
