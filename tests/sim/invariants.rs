//! What must hold, one file each: some all the time, some in the end.

mod aborted_is_never_seen;
mod balancer_waits;
pub mod durable_survives;
mod groups_keep_their_place;
mod history_is_sound;
mod images_agree;
mod isr_has_what_is_committed;
mod no_hole;
mod no_keystream_reused;
pub mod no_known_value;
mod nothing_expires_early;
mod nothing_hangs;
pub mod nothing_leaks;
mod one_leader_an_epoch;
mod one_outcome;
mod pointer_is_whole;
mod queues_keep_their_word;
mod replicas_are_identical;
mod sealed_is_unreadable;
mod stable_stays_stable;
mod stays_within_limits;
mod tasks_have_one_holder;
mod watermarks_rise;
mod whole_or_not_at_all;

use std::sync::Arc;
use std::time::Duration;

use millrace_data_path::node::Node;
use millrace_metadata::Image;
use millrace_model::{PartitionId, TopicId};
use millrace_replication::ReplicaState;

use crate::book::Book;
use crate::book::transactions::Place;
use crate::cluster::Cluster;
use crate::plan::{Feature, Plan};
use crate::workload::transactions;

/// One broker at one moment.
pub struct BrokerView {
    /// The id of the broker.
    pub id: i32,
    /// What the broker's request handlers share.
    pub node: Arc<Node>,
    /// The broker's metadata.
    pub image: Arc<Image>,
    /// The broker's replicas.
    pub replicas: Vec<(PartitionId, ReplicaState)>,
    /// Whether its disk may have lost what it had.
    pub damaged: bool,
}

/// The cluster at one moment.
pub struct View {
    /// The brokers that run.
    pub brokers: Vec<BrokerView>,
    /// Connections between all machines.
    pub connections: usize,
    /// The time since the beginning.
    pub now: Duration,
    /// Whether all faults and their effects are over.
    pub is_calm: bool,
    /// A follower may still wait on a connection that only its leader knows to be reset.
    pub has_unnoticed_resets: bool,
    /// The topics that transactions write to.
    transactional: Vec<(TopicId, &'static str)>,
}

impl View {
    /// The cluster as it is now.
    pub fn of(cluster: &Cluster) -> View {
        let brokers = cluster.nodes().into_iter().map(|(id, node)| BrokerView {
            id,
            image: node.image(),
            replicas: replicas(&node),
            node,
            damaged: cluster.is_damaged(id),
        });
        let image = cluster.has_transactions.then(|| cluster.newest_image()).flatten();
        let with_id = |name| Some((image.as_ref()?.topic_named(name)?.id, name));
        View {
            brokers: brokers.collect(),
            connections: cluster.network.connection_count(),
            now: cluster.now,
            is_calm: cluster.is_calm,
            has_unnoticed_resets: cluster.now < cluster.resets_noticed_at,
            transactional: transactions::topic_names().filter_map(with_id).collect(),
        }
    }

    /// The replicas of the partitions that transactions write to.
    pub fn transactional_replicas(
        &self,
    ) -> impl Iterator<Item = (&BrokerView, Place, PartitionId, &ReplicaState)> {
        self.brokers.iter().flat_map(move |broker| {
            broker.replicas.iter().filter_map(move |(id, state)| {
                let (_, name) = self.transactional.iter().find(|(topic, _)| *topic == id.topic)?;
                Some((broker, (*name, id.index), *id, state))
            })
        })
    }

    /// The newest metadata that any broker has.
    pub fn newest(&self) -> Option<&Arc<Image>> {
        let images = self.brokers.iter().map(|broker| &broker.image);
        images.max_by_key(|image| image.version())
    }
}

/// The awake and the dormant replicas.
fn replicas(node: &Node) -> Vec<(PartitionId, ReplicaState)> {
    let replicas = &node.broker().replicas;
    let image = node.image();
    let dormant = image.hosted_by(node.id).filter_map(|(id, partition)| {
        let dormant = replicas.dormant(id)?;
        let end = dormant.log_end();
        let state = ReplicaState {
            role: dormant.role(),
            leader_epoch: dormant.leader_epoch(),
            log_start: dormant.log_start(),
            log_end: end,
            durable_end: end,
            high_watermark: end,
            last_stable: end,
            partition_epoch: partition.partition_epoch,
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
            min_isr: image.min_insync_of(partition),
            followers: Vec::new(),
        };
        Some((id, state))
    });
    let awake = replicas.all().into_iter().map(|replica| (replica.id(), replica.state()));
    awake.chain(dormant).collect()
}

/// Something that must hold.
pub trait Invariant {
    /// Looks at the cluster while everything goes on; a sentence for each thing that is wrong.
    fn watch(&mut self, _: &View) -> Vec<String> {
        Vec::new()
    }

