//! What one image says about the replicas of this broker: their roles and settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_config::topic::TopicOverrides;
use millrace_config::{Config, configs_of};
use millrace_host::Mutex;
use millrace_metadata::internal_topics::is_internal;
use millrace_metadata::{Image, Partition, Recovery, Resource, SharedState, UNASSIGNED_DIRECTORY};
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{BrokerId, Durability, PartitionId, TopicName};
use millrace_replication::{
    AssignedReplica, Assignment, Following, Leadership, PlacedReplica, Placement, ThrottledTraffic,
};
use millrace_storage::LogSettings;

use super::throttles;
use crate::broker::log_settings::{log_settings, replicated_log_settings};

/// Most sets of overrides whose settings are kept. With more, all are resolved anew.
const MAX_RESOLVED: usize = 1024;

/// The settings of logs under one configuration of the broker, resolved once for each distinct set
/// of overrides.
pub(super) struct ResolvedSettings {
    pub(super) config: Arc<Config>,
    unreplicated: Mutex<BTreeMap<TopicOverrides, LogSettings>>,
    replicated: Mutex<BTreeMap<TopicOverrides, LogSettings>>,
}

/// The replicas of broker `me` in an image.
pub(super) struct ImagePlacement {
    pub(super) me: BrokerId,
    pub(super) image: Arc<Image>,
    pub(super) settings: Arc<ResolvedSettings>,
}

impl ResolvedSettings {
    pub(super) fn new(config: Arc<Config>) -> Arc<ResolvedSettings> {
        Arc::new(ResolvedSettings {
            config,
            unreplicated: Mutex::default(),
            replicated: Mutex::default(),
        })
    }

    fn of(&self, own: &TopicOverrides, is_replicated: bool) -> LogSettings {
        let resolved = if is_replicated { &self.replicated } else { &self.unreplicated };
        let mut resolved = resolved.lock();
        if let Some(settings) = resolved.get(own) {
            return settings.clone();
        }
        if resolved.len() == MAX_RESOLVED {
            resolved.clear();
        }
        let resolve = if is_replicated { replicated_log_settings } else { log_settings };
        let settings = resolve(&self.config.settings, own);
        resolved.insert(own.clone(), settings.clone());
        settings
    }
}

impl ImagePlacement {
    /// The partition and its topic's name, if this broker has a replica of it.
    fn hosted(&self, id: PartitionId) -> Option<(&Partition, &TopicName)> {
        let partition = self.image.partition(id)?;
        let topic = partition.replicas.contains(&self.me).then(|| self.image.topic(id.topic))??;
        Some((partition, &topic.name))
    }

    /// Whether an ISR lacks this broker, and the controller would add it.
    fn may_join(&self, state: &SharedState, min_insync: usize) -> bool {
        let directory = state.directory(self.me).filter(|_| !state.isr.contains(&self.me));
        let Some((directory, own)) = directory.zip(self.image.broker(self.me)) else {
            return false;
        };
        own.is_active()
            && (!state.has_unverified_leader() || state.elr.contains(&self.me))
            && own.has_online(directory)
            && (!self.image.is_slow_replica(state, self.me)
                || self.image.needs_replica(state, min_insync, self.me))
    }

    fn assignment(&self, partition: &Partition, durability: Durability) -> Assignment {
        let epoch = partition.leader_epoch;
        let partition_epoch = partition.partition_epoch;
        if partition.leader != Some(self.me) {
            let in_isr_or_elr = partition.is_in_isr_or_elr(self.me);
            let in_isr = partition.isr.contains(&self.me);
            let leader = partition.leader;
            let following = Following { leader, epoch, partition_epoch, in_isr_or_elr, in_isr };
            return Assignment::Follow(following);
        }
        Assignment::Lead(Leadership {
            epoch,
            partition_epoch,
            replicas: partition.replicas.clone(),
            directories: partition
                .directories
                .iter()
                .map(|id| Some(*id).filter(|id| *id != UNASSIGNED_DIRECTORY))
                .collect(),
            isr: partition.isr.clone(),
            adding: partition.adding.clone(),
            removing: partition.removing.clone(),
            elr: partition.elr.clone(),
            min_isr: self.image.min_insync_of(partition),
            confirm_fsync: durability == Durability::Fsync
                && partition.durability == Durability::PageCache,
            is_recovering: partition.recovery == Recovery::Recovering,
            is_unverified: partition.has_unverified_leader(),
        })
    }
}

