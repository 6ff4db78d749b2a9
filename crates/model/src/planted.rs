//! Bugs that tests plant, one at a time, to show that they would find them: the simulation of the
//! whole cluster, and the model check of replication. Only tests turn the feature `planted` on.
//! Without it, [`Planted::is_here`] is a constant and the bugs are not compiled.

#[cfg(feature = "planted")]
use std::cell::Cell;

macro_rules! planted {
    (
        simulation { $($(#[doc = $doc:literal])+ $name:ident,)* }
        model_check_only { $($other:tt)* }
    ) => {
        /// A bug to plant.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Planted {
            $($(#[doc = $doc])+ $name,)*
            $($other)*
        }

        impl Planted {
            /// All bugs that the simulation must find, each with its name and description.
            pub const ALL: &[(Planted, &str, &str)] = &[
                $((Planted::$name, stringify!($name), concat!($($doc),+)),)*
            ];
        }
    };
}

planted! {
    simulation {
        /// A log calls durable what it wrote and did not sync.
        AckBeforeSync,
        /// The name of a new segment is not synced before records in it are called durable.
        NamesNotSynced,
        /// A follower acknowledges what it has in memory.
        AckFromMemory,
        /// A follower acknowledges before its leader has answered its join.
        AckBeforeAnswer,
        /// Producers are acknowledged by offset, even if another leader's records have that offset.
        NoEpochCheck,
        /// A follower cuts its log to the high watermark it knows, not by epoch.
        TruncateToHighWatermark,
        /// A leader takes any log for a beginning of its own.
        NoDivergenceCheck,
        /// The high watermark does not wait for members that may yet be added to the ISR.
        PendingNotCounted,
        /// The high watermark does not wait for the leader's own disk.
        LeaderNotCounted,
        /// A member counts as removed from the ISR when its removal is asked for.
        RemovalNotConfirmed,
        /// A follower joins the ISR before it has what is committed.
        JoinsBehind,
        /// Whether a replica is fenced or was restarted does not matter when it joins the ISR.
        FencedJoins,
        /// If no replica in sync is alive, any other replica is elected.
        UncleanElection,
        /// A producer with acks=all is answered when the leader alone has its records.
        AckFromLeaderAlone,
        /// Consumers read beyond the high watermark.
        ReadsUncommitted,
        /// A new leader does not remember idempotent producers.
        ProducersForgotten,
        /// A snapshot of producers has only the newest batch of each, as Kafka's.
        SnapshotOfTheNewest,
        /// Sequences of idempotent producers are not checked.
        NoSequenceCheck,
        /// A broker forgets which batches of idempotent producers it refused.
        ForgottenRefusal,
        /// After a crash the torn end of a log is taken for whole batches.
        TornTailKept,
        /// A voter does not keep its vote.
        VoteNotKept,
        /// The metadata log answers before it has synced.
        MetadataNotSynced,
        /// A wiped disk votes and leads under the identity of the old one.
        WipedDiskCounts,
    }
    model_check_only {
        /// The high watermark moves while the ISR is smaller than `min.insync.replicas`.
        CommitsBelowMinIsr,
        /// A leader stops waiting for a new ISR member when the request to add it is refused.
        RefusalClearsPending,
        /// A follower accepts messages of any leader, epoch, stream and round.
        FollowsStaleLeader,
        /// A follower appends batches that do not begin at its log end.
        AppendsAtAnyOffset,
        /// A leader keeps what a follower acknowledged under an older broker epoch.
        KeepsAcksAfterRestart,
        /// A follower joins the ISR before it has reached the high watermark.
        JoinsBelowHighWatermark,
        /// A follower joins the ISR before it has reached the start of the leader epoch.
        JoinsBelowEpochStart,
        /// A follower truncates a damaged log in a leader epoch in which it has joined.
        RepairsInSameEpoch,
    }
}

#[cfg(feature = "planted")]
thread_local! {
    static HERE: Cell<Option<Planted>> = const { Cell::new(None) };
}

impl Planted {
    /// Plants it on this thread.
    #[cfg(feature = "planted")]
    pub fn plant(self) {
        HERE.set(Some(self));
    }

    /// Runs `test` with `bug` planted on this thread.
    #[cfg(feature = "planted")]
    pub fn during<T>(bug: Option<Planted>, test: impl FnOnce() -> T) -> T {
        let before = HERE.replace(bug);
        let result = test();
        HERE.set(before);
        result
    }

    /// Whether it is planted on this thread; never in production.
    #[inline]
    pub fn is_here(self) -> bool {
        #[cfg(feature = "planted")]
        return HERE.get() == Some(self);
        #[cfg(not(feature = "planted"))]
        false
    }
}
