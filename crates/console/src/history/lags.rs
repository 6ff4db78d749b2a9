//! Chooses the groups whose lag is kept, and measures it in each round.
//!
//! A group is watched from its first commit on. It stays so after its consumers have stopped, since
//! that is when its lag matters, until it is deleted or an active group needs its place.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::TopicPartition;

use super::ends::{Age, Ends};
use crate::activity::{ClusterActivity, GroupActivity};
use crate::limits::{
    CHARTED_GROUP_IDLE, MAX_CHARTED_GROUP_NAME_BYTES, MAX_CHARTED_GROUPS, MAX_CHARTED_LAGS,
    MAX_CHARTED_OFFSETS,
};

/// The groups whose offsets each round asks for.
#[derive(Default)]
pub struct WatchedGroups {
    groups: BTreeMap<Arc<str>, Watched>,
    /// The groups that people have looked at since the last round.
    requested: BTreeSet<String>,
    ends: BTreeMap<TopicPartition, Ends>,
}

#[derive(Default)]
struct Watched {
    /// The committed offsets as last reported, by topic and partition.
    topics: BTreeMap<Arc<str>, BTreeMap<i32, i64>>,
    /// When the offsets were last reported.
    reported_ms: Option<u64>,
    /// By topic, how far the offsets advanced each second before that report.
    rates: BTreeMap<Arc<str>, f32>,
    /// When the group last committed, or a person looked at it.
    active_ms: Option<u64>,
    has_place: bool,
}

/// The lags at the end of one round.
pub struct Lags {
    pub all: Box<[Lag]>,
    /// Whether the limits have left groups out.
    pub has_more_groups: bool,
}

/// The lag of one group on one topic.
pub struct Lag {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    /// The unread records, and the age of the oldest. `None` if an offset or an end is unknown.
    pub unread: Option<(u64, Age)>,
    /// How far the committed offsets have advanced each second.
    pub rate: Option<f32>,
}

impl WatchedGroups {
    /// Asks for a group in the next round.
    pub fn request(&mut self, group: &str) {
        if self.requested.len() < MAX_CHARTED_GROUPS && group.len() <= MAX_CHARTED_GROUP_NAME_BYTES
        {
            self.requested.insert(group.to_owned());
        }
    }

    /// The groups that the next round asks for.
    pub fn names(&self) -> Vec<String> {
        let watched = self.groups.keys().map(|name| name.to_string());
        watched.chain(self.requested.iter().cloned()).collect()
    }

    /// Takes the groups out of the brokers' reports, and measures their lags.
    pub fn measure(&mut self, activity: &mut ClusterActivity, now_ms: u64) -> Lags {
        let mut has_more_groups = false;
        let requested = std::mem::take(&mut self.requested);
        for report in activity.brokers.values_mut().flatten() {
            has_more_groups |= report.has_more_groups;
            for (name, group) in std::mem::take(&mut report.groups) {
                let is_active = group.has_committed_lately || requested.contains(&name);
                let watched = self.groups.entry(name.into()).or_default();
                watched.active_ms = is_active.then_some(now_ms).or(watched.active_ms);
                watched.update(group, now_ms);
            }
        }
        self.groups.retain(|_, watched| !watched.topics.is_empty());
        has_more_groups |= self.enforce_limits(now_ms);
        self.note_ends(&activity.ends, now_ms);
        let mut all = Vec::new();
        for (group, watched) in &self.groups {
            let is_reported = watched.reported_ms == Some(now_ms);
            all.extend(watched.topics.iter().map(|(topic, offsets)| Lag {
                group: group.clone(),
                topic: topic.clone(),
                unread: self.unread(topic, offsets, &activity.ends, now_ms).filter(|_| is_reported),
                rate: watched.rates.get(topic).copied().filter(|_| is_reported),
            }));
        }
        Lags { all: all.into(), has_more_groups }
    }

    /// Drops the groups that do not fit, and returns whether there were any. An active group takes
    /// the place of an idle one, but not that of another active one: no line would be whole then.
    fn enforce_limits(&mut self, now_ms: u64) -> bool {
        let mut ranked = Vec::from_iter(std::mem::take(&mut self.groups));
        let count = ranked.len();
        ranked.sort_by_key(|(_, watched)| {
            let idle_for = watched.active_ms.map(|at_ms| Duration::from_millis(now_ms - at_ms));
            let is_active = idle_for.is_some_and(|idle_for| idle_for < CHARTED_GROUP_IDLE);
            Reverse((is_active, watched.has_place, watched.active_ms))
        });
        let mut lags = 0;
        let mut offsets = 0;
        for (name, watched) in ranked {
            let own_offsets: usize = watched.topics.values().map(BTreeMap::len).sum();
            if self.groups.len() < MAX_CHARTED_GROUPS
                && lags + watched.topics.len() <= MAX_CHARTED_LAGS
                && offsets + own_offsets <= MAX_CHARTED_OFFSETS
            {
                lags += watched.topics.len();
                offsets += own_offsets;
                self.groups.insert(name, Watched { has_place: true, ..watched });
            }
        }
        self.groups.len() < count
    }

    fn note_ends(&mut self, ends: &BTreeMap<TopicPartition, i64>, now_ms: u64) {
        let mut slowest: BTreeMap<TopicPartition, i64> = BTreeMap::new();
        for (topic, offsets) in self.groups.values().flat_map(|watched| &watched.topics) {
            for (index, offset) in offsets {
                let least = slowest.entry((topic.to_string(), *index)).or_insert(*offset);
                *least = (*least).min(*offset);
            }
        }
        self.ends.retain(|partition, _| slowest.contains_key(partition));
        for (partition, offset) in slowest {
            if let Some(end) = ends.get(&partition) {
                self.ends.entry(partition).or_default().note(*end, offset, now_ms);
            }
        }
    }

    fn unread(
        &self,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
        ends: &BTreeMap<TopicPartition, i64>,
        now_ms: u64,
    ) -> Option<(u64, Age)> {
        let mut records: u64 = 0;
        let mut oldest = Age::default();
        for (index, offset) in offsets {
            let partition = (topic.to_owned(), *index);
            records = records.saturating_add(ahead(*ends.get(&partition)?, *offset));
            oldest = oldest.max(self.ends.get(&partition)?.age(*offset, now_ms));
        }
        Some((records, oldest))
    }
}

impl Watched {
    fn update(&mut self, group: GroupActivity, now_ms: u64) {
        let before = std::mem::take(&mut self.topics);
        let elapsed_ms = self.reported_ms.replace(now_ms).map(|at_ms| now_ms - at_ms);
        self.rates.clear();
        for ((topic, index), offset) in group.offsets {
            let known = before.get_key_value(topic.as_str());
            let topic = known.map_or_else(|| topic.into(), |(name, _)| name.clone());
            let earlier = known.and_then(|(_, offsets)| offsets.get(&index));
            if let (Some(earlier), Some(elapsed_ms @ 1..)) = (earlier, elapsed_ms) {
                let rate = ahead(offset, *earlier) as f32 * 1e3 / elapsed_ms as f32;
                *self.rates.entry(Arc::clone(&topic)).or_default() += rate;
            }
            self.topics.entry(topic).or_default().insert(index, offset);
        }
    }
}

/// How far one offset is ahead of another; zero if it is behind.
fn ahead(offset: i64, other: i64) -> u64 {
    offset.saturating_sub(other).try_into().unwrap_or(0)
}
