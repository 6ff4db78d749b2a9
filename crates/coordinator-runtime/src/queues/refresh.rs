//! Has leaders compare windows with the state shard when no new session would (QUEUE-8 and QUEUE-21).
//!
//! Safety does not depend on it, so a request is sent once. The state shard repeats its reminders.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use millrace_model::{BrokerId, PartitionId};
use millrace_rpc::proto::queues::exchange_request::Kind;
use millrace_rpc::proto::queues::{Outcome, Refresh};

use super::partition::Live;
use super::peers::{decode_partition, encode_partition};
use super::{Queues, SessionPartition};

/// Why windows are refreshed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// An order has replaced or deleted the states. A session that stays open would not notice.
    NewState,
    /// The states have dead letters, and the group may have no worker that loads them.
    DeadLetters,
}

impl Queues {
    /// Sends Refresh to the leaders of these partitions, in the background.
    pub(super) fn have_refreshed(
        self: &Arc<Self>,
        group: &str,
        ids: &[PartitionId],
        occasion: Occasion,
    ) {
        let image = self.quorum.image();
        let mut by_leader: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
        for id in ids {
            if let Some(leader) = image.partition(*id).and_then(|partition| partition.leader) {
                by_leader.entry(leader).or_default().extend(encode_partition(*id));
            }
        }
        let has_dead_letters = occasion == Occasion::DeadLetters;
        for (leader, partitions) in by_leader {
            let refresh = Refresh { group: group.to_owned(), partitions, has_dead_letters };
            let this = self.clone();
            self.spawn(async move { _ = this.ask(leader, Kind::Refresh(refresh)).await });
        }
    }

    /// Handles Refresh as the partitions' leader. It comes to each window as a new session does, and
    /// leaves when the state shard has answered. A window with dead letters then lives on by itself.
    pub(super) async fn answer_refresh(&self, refresh: Refresh) -> Option<Vec<Outcome>> {
        let this = self.this.upgrade()?;
        let group: Arc<str> = refresh.group.into();
        let ids = refresh.partitions.iter().filter_map(|id| decode_partition(Some(id)));
        let is_wanted =
            |id: &PartitionId| refresh.has_dead_letters || self.partition(&group, *id).is_some();
        let ids = Vec::from_iter(ids.filter(is_wanted));
        let _awake = join_all(ids.iter().map(|id| self.replicas.awake(*id))).await;
        let mut visits = Vec::new();
        let mut to_load = Vec::new();
        for id in ids {
            let Ok((partition, arrival)) = this.arrive(&group, id) else { continue };
            if partition.if_live(Live::begin_sync) == Some(true) {
                to_load.push(partition.clone());
            }
            visits.push(SessionPartition { partition, arrival });
        }
        this.sync(to_load);
        let all_confirmed = async {
            for visit in &visits {
                visit.wait_until_confirmed().await;
            }
        };
        tokio::time::timeout(self.write_timeout, all_confirmed).await.ok()?;
        Some(Vec::new())
    }
}

impl SessionPartition {
    /// Waits until the state shard has confirmed the window for this arrival, or the window ends.
    async fn wait_until_confirmed(&self) {
        loop {
            let answered = self.partition.saved.notified();
            let waits = self.partition.if_live(|live| live.confirmed_arrivals < self.arrival);
            if waits != Some(true) {
                return;
            }
            answered.await;
        }
    }
}
