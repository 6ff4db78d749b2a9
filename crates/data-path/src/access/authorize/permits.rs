//! The topics that one connection may read or write: a hash table that is read without a lock.
//!
//! A permit holds for one version of the image, so a withdrawn right needs no message. A topic keeps
//! its slot while the connection lasts; a topic that finds no slot is checked each time. Denials are
//! not kept, since the audit log needs their rule.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_model::limits::MAX_PERMITTED_TOPICS;
use millrace_model::{ImageVersion, Operation, TopicId};

const BUCKETS: usize = 64;

type Bucket = OnceLock<Box<[OnceLock<Slot>; MAX_PERMITTED_TOPICS / BUCKETS]>>;

/// The permits of one connection. Memory is taken as topics are used.
#[derive(Debug, Default)]
pub struct Permits(OnceLock<Box<[Bucket; BUCKETS]>>);

/// For each operation, the image version that allowed it, plus one; 0 if none did.
#[derive(Debug)]
struct Slot {
    topic: TopicId,
    read: AtomicU64,
    write: AtomicU64,
}

impl Permits {
    pub(super) fn contains(&self, topic: TopicId, operation: Operation, at: ImageVersion) -> bool {
        let permit = self.find(topic).and_then(|slot| slot.permit(operation));
        permit.is_some_and(|permit| permit.load(Ordering::Relaxed) == at.get() + 1)
    }

    pub(super) fn insert(&self, topic: TopicId, operation: Operation, at: ImageVersion) {
        let buckets = self.0.get_or_init(|| Box::new([const { OnceLock::new() }; BUCKETS]));
        let slots = buckets[bucket_of(topic)].get_or_init(Box::default);
        let fresh = || Slot { topic, read: AtomicU64::new(0), write: AtomicU64::new(0) };
        let slot = slots.iter().map(|slot| slot.get_or_init(fresh)).find(|s| s.topic == topic);
        if let Some(permit) = slot.and_then(|slot| slot.permit(operation)) {
            permit.store(at.get() + 1, Ordering::Relaxed);
        }
    }

    fn find(&self, topic: TopicId) -> Option<&Slot> {
        let slots = self.0.get()?[bucket_of(topic)].get()?;
        slots.iter().map_while(OnceLock::get).find(|slot| slot.topic == topic)
    }
}

impl Slot {
    fn permit(&self, operation: Operation) -> Option<&AtomicU64> {
        match operation {
            Operation::Read => Some(&self.read),
            Operation::Write => Some(&self.write),
            _ => None,
        }
    }
}

/// Topic ids are random, so their last byte serves as a hash.
fn bucket_of(topic: TopicId) -> usize {
    usize::from(topic.0.0[15]) % BUCKETS
}

#[cfg(test)]
mod tests {
    use millrace_model::Uuid;

    use super::*;

    fn topic(number: u128) -> TopicId {
        TopicId(Uuid(number.to_be_bytes()))
    }

    #[test]
    fn a_permit_holds_for_its_topic_operation_and_image() {
        let permits = Permits::default();
        permits.insert(topic(1), Operation::Read, ImageVersion(0));
        assert!(permits.contains(topic(1), Operation::Read, ImageVersion(0)));
        assert!(!permits.contains(topic(1), Operation::Read, ImageVersion(1)));
        assert!(!permits.contains(topic(1), Operation::Write, ImageVersion(0)));
        assert!(!permits.contains(topic(257), Operation::Read, ImageVersion(0)));
    }

    #[test]
    fn the_table_has_a_limit() {
        let permits = Permits::default();
        let at = ImageVersion(7);
        (0..5_000).for_each(|number| permits.insert(topic(number), Operation::Write, at));
        let kept = (0..5_000).filter(|n| permits.contains(topic(*n), Operation::Write, at));
        assert_eq!(kept.count(), MAX_PERMITTED_TOPICS);
    }
}
