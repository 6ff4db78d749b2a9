//! The steps of `millrace tier adopt` and `millrace tier forget` on one broker (TIER-19 and TIER-20).

use std::sync::Arc;

use futures::future::join_all;
use millrace_metadata::decide::{OwnerChange, TierChange};
use millrace_metadata::{Image, Refusal};
use millrace_model::{ErrorCode, LeaderEpoch, Offset, PartitionId, StoreClaim, TopicId};
use millrace_protocol::batch::{BatchHeader, batches};
use millrace_protocol::messages::manage_store_request::ManageStoreRequest;
use millrace_protocol::messages::manage_store_response::{ManageStoreResponse, SurveyedPartition};
use millrace_protocol::store_steps::{StoreFinding, StoreStep};
use millrace_replication::Replica;
use millrace_storage::Bounds;
use millrace_tier::core::owner::Standing;
use millrace_tier::limits::MAX_ADOPTED_OF_A_REQUEST;
use millrace_tier::{Manifest, Source, TierError, TierRef};

use super::ownership::Claims;
use super::sweep::{objects_in, unlisted_segments};
use super::{Change, Tiers, led_epoch, name_of, tier_of};
use crate::broker::LocalBroker;

/// One request of an operator.
pub(super) struct StoreOrder {
    pub node: Arc<LocalBroker>,
    pub tiers: Arc<Tiers>,
    pub request: ManageStoreRequest,
}

/// A led partition, compared with its objects.
struct Survey {
    known: TierRef,
    epoch: LeaderEpoch,
    finding: StoreFinding,
    /// The tier as the store has it, the leader's replica, and its log end at the comparison, if the store has gone on.
    newer: Option<(TierRef, Arc<Replica>, Offset)>,
    lacking_epochs: i32,
    missing_objects: usize,
    unlisted_segments: usize,
}

impl Tiers {
    /// Takes one step for an operator. It goes on if its caller is dropped.
    ///
    /// # Errors
    /// With a sentence for the operator. The step may be repeated.
    pub(crate) async fn manage(
        self: &Arc<Self>,
        node: &Arc<LocalBroker>,
        request: ManageStoreRequest,
    ) -> Result<ManageStoreResponse, Refusal> {
        let order = StoreOrder { node: node.clone(), tiers: self.clone(), request };
        self.tasks.run(Box::pin(async move { order.run().await })).await
    }
}

pub(super) fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}

pub(super) fn refusal_of(error: TierError) -> Refusal {
    match error {
        TierError::Changed => Refusal::new(ErrorCode::LeaderNotAvailable, error.to_string()),
        _ => invalid(error.to_string()),
    }
}

fn tiered_partitions(image: &Image, first: TopicId) -> impl Iterator<Item = PartitionId> {
    let topics = image.tiered_topics().filter(move |(topic, _)| *topic >= first);
    topics.flat_map(|(topic, _)| image.partitions_of(topic)).map(|(id, _)| id)
}

