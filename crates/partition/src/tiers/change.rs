//! Moves the pointer of a partition: one change at a time, each repeated until the controller
//! answers (TIER-3).

use millrace_config::configs_of;
use millrace_config::topic::MILLRACE_RESTORE_TIME_MS;
use millrace_metadata::decide::TierChange;
use millrace_metadata::{Image, Resource};
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionId, Tier};
use millrace_tier::{Draft, Prepared, TierError, TierRef, TopicFacts};

use super::Tiers;
use crate::broker::LocalBroker;

/// The epoch in which `broker` leads a partition.
pub fn led_epoch(image: &Image, id: PartitionId, broker: BrokerId) -> Option<LeaderEpoch> {
    let partition = image.partition(id)?;
    (partition.leader == Some(broker)).then_some(partition.leader_epoch)
}

/// The right to change a partition's tier.
pub(crate) struct Turn<'a> {
    tiers: &'a Tiers,
    id: PartitionId,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.tiers.changing.lock().remove(&self.id);
        self.tiers.change_ended.notify_waiters();
    }
}

/// A change of a tier. Its caller holds the partition's [`Turn`].
pub(crate) struct Change<'a> {
    pub draft: Draft,
    epoch: LeaderEpoch,
    orphans: Orphans<'a>,
}

/// Has the prefix listed, unless the change is known to be committed.
struct Orphans<'a> {
    tiers: &'a Tiers,
    tier: TierRef,
    may_exist: bool,
}

impl Drop for Orphans<'_> {
    fn drop(&mut self) {
        if self.may_exist {
            self.tiers.sweep_soon(&self.tier);
        }
    }
}

impl<'a> Change<'a> {
    /// Begins a change, if the cluster owns the store.
    pub async fn begin(
        node: &LocalBroker,
        tiers: &'a Tiers,
        tier: &TierRef,
        epoch: LeaderEpoch,
    ) -> Result<Change<'a>, TierError> {
        tiers.check_owner(node).await?;
        Change::begin_from(node, tiers, tier, tier, epoch).await
    }

    /// Begins to change `tier` into what `source` has. The caller has checked who owns the store.
    pub(super) async fn begin_from(
        node: &LocalBroker,
        tiers: &'a Tiers,
        tier: &TierRef,
        source: &TierRef,
        epoch: LeaderEpoch,
    ) -> Result<Change<'a>, TierError> {
        let image = node.image();
        let topic = image.topic(tier.id.topic).ok_or(TierError::Changed)?;
        let mut settings = configs_of(&image, &Resource::topic(&topic.name)).clone();
        settings.remove(MILLRACE_RESTORE_TIME_MS.name);
        let facts = TopicFacts {
            name: topic.name.to_string(),
            partition_count: topic.partitions,
            settings: Vec::from_iter(settings),
        };
        let mut draft = Draft::begin(&tiers.remote, source, epoch, facts).await?;
        draft.drop_progress(|task| image.open_erasures().iter().all(|order| order.id != task));
        Ok(Change { draft, epoch, orphans: Orphans { tiers, tier: tier.clone(), may_exist: true } })
    }

    /// Writes the manifest and moves the pointer. On success this node's image has the move.
    pub async fn commit(self, node: &LocalBroker) -> Result<(), TierError> {
        let Change { draft, epoch, mut orphans } = self;
        let Prepared { pointer: to, manifest, replaced } = draft.finish().await?;
        let tiers = orphans.tiers;
        let id = orphans.tier.id;
        let replaces = orphans.tier.pointer.manifest;
        tiers
            .ask(node, id, epoch, TierChange::Move { id, leader_epoch: epoch, replaces, to })
            .await?;
        orphans.may_exist = false;
        tiers.remote.committed(&orphans.tier, manifest);
        tiers.discard(&orphans.tier.prefix, replaced);
        wait_for_pointer(node, id, to, |now| now.manifest >= to.manifest).await;
        Ok(())
    }
}

impl Tiers {
    pub(crate) async fn turn(&self, id: PartitionId) -> Turn<'_> {
        loop {
            let ended = self.change_ended.notified();
            if let Some(turn) = self.try_turn(id) {
                return turn;
            }
            ended.await;
        }
    }

    pub(crate) fn try_turn(&self, id: PartitionId) -> Option<Turn<'_>> {
        let is_free = self.changing.lock().insert(id);
        is_free.then(|| Turn { tiers: self, id })
    }

    /// Moves the log start, which needs no store (TIER-9). `epoch_before` is that of the record
    /// before `start`, if the tier lacks that record.
    pub(crate) async fn move_start(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        pointer: Tier,
        start: Offset,
        epoch_before: LeaderEpoch,
    ) -> Result<(), TierError> {
        let change = TierChange::Start { id, leader_epoch, tier: pointer.id, start, epoch_before };
        self.ask(node, id, leader_epoch, change).await?;
        wait_for_pointer(node, id, pointer, |now| now.start >= start).await;
        Ok(())
    }

    /// Asks until the controller answers, or this broker has lost the leadership.
    async fn ask(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        epoch: LeaderEpoch,
        change: TierChange,
    ) -> Result<(), TierError> {
        let mut failures = 0;
        loop {
            match node.quorum.change_tier(change.clone()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(code @ ErrorCode::InvalidRequest)) => {
                    let why = format!("the controller refuses to move the pointer: {code}");
                    return Err(TierError::Local(why));
                }
                Ok(Err(_)) => return Err(TierError::Changed),
                Err(error) => {
                    tracing::debug!(partition = %id, %error, "the controller did not answer the move of a pointer");
                }
            }
            tokio::time::sleep(self.times.pause(failures)).await;
            failures = failures.saturating_add(1);
            if led_epoch(&node.image(), id, node.id) != Some(epoch) {
                return Err(TierError::Changed);
            }
        }
    }
}

/// Waits until this node's image shows a committed move of `tier`, or the tier's removal.
async fn wait_for_pointer(
    node: &LocalBroker,
    id: PartitionId,
    tier: Tier,
    shows: impl Fn(&Tier) -> bool,
) {
    let mut images = node.quorum.images();
    let _ = images
        .wait_for(|image| image.tier(id).is_none_or(|now| now.id != tier.id || shows(&now)))
        .await;
}
