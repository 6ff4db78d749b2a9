//! The changes of partitions that follow from a change of settings, in the same batch.

use std::collections::BTreeSet;

use millrace_model::{Durability, TopicId};

use crate::config::{ReplicationSettings, ResourceKind};
use crate::decide::{Change, Draft};
use crate::image::Image;
use crate::record::Record;

impl Draft {
    /// Brings partitions in line with the settings that the records so far have changed.
    pub(in crate::decide) fn settle_consequences(&mut self, before: &Image) {
        let inherited = before.cluster_settings();
        let mut topics = self.topics_with_new_settings(before);
        if differ(inherited, self.image.cluster_settings()) {
            if topics.is_empty() {
                let edit = |change: &mut Change<'_>| {
                    follow(change, change.before.shared.settings.or(inherited));
                };
                return self.change_states(|_, _| true, edit);
            }
            // A state does not tell which settings its topics had before, so each topic is visited.
            topics.extend(self.image.topics().map(|topic| topic.id));
        }
        for id in topics {
            let name = &self.image.topic(id).expect("settings are of topics that exist").name;
            let was = before.topic_settings(name);
            if differ(was, self.image.topic_settings(name)) {
                let partitions = self.image.partitions_of(id).map(|(id, _)| id).collect();
                self.change_each(partitions, |change| follow(change, was));
            }
        }
    }

    fn topics_with_new_settings(&self, before: &Image) -> BTreeSet<TopicId> {
        let configured = self.records.iter().filter_map(|record| match record {
            Record::Config { resource, .. } if resource.kind == ResourceKind::Topic => {
                self.image.topic_named(&resource.name)
            }
            _ => None,
        });
        let changed = configured.filter(|topic| {
            before.own_settings(&topic.name) != self.image.own_settings(&topic.name)
        });
        changed.map(|topic| topic.id).collect()
    }
}

/// Whether two settings have different effects.
fn differ(was: ReplicationSettings, is: ReplicationSettings) -> bool {
    was.min_insync(usize::MAX) != is.min_insync(usize::MAX)
        || was.allows_unclean_election() != is.allows_unclean_election()
        || was.durability() != is.durability()
}

/// Edits a partition for which the settings `was` held before.
fn follow(change: &mut Change<'_>, was: ReplicationSettings) {
    let is = change.settings;
    change.is_skipped = !differ(was, is);
    match (was.durability(), is.durability()) {
        (Durability::Fsync, Durability::PageCache) => change.next.durability = is.durability(),
        // Acknowledged records may be in page caches only. In a new leader epoch, every replica
        // that acknowledges has seen the new setting. Once those acknowledgements reach the start
        // of the epoch, the leader confirms fsync.
        (Durability::PageCache, Durability::Fsync) => change.new_epoch = true,
        _ => {}
    }
}
