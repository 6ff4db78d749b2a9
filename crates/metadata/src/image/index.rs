//! What an image derives from its topics and partitions, so that no caller has to scan them.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use millrace_model::{BrokerId, TopicName};

use crate::partition::{Shared, SharedState};

type Configs = BTreeMap<String, String>;

/// How many replicas and leaderships a broker has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Replicas it holds.
    pub replicas: usize,
    /// Partitions it leads.
    pub leaders: usize,
    /// Partitions whose preferred leader it is.
    pub preferred: usize,
    /// Partitions whose preferred leader it is, but which it does not lead.
    pub missed: usize,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Index {
    /// Each distinct state, and how many partitions have it. Every row points to one of these keys.
    pub states: OrdMap<Arc<Shared>, usize>,
    pub loads: OrdMap<BrokerId, Load>,
    /// How many distinct states have a replica on each broker.
    pub broker_states: OrdMap<BrokerId, usize>,
    /// Each distinct list of replicas, and how many states have it.
    pub replica_lists: OrdMap<Vec<BrokerId>, usize>,
    /// Each distinct configuration of topics, and how many topics share it.
    topic_configs: OrdMap<Arc<Configs>, usize>,
    /// The names of topics that hold a dot.
    dotted: OrdSet<DottedName>,
}

/// Sorts beside the names that differ from it only in dots and underscores.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DottedName(TopicName);

impl Index {
    /// The image's copy of a state. The caller must add partitions to a state that is new.
    pub fn intern(&mut self, shared: Arc<Shared>) -> Arc<Shared> {
        if let Some((known, _)) = self.states.get_key_value(&shared) {
            return known.clone();
        }
        self.states.insert(shared.clone(), 0);
        *self.replica_lists.entry(shared.state.replicas.clone()).or_default() += 1;
        for broker in &shared.state.replicas {
            *self.broker_states.entry(*broker).or_default() += 1;
        }
        shared
    }

    /// Counts partitions that enter an interned state.
    pub fn add(&mut self, shared: &Arc<Shared>, partitions: usize) {
        *self.states.get_mut(shared).expect("the state was interned") += partitions;
        self.weigh(&shared.state, |count| *count += partitions);
    }

    /// Counts partitions that leave a state, and forgets the state when the last one has left.
    pub fn remove(&mut self, shared: &Arc<Shared>, partitions: usize) {
        self.weigh(&shared.state, |count| *count -= partitions);
        if count_down(&mut self.states, shared, partitions) {
            count_down(&mut self.replica_lists, &shared.state.replicas, 1);
            for broker in &shared.state.replicas {
                count_down(&mut self.broker_states, broker, 1);
            }
        }
    }

    fn weigh(&mut self, state: &SharedState, step: impl Fn(&mut usize)) {
        for (place, broker) in state.replicas.iter().enumerate() {
            let load = self.loads.entry(*broker).or_default();
            let leads = state.leader == Some(*broker);
            step(&mut load.replicas);
            if leads {
                step(&mut load.leaders);
            }
            if place == 0 {
                step(&mut load.preferred);
            }
            if place == 0 && !leads {
                step(&mut load.missed);
            }
            if load.replicas == 0 {
                self.loads.remove(broker);
            }
        }
    }

    /// The image's copy of the configuration that one more topic has.
    pub fn add_configs(&mut self, configs: Arc<Configs>) -> Arc<Configs> {
        let known = self.topic_configs.get_key_value(&configs).map(|(known, _)| known.clone());
        let configs = known.unwrap_or(configs);
        *self.topic_configs.entry(configs.clone()).or_default() += 1;
        configs
    }

    pub fn remove_configs(&mut self, configs: &Arc<Configs>) {
        count_down(&mut self.topic_configs, configs, 1);
    }

    /// A name with a dot that differs from `name` at most in dots and underscores.
    pub fn colliding_dotted(&self, name: &TopicName) -> Option<&TopicName> {
        let wanted = DottedName(name.clone());
        let neighbours = [self.dotted.get_prev(&wanted), self.dotted.get_next(&wanted)];
        let found = neighbours.into_iter().flatten().find(|known| known.key().eq(wanted.key()));
        found.map(|known| &known.0)
    }

    pub fn add_topic(&mut self, name: &TopicName) {
        if name.as_str().contains('.') {
            self.dotted.insert(DottedName(name.clone()));
        }
    }

    pub fn remove_topic(&mut self, name: &TopicName) {
        if name.as_str().contains('.') {
            self.dotted.remove(&DottedName(name.clone()));
        }
    }
}

/// Lowers a count and removes it at zero. Returns whether it was removed.
fn count_down<K: Ord + Clone>(counts: &mut OrdMap<K, usize>, key: &K, by: usize) -> bool {
    let count = counts.get_mut(key).expect("what is removed was counted");
    *count -= by;
    *count == 0 && counts.remove(key).is_some()
}

impl DottedName {
    /// The bytes of [`TopicName::collision_key`].
    fn key(&self) -> impl Iterator<Item = u8> {
        self.0.as_str().bytes().map(|byte| if byte == b'.' { b'_' } else { byte })
    }
}

impl Ord for DottedName {
    fn cmp(&self, other: &DottedName) -> Ordering {
        self.key().cmp(other.key()).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for DottedName {
    fn partial_cmp(&self, other: &DottedName) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
