//! Marks that hold a few numbers in the name of an empty file.
//!
//! Their names end in `.deleted`, so Kafka and older releases remove them when they open the log. A mark that
//! exists is therefore current. The names also have a checksum of the partition's id and of the numbers, so a mark
//! of another partition, or with a changed digit, is a leftover.

use std::collections::BTreeSet;

use millrace_model::{LeaderEpoch, Matched, Offset, PartitionId};

use crate::names::{MARK_PREFIX, MARK_SUFFIX};
use crate::segment_mark::checksum_of;

/// A value that a mark holds.
pub(crate) trait NumberMark: Copy + Ord {
    /// The word before the numbers.
    const KIND: &'static str;

    /// The numbers, with dots between them.
    fn encode(self) -> String;

    fn decode(numbers: &str) -> Option<Self>;

    fn name(self, id: PartitionId) -> String {
        let text = format!("{}.{}", Self::KIND, self.encode());
        let checksum = crc32c::crc32c_append(checksum_of(id), text.as_bytes());
        format!("{MARK_PREFIX}{text}.{checksum:08x}{MARK_SUFFIX}")
    }

    /// The mark that a name in the folder of `id` gives.
    fn parse(name: &str, id: PartitionId) -> Option<Self> {
        let rest = name.strip_prefix(MARK_PREFIX)?.strip_prefix(Self::KIND)?;
        let (numbers, _) = rest.strip_prefix('.')?.strip_suffix(MARK_SUFFIX)?.rsplit_once('.')?;
        Self::decode(numbers).filter(|mark| mark.name(id) == name)
    }

    /// Takes the largest mark out of the names of a folder. It is no leftover.
    fn take(names: &mut BTreeSet<String>, id: PartitionId) -> Option<Self> {
        let marks = names.iter().filter_map(|name| Self::parse(name, id));
        marks.max().filter(|largest| names.remove(&largest.name(id)))
    }
}

/// Defines a mark that holds one offset.
macro_rules! offset_mark {
    ($(#[$doc:meta])* $name:ident = $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) struct $name(pub(crate) Offset);

        impl NumberMark for $name {
            const KIND: &'static str = $kind;

            fn encode(self) -> String {
                self.0.to_string()
            }

            fn decode(numbers: &str) -> Option<$name> {
                Some($name(Offset(numbers.parse().ok()?)))
            }
        }
    };
}

offset_mark! {
    /// [`crate::Log::dropped_end`]. Without this mark, that of [`CompactedEnd`] counts. The cleaner's checkpoint does
    /// not: it may be of another topic, and followers give up their logs for this offset.
    DroppedEnd = "dropped"
}

offset_mark! {
    /// Before this offset, the segments beside the mark have each key only once. The checkpoint of the cleaner says
    /// the same, but it does not go back with an older copy of the folder.
    CompactedEnd = "compacted"
}

offset_mark! {
    /// Kafka or an older release has written the segments before this offset, so their time indexes have no checksums.
    UncheckedEnd = "unchecked"
}

offset_mark! {
    /// The segments before this offset may be outdated, as when an older copy of the folder was laid over them.
    MixedEnd = "mixed"
}

impl MixedEnd {
    /// The mark of a log that is not open, and whose end may not be known.
    pub(crate) const WHOLE_LOG: MixedEnd = MixedEnd(Offset(i64::MAX));
}

offset_mark! {
    /// Kafka or an older release has left this log start in the checkpoint, where it has no tag yet.
    AdoptedStart = "adopted-start"
}

impl NumberMark for Matched {
    const KIND: &'static str = "matched";

    fn encode(self) -> String {
        format!("{}.{}.{}", self.epoch, self.end, self.last_epoch)
    }

    fn decode(numbers: &str) -> Option<Matched> {
        let mut numbers = numbers.split('.');
        Some(Matched {
            epoch: LeaderEpoch(numbers.next()?.parse().ok()?),
            end: Offset(numbers.next()?.parse().ok()?),
            last_epoch: LeaderEpoch(numbers.next()?.parse().ok()?),
        })
    }
}