    /// Judges when all is over: nothing is written any more, and everything was read back.
    fn judge(&mut self, _: &Cluster, _: &Book) -> Vec<String> {
        Vec::new()
    }
}

/// The invariants of encryption, if the cluster has it.
pub fn of_encryption(cluster: &Cluster) -> Vec<(&'static str, Box<dyn Invariant>)> {
    let Some(encryption) = &cluster.encryption else { return Vec::new() };
    vec![
        ("no keystream is reused", Box::new(no_keystream_reused::Check(encryption.clone()))),
        ("no known value is on any disk", Box::new(no_known_value::Check(encryption.clone()))),
    ]
}

/// The invariants that visit only awake replicas, for clusters of any size.
pub fn of_replicas() -> Vec<(&'static str, Box<dyn Invariant>)> {
    vec![
        ("the ISR has what is committed", Box::new(isr_has_what_is_committed::Check)),
        ("high watermarks rise", Box::<watermarks_rise::Check>::default()),
    ]
}

/// The invariants of tiers, if the cluster has them.
pub fn of_tiers(cluster: &Cluster) -> Vec<(&'static str, Box<dyn Invariant>)> {
    let Some(tiers) = &cluster.tiers else { return Vec::new() };
    let expiry = nothing_expires_early::Check::new(tiers.clone(), cluster.ledger.clone());
    vec![
        ("the pointer is whole", Box::new(pointer_is_whole::Check::new(tiers.clone()))),
        ("no hole", Box::new(no_hole::Check::new(tiers.clone()))),
        ("nothing expires early", Box::new(expiry)),
        ("nothing leaks", Box::new(nothing_leaks::Check(tiers.clone()))),
        ("sealed is unreadable", Box::new(sealed_is_unreadable::Check::new(tiers.clone()))),
    ]
}

/// The invariants of a run, by name.
pub fn all(plan: Plan) -> Vec<(&'static str, Box<dyn Invariant>)> {
    let mut all: Vec<(_, Box<dyn Invariant>)> = vec![
        ("one leader an epoch", Box::<one_leader_an_epoch::Check>::default()),
        ("the ISR has what is committed", Box::new(isr_has_what_is_committed::Check)),
        ("high watermarks rise", Box::<watermarks_rise::Check>::default()),
        ("images agree", Box::<images_agree::Check>::default()),
        ("everything stays within its limits", Box::new(stays_within_limits::Check)),
    ];
    if plan.has(Feature::Balancer) {
        all.push(("the balancer waits", Box::<balancer_waits::Check>::default()));
    }
    if plan.has(Feature::Queues) {
        all.push(("queues keep their word", Box::new(queues_keep_their_word::Check)));
    }
    if !plan.kind.is_lean() {
        all.push(("history is sound", Box::new(history_is_sound::Check)));
        all.push(("groups keep their place", Box::new(groups_keep_their_place::Check)));
        all.push(("replicas are identical", Box::new(replicas_are_identical::Check)));
    }
    // Scenarios of streams groups run in lean seeds.
    if plan.has(Feature::Streams) || plan.kind.is_lean() {
        all.push(("tasks have one holder", Box::new(tasks_have_one_holder::Check)));
    }
    if plan.has(Feature::Transactions) {
        all.push(("one outcome", Box::<one_outcome::Check>::default()));
        all.push(("aborted is never seen", Box::new(aborted_is_never_seen::Check)));
        all.push(("whole or not at all", Box::new(whole_or_not_at_all::Check)));
        all.push(("stable stays stable", Box::<stable_stays_stable::Check>::default()));
        all.push(("nothing hangs", Box::<nothing_hangs::Check>::default()));
    }
    all
}
