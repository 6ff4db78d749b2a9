//! Applying the records about topics and partitions.
//!
//! Rows and the counts of their states change together. Partitions are counted into their new state
//! before they are counted out of the old one, so a state that stays in use keeps its address.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::{PartitionId, Planted, TopicId};

use crate::config::Resource;
use crate::image::states::ByState;
use crate::image::{Image, Topic};
use crate::partition::{Partition, PartitionChange, Shared};

/// Partitions that go from one state of the image to another.
struct Move {
    from: Arc<Shared>,
    to: Arc<Shared>,
    partitions: usize,
    raises_leader_epoch: bool,
}

impl Move {
    fn applied_to(&self, row: &Partition) -> Partition {
        let epoch = row.leader_epoch;
        Partition {
            leader_epoch: if self.raises_leader_epoch { epoch.next() } else { epoch },
            partition_epoch: row.partition_epoch.next(),
            shared: self.to.clone(),
        }
    }
}

impl Image {
    pub(super) fn add_topic(&mut self, topic: Topic) -> Result<(), String> {
        let Topic { id, name, .. } = &topic;
        if self.topics.contains_key(id) || self.topics_by_name.contains_key(name) {
            return Err(format!("topic {name} ({id}) exists already"));
        }
        self.index.add_topic(name);
        self.store_topic(topic);
        Ok(())
    }

    fn store_topic(&mut self, topic: Topic) {
        let topic = Arc::new(topic);
        self.topics_by_name.insert(topic.name.clone(), topic.clone());
        self.topics.insert(topic.id, topic);
    }

    pub(super) fn remove_topic(&mut self, id: TopicId) -> Result<(), String> {
        let topic = self.topics.remove(&id).ok_or_else(|| format!("topic {id} does not exist"))?;
        for index in (0..topic.partitions).rev() {
            let row = self.partitions.remove(PartitionId { topic: id, index });
            self.index.remove(&row.expect("a topic has all its partitions").shared, 1);
        }
        self.tiers.remove_topic(id);
        self.erasures.remove_topic(id);
        self.topics_by_name.remove(&topic.name);
        self.index.remove_topic(&topic.name);
        self.policies.count(topic.name.as_str(), -(topic.partitions as isize));
        self.take_configs(&Resource::topic(&topic.name));
        Ok(())
    }

    pub(super) fn add_partition(&mut self, id: PartitionId, new: &Partition) -> Result<(), String> {
        let Some(topic) = self.topics.get(&id.topic) else {
            return Err(format!("topic {} does not exist", id.topic));
        };
        if topic.partitions != id.index {
            return Err(format!("the next partition is {}", topic.partitions));
        }
        let settings = self.own_settings(&topic.name);
        self.policies.count(topic.name.as_str(), 1);
        self.store_topic(Topic { partitions: topic.partitions + 1, ..Topic::clone(topic) });
        let mut shared = new.shared.clone();
        if shared.settings != settings {
            Arc::make_mut(&mut shared).settings = settings;
        }
        let shared = self.index.intern(shared);
        self.index.add(&shared, 1);
        self.partitions.insert(id, Partition { shared, ..*new });
        Ok(())
    }

    /// Gives the partitions of a topic, if it exists, its present settings. Their epochs stay.
    pub(super) fn follow_settings(&mut self, name: &str) {
        if Planted::StateKeepsOldSettings.is_here() {
            return;
        }
        let Some(topic) = self.topic_named(name).cloned() else { return };
        let settings = self.own_settings(&topic.name);
        let first = self.partition(PartitionId { topic: topic.id, index: 0 });
        if first.is_none_or(|row| row.shared.settings == settings) {
            return;
        }
        for index in 0..topic.partitions {
            let row = self.partitions.get_mut(PartitionId { topic: topic.id, index });
            let row = row.expect("a topic has all its partitions");
            let state = row.shared.state.clone();
            let shared = self.index.intern(Arc::new(Shared { state, settings }));
            self.index.add(&shared, 1);
            self.index.remove(&std::mem::replace(&mut row.shared, shared), 1);
        }
    }

    /// Changes the partition that `change` names and the `others`, each from its own state.
    pub(super) fn change_listed(
        &mut self,
        change: &PartitionChange,
        others: &[PartitionId],
    ) -> Result<(), String> {
        self.state_before(change)?;
        let raises_leader_epoch = change.leader.is_some();
        let mut moves = BTreeMap::new();
        for id in others.iter().chain([&change.id]) {
            let row = self.partitions.get_mut(*id).ok_or_else(|| no_partition(*id))?;
            let step = moves.entry(row.shared.address()).or_insert_with(|| {
                let to = self.index.intern(row.shared.changed_by(change));
                Move { from: row.shared.clone(), to, partitions: 0, raises_leader_epoch }
            });
            step.partitions += 1;
            *row = step.applied_to(row);
        }
        self.count_moves(&Vec::from_iter(moves.into_values()));
        Ok(())
    }

    /// Applies each change to all partitions in the state of the one that it names. All changes see
    /// the states as they were before the record, so no partition changes twice.
    pub(super) fn change_states(&mut self, changes: &[PartitionChange]) -> Result<(), String> {
        let mut moves = Vec::new();
        for change in changes {
            let from = self.state_before(change)?;
            let to = self.index.intern(from.changed_by(change));
            let partitions = self.index.states[&from];
            let mut raises_leader_epoch = change.leader.is_some();
            if Planted::StateKeepsLeaderEpoch.is_here() {
                raises_leader_epoch = false;
            }
            moves.push(Move { from, to, partitions, raises_leader_epoch });
        }
        let by_state = ByState::new(moves.iter().map(|step| (&step.from, step)));
        if by_state.has_duplicates() {
            return Err("it changes a state twice".to_owned());
        }
        self.partitions.rewrite(|row| Some(by_state.get(row)?.applied_to(row)));
        self.count_moves(&moves);
        Ok(())
    }

    /// The state of the partition that `change` names, if the change follows on its epochs.
    fn state_before(&self, change: &PartitionChange) -> Result<Arc<Shared>, String> {
        let PartitionChange { id, leader_epoch, partition_epoch, .. } = *change;
        let known = self.partition(id).ok_or_else(|| no_partition(id))?;
        let raised = match change.leader {
            Some(_) => known.leader_epoch.next(),
            None => known.leader_epoch,
        };
        if leader_epoch != raised || partition_epoch != known.partition_epoch.next() {
            return Err(format!(
                "partition {id} has leader epoch {} and partition epoch {}, the change makes \
                 them {leader_epoch} and {partition_epoch}",
                known.leader_epoch, known.partition_epoch,
            ));
        }
        Ok(known.shared.clone())
    }

    fn count_moves(&mut self, moves: &[Move]) {
        for Move { to, partitions, .. } in moves {
            self.index.add(to, *partitions);
        }
        for Move { from, to, partitions, .. } in moves {
            self.index.remove(from, *partitions);
            if from.state.replicas != to.state.replicas
                || from.state.directories != to.state.directories
            {
                self.partitions.note_placement();
            }
        }
    }
}

fn no_partition(id: PartitionId) -> String {
    format!("partition {id} does not exist")
}
