//! One round of a leader's work on a tier: retention, and then one change with an upload, without
//! expired segments, and under the current master key.

use std::sync::Arc;

use millrace_config::configs_of;
use millrace_config::topic::tier_settings;
use millrace_metadata::{Image, Resource};
use millrace_model::{LeaderEpoch, Offset, PartitionId, Tier, TierId, TierSettings, Timestamp};
use millrace_replication::{OffsetsView, Replica};
use millrace_storage::LocalSegment;
use millrace_tier::core::plan::{self, Backlog};
use millrace_tier::core::retention::expiry;
use millrace_tier::{TierError, key_tag};

use super::expiry::{NEVER, OldRecords, expire};
use crate::broker::LocalBroker;
use crate::tiers::attachment::attachment_for;
use crate::tiers::{Change, Tiers, led_epoch, name_of, with_pointer};

/// The work on one partition.
#[derive(Clone, Copy)]
pub(super) struct Visit {
    pub id: PartitionId,
    pub epoch: LeaderEpoch,
    pub settings: TierSettings,
    /// Whether the work may need the local log. Else a dormant replica stays dormant.
    pub reads_log: bool,
    /// Whether the log had closed segments behind the tier when the visit was planned.
    pub has_closed: bool,
}

pub(super) enum VisitOutcome {
    /// The pointer has moved, and more segments are due.
    Unfinished,
    /// The pointer has moved, or a segment was closed.
    Changed,
    /// Nothing was to do, and the age of local records does not change that before this time.
    Settled(Timestamp),
}

/// The leader's replica, which stays awake meanwhile, and its offsets at one moment.
pub(super) struct Local {
    pub replica: Arc<Replica>,
    pub offsets: OffsetsView,
}

impl Local {
    pub fn of(replica: Arc<Replica>, epoch: LeaderEpoch) -> Result<Local, TierError> {
        let offsets = replica.offsets(Some(epoch), false).map_err(|_| TierError::Changed)?;
        Ok(Local { replica, offsets })
    }

    /// The first local offset that the tier lacks.
    pub fn first_pending(&self, pointer: Tier) -> Offset {
        pointer.end.max(self.offsets.local_start)
    }

    /// The segments that are due for an upload, if the records before `old_end` have waited enough.
    pub fn due(
        &self,
        pointer: Tier,
        settings: &TierSettings,
        old_end: Offset,
    ) -> Vec<LocalSegment> {
        if settings.copy_disabled {
            return Vec::new();
        }
        let backlog = Backlog {
            segments: &self.replica.log().segments_from(self.first_pending(pointer)),
            last_stable: self.offsets.last_stable,
            high_watermark: self.offsets.high_watermark,
            old_end,
            lag_bytes: settings.copy_lag_bytes,
        };
        plan::due(&backlog).to_vec()
    }
}

/// The settings of a partition's tier; `None` if its topic is gone.
pub(super) fn settings_of(
    node: &LocalBroker,
    image: &Image,
    id: PartitionId,
) -> Option<TierSettings> {
    let own = configs_of(image, &Resource::topic(&image.topic(id.topic)?.name));
    Some(tier_settings(&node.config().settings, own, node.store.trusted_time()))
}

/// Whether a closed segment is due at any age.
pub(super) fn copies_at_once(settings: &TierSettings) -> bool {
    settings.copy_lag_ms == 0 || settings.copy_lag_bytes == 0
}

/// Whether the manifest has deleted records, or is sealed under a former master key.
pub(super) fn needs_manifest(node: &LocalBroker, pointer: Tier) -> bool {
    let has_former_key = pointer.key != 0
        && node.host.keys.as_ref().is_some_and(|keys| key_tag(&keys.current_id()) != pointer.key);
    pointer.manifest.is_some() && (pointer.cleaned < pointer.start || has_former_key)
}

/// The segments that end before the `damaged` offset. An upload that is bound to fail writes nothing.
fn before_damage(
    segments: &[LocalSegment],
    damaged: Option<Offset>,
) -> Result<&[LocalSegment], TierError> {
    let Some(at) = damaged else { return Ok(segments) };
    let intact = segments.partition_point(|one| one.end <= at);
    if intact == 0 && !segments.is_empty() {
        return Err(TierError::Local(format!(
            "the local log is damaged at offset {at}, so later records stay on the disk until \
             another replica leads or the damaged records expire; see \"Damaged data\" in the \
             manual"
        )));
    }
    Ok(&segments[..intact])
}

