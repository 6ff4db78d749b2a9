//! The numbers in the messages of ManageStore, which is Millrace's own API. They never change.

/// What a request asks for. An adoption takes the first five in this order, and `tier attach` the last four.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreStep {
    /// Says who owns the store. It changes nothing.
    Describe = 0,
    /// Compares the next partitions that the broker leads with the store. It changes nothing.
    Survey = 1,
    /// Takes the store over. Uploads and deletions wait for [`StoreStep::End`].
    Begin = 2,
    /// Like [`StoreStep::Survey`], and moves the pointers.
    Move = 3,
    /// Lets uploads and deletions go on.
    End = 4,
    /// Gives up a store in which no topic has a tier.
    Forget = 5,
    /// Lists the homes in the store, or says who uses one of them. It changes nothing.
    Inspect = 6,
    /// Describes the next tiers in a home that no topic has. It changes nothing.
    Find = 7,
    /// Makes a home the cluster's.
    Enter = 8,
    /// Makes a topic from one of those tiers.
    Attach = 9,
}

/// How a partition's objects stand to its pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFinding {
    /// The store has no newer manifest.
    Current = 0,
    /// The store has a newer manifest, which agrees with the leader's log.
    Newer = 1,
    /// The store has a newer manifest, and the leader's log has other records at its offsets.
    Diverged = 2,
    /// The store has neither the pointer's manifest nor a newer one.
    Lost = 3,
    /// The store has a newer manifest, in which the last records of the leader's log have expired or are missing.
    Uncompared = 4,
}

impl StoreStep {
    /// The step with this number.
    pub fn of(number: i8) -> Option<StoreStep> {
        use StoreStep::{Attach, Begin, Describe, End, Enter, Find, Forget, Inspect, Move, Survey};
        let all = [Describe, Survey, Begin, Move, End, Forget, Inspect, Find, Enter, Attach];
        all.into_iter().find(|step| *step as i8 == number)
    }
}

impl StoreFinding {
    /// The finding with this number.
    pub fn of(number: i8) -> Option<StoreFinding> {
        use StoreFinding::{Current, Diverged, Lost, Newer, Uncompared};
        [Current, Newer, Diverged, Lost, Uncompared]
            .into_iter()
            .find(|finding| *finding as i8 == number)
    }
}
