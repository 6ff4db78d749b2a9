//! A count of offsets, and the ranges in which they lie, in bounded memory.

use std::fmt;

use serde_json::{Value, json};

use super::limits::{MAX_PRINTED_RANGES, MAX_RANGES};

/// Offsets in rising ranges that do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offsets(Vec<Range>);

/// A range from `first` to `last`, of which `count` offsets were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Range {
    first: i64,
    last: i64,
    count: i64,
}

impl Offsets {
    /// Adds an offset that was not added before.
    pub fn add(&mut self, offset: i64) {
        self.add_all(offset, offset);
    }

    /// Adds all offsets from `first` to `last`, which were not added before; none if `last` is
    /// smaller.
    pub fn add_all(&mut self, first: i64, last: i64) {
        if first > last {
            return;
        }
        let from = self.0.partition_point(|range| range.last + 1 < first);
        let to = self.0.partition_point(|range| range.first <= last + 1);
        let new = Range { first, last, count: last - first + 1 };
        let joined = self.0.drain(from..to).fold(new, Range::join);
        self.0.insert(from, joined);
        if self.0.len() > MAX_RANGES {
            let gap = |place: &usize| self.0[*place].first - self.0[place - 1].last;
            let closest = (1..self.0.len()).min_by_key(gap).expect("there are two ranges");
            let second = self.0.remove(closest);
            self.0[closest - 1] = self.0[closest - 1].join(second);
        }
    }

    /// Forgets the offsets before `start`.
    pub fn drop_before(&mut self, start: i64) {
        self.0.retain(|range| range.last >= start);
        if let Some(range) = self.0.first_mut() {
            range.first = range.first.max(start);
            range.count = range.count.min(range.last - range.first + 1);
        }
    }

    /// How many offsets there are.
    pub fn count(&self) -> i64 {
        self.0.iter().map(|range| range.count).sum()
    }

    /// Whether there is no offset.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The count, and the first and the last offset of each range.
    pub fn json(&self) -> Value {
        let ranges = Vec::from_iter(self.0.iter().map(|range| [range.first, range.last]));
        json!({ "count": self.count(), "ranges": ranges })
    }
}

impl Range {
    fn join(self, other: Range) -> Range {
        let first = self.first.min(other.first);
        let last = self.last.max(other.last);
        Range { first, last, count: self.count + other.count }
    }
}

impl fmt::Display for Offsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, Range { first, last, .. }) in self.0.iter().enumerate() {
            let comma = if place == 0 { "" } else { ", " };
            if place == MAX_PRINTED_RANGES {
                return write!(f, ", ... {}", self.0[self.0.len() - 1].last);
            }
            write!(f, "{comma}{first}")?;
            if last > first {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_join_and_stay_few_while_the_count_stays_exact() {
        let mut offsets = Offsets::default();
        [7, 3, 5, 4, 9].into_iter().for_each(|offset| offsets.add(offset));
        offsets.add_all(10, 19);
        assert_eq!((offsets.to_string(), offsets.count()), ("3-5, 7, 9-19".to_owned(), 15));
        offsets.drop_before(12);
        assert_eq!((offsets.to_string(), offsets.count()), ("12-19".to_owned(), 8));
        (10..1010).for_each(|step| offsets.add(step * 4));
        (10..1010).for_each(|step| offsets.add(step * 4 + 2));
        assert_eq!((offsets.0.len(), offsets.count()), (MAX_RANGES, 2008));
        assert!(offsets.to_string().ends_with(", ... 4038"), "{offsets}");
    }
}