impl Visit {
    /// It ends early if this broker loses the leadership, or the topic loses this `tier`.
    pub async fn run(
        &self,
        node: &LocalBroker,
        tiers: &Tiers,
        tier: TierId,
    ) -> Result<VisitOutcome, TierError> {
        let mut images = node.quorum.images();
        let lost = async {
            let _ = images
                .wait_for(|image| {
                    led_epoch(image, self.id, node.id) != Some(self.epoch)
                        || image.tier_id(self.id.topic) != Some(tier)
                })
                .await;
        };
        tokio::select! {
            biased;
            () = lost => Err(TierError::Changed),
            outcome = Box::pin(self.work(node, tiers)) => outcome,
        }
    }

    async fn work(&self, node: &LocalBroker, tiers: &Tiers) -> Result<VisitOutcome, TierError> {
        let _turn = tiers.turn(self.id).await;
        let mut local = None;
        if self.reads_log {
            let replica = node.replicas.awake(self.id).await.ok_or(TierError::Changed)?;
            local = Some(Local::of(replica, self.epoch)?);
        }
        let local = local.as_ref();
        // The visit may have waited long, and a retention that was raised meanwhile must hold.
        if settings_of(node, &node.image(), self.id) != Some(self.settings) {
            return Err(TierError::Changed);
        }
        // The pointer is read after the local start, so it covers all that local retention has deleted.
        let pointer = || node.image().tier(self.id).ok_or(TierError::Changed);
        let before = pointer()?;
        if local.is_some_and(|local| self.close_again(local, before)) {
            return Ok(VisitOutcome::Changed);
        }
        let (due, _) = self.due(node, local, before).await?;
        tiers.note_lag(self.id, &due);
        let expires = expire(node, tiers, self, local, before).await?;
        let pointer = pointer()?;
        let (due, ages) = self.due(node, local, pointer).await?;
        tiers.note_lag(self.id, &due);
        if due.is_empty() && !needs_manifest(node, pointer) {
            let settled = VisitOutcome::Settled(expires.min(ages));
            return Ok(if pointer == before { settled } else { VisitOutcome::Changed });
        }
        let image = node.image();
        let tier = with_pointer(&image, self.id, pointer).ok_or(TierError::Changed)?;
        let damaged = local.and_then(|local| local.replica.log().damaged_from());
        let taken =
            before_damage(plan::of_one_change(&due), damaged.filter(|at| *at >= pointer.end))?;
        let mut change = Change::begin(node, tiers, &tier, self.epoch).await?;
        if let Some(local) = local {
            let from = local.first_pending(pointer);
            let segments = Vec::from_iter(taken.iter().map(|one| one.base.max(from)..one.end));
            let attachment = || attachment_for(node, &image, self.id);
            change.draft.upload(local.replica.log(), &segments, &attachment).await?;
        }
        change.commit(node).await?;
        if let Some(to) = local.map(|local| local.first_pending(pointer))
            && to > pointer.end
            && !pointer.is_empty()
            && !taken.is_empty()
        {
            let partition = name_of(&image, self.id);
            let from = pointer.end;
            tracing::warn!(partition, %from, %to,
                "a tier skips these offsets, because its leader had deleted them already");
        }
        let left = &due[taken.len()..];
        tiers.note_lag(self.id, &[]);
        tiers.note_lag(self.id, left);
        Ok(if left.is_empty() { VisitOutcome::Changed } else { VisitOutcome::Unfinished })
    }

    /// An empty active segment has no file, so a wake makes the closed one before it active again. Returns whether
    /// it has closed such a segment.
    fn close_again(&self, local: &Local, pointer: Tier) -> bool {
        let log = local.replica.log();
        let was_opened = self.has_closed && log.closed_end() <= local.first_pending(pointer);
        was_opened && !self.settings.copy_disabled && log.close_active_segment()
    }

    /// The segments that are due for an upload, and when age may make a further one due.
    async fn due(
        &self,
        node: &LocalBroker,
        local: Option<&Local>,
        pointer: Tier,
    ) -> Result<(Vec<LocalSegment>, Timestamp), TierError> {
        let settings = &self.settings;
        let Some(local) = local.filter(|_| !settings.copy_disabled) else {
            return Ok((Vec::new(), NEVER));
        };
        if copies_at_once(settings) {
            return Ok((local.due(pointer, settings, Offset(i64::MAX)), NEVER));
        }
        let now = node.store.trusted_time();
        let old = OldRecords::find(local.replica.log(), settings.copy_lag_ms, now).await?;
        // A timestamp in the future must not keep all later records on the disk.
        let is_ahead = old.next.is_some_and(|next| next > now);
        let old_end = if is_ahead { Offset(i64::MAX) } else { old.end };
        let ages = old.next.and_then(|next| expiry(next, settings.copy_lag_ms));
        Ok((local.due(pointer, settings, old_end), ages.unwrap_or(NEVER)))
    }
}
