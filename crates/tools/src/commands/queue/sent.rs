//! The dead letters after the bookmark that `redrive --offset` has sent.
//!
//! They are noted in a setting of the queue's group, so that a later redrive leaves them out. A note names the id of the
//! dead-letter topic. So after that topic is created again or restored, a letter may be sent twice, but none is skipped.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_client::TopicPartition;
use millrace_model::{Offset, Uuid};

/// Offsets of one partition of the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Letters {
    pub partition: i32,
    pub offsets: Range<Offset>,
}

/// The offsets of each partition from its bookmark to its end.
pub(super) type Waiting = BTreeMap<TopicPartition, Range<Offset>>;

/// The noted letters that are still among the waiting offsets. They ascend, and do not overlap.
#[derive(Debug, Default)]
pub(super) struct Sent(Vec<Letters>);

/// Reads `[PARTITION:]FIRST[-LAST]`.
pub(super) fn parse_letters(text: &str) -> Result<Letters, String> {
    let (partition, offsets) = text.split_once(':').unwrap_or(("0", text));
    let (first, last) = offsets.split_once('-').unwrap_or((offsets, offsets));
    match (partition.trim().parse(), first.trim().parse::<i64>(), last.trim().parse::<i64>()) {
        (Ok(partition), Ok(first), Ok(last)) if first <= last => {
            Ok(Letters { partition, offsets: Offset(first)..Offset(last.saturating_add(1)) })
        }
        _ => {
            Err("expected an offset in the dead-letter topic, or a range such as 10-19".to_owned())
        }
    }
}

impl Sent {
    /// Reads the `setting`, in which each item is `TOPIC-ID:PARTITION:FIRST-LAST`.
    pub fn parse(setting: &str, topic: Uuid, waiting: &Waiting) -> Sent {
        let own = format!("{topic}:");
        let noted = setting.split(',').filter_map(|item| item.trim().strip_prefix(&own));
        let mut sent = Sent::default();
        for Letters { partition, offsets } in noted.filter_map(|item| parse_letters(item).ok()) {
            if let Some((_, open)) = waiting.iter().find(|((_, index), _)| *index == partition) {
                let offsets = offsets.start.max(open.start)..offsets.end.min(open.end);
                sent.add(Letters { partition, offsets });
            }
        }
        sent
    }

    /// The value of the setting.
    pub fn text(&self, topic: Uuid) -> String {
        let item = |Letters { partition, offsets }: &Letters| {
            format!("{topic}:{partition}:{}-{}", offsets.start, offsets.end.get() - 1)
        };
        Vec::from_iter(self.0.iter().map(item)).join(",")
    }

    pub fn add(&mut self, mut new: Letters) {
        if new.offsets.is_empty() {
            return;
        }
        let Letters { partition, offsets } = new.clone();
        let touches = |old: &mut Letters| {
            old.partition == partition
                && old.offsets.start <= offsets.end
                && offsets.start <= old.offsets.end
        };
        for Letters { offsets: old, .. } in self.0.extract_if(.., touches) {
            new.offsets = new.offsets.start.min(old.start)..new.offsets.end.max(old.end);
        }
        self.0.push(new);
        self.0.sort_by_key(|letters| (letters.partition, letters.offsets.start));
    }

    pub fn contains(&self, partition: i32, offset: Offset) -> bool {
        self.0.iter().any(|sent| sent.partition == partition && sent.offsets.contains(&offset))
    }

    pub fn count(&self) -> i64 {
        self.0.iter().map(|sent| sent.offsets.end.get() - sent.offsets.start.get()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_notes_about_waiting_letters_of_this_topic_count() {
        let topic = Uuid([1; 16]);
        let former = Uuid([2; 16]);
        let waiting = Waiting::from([(("dlq.jobs".to_owned(), 0), Offset(5)..Offset(20))]);
        let setting =
            format!("{topic}:0:1-2,{topic}:0:4-6,{former}:0:10-10,{topic}:1:7-7,nonsense");
        let mut sent = Sent::parse(&setting, topic, &waiting);
        assert_eq!(sent.text(topic), format!("{topic}:0:5-6"));
        for letters in ["9-10", "7", "6-8"] {
            sent.add(parse_letters(letters).unwrap());
        }
        assert_eq!((sent.text(topic), sent.count()), (format!("{topic}:0:5-10"), 6));
    }
}