impl Placement for ImagePlacement {
    fn assigned(&self, id: PartitionId) -> Option<AssignedReplica> {
        let (partition, topic) = self.hosted(id)?;
        let own = configs_of(&self.image, &Resource::topic(topic));
        let own =
            millrace_config::topic::overrides(&self.settings.config.settings, topic.as_str(), own);
        let mut settings = self.settings.of(&own, partition.replicas.len() > 1);
        settings.keeps_expired = partition.isr.len() < partition.replicas.len();
        settings.tier = self.image.tier(id).map(Arc::new);
        settings.uses_reserve =
            is_internal(topic.as_str()) || self.image.is_registry(topic.as_str());
        if self.image.configured_durability(topic) == Durability::Fsync {
            // The controller assumes that this topic is synced, so no broker setting may weaken that.
            settings.durability = Durability::Fsync;
        }
        Some(AssignedReplica {
            id,
            topic: topic.clone(),
            directory: partition.directory(self.me).filter(|id| *id != UNASSIGNED_DIRECTORY),
            throttled: ThrottledTraffic {
                moved: throttles::moved_by_job(&self.image, id, partition),
                ..throttles::throttled_replicas(&own, self.me, id.index, partition)
            },
            adding: partition.adding.clone(),
            assignment: self.assignment(partition, settings.durability),
            settings,
        })
    }

    fn placed(&self, id: PartitionId) -> Option<PlacedReplica<'_>> {
        let (partition, topic) = self.hosted(id)?;
        Some(PlacedReplica {
            topic,
            directory: partition.directory(self.me).filter(|id| *id != UNASSIGNED_DIRECTORY),
            leader: partition.leader,
            has_unverified_leader: partition.has_unverified_leader(),
            epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            // The registry may adopt its topic at any moment.
            stays_awake: is_internal(topic.as_str()) || topic.as_str() == SCHEMAS,
            tier: self.image.tier(id),
        })
    }

    fn replica_count(&self) -> usize {
        self.image.load(self.me).replicas
    }

    fn under_replicated_count(&self) -> usize {
        let own = self.image.states().filter(|count| count.state.replicas.contains(&self.me));
        let lacking = own.filter(|count| count.state.isr.len() < count.state.replicas.len());
        lacking.map(|count| count.partitions).sum()
    }

    fn leaders(&self) -> BTreeMap<BrokerId, usize> {
        let mut leaders = BTreeMap::new();
        for count in self.image.states().filter(|count| count.state.replicas.contains(&self.me)) {
            if let Some(leader) = count.state.leader.filter(|leader| *leader != self.me) {
                let outside =
                    if self.may_join(count.state, count.min_insync) { count.partitions } else { 0 };
                *leaders.entry(leader).or_default() += outside;
            }
        }
        leaders
    }

    fn outside_isr(&self, leader: BrokerId, mut earlier: Vec<PartitionId>) -> Vec<PartitionId> {
        let image = &self.image;
        let is_outside = |state: &SharedState, min_insync| {
            state.leader == Some(leader) && self.may_join(state, min_insync)
        };
        earlier.retain(|id| {
            image.partition(*id).is_some_and(|known| is_outside(known, image.min_insync_of(known)))
        });
        let states = image.states().filter(|count| is_outside(count.state, count.min_insync));
        if earlier.len() == states.map(|count| count.partitions).sum::<usize>() {
            return earlier;
        }
        let outside = image.partitions_where(|count| is_outside(count.state, count.min_insync));
        outside.map(|(id, _)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::reconcile::throttles::tests::{TOPIC, image, partition};

    #[test]
    fn an_earlier_list_of_replicas_outside_isrs_serves_only_if_it_has_them_all() {
        let behind = partition(&[1, 2], &[1]);
        let partitions =
            vec![behind.clone(), partition(&[1, 2], &[1, 2]), behind, partition(&[3, 2], &[3])];
        let config = Config::parse(
            "process.roles=broker\nnode.id=2\ncontroller.quorum.voters=1@127.0.0.1:9093\n\
             listeners=PLAINTEXT://127.0.0.1:0\ncontroller.listener.names=CONTROLLER\nlog.dirs=unused",
        );
        let placement = ImagePlacement {
            me: BrokerId(2),
            image: Arc::new(image("", partitions, Vec::new())),
            settings: ResolvedSettings::new(Arc::new(config.expect("it is valid"))),
        };
        let outside = |earlier: &[i32]| {
            let earlier = earlier.iter().map(|index| PartitionId { topic: TOPIC, index: *index });
            let found = placement.outside_isr(BrokerId(1), earlier.collect());
            Vec::from_iter(found.iter().map(|id| id.index))
        };
        for earlier in [&[][..], &[2], &[0, 1], &[3, 9]] {
            assert_eq!(outside(earlier), [0, 2]);
        }
        assert_eq!(outside(&[9, 3, 2, 1, 0]), [2, 0], "a search would have sorted them");
    }
}
