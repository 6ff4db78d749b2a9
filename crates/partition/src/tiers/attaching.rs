//! The steps of `millrace tier attach` on one broker (TIER-22).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join_all;
use millrace_config::rules::TableRules;
use millrace_metadata::decide::{StoredTopic, TierChange, TopicDefaults, create_topics};
use millrace_metadata::{Image, Refusal};
use millrace_model::{
    ErrorCode, LeaderEpoch, PartitionId, Planted, StoreClaim, Tier, TierId, TopicId, Uuid, set_of,
};
use millrace_protocol::messages::manage_store_request::ManageStoreRequest;
use millrace_protocol::messages::manage_store_response::{
    FoundSetting, FoundTopic, ManageStoreResponse,
};
use millrace_tier::core::owner::Standing;
use millrace_tier::limits::{
    ATTACHED_EPOCH_GAP, FRESHNESS_WAIT, MAX_ADOPTED_OF_A_REQUEST, MAX_RENEWAL, SILENT_RENEWALS,
};
use millrace_tier::{Draft, Manifest, TierError, TierRef, TopicFacts};

use super::adoption::{StoreOrder, invalid, refusal_of};
use super::sweep::{objects_in, unlisted_segments};

const TIERED: &str = "remote.storage.enable";

/// A partition in the store.
struct StoredPartition {
    /// The tier as its newest manifest has it. The id of its topic is made up.
    tier: TierRef,
    /// What that manifest says of the topic.
    topic: TopicFacts,
    /// The highest leader epoch in the names of its objects.
    last_epoch: LeaderEpoch,
    missing_objects: usize,
    unlisted_segments: usize,
}

/// The id with which the folder of a tier ends.
fn tier_id_of(folder: &str) -> Option<TierId> {
    let id_bytes = Uuid::ZERO.to_string().len();
    let (name, id) = folder.split_at_checked(folder.len().checked_sub(id_bytes)?)?;
    id.parse().ok().filter(|_| name.ends_with('-')).map(TierId)
}

fn facts_of(manifest: &Manifest) -> TopicFacts {
    TopicFacts {
        name: manifest.topic.clone(),
        partition_count: manifest.partition_count,
        settings: manifest.topic_settings().cloned().collect(),
    }
}

/// The folders of the tiers that the cluster has, or is deleting.
fn folders_in_use(image: &Image) -> BTreeSet<String> {
    let live = image.tiered_topics().filter_map(|(topic, _)| image.tier_prefix(topic));
    set_of(live.chain(image.removed_tiers().map(str::to_owned)))
}

impl StoreOrder {
    fn answer(&self) -> ManageStoreResponse {
        let store = self.tiers.remote.store().url() + &self.request.home;
        ManageStoreResponse { error_message: None, store, ..Default::default() }
    }

    /// Whether the cluster owns the home of the request. It refuses one that the cluster cannot take.
    async fn check_home(&self) -> Result<bool, Refusal> {
        let home = self.request.home.as_str();
        let store = self.tiers.remote.store();
        if home.contains('/') || !store.has_identity(home).await.map_err(refusal_of)? {
            return Err(invalid(format!(
                "{}{home} is not the directory of a cluster; check millrace.remote.url, and omit \
                 the directory to list the available ones.",
                store.url()
            )));
        }
        let image = self.node.image();
        let is_own = image.tier_home() == Some(home);
        if is_own {
            let claims = self.tiers.claims(&self.node, home).await.map_err(refusal_of)?;
            let holds = claims.owner.filter(|owner| !owner.is_adopting);
            if claims.standing == Standing::Owner && self.tiers.ownership.is_of_this_run(holds) {
                return Ok(true);
            }
        }
        match image.tiered_topics().find_map(|(topic, _)| image.topic(topic)) {
            None => Ok(false),
            Some(_) if is_own => Err(invalid(
                "This cluster does not own its object store yet; run `millrace tier adopt` first.",
            )),
            Some(topic) => Err(invalid(format!(
                "A cluster has one directory in its object store, and the topic {} has a tier in \
                 another one; attach in a cluster without tiered topics.",
                topic.name
            ))),
        }
    }

