//! When a partition's end passed an offset, which gives a lag in seconds.
//!
//! It reads no record, so it costs no disk, and the clocks of producers do not matter.

use crate::limits::MAX_END_MARKS;

/// The high watermarks of one partition at some times, the oldest first.
#[derive(Default)]
pub struct Ends(Vec<Mark>);

#[derive(Clone, Copy)]
struct Mark {
    at_ms: u64,
    end: i64,
}

/// How long a record has waited.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Age {
    pub seconds: f32,
    /// Whether the record is older than the first mark, so that it has waited longer.
    pub is_lower_bound: bool,
}

impl Age {
    /// The greater of two ages. If either is a lower bound, so is the result.
    pub fn max(self, other: Age) -> Age {
        let is_lower_bound = self.is_lower_bound || other.is_lower_bound;
        Age { seconds: self.seconds.max(other.seconds), is_lower_bound }
    }
}

impl Ends {
    /// Notes the present end, and forgets what no reader at `slowest` or beyond needs.
    pub fn note(&mut self, end: i64, slowest: i64, at_ms: u64) {
        let marks = &mut self.0;
        match marks[..] {
            // The topic was made again, or its log was cut.
            [.., last] if end < last.end => marks.clear(),
            [.., first, last] if first.end == end && last.end == end => _ = marks.pop(),
            _ => {}
        }
        marks.push(Mark { at_ms, end });
        let passed = marks.partition_point(|mark| mark.end <= slowest);
        marks.drain(..passed.saturating_sub(1));
        if marks.len() > MAX_END_MARKS {
            // The first two marks enclose the slowest reader. Of the others, the mark goes whose
            // neighbours are closest for their age.
            let loss = |place: &usize| {
                let gap = marks[place + 1].at_ms - marks[place - 1].at_ms;
                gap * 1_000 / (at_ms - marks[place + 1].at_ms).max(1)
            };
            if let Some(place) = (2..marks.len() - 1).min_by_key(loss) {
                marks.remove(place);
            }
        }
    }

    /// The age of the record at `offset`; zero if the partition has not reached it.
    pub fn age(&self, offset: i64, now_ms: u64) -> Age {
        let place = self.0.partition_point(|mark| mark.end <= offset);
        let Some(after) = self.0.get(place) else { return Age::default() };
        let before = self.0[..place].last();
        let earlier_ms = before.map_or(0.0, |before| {
            let share = ((after.end - offset) as f64 - 0.5) / (after.end - before.end) as f64;
            share * (after.at_ms - before.at_ms) as f64
        });
        let seconds = (((now_ms - after.at_ms) as f64 + earlier_ms) / 1e3) as f32;
        Age { seconds, is_lower_bound: before.is_none() }
    }
}
