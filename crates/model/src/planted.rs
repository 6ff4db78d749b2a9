//! Bugs that tests plant, one at a time, to show that they would find them: the simulation of the
//! whole cluster, the model checks of replication, metadata and groups, and the power cuts of storage. Only
//! a development build contains them, and only a test plants one. In a release build,
//! [`Planted::is_here`] is a constant and the bugs are not compiled.

use std::cell::Cell;

use crate::IS_DEVELOPMENT_BUILD;

const NOT_COMPILED: &str = "a release build has no planted bugs; run this test without --release";

macro_rules! planted {
    ($($(#[$doc:meta])+ $name:ident,)*) => {
        /// A bug to plant. `tests/sim/planted/finders.rs` says what must find each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Planted {
            $($(#[$doc])+ $name,)*
        }

        impl Planted {
            /// All bugs.
            pub const ALL: &[Planted] = &[$(Planted::$name,)*];
        }
    };
}

planted! {
    /// A log calls durable what it wrote and did not sync.
    AckBeforeSync,
    /// The name of a new segment is not synced before records in it are called durable.
    NamesNotSynced,
    /// A file of the journal is used again before its segments are synced.
    JournalFreedBeforeSync,
    /// A commit that syncs the files of a log leaves out the segment whose batches are in the journal.
    JournaledSegmentNotSynced,
    /// A replay writes the journal's entries into a log that was truncated since.
    ReplayIgnoresKey,
    /// A replay removes the journal before the segments are synced.
    ReplayNotSynced,
    /// An erasure leaves its records in the journal.
    ErasureKeepsJournal,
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
    /// The high watermark does not wait for a member of the ISR that hangs.
    HungNotCounted,
    /// A follower that hangs leaves the ISR however few members remain.
    LastFollowerSpared,
    /// A follower joins the ISR before it has what is committed.
    JoinsBehind,
    /// Whether a replica is fenced or was restarted does not matter when it joins the ISR.
    FencedJoins,
    /// A dormant follower joins the ISR whatever its log holds.
    RowsNotCompared,
    /// A waking leader forgets the additions to the ISR that it requested while it was dormant.
    WakeForgetsAddition,
    /// A waking leader does not wake its followers.
    WakeNotSent,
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
    /// The balancer replaces a broker as soon as it is down.
    BalancerImpatient,
    /// The balancer acts while several brokers are down.
    BalancerIgnoresOutage,
    /// After a crash the torn end of a log is taken for whole batches.
    TornTailKept,
    /// Compaction takes a segment that the writer has not finished.
    CleansUnwritten,
    /// A reader goes on in a new file at a position that it remembers from the old one.
    OldPositionInNewFile,
    /// Readers open a compacted segment by name while the name is still the old file's.
    NamedBeforeRename,
    /// A read looks its segment up again, and begins behind records that were deleted meanwhile.
    ReadSkipsDeleted,
    /// A checkpoint writes the offsets of a log that is being truncated or moved.
    CheckpointDuringChange,
    /// A new replica refuses the batch in which the leader's log begins.
    FirstBatchRefused,
    /// A leader uploads records beyond the last stable offset.
    UploadsOpenTransaction,
    /// An upload takes its largest timestamp from the time index, not from the batches.
    TimeFromIndex,
    /// The controller moves the pointer of a tier for a deposed leader.
    CommitInAnyEpoch,
    /// A broker uploads to a store that lacks the cluster's identity.
    WrongBucket,
    /// Local retention deletes segments that the tier's pointer does not cover.
    TrimsBeforeCommit,
    /// A replica keeps a log that contradicts the tier.
    TierDoesNotWin,
    /// A replica begins at the end of the tier without the snapshot of its producers.
    RestartWithoutSnapshot,
    /// Retention by size counts records twice that are both in the tier and in the log.
    CountedTwice,
    /// A leader deletes unnamed objects that are newer than its manifest.
    SweepsNewer,
    /// A broker deletes by its own clock, which no second node has confirmed.
    OwnClockTrusted,
    /// A broker uses any store that has the cluster's identity, also a copy that no other broker uses.
    StoreNotConfirmed,
    /// A broker uploads and deletes whether or not its cluster owns the store.
    OwnerNotChecked,
    /// An attached topic counts its objects anew, in the last leader epoch of the cluster that is gone.
    NamesRepeat,
    /// A reader does not take the spare of a lost manifest.
    SpareNotRead,
    /// Local retention runs on a broker that has not found the store.
    TrimsWithoutStore,
    /// An encrypted segment takes appends after a truncation or a start.
    KeystreamReused,
    /// A voter does not keep its vote.
    VoteNotKept,
    /// The metadata log answers before it has synced.
    MetadataNotSynced,
    /// Deciding, applying and reconciling run on the thread that sends heartbeats.
    WorkOnControlThread,
    /// Metadata counts as fresh when it is applied, though the replicas have not seen it.
    FreshBeforeReconciled,
    /// A member of a streams group gets an active task that another member still runs.
    TaskBeforeRelease,
    /// A member of a streams group gets a standby of a task that its own process still runs.
    StandbyBesideActive,
    /// A member of a streams group commits offsets of a task that it has lost.
    CommitOfLostTask,
    /// A transaction coordinator answers before its records are committed.
    AnswersBeforeCommit,
    /// A transaction coordinator sends markers before its decision is committed.
    MarkersBeforeCommit,
    /// InitProducerId aborts a transaction whose commit is decided.
    PrepareNotFinal,
    /// InitProducerId does not raise the producer epoch.
    InitKeepsEpoch,
    /// A client gets the last producer epoch, so none is left to fence it.
    NoRoomToFence,
    /// When its epochs run out, a producer begins at epoch 0 with the same id.
    ProducerIdNotRenewed,
    /// A transaction is complete when its first partition has confirmed the marker.
    MarkersNotAwaited,
    /// Transactions do not time out.
    NoTransactionTimeout,
    /// A transaction that times out is aborted under the same producer epoch.
    TimeoutKeepsEpoch,
    /// An EndTxn is decided although its client has gone on to a newer connection.
    LateEndDecided,
    /// A TxnOffsetCommit is decided although its client has gone on to a newer connection.
    LateOffsetsDecided,
    /// A deposed coordinator keeps the connections of transactional clients open.
    OldConnectionsKept,
    /// A deposed coordinator sends markers with leader epochs from newer metadata.
    EndFromTwoImages,
    /// OffsetFetch with requireStable ignores offsets in open transactions.
    UnstableOffsetsServed,
    /// A leader opens a transaction without asking the coordinator.
    AppendsWithoutJoin,
    /// A leader accepts a coordinator's answer that it asked for in an earlier leader epoch.
    JoinedInAnyEpoch,
    /// A leader accepts a coordinator's answer after the marker of that transaction.
    JoinedAfterMarker,
    /// A leader accepts the answer of a deposed coordinator.
    JoinedByOldCoordinator,
    /// A leader writes a marker that was sent for another leader epoch.
    EndInAnyEpoch,
    /// A repeated marker ends the producer's next transaction.
    EndOfAnyTransaction,
    /// A leader writes no marker where the transaction has no records.
    NoMarkerWithoutRecords,
    /// A leader confirms a marker before it is committed.
    EndedBeforeCommit,
    /// A replica remembers markers of its earlier leadership, which may be truncated.
    SoftStateKept,
    /// The last stable offset passes a transaction whose marker is not committed.
    StableBeforeCommit,
    /// A fetch names only the aborted transactions whose markers it returns.
    AbortedNotNamed,
    /// Compaction removes a marker while records of its transaction remain.
    MarkerCleanedEarly,
    /// A share group begins at the end of a partition that was added to its topic.
    AddedPartitionStartsAtEnd,
    /// A state shard obeys an order that is not newer than its state.
    LateOrderCounts,
    /// A state shard takes a snapshot from a deposed leader.
    SaveInAnyEpoch,
    /// A state shard takes a snapshot that is older than its own.
    OlderSaveCounts,
    /// A leader keeps its window although the group's offsets were altered.
    WindowSurvivesReset,
    /// An acknowledgement is confirmed before its snapshot is committed.
    AckBeforeSave,
    /// An acknowledgement that changes nothing is confirmed at once.
    RepeatedAckAnsweredAtOnce,
    /// A snapshot shows locked records as finished.
    AcquiredSavedAsFinished,
    /// A share group with read_committed gets aborted records.
    AcquiresAborted,
    /// Offsets without a record for a member are never finished.
    GapStaysAvailable,
    /// A member may acknowledge the records of another.
    AckByAnyMember,
    /// The locks of a closed share session stay until their deadline.
    CloseKeepsLocks,
    /// A record is finished before its dead letter is committed.
    ArchivedBeforeDeadLetter,
    /// A new leader does not write the dead letters that its predecessor left.
    ArchivingNotResumed,
    /// The schema registry answers a registration before its record is committed.
    IdBeforeCommit,
    /// The schema registry takes a change that was decided on an older state.
    CheckedAgainstOldVersion,
    /// A new schema is compared with the first version of its subject, and not with the latest.
    ChecksFirstVersion,
    /// A permanent deletion of schemas does not record the highest id.
    ForgetsHighestId,
    /// A deletion of a schema writes no tombstone for other spellings of its key.
    OneTombstone,
    /// The schema registry says "not found" without proof that its state is the newest.
    StaleNotFound,
    /// A broker caches that an id has no schema.
    CachesNotFound,
    /// The mark of the schema registry does not raise the leader epoch.
    AdoptsInSameEpoch,
    /// A batch that the log has already is checked against the schema registry again.
    RefusesRepeatedBatch,
    /// A batch passes if the schema registry does not answer.
    PassesUnchecked,
    /// An erasure leaves the active segment as it is.
    ErasureSkipsActive,
    /// An erasure leaves deleted files, and deleted or stray folders.
    ErasureKeepsLeftovers,
    /// An erasure is complete without a replica whose broker is fenced.
    ErasureForgetsOffline,
    /// An erasure also takes records that were written after its order.
    ErasureIgnoresEnd,
    /// A replica becomes dormant with records that are not committed.
    SleepsUncommitted,
    /// A woken log takes appends before the replica table durably says that it is awake.
    AckBeforeAwake,
    /// A log gets its row in the replica table before its files are synced.
    AsleepBeforeSync,
    /// A new log is made while the replica table still has the row of a deleted log of that name.
    RowOutlivesLog,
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
    /// A replica keeps its place in ISR or ELR without doubt, however its broker has stopped.
    RestartTrusted,
    /// A follower cuts its log for an unverified leader that is behind it.
    ObeysUnverifiedLeader,
    /// The high watermark falls to the end of a follower outside the ISR.
    WatermarkFalls,
    /// One commit in sixteen removes the group's offset.
    CommitRemovesOffset,
    /// An image that is read from a snapshot has an older last broker epoch.
    SnapshotForgetsEpoch,
    /// A sweep takes no object for garbage.
    GarbageKept,
    /// A change of all partitions in one state does not raise their leader epochs.
    StateKeepsLeaderEpoch,
    /// Partitions keep their shared state when the replication settings of their topic change.
    StateKeepsOldSettings,
    /// A transaction may include a mirror, and so writes its marker there.
    MarkerInMirror,
    /// A topic that is no mirror takes the batches of a mirror's process.
    AppendAfterPromotion,
    /// A mirror copies the records of aborted transactions.
    AbortedKept,
    /// A mirror takes a fetch without records for a gap up to the source's end.
    EmptyAnswerIsGap,
    /// A mirror goes on at its end without comparing the logs.
    NoComparison,
    /// A mirror's log start follows the source before the positions of groups do.
    StartBeforePositions,
    /// A mirror stores a position that lies beyond its records.
    PositionBeyondEnd,
    /// A mirror overwrites the positions of a group that has moved.
    MovedGroupOverwritten,
    /// A promotion waits for the source's high watermark, and not for its log end.
    PromotedByHighWatermark,
    /// A failover leaves no gap behind the copied records.
    NoGap,
}

thread_local! {
    static HERE: Cell<Option<Planted>> = const { Cell::new(None) };
}

impl Planted {
    /// Plants it on this thread.
    ///
    /// # Panics
    /// In a release build.
    pub fn plant(self) {
        assert!(self.is_compiled(), "{NOT_COMPILED}");
        HERE.set(Some(self));
    }

    /// Runs `test` with `bug` planted on this thread.
    ///
    /// # Panics
    /// In a release build, if there is a bug to plant.
    pub fn during<T>(bug: Option<Planted>, test: impl FnOnce() -> T) -> T {
        assert!(bug.is_none_or(Planted::is_compiled), "{NOT_COMPILED}");
        let before = HERE.replace(bug);
        let result = test();
        HERE.set(before);
        result
    }

    /// Whether this build contains the bug.
    pub fn is_compiled(self) -> bool {
        IS_DEVELOPMENT_BUILD
    }

    /// Whether the bug is planted on this thread; never in production.
    #[inline]
    pub fn is_here(self) -> bool {
        IS_DEVELOPMENT_BUILD && HERE.get() == Some(self)
    }

    /// Whether any bug is planted on this thread. An assertion that would hide a bug from its finder asks this.
    pub fn is_any_here() -> bool {
        IS_DEVELOPMENT_BUILD && HERE.get().is_some()
    }
}
