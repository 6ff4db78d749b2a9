//! The topics that were created lately, so that a regular expression is matched only against those.

use std::collections::VecDeque;
use std::sync::Arc;

use millrace_model::TopicName;

/// Most changes that are remembered. Each new image copies their list.
const MAX_CHANGES: usize = 1_024;

/// Most names that are remembered. A group that has missed more looks at all topics again.
const MAX_NAMES: usize = 100_000;

/// The names of new topics, by the version of the image that brought them.
#[derive(Clone, Default)]
pub(crate) struct NewTopics {
    /// All topics that were created after this version are in `changes`.
    complete_after: u64,
    changes: VecDeque<(u64, Arc<[TopicName]>)>,
    name_count: usize,
}

impl NewTopics {
    /// Notes the topics that are new in the image of `version`.
    pub fn note<'a>(&mut self, version: u64, names: impl ExactSizeIterator<Item = &'a TopicName>) {
        if names.len() > MAX_NAMES {
            *self = NewTopics { complete_after: version, ..NewTopics::default() };
        } else if names.len() > 0 {
            self.name_count += names.len();
            self.changes.push_back((version, names.cloned().collect()));
        }
        while (self.changes.len() > MAX_CHANGES || self.name_count > MAX_NAMES)
            && let Some((oldest, names)) = self.changes.pop_front()
        {
            self.complete_after = oldest;
            self.name_count -= names.len();
        }
    }

    /// The topics that were created after `version`; `None` if some of them are forgotten.
    pub fn after(&self, version: u64) -> Option<impl Iterator<Item = &TopicName>> {
        let later = self.changes.iter().skip_while(move |(noted, _)| *noted <= version);
        (version >= self.complete_after).then(|| later.flat_map(|(_, names)| names.iter()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_topics_are_told_whole_or_not_at_all() {
        let names = vec![TopicName::new("a").unwrap(); MAX_NAMES + 1];
        let mut new = NewTopics::default();
        let counts = |new: &NewTopics| [0, 1, 2, 3].map(|at| new.after(at).map(Iterator::count));
        new.note(1, names[..5].iter());
        new.note(2, names[..3].iter());
        assert_eq!(counts(&new), [Some(8), Some(3), Some(0), Some(0)]);
        new.note(3, names[..MAX_NAMES - 3].iter());
        assert_eq!(counts(&new), [None, Some(MAX_NAMES), Some(MAX_NAMES - 3), Some(0)]);
        new.note(4, names.iter());
        assert_eq!(counts(&new), [None; 4]);
        (5..6 + MAX_CHANGES as u64).for_each(|version| new.note(version, names[..1].iter()));
        assert_eq!([4, 5].map(|at| new.after(at).map(Iterator::count)), [None, Some(MAX_CHANGES)]);
    }
}
