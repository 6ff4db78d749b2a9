//! Things that are due at some time, each once.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

pub(crate) struct Agenda<K> {
    times: BTreeMap<K, Instant>,
    by_time: BTreeSet<(Instant, K)>,
}

impl<K> Default for Agenda<K> {
    fn default() -> Agenda<K> {
        Agenda { times: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<K: Clone + Ord> Agenda<K> {
    pub fn len(&self) -> usize {
        self.times.len()
    }

    /// Lists `key` for `due`, unless it is listed for an earlier time.
    pub fn add(&mut self, key: K, due: Instant) {
        let due = self.remove(&key).map_or(due, |earlier| earlier.min(due));
        self.times.insert(key.clone(), due);
        self.by_time.insert((due, key));
    }

    pub fn remove(&mut self, key: &K) -> Option<Instant> {
        let (key, due) = self.times.remove_entry(key)?;
        self.by_time.remove(&(due, key));
        Some(due)
    }

    /// The earliest time.
    pub fn next_due(&self) -> Option<Instant> {
        self.by_time.first().map(|(due, _)| *due)
    }

    /// Takes at most `limit` of the keys that are due at `now`, the earliest first.
    pub fn take(&mut self, now: Instant, limit: usize) -> Vec<K> {
        let due = self.by_time.iter().take_while(|(due, _)| *due <= now).take(limit);
        let keys = Vec::from_iter(due.map(|(_, key)| key.clone()));
        for key in &keys {
            self.remove(key);
        }
        keys
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_key_is_taken_once_at_its_earliest_time() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut agenda = Agenda::default();
        for (key, due) in [('a', 20), ('a', 10), ('a', 30), ('b', 5), ('c', 40), ('d', 40)] {
            agenda.add(key, at(due));
        }
        assert_eq!(agenda.take(at(39), 9), ['b', 'a']);
        assert_eq!((agenda.take(at(40), 1), agenda.len()), (vec!['c'], 1));
    }
}