impl StoreOrder {
    async fn run(&self) -> Result<ManageStoreResponse, Refusal> {
        let step =
            StoreStep::of(self.request.step).ok_or_else(|| invalid("The step is unknown."))?;
        let image = self.node.image();
        match step {
            StoreStep::Inspect => return Box::pin(self.inspect()).await,
            StoreStep::Find => return Box::pin(self.find()).await,
            StoreStep::Enter => return Box::pin(self.enter()).await,
            StoreStep::Attach => return Box::pin(self.attach()).await,
            _ => {}
        }
        let home = image
            .tier_home()
            .ok_or_else(|| invalid("This cluster has not used an object store."))?;
        let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        let mut answer = ManageStoreResponse {
            error_message: None,
            store: format!("{}{home}", self.tiers.remote.store().url()),
            removed_tiers: count(image.removed_tiers().count()),
            ..Default::default()
        };
        if step == StoreStep::Forget {
            return self.forget(&image).await.map(|()| answer);
        }
        self.tiers.remote.store().check_identity(home).await.map_err(refusal_of)?;
        let claims = self.tiers.claims(&self.node, home).await.map_err(refusal_of)?;
        let is_holder =
            claims.standing == Standing::Owner && self.tiers.ownership.is_of_this_run(claims.owner);
        let adopting = claims.owner.filter(|owner| owner.is_adopting && is_holder);
        match (step, adopting) {
            (StoreStep::Describe, _) => {
                answer.is_owner = is_holder && adopting.is_none();
                answer.generation = claims.newest.map_or(0, |claim| claim.generation.cast_signed());
                let wait_ms = i64::try_from(claims.wait.as_micros().div_ceil(1_000));
                answer.wait_ms = if is_holder { 0 } else { wait_ms.unwrap_or(i64::MAX) };
                answer.tiered_partitions =
                    count(tiered_partitions(&image, TopicId::default()).count());
            }
            (StoreStep::Begin, _) if is_holder || claims.wait.is_zero() => {
                self.begin(home, &claims).await.map_err(refusal_of)?;
            }
            (StoreStep::Begin, _) => {
                return Err(invalid("Another cluster still uses the object store."));
            }
            (StoreStep::Survey, _) | (StoreStep::Move, Some(_)) => {
                answer.partitions = self.next_partitions(&image, step).await?;
            }
            (StoreStep::End, Some(owner)) => {
                self.ask(OwnerChange::EndAdoption(owner.claim)).await?
            }
            (StoreStep::End, None) if is_holder => {}
            // This broker's image may not have the beginning of the adoption yet.
            _ => return Err(refusal_of(TierError::Changed)),
        }
        Ok(answer)
    }

    async fn forget(&self, image: &Image) -> Result<(), Refusal> {
        if let Some(topic) = image.tiered_topics().find_map(|(topic, _)| image.topic(topic)) {
            return Err(invalid(format!(
                "The topic {} has a tier in this object store; delete the topic or its tier first.",
                topic.name
            )));
        }
        self.ask(OwnerChange::ForgetHome).await
    }

    async fn ask(&self, change: OwnerChange) -> Result<(), Refusal> {
        match self.node.quorum.change_tier(TierChange::Owner(change)).await {
            Ok(answer) => Ok(answer?),
            Err(error) => Err(Refusal::new(ErrorCode::RequestTimedOut, error.to_string())),
        }
    }

    async fn begin(&self, home: &str, claims: &Claims) -> Result<(), TierError> {
        let newest = claims.newest.max(claims.owner.map(|owner| owner.claim));
        let generation = newest.map_or(0, |claim| claim.generation).saturating_add(1);
        let claim = StoreClaim { generation, token: self.node.host.random.u64() };
        let change =
            OwnerChange::BeginAdoption { claim, lacking_epochs: self.request.lacking_epochs };
        self.tiers.make_claim(&self.node, home, TierChange::Owner(change), claim).await?;
        tracing::warn!(
            home,
            generation,
            "this cluster takes over its object store, as an operator has requested"
        );
        Ok(())
    }

    /// Examines the next partitions that this broker leads, and moves their pointers if the `step` says so.
    async fn next_partitions(
        &self,
        image: &Image,
        step: StoreStep,
    ) -> Result<Vec<SurveyedPartition>, Refusal> {
        let topic = TopicId(self.request.after_topic_id);
        let after = PartitionId { topic, index: self.request.after_partition };
        let is_led =
            |id: &PartitionId| *id > after && led_epoch(image, *id, self.node.id).is_some();
        let mut work = Vec::new();
        for id in tiered_partitions(image, topic).filter(is_led).take(MAX_ADOPTED_OF_A_REQUEST) {
            work.push(Box::pin(async move {
                self.examine(id, step).await.map_err(|error| match error {
                    TierError::Changed => refusal_of(error),
                    _ => invalid(format!("{}: {error}", name_of(image, id))),
                })
            }));
        }
        // Each step runs to its end, since one that is dropped could leave its replica closed.
        join_all(work).await.into_iter().collect()
    }

