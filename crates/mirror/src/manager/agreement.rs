//! Which partitions the manager knows to have the source's history. Positions, log starts and settings of
//! another history must not reach this copy, also before the process that copies it has noticed (MIRROR-13).

use std::collections::BTreeMap;

use millrace_command_support::mirror_notes::State;
use millrace_model::TopicId;

use crate::mirror::{Mirror, Offer, Survey, Topic, partitions_of};
use crate::side::{Bound, LedPartition, for_each};
use crate::verify::verify;

/// The source's leader with which each partition was compared.
#[derive(Default)]
pub struct Agreement(BTreeMap<(TopicId, i32), LedPartition>);

impl Agreement {
    /// Keeps the partitions whose leaders are the same, and compares the others.
    pub async fn renew(mut self, mirror: &Mirror, survey: &Survey, offer: &Offer) -> Agreement {
        let mut agreed = BTreeMap::new();
        let mut open = Vec::new();
        let notes = mirror.journal.known().await;
        for (topic, index) in partitions_of(&survey.topics) {
            let note = notes.partition(topic.id, index).unwrap_or_default();
            if !topic.is_following()
                || note.state >= State::Waiting
                || offer.origin_of(topic).is_none()
            {
                continue;
            }
            let Ok(place) = mirror.source.place(&topic.source_name, index) else { continue };
            if self.0.remove(&(topic.id, index)).as_ref() == Some(&place) {
                agreed.insert((topic.id, index), place);
            } else {
                open.push((topic, place, note.source_epoch));
            }
        }
        drop(notes);
        // A silent broker then costs one timeout, and not one for each of its partitions.
        let places = Vec::from_iter(open.iter().map(|(_, place, _)| place.clone()));
        let (answered, _) = mirror.source.offsets(&places, Bound::End).await;
        open.retain(|(_, place, _)| answered.contains_key(&place.key()));
        let compared =
            for_each(&open, |(topic, place, epoch)| verify(mirror, topic, place.index, *epoch))
                .await;
        let equal = compared.into_iter().flatten().filter(|logs| logs.divergence.is_none());
        agreed.extend(equal.map(|logs| ((logs.here.id, logs.here.index), logs.there)));
        Agreement(agreed)
    }

    pub fn has(&self, topic: &Topic, index: i32) -> bool {
        self.0.contains_key(&(topic.id, index))
    }
}
