//! What must find each planted bug. A new bug does not compile until it has a line here.

use millrace_model::Planted;

use crate::plan::{Feature, Kind, Plan, Recipe};
use crate::workload::scenarios;

/// What finds a bug. The text is a part of the finding, and names the invariant.
#[derive(Clone, Copy)]
pub enum Finder {
    /// The case `planted_bugs`. Of the bugs with the same text, it takes only one outside a soak.
    Case(Place, &'static str),
    /// `tests/run sim --planted`, since the bug needs many seeds, or long ones.
    Soak(Place, &'static str),
    /// A test in this file of a crate.
    UnitTest(&'static str),
}

/// The runs in which a bug is looked for.
#[derive(Clone, Copy)]
pub enum Place {
    /// The scenario that names the bug.
    Scenario,
    /// The drill with this flag.
    Drill(&'static str),
    /// Ordinary seeds.
    Ordinary,
    /// Seeds in which replicas become dormant within milliseconds.
    Dormant,
    /// Lean seeds with the balancer.
    Balancer,
    /// Lean seeds with churn.
    Churn,
    /// Lean seeds with churn and encryption.
    Encrypted,
    /// Tier seeds.
    Tiers,
    /// Seeds with erasure.
    Erasure,
    /// Lean seeds with transactions.
    Transactions,
    /// Seeds with a wrong node.
    WrongNode,
    /// Seeds with the schema registry.
    Schemas,
    /// Seeds with clones.
    Clones,
    /// Seeds with a misconfigured node.
    Misconfigured,
    /// Seeds with a mirror.
    Mirrors,
    /// Ordinary seeds in which the metadata has snapshots.
    Snapshots,
}

impl Place {
    /// The runs within which a bug must show. Any change of the brokers can move a bug to other seeds, so
    /// the limits are generous. A scenario's steps are fixed, but the pauses of jobs are not.
    pub fn plans(self) -> Vec<Plan> {
        let (recipe, count) = match self {
            Place::Scenario => (scenarios::RECIPE, 8),
            Place::Drill(_) => (Recipe::basic(Kind::Ordinary), 4),
            Place::Ordinary => (Recipe::basic(Kind::Ordinary), 400),
            Place::Dormant => (Recipe::basic(Kind::Ordinary).with(&[Feature::Dormancy]), 40),
            Place::Balancer => (Recipe::basic(Kind::Transactions).with(&[Feature::Balancer]), 100),
            Place::Churn => (Recipe::basic(Kind::Churn), 600),
            Place::Encrypted => (Recipe::any(Kind::Churn).with(&[Feature::Encryption]), 120),
            Place::Tiers => (Recipe::any(Kind::Tiers), 200),
            Place::Erasure => (Recipe::any(Kind::Erasure), 60),
            Place::Transactions => (Recipe::basic(Kind::Transactions), 1_500),
            Place::WrongNode => (Recipe::any(Kind::WrongNode), 400),
            Place::Schemas => (Recipe::any(Kind::Schemas), 200),
            Place::Clones => (Recipe::any(Kind::Clones), 200),
            Place::Misconfigured => (Recipe::any(Kind::Misconfigured), 60),
            Place::Mirrors => (Recipe::any(Kind::Mirrors), 400),
            Place::Snapshots => (Recipe::basic(Kind::Ordinary).with(&[Feature::SmallFilesRot]), 40),
        };
        recipe.plans(1, count).collect()
    }
}

const ISR: &str = "the ISR has what is committed";
const HISTORY: &str = "history is sound";
const DAMAGE: &str = "a sound broker reports damage";
const NOT_WHOLE: &str = "waited 40s for everything to be whole";
const SKIPPED: &str = "a fetch skipped a live record";

/// What must find `bug`.
#[allow(clippy::too_many_lines, reason = "one table, which the compiler checks for gaps")]
pub fn of(bug: Planted) -> Finder {
    use Finder::{Case, Soak, UnitTest};
    use Place::{
        Balancer, Churn, Clones, Dormant, Drill, Encrypted, Erasure, Mirrors, Misconfigured,
        Ordinary, Scenario, Schemas, Snapshots, Tiers, Transactions, WrongNode,
    };
    #[allow(clippy::enum_glob_use, reason = "the table names every variant")]
    use Planted::*;
    match bug {
        // Replication, producers and the quorum.
        // An ordinary run costs as much as ten lean ones, so the case has only the invariants about lost records.
        AckFromMemory | JoinsBehind | TruncateToHighWatermark => Case(Ordinary, ISR),
        AckFromLeaderAlone | NoSequenceCheck | ProducersForgotten => Case(Ordinary, HISTORY),
        AckBeforeSync => Case(Ordinary, "was durable up to"),
        VoteNotKept | MetadataNotSynced => Soak(Ordinary, DAMAGE),
        StateKeepsLeaderEpoch => Soak(Ordinary, "one leader an epoch"),
        UncleanElection => Soak(Ordinary, "reading: OFFSET_OUT_OF_RANGE"),
        WatermarkFalls => Soak(Ordinary, "high watermarks rise"),
        CommitRemovesOffset => Soak(Ordinary, "groups keep their place"),
        SnapshotForgetsEpoch => Soak(Snapshots, "images agree"),
        // `cargo test` finds it in `metadata/tests/metadata/verification.rs`.
        RestartTrusted => Soak(WrongNode, "no acknowledged record is lost"),
        NoDivergenceCheck => Soak(Ordinary, "replicas are identical"),
        ReadsUncommitted => Soak(Ordinary, HISTORY),
        NoEpochCheck => Soak(Transactions, "whole or not at all"),
        SnapshotOfTheNewest => Soak(Ordinary, "producing: OUT_OF_ORDER_SEQUENCE_NUMBER"),
        ForgottenRefusal => Soak(Ordinary, "pipelining: OUT_OF_ORDER_SEQUENCE_NUMBER"),
        FencedJoins => Soak(Ordinary, NOT_WHOLE),
        RowsNotCompared => Case(Dormant, ISR),
        WakeNotSent => Soak(Dormant, NOT_WHOLE),
        WorkOnControlThread => Case(Drill("--slow-metadata"), "waited 120s for brokers"),
        FreshBeforeReconciled => Case(Drill("--slow-reconciler"), "the replaced leader"),

        // The balancer.
        BalancerImpatient => Case(Balancer, "the balancer waits"),
        // With two of four brokers down, the planner seldom finds a move.
        BalancerIgnoresOutage => UnitTest("metadata/tests/metadata/jobs.rs"),

        // The files of logs.
        NamedBeforeRename => Case(Churn, DAMAGE),
        // `cargo test` finds these three in `storage/tests/planted_bugs.rs`.
        NamesNotSynced => Soak(Churn, DAMAGE),
        OldPositionInNewFile | ReadSkipsDeleted => Soak(Churn, SKIPPED),
        FirstBatchRefused | TornTailKept => Case(Churn, NOT_WHOLE),
        CleansUnwritten => Soak(Churn, "a sound broker"),
        CheckpointDuringChange => Soak(Churn, "a recovery point lies behind its log"),
        JournalFreedBeforeSync
        | JournaledSegmentNotSynced
        | ReplayIgnoresKey
        | ReplayNotSynced
        | ErasureKeepsJournal => UnitTest("storage/tests/journal.rs"),
        KeystreamReused => Case(Encrypted, "no keystream is reused"),

        // Tiers and erasure.
        UploadsOpenTransaction => Case(Tiers, "an aborted record is seen"),
        TimeFromIndex | TrimsBeforeCommit => Case(Tiers, "no hole"),
        CommitInAnyEpoch | SweepsNewer => Case(Tiers, "the pointer is whole"),
        WrongBucket => Case(Tiers, DAMAGE),
        TierDoesNotWin => Soak(Tiers, "a later leader replaced"),
        RestartWithoutSnapshot => Case(Tiers, "a replica has forgotten a producer"),
        GarbageKept => Case(Tiers, "nothing leaks"),
        OwnClockTrusted => Case(Misconfigured, "one node lets no record expire"),
        // The leader commits a manifest that the cluster's store lacks.
        StoreNotConfirmed => Case(Misconfigured, "is missing"),
        OwnerNotChecked => Case(Clones, "only the owner changes the store"),
        NamesRepeat => Case(Clones, "no object is written twice"),
        SpareNotRead => Case(Clones, "no acknowledged record is hidden"),
        TrimsWithoutStore => Case(Clones, "a broker without the store keeps its records"),
        CountedTwice => Case(Tiers, "nothing expires early"),
        ErasureSkipsActive | ErasureKeepsLeftovers | ErasureForgetsOffline => {
            Case(Erasure, "a disk holds an erased record")
        }
        ErasureIgnoresEnd => Case(Erasure, "a record that came after its order is lost"),

        // Mirrors.
        MarkerInMirror | AbortedKept | EmptyAnswerIsGap | NoComparison => {
            Case(Mirrors, "one history")
        }
        AppendAfterPromotion => Case(Mirrors, "nothing foreign follows the cut"),
        StartBeforePositions | PositionBeyondEnd => Case(Mirrors, "no group skips a record"),
        MovedGroupOverwritten => Case(Mirrors, "a moved group stays"),
        PromotedByHighWatermark => Case(Mirrors, "promotion loses nothing"),
        NoGap => Case(Mirrors, "no offset names two records"),

        // Transactions.
        AnswersBeforeCommit | MarkerCleanedEarly => Case(Scenario, "whole or not at all"),
        MarkersBeforeCommit | PrepareNotFinal | TimeoutKeepsEpoch => Case(Scenario, "one outcome"),
        InitKeepsEpoch => Case(Scenario, "Produce of new"),
        ProducerIdNotRenewed => Case(Scenario, "the step `write X` is refused"),
        StableBeforeCommit => Case(Scenario, "stable stays stable"),
        NoRoomToFence
        | MarkersNotAwaited
        | NoTransactionTimeout
        | AppendsWithoutJoin
        | JoinedInAnyEpoch
        | JoinedAfterMarker
        | JoinedByOldCoordinator
        | NoMarkerWithoutRecords
        | EndedBeforeCommit
        | SoftStateKept => Case(Scenario, "nothing hangs"),
        LateEndDecided
        | LateOffsetsDecided
        | OldConnectionsKept
        | EndFromTwoImages
        | UnstableOffsetsServed
        | EndInAnyEpoch
        | EndOfAnyTransaction
        | AbortedNotNamed => Case(Scenario, "aborted is never seen"),

        // The schema registry.
        IdBeforeCommit | CheckedAgainstOldVersion | ForgetsHighestId => {
            Case(Schemas, "an id has one schema")
        }
        StaleNotFound | CachesNotFound => Case(Schemas, "an acknowledged id is found"),
        ChecksFirstVersion => Case(Schemas, "each version is compatible"),
        OneTombstone => Case(Schemas, "a removed schema stays away"),
        AdoptsInSameEpoch => Case(Schemas, "an epoch has one writer"),
        RefusesRepeatedBatch => Case(Schemas, "no valid record is refused"),
        PassesUnchecked => Case(Schemas, "no invalid record is taken"),

        // Share groups and streams groups.
        AddedPartitionStartsAtEnd
        | WindowSurvivesReset
        | AcquiredSavedAsFinished
        | CloseKeepsLocks => Case(Scenario, "nothing is skipped"),
        LateOrderCounts
        | SaveInAnyEpoch
        | OlderSaveCounts
        | AckBeforeSave
        | RepeatedAckAnsweredAtOnce => Case(Scenario, "finished stays finished"),
        AcquiresAborted => Case(Scenario, "aborted is never delivered"),
        GapStaysAvailable => Case(Scenario, "queues drain"),
        AckByAnyMember => Case(Scenario, "one holder"),
        ArchivedBeforeDeadLetter | ArchivingNotResumed => Case(Scenario, "dead letters arrive"),
        TaskBeforeRelease | StandbyBesideActive | CommitOfLostTask => {
            Case(Scenario, "tasks have one holder")
        }

        // These need orders of events that whole clusters seldom reach.
        AckBeforeAnswer
        | PendingNotCounted
        | LeaderNotCounted
        | RemovalNotConfirmed
        | HungNotCounted
        | LastFollowerSpared
        | WakeForgetsAddition
        | SleepsUncommitted
        | CommitsBelowMinIsr
        | RefusalClearsPending
        | FollowsStaleLeader
        | AppendsAtAnyOffset
        | KeepsAcksAfterRestart
        | JoinsBelowHighWatermark
        | JoinsBelowEpochStart
        | RepairsInSameEpoch
        | ObeysUnverifiedLeader => UnitTest("replication/src/core/model.rs"),
        AckBeforeAwake | AsleepBeforeSync | RowOutlivesLog => {
            UnitTest("storage/tests/dormant_crash.rs")
        }
        StateKeepsOldSettings => UnitTest("metadata/tests/metadata/states.rs"),
    }
}
