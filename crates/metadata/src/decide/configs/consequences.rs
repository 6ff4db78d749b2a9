//! The changes of partitions that follow from a change of settings, in the same batch.

use std::collections::BTreeSet;

use millrace_model::{Durability, TopicId};

use crate::config::Resource;
use crate::decide::{Change, Draft};
use crate::image::{Image, Topic};
use crate::record::Record;

/// The settings of a topic that partitions depend upon.
#[derive(PartialEq, Eq)]
struct Settings {
    min_insync: usize,
    unclean: bool,
    durability: Durability,
}

impl Settings {
    fn of(image: &Image, topic: &Topic) -> Settings {
        Settings {
            min_insync: image.configured_min_insync(&topic.name),
            unclean: image.unclean_election_allowed(&topic.name),
            durability: image.configured_durability(&topic.name),
        }
    }
}

impl Draft {
    /// Brings partitions in line with the settings that the records so far have changed.
    pub(super) fn settle_consequences(&mut self, before: &Image) {
        for topic in self.topics_concerned() {
            let topic = self.image.topic(topic).expect("settings are of topics that exist");
            let was = Settings::of(before, topic);
            let is = Settings::of(&self.image, topic);
            if was != is {
                let partitions = self.image.partitions_of(topic.id).map(|(id, _)| id).collect();
                self.change_each(partitions, |change| follow(change, &was, &is));
            }
        }
    }

    fn topics_concerned(&self) -> BTreeSet<TopicId> {
        let mut topics = BTreeSet::new();
        for record in &self.records {
            let Record::Config { resource, .. } = record else { continue };
            if *resource == Resource::cluster() {
                return self.image.topics().map(|topic| topic.id).collect();
            }
            let topic = self.image.topic_named(&resource.name);
            topics.extend(topic.filter(|t| Resource::topic(&t.name) == *resource).map(|t| t.id));
        }
        topics
    }
}

fn follow(change: &mut Change<'_>, was: &Settings, is: &Settings) {
    let replicas = change.next.replicas.len();
    change.forget_elr = was.min_insync.min(replicas) != is.min_insync.min(replicas);
    match (was.durability, is.durability) {
        (Durability::Fsync, Durability::PageCache) => change.next.durability = is.durability,
        // Acknowledged records may be in page caches only. In a new leader epoch, every replica
        // that acknowledges has seen the new setting. Once those acknowledgements reach the start
        // of the epoch, the leader confirms fsync.
        (Durability::PageCache, Durability::Fsync) => change.new_epoch = true,
        _ => {}
    }
}
