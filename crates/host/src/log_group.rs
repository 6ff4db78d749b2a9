//! Log lines that one event causes for many partitions: the first is written at once, and one more
//! line counts the others when the event is over. Level debug has them all.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use tokio::sync::Notify;

use crate::Mutex;

/// An event is over after one whole tick without a line.
const TICK: Duration = Duration::from_secs(1);

/// An event that goes on is summed up after so many ticks.
const MAX_TICKS: u32 = 30;

/// Partitions that a summary names.
const MAX_NAMED: usize = 5;

/// Writes the summary of a place: how many more lines there were, and their first partitions.
type Summary = fn(u64, &str);

struct Group {
    summary: Summary,
    more: u64,
    named: Vec<String>,
    ticks: u32,
    is_quiet: bool,
}

/// The open groups, by their place in the code.
#[derive(Default)]
struct Groups(BTreeMap<&'static str, Group>);

/// `None` in a process that writes no summaries, and so every line.
static GROUPS: Mutex<Option<Groups>> = Mutex::new(None);
static BEGUN: Notify = Notify::const_new();

/// Writes a log line about a partition, unless this place has just written one. The level comes first,
/// then the partition, the message and other fields: `log_grouped!(info, id, "cut a log", %offset)`.
#[macro_export]
macro_rules! log_grouped {
    ($level:ident, $partition:expr, $message:literal $(, $($fields:tt)+)?) => {{
        let summary = |more_partitions: u64, such_as: &str| {
            tracing::$level!(more_partitions, such_as, $message);
        };
        if $crate::log_group::admit(concat!(file!(), ":", line!()), &$partition, summary) {
            tracing::$level!(partition = %$partition, $($($fields)+,)? $message);
        } else {
            tracing::debug!(partition = %$partition, $($($fields)+,)? $message);
        }
    }};
}

/// For [`log_grouped!`]: whether a line is the first of its event.
pub fn admit(place: &'static str, partition: &dyn Display, summary: Summary) -> bool {
    let mut groups = GROUPS.lock();
    let Some(groups) = groups.as_mut() else { return true };
    BEGUN.notify_one();
    groups.admit(place, partition, summary)
}

/// Groups the lines of this process from now on. The returned task writes the summaries.
pub fn summarize() -> impl Future<Output = ()> {
    GROUPS.lock().get_or_insert_default();
    async {
        loop {
            BEGUN.notified().await;
            while GROUPS.lock().as_ref().is_some_and(|groups| !groups.0.is_empty()) {
                tokio::time::sleep(TICK).await;
                let ended = GROUPS.lock().as_mut().map(Groups::tick);
                ended.into_iter().flatten().for_each(Group::write);
            }
        }
    }
}

/// Writes the open summaries, at the end of the process.
pub fn finish() {
    let groups = GROUPS.lock().take();
    groups.unwrap_or_default().0.into_values().for_each(Group::write);
}

impl Groups {
    fn admit(&mut self, place: &'static str, partition: &dyn Display, summary: Summary) -> bool {
        let Some(group) = self.0.get_mut(place) else {
            let group = Group { summary, more: 0, named: Vec::new(), ticks: 0, is_quiet: false };
            self.0.insert(place, group);
            return true;
        };
        group.more += 1;
        group.is_quiet = false;
        if group.named.len() < MAX_NAMED {
            group.named.push(partition.to_string());
        }
        false
    }

    /// Removes the groups whose summary is due.
    fn tick(&mut self) -> Vec<Group> {
        let due = self.0.extract_if(.., |_, group| {
            group.ticks += 1;
            std::mem::replace(&mut group.is_quiet, true) || group.ticks >= MAX_TICKS
        });
        due.map(|(_, group)| group).collect()
    }
}

impl Group {
    fn write(self) {
        if self.more > 0 {
            (self.summary)(self.more, &self.named.join(","));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_its_first_line_and_a_summary() {
        let mut groups = Groups::default();
        assert_eq!((0..300).filter(|index| groups.admit("here", index, |_, _| ())).count(), 1);
        assert!(groups.tick().is_empty());
        assert!(groups.admit("there", &0, |_, _| ()));
        let [ended] = &groups.tick()[..] else { panic!("one event is over") };
        assert_eq!((ended.more, ended.named.concat()), (299, "12345".to_owned()));
        assert!(groups.admit("here", &0, |_, _| ()));
    }

    #[test]
    fn an_endless_event_has_summaries_too() {
        let mut groups = Groups::default();
        let summaries = (0..2 * MAX_TICKS).flat_map(|index| {
            groups.admit("here", &index, |_, _| ());
            groups.tick()
        });
        assert_eq!(summaries.count(), 2);
    }
}
