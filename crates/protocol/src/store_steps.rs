//! The numbers in the messages of ManageStore, which is Millrace's own API. They never change.

/// What a request asks for. An adoption takes the first five in this order.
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
}

impl StoreStep {
    /// The step with this number.
    pub fn of(number: i8) -> Option<StoreStep> {
        use StoreStep::{Begin, Describe, End, Forget, Move, Survey};
        [Describe, Survey, Begin, Move, End, Forget].into_iter().find(|step| *step as i8 == number)
    }
}

impl StoreFinding {
    /// The finding with this number.
    pub fn of(number: i8) -> Option<StoreFinding> {
        use StoreFinding::{Current, Diverged, Lost, Newer};
        [Current, Newer, Diverged, Lost].into_iter().find(|finding| *finding as i8 == number)
    }
}