    pub(super) async fn inspect(&self) -> Result<ManageStoreResponse, Refusal> {
        let store = self.tiers.remote.store();
        let home = &self.request.home;
        let mut answer = self.answer();
        if home.is_empty() {
            for folder in store.folders("").await.map_err(refusal_of)? {
                if store.has_identity(&folder).await.map_err(refusal_of)? {
                    answer.homes.push(folder);
                }
            }
            return Ok(answer);
        }
        answer.is_owner = self.check_home().await?;
        if let Some(newest) = store.claims(home).await.map_err(refusal_of)?.pop_last() {
            let renewal = store.renewal_of(home, newest).await.map_err(refusal_of)?;
            let wait = renewal.unwrap_or(MAX_RENEWAL).min(MAX_RENEWAL) * SILENT_RENEWALS;
            answer.generation = newest.generation.cast_signed();
            answer.wait_ms = i64::try_from(wait.as_millis()).unwrap_or(i64::MAX);
        }
        Ok(answer)
    }

    pub(super) async fn find(&self) -> Result<ManageStoreResponse, Refusal> {
        self.check_home().await?;
        let ManageStoreRequest { home, folder: after, .. } = &self.request;
        let used = folders_in_use(&self.node.image());
        let folders = self.tiers.remote.store().folders(&format!("{home}/")).await;
        let mut folders = Vec::from_iter(folders.map_err(refusal_of)?);
        folders.retain(|one| one > after && !used.contains(one) && tier_id_of(one).is_some());
        let mut answer = self.answer();
        for some in folders.chunks(MAX_ADOPTED_OF_A_REQUEST) {
            let mut work = Vec::new();
            for folder in some {
                work.push(Box::pin(self.describe_folder(folder)));
            }
            answer.topics.extend(try_join_all(work).await?.into_iter().flatten());
            if !answer.topics.is_empty() {
                break;
            }
        }
        Ok(answer)
    }

    /// `None` if the folder has no object.
    async fn describe_folder(&self, folder: &str) -> Result<Option<FoundTopic>, Refusal> {
        let indexes = self.partitions_in(folder).await.map_err(refusal_of)?;
        let mut found = FoundTopic { folder: folder.to_owned(), ..Default::default() };
        for index in &indexes {
            match self.read_partition(folder, *index).await {
                Ok(None) => {}
                Ok(Some(StoredPartition { tier, topic, .. })) => {
                    let highest = indexes.last().unwrap_or(index);
                    let setting =
                        |(name, value)| FoundSetting { name, value, ..Default::default() };
                    return Ok(Some(FoundTopic {
                        name: topic.name,
                        partitions: topic.partition_count.max(highest.saturating_add(1)),
                        is_sealed: tier.pointer.key != 0,
                        problem: String::new(),
                        settings: topic.settings.into_iter().map(setting).collect(),
                        ..found
                    }));
                }
                Err(error @ TierError::Store(_)) => return Err(refusal_of(error)),
                Err(error) => found.problem = error.to_string(),
            }
        }
        Ok(Some(found).filter(|found| !found.problem.is_empty()))
    }

    /// The numbers of the partitions that have a folder, in order.
    async fn partitions_in(&self, folder: &str) -> Result<Vec<i32>, TierError> {
        let prefix = format!("{}/{folder}/", self.request.home);
        let names = self.tiers.remote.store().folders(&prefix).await?;
        let numbers = names.iter().filter_map(|name| name.parse().ok()).filter(|index| *index >= 0);
        Ok(set_of(numbers).into_iter().collect())
    }