    async fn examine(
        &self,
        id: PartitionId,
        step: StoreStep,
    ) -> Result<SurveyedPartition, TierError> {
        let _turn = self.tiers.turn(id).await;
        let survey = self.survey(id).await?;
        if step == StoreStep::Move {
            Box::pin(self.move_pointer(&survey)).await?;
        }
        let known_end = survey.known.pointer.end;
        let image = self.node.image();
        Ok(SurveyedPartition {
            topic: image.topic(id.topic).ok_or(TierError::Changed)?.name.to_string(),
            topic_id: id.topic.0,
            partition_index: id.index,
            finding: survey.finding as i8,
            known_end: known_end.get(),
            store_end: survey.newer.map_or(known_end, |(newer, ..)| newer.pointer.end).get(),
            lacking_epochs: survey.lacking_epochs,
            missing_objects: survey.missing_objects as i64,
            unlisted_segments: survey.unlisted_segments as i64,
            ..Default::default()
        })
    }

    async fn survey(&self, id: PartitionId) -> Result<Survey, TierError> {
        let remote = &self.tiers.remote;
        let image = self.node.image();
        let epoch = led_epoch(&image, id, self.node.id).ok_or(TierError::Changed)?;
        let known = tier_of(&image, id).ok_or(TierError::Changed)?;
        let listed = objects_in(&remote.store().list(&known.prefix).await?, &known.prefix);
        let ahead =
            listed.last().map_or(0, |(name, _)| name.epoch.get().saturating_sub(epoch.get()));
        let lacking_epochs = ahead.max(0);
        let Some((newer, manifest)) = remote.newer_tier(&known, &listed).await? else {
            let (finding, missing_objects) = match remote.manifest(&known).await {
                _ if known.pointer.is_empty() => (StoreFinding::Current, 0),
                Ok(manifest) if listed.iter().any(|(name, _)| *name == manifest.id) => {
                    (StoreFinding::Current, manifest.missing_among(&listed))
                }
                Err(error) if !error.is_of_object() => return Err(error),
                _ => (StoreFinding::Lost, 0),
            };
            let unlisted_segments = unlisted_segments(&listed, &known);
            let newer = None;
            return Ok(Survey {
                known,
                epoch,
                finding,
                newer,
                lacking_epochs,
                missing_objects,
                unlisted_segments,
            });
        };
        if known.pointer.key != 0 || known.pointer.is_empty() {
            self.check_seal(&newer)?;
        }
        let replica = self.node.replicas.awake(id).await.ok_or(TierError::Changed)?;
        replica.offsets(Some(epoch), false).map_err(|_| TierError::Changed)?;
        let log_end = replica.log().bounds().log_end;
        let finding = self.compare(&replica, known.pointer.end, &newer, &manifest).await?;
        let missing_objects = manifest.missing_among(&listed);
        let unlisted_segments = unlisted_segments(&listed, &newer);
        let newer = Some((newer, replica, log_end));
        Ok(Survey {
            known,
            epoch,
            finding,
            newer,
            lacking_epochs,
            missing_objects,
            unlisted_segments,
        })
    }

    /// Refuses a plain tier on a node with master keys. A writer of the store can forge that, but no seal.
    pub(super) fn check_seal(&self, tier: &TierRef) -> Result<(), TierError> {
        let is_plain = tier.pointer.key == 0 && !tier.pointer.is_empty();
        if !is_plain || self.node.host.keys.is_none() || self.request.allows_plain {
            return Ok(());
        }
        Err(TierError::Local(format!(
            "the newest manifest in {} is not encrypted, so any writer of the object store may \
             have created it; give --allow-plain if it was written without a master key",
            tier.prefix
        )))
    }