    /// `None` if the partition has no object.
    async fn read_partition(
        &self,
        folder: &str,
        index: i32,
    ) -> Result<Option<StoredPartition>, TierError> {
        let remote = &self.tiers.remote;
        let id = tier_id_of(folder).ok_or(TierError::Changed)?;
        let prefix = format!("{}/{folder}/{index}/", self.request.home);
        let listed = objects_in(&remote.store().list(&prefix).await?, &prefix);
        let Some((last, _)) = listed.last() else { return Ok(None) };
        let empty = TierRef {
            id: PartitionId { topic: TopicId(id.0), index },
            prefix: prefix.as_str().into(),
            pointer: Tier::new(id),
        };
        // A leader would delete the objects as orphans.
        let (tier, manifest) = remote.newer_tier(&empty, &listed).await?.ok_or_else(|| {
            TierError::Local(format!(
                "{prefix} has objects, but no readable manifest; restore one from the bucket's \
                 versions, or move that directory out of the object store"
            ))
        })?;
        Ok(Some(StoredPartition {
            unlisted_segments: unlisted_segments(&listed, &tier),
            tier,
            topic: facts_of(&manifest),
            last_epoch: last.epoch,
            missing_objects: manifest.missing_among(&listed),
        }))
    }

    pub(super) async fn enter(&self) -> Result<ManageStoreResponse, Refusal> {
        if self.check_home().await? {
            return Ok(self.answer());
        }
        let home = &self.request.home;
        let claims = self.tiers.remote.store().claims(home).await.map_err(refusal_of)?;
        let newest = claims.last().map_or(0, |claim| claim.generation);
        if newest.cast_signed() != self.request.generation {
            return Err(invalid("Another cluster still uses this directory."));
        }
        if let Some(newest) = claims.last() {
            // The other brokers search for the newest claim as soon as the metadata has this home.
            self.tiers.remote.store().mark(home, *newest).await.map_err(refusal_of)?;
        }
        let token = self.node.host.random.u64();
        let claim = StoreClaim { generation: newest.saturating_add(1), token };
        let change = TierChange::Enter { home: home.clone(), claim };
        self.tiers.make_claim(&self.node, home, change, claim).await.map_err(refusal_of)?;
        tracing::warn!(
            home,
            "this cluster takes over the directory of another cluster in the object store, as an operator has requested"
        );
        Ok(self.answer())
    }

    pub(super) async fn attach(&self) -> Result<ManageStoreResponse, Refusal> {
        let folder = &self.request.folder;
        let id = tier_id_of(folder).filter(|_| !folder.contains('/'));
        let id = id.ok_or_else(|| invalid("The directory does not belong to a tier."))?;
        // A repeated request waits for the first.
        let _turn = self.tiers.turn(PartitionId { topic: TopicId(id.0), index: 0 }).await;
        if !self.check_home().await? {
            return Err(refusal_of(TierError::Changed));
        }
        let mut answer = self.answer();
        if self.node.image().tiered_topics().any(|(_, tier)| tier == id) {
            return Ok(answer);
        }
        let partitions = self.read_partitions(folder).await.map_err(refusal_of)?;
        partitions.iter().try_for_each(|one| self.check_seal(&one.tier)).map_err(refusal_of)?;
        let unlisted = partitions.iter().find(|one| one.unlisted_segments > 0);
        if let Some(one) = unlisted.filter(|_| !self.request.drops_unlisted) {
            return Err(invalid(format!(
                "{} has {} segment(s) that no manifest lists: their upload was cut short, or their \
                 manifest is lost. Restore that manifest, or give --drop-unlisted to delete them.",
                one.tier.prefix, one.unlisted_segments
            )));
        }
        let (mut stored, count) = self.check_topic(&partitions)?;
        let facts = TopicFacts {
            name: stored.name.clone(),
            partition_count: count,
            settings: stored.settings.clone(),
        };
        stored.pointers = Vec::from_iter((0..count).map(|_| Tier::new(id)));
        for some in partitions.chunks(MAX_ADOPTED_OF_A_REQUEST) {
            self.tiers.check_owner(&self.node).await.map_err(refusal_of)?;
            let mut work = Vec::new();
            for partition in some {
                work.push(Box::pin(self.write_manifest(partition, facts.clone())));
            }
            let pointers = try_join_all(work).await.map_err(refusal_of)?;
            for (partition, pointer) in some.iter().zip(pointers) {
                stored.pointers[partition.tier.id.index as usize] = pointer;
                answer.bytes += pointer.bytes.cast_signed();
                answer.missing_objects += partition.missing_objects as i64;
            }
        }
        match self.node.quorum.change_tier(TierChange::Attach(Box::new(stored))).await {
            Ok(decided) => decided?,
            Err(error) => return Err(Refusal::new(ErrorCode::RequestTimedOut, error.to_string())),
        }
        tracing::info!(topic = facts.name, folder, "attached a tier");
        let mut images = self.node.quorum.images();
        let is_applied = |image: &Arc<Image>| image.topic_named(&facts.name).is_some();
        let _ = tokio::time::timeout(FRESHNESS_WAIT, images.wait_for(is_applied)).await;
        Ok(answer)
    }

    async fn read_partitions(&self, folder: &str) -> Result<Vec<StoredPartition>, TierError> {
        let mut partitions = Vec::new();
        for some in self.partitions_in(folder).await?.chunks(MAX_ADOPTED_OF_A_REQUEST) {
            let mut work = Vec::new();
            for index in some {
                work.push(Box::pin(self.read_partition(folder, *index)));
            }
            partitions.extend(try_join_all(work).await?.into_iter().flatten());
        }
        Ok(partitions)
    }

    /// The topic without its pointers, and the number of its partitions. It refuses what CreateTopics would.
    fn check_topic(&self, partitions: &[StoredPartition]) -> Result<(StoredTopic, i32), Refusal> {
        let last =
            partitions.last().ok_or_else(|| invalid("The directory contains no objects."))?;
        let counts = partitions.iter().map(|one| one.topic.partition_count);
        let count = counts.fold(last.tier.id.index.saturating_add(1), i32::max);
        let last_epoch = partitions.iter().map(|one| one.last_epoch.get()).fold(0, i32::max);
        let gap = if Planted::NamesRepeat.is_here() { 0 } else { ATTACHED_EPOCH_GAP };
        let first_epoch = last_epoch.checked_add(gap);
        let config = self.node.config();
        let settings =
            self.request.settings.iter().map(|one| (one.name.clone(), one.value.clone()));
        let stored = StoredTopic {
            home: self.request.home.clone(),
            name: last.topic.name.clone(),
            replication_factor: match self.request.replication_factor {
                -1 => config.default_replication_factor,
                asked => asked,
            },
            settings: settings.collect(),
            pointers: Vec::new(),
            leader_epoch: LeaderEpoch(
                first_epoch.ok_or_else(|| invalid("No leader epoch is left."))?,
            ),
            seed: self.node.host.random.u64(),
        };
        let is_tiered = |(name, value): &(String, String)| name == TIERED && value == "true";
        if !stored.settings.iter().any(is_tiered) {
            return Err(invalid(format!("An attached topic needs {TIERED}=true.")));
        }
        let image = &self.node.image();
        let rules = TableRules::new(&config.settings, image);
        let defaults = TopicDefaults { partitions: 1, replication_factor: 1 };
        let new = [stored.as_new(count)];
        let mut random = || self.node.host.random.u64();
        create_topics(image, &rules, &new, defaults, true, &mut random).reply.remove(0)?;
        Ok((stored, count))
    }

    /// Writes a manifest without producers, in an epoch that no object has. Returns its pointer.
    async fn write_manifest(
        &self,
        partition: &StoredPartition,
        facts: TopicFacts,
    ) -> Result<Tier, TierError> {
        let step = i32::from(!Planted::NamesRepeat.is_here());
        let epoch = LeaderEpoch(partition.last_epoch.get() + step);
        let mut draft = Draft::begin(&self.tiers.remote, &partition.tier, epoch, facts).await?;
        draft.drop_progress(|_| true);
        draft.forget_producers().await?;
        Ok(draft.finish().await?.pointer)
    }
}