    /// Whether the log has other records than the `newer` tier, behind `known_end`. Logs never meet again once they
    /// differ, so the last common offset tells.
    async fn compare(
        &self,
        replica: &Replica,
        known_end: Offset,
        newer: &TierRef,
        manifest: &Manifest,
    ) -> Result<StoreFinding, TierError> {
        let log = replica.log();
        let Bounds { log_start, log_end, .. } = log.bounds();
        let ends_early = log_end < manifest.end;
        let mut finding = StoreFinding::Newer;
        let mut last = log_end.min(manifest.end).plus(-1);
        while last >= known_end.max(log_start) {
            let reads = Source::batches(log, last..log_end, &self.tiers.tasks).await?;
            let own = reads.first().and_then(|read| batches(read).next()?.ok()?.header().ok());
            let own = own.ok_or(TierError::Changed)?;
            // Coordinators end the transactions that were open on the disks. The tier knows their true outcome.
            if ends_early && own.is_control() {
                last = last.plus(-1);
                continue;
            }
            let newest = manifest.segments.iter().map(|one| one.max_timestamp).max();
            finding = match self.tiers.remote.header_at(newer, manifest, last).await {
                Ok(Some(stored)) if is_same_batch(&own, &stored) => StoreFinding::Newer,
                Ok(Some(_)) => StoreFinding::Diverged,
                // The store's copy has expired. Only a record that was written since is younger than all that is left.
                Ok(None) if newest.is_some_and(|newest| own.max_timestamp > newest) => {
                    StoreFinding::Diverged
                }
                Err(error) if !error.is_of_object() => return Err(error),
                _ => StoreFinding::Uncompared,
            };
            break;
        }
        // A producer may have written while the store was asked.
        let has_grown = ends_early && log.bounds().log_end != log_end;
        if has_grown && finding != StoreFinding::Diverged {
            Err(TierError::Changed)
        } else {
            Ok(finding)
        }
    }

    async fn move_pointer(&self, survey: &Survey) -> Result<(), TierError> {
        let Survey { known, epoch, finding, newer: Some((newer, replica, log_end)), .. } = survey
        else {
            return Ok(());
        };
        let has_diverged = *finding == StoreFinding::Diverged;
        if (has_diverged && !self.request.drops_diverged)
            || (*finding == StoreFinding::Uncompared && !self.request.drops_uncompared)
        {
            let why = "it has received records in the meantime; stop its producers, and run the command \
                 again";
            return Err(TierError::Local(why.to_owned()));
        }
        let mut change = Change::begin_from(&self.node, &self.tiers, known, newer, *epoch).await?;
        if has_diverged {
            change.draft.cut_back_to(known.pointer, replica.log()).await?;
        }
        let is_replaced = !has_diverged && *log_end < newer.pointer.end;
        if is_replaced {
            // The coordinators have gone back, and give the producer epochs of the tier out again.
            change.draft.forget_producers().await?;
        }
        // The next leadership begins such a log anew, so it must take no record that was not compared.
        replica.refuse_appends_in(is_replaced.then_some(*epoch));
        let has_grown = is_replaced && replica.log().bounds().log_end != *log_end;
        let moved =
            if has_grown { Err(TierError::Changed) } else { change.commit(&self.node).await };
        moved.inspect_err(|_| replica.refuse_appends_in(None))?;
        let partition = name_of(&self.node.image(), known.id);
        let end = newer.pointer.end;
        tracing::info!(partition, %end, has_diverged, "adopted the newest manifest of a tier");
        Ok(())
    }
}

/// An erasure removes records from a batch, and keeps the rest of its header.
fn is_same_batch(one: &BatchHeader, other: &BatchHeader) -> bool {
    let identity = |header: &BatchHeader| {
        (header.base_offset, header.next_offset(), header.leader_epoch, header.max_timestamp)
    };
    identity(one) == identity(other)
        && (one.crc == other.crc || one.record_count != other.record_count)
}
