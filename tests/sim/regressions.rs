//! Runs that found a bug in Millrace. Another version of the brokers may take another course in them.

use crate::plan::Feature::{
    self, BitsFlip, DefaultTimes, Dormancy, Encryption, ManyCores, Moves, Pipelines, PlainStart,
    RecordCost, SmallFilesRot, Streams, Transactions,
};
use crate::plan::{Kind, Plan, Recipe};

/// The kind, the seed and the features of each run, and what it has found.
const RUNS: &[(Kind, u64, &[Feature], &str)] = &[
    (
        Kind::Ordinary,
        6,
        &[Pipelines],
        "a node whose quorum had stopped asked for the controller without ever waiting",
    ),
    (Kind::Ordinary, 8, &[], "a wall clock that was set back stopped the assignments of groups"),
    (
        Kind::Ordinary,
        27,
        &[],
        "a member of a group believed a leader that was cut off that its offset is out of range",
    ),
    (Kind::Ordinary, 68, &[], OUT_OF_ORDER),
    (Kind::Ordinary, 74, &[], OUT_OF_ORDER),
    (Kind::Ordinary, 88, &[], OUT_OF_ORDER),
    (
        Kind::Ordinary,
        96,
        &[Pipelines],
        "a broker that started from a snapshot had forgotten all but the newest of a producer's batches",
    ),
    (Kind::Ordinary, 1_004, &[], TWICE),
    (Kind::Ordinary, 1_014, &[], TWICE),
    (
        Kind::Ordinary,
        500_644,
        &[],
        "a log that could not be made for one I/O error stayed away, though its disk was used on",
    ),
    (
        Kind::Ordinary,
        960_129,
        &[BitsFlip, SmallFilesRot, Dormancy, ManyCores],
        "a node with one checkpoint of the metadata had purged the log before it",
    ),
    (
        Kind::Ordinary,
        1_000_289,
        &[],
        "without acknowledgements a producer went on to who had led, which closed its connections",
    ),
    (
        Kind::Ordinary,
        3_000_249,
        &[BitsFlip],
        "a wall clock that was set back stopped the scrub for as long as the difference",
    ),
    (
        Kind::Ordinary,
        5_001_459,
        &[],
        "a coordinator that heard of the controller again, and not yet of its successor, answered",
    ),
    (
        Kind::Churn,
        2_000_000_000_502_128,
        &[BitsFlip, RecordCost, Dormancy, ManyCores],
        "a follower entered the ISR before the log start that it had missed was durable",
    ),
    (
        Kind::Churn,
        2_000_000_000_600_446,
        &[Pipelines, Dormancy],
        "a broker that had to register twice never served clients",
    ),
    (
        Kind::Churn,
        2_000_000_000_820_551,
        &[Pipelines, BitsFlip, Dormancy, ManyCores],
        "a batch whose base offset had rotted was read alone, and passed",
    ),
    (
        Kind::Ordinary,
        7_000_100,
        &[Pipelines, BitsFlip],
        "a consumer was given a batch that had rotted",
    ),
    (
        Kind::Ordinary,
        10_000_380,
        &[Pipelines],
        "a voter's new disk took the old one's place only half when its connection broke meanwhile",
    ),
    (
        Kind::Ordinary,
        11_001_081,
        &[Pipelines, BitsFlip],
        "a start after a power failure believed a leader epoch that had rotted",
    ),
    (
        Kind::Ordinary,
        11_001_450,
        &[Pipelines],
        "a producer's batch was taken in front of those that its leader had cut off its log",
    ),
    (
        Kind::Ordinary,
        11_002_015,
        &[Pipelines],
        "a change of voters stopped halfway while too few answered the leader",
    ),
    (
        Kind::Ordinary,
        12_001_831,
        &[Pipelines, BitsFlip],
        "a restarted follower was sent what the one before it had asked for, by a stream of that number",
    ),
    (
        Kind::Ordinary,
        13_006_260,
        &[Pipelines],
        "a coordinator that was none any more took late words of a follower for fresh ones, and answered",
    ),
    (
        Kind::Ordinary,
        20_002_808,
        &[BitsFlip],
        "a restarted node believed of its metadata log what a failed sync had left in the cache alone",
    ),
    (
        Kind::Ordinary,
        21_001_753,
        &[Moves],
        "a restarted broker deleted a log that had left it once and come back, by images of before",
    ),
    (
        Kind::Ordinary,
        32_000_336,
        &[Pipelines, SmallFilesRot],
        "a retry that came after a later batch was taken for the producer's oldest",
    ),
    (
        Kind::Ordinary,
        410_000_172,
        &[Moves, Transactions],
        "a deposed leader without a marker refused the next transaction for good",
    ),
    (
        Kind::Ordinary,
        410_000_672,
        &[Moves, Transactions],
        "a replica that was moved away and back unseen missed a compacted marker",
    ),
    (
        Kind::Ordinary,
        510_001_291,
        &[Pipelines, BitsFlip, SmallFilesRot],
        "a checkpoint from the leader was the only one, and its damage stopped the start",
    ),
    (
        Kind::Short,
        100_000_000_020_503,
        &[BitsFlip, DefaultTimes],
        "a dead letter lost its copy when a read ran into other damage",
    ),
    (
        Kind::Transactions,
        1_000_000_000_000_468,
        &[],
        "recovery took a gap of compaction at the checkpointed high watermark for a torn end",
    ),
    (
        Kind::Ordinary,
        3_612_266_066,
        &[Pipelines, Transactions, Streams],
        "a log called records durable while it cut them off",
    ),
    (
        Kind::Churn,
        2_002_612_261_000_170,
        &[Pipelines, Dormancy],
        "a broker that stopped in order reported its closed store as damage",
    ),
    (
        Kind::Churn,
        2_002_612_262_000_827,
        &[RecordCost],
        "a crash while a log began anew made its old records count as lost",
    ),
    (
        Kind::Churn,
        2_002_612_266_000_661,
        &[Pipelines, BitsFlip, SmallFilesRot, Dormancy, ManyCores],
        "a damaged directory stayed after its partition had left the broker",
    ),
    (
        Kind::Churn,
        2_002_612_280_000_183,
        &[SmallFilesRot, ManyCores],
        "deleted records came back after a checkpoint had rotted",
    ),
    (
        Kind::Churn,
        2_002_612_280_000_247,
        &[SmallFilesRot],
        "records came back without epochs after a checkpoint had rotted",
    ),
    (
        Kind::Churn,
        2_002_612_280_000_288,
        &[DefaultTimes],
        "an in-sync replica began anew before offsets that it had deleted",
    ),
    (
        Kind::Churn,
        2_001_798_570_682_159,
        &[Dormancy, Encryption, PlainStart],
        "a wake took deleted segments that its row had counted for lost ones",
    ),
    (
        Kind::Churn,
        2_002_612_281_030_033,
        &[],
        "a broker stopped before it had deleted the log of a deleted topic",
    ),
    (
        Kind::WrongNode,
        5_000_000_000_121_168,
        &[BitsFlip, Dormancy],
        "a leader dropped a tombstone that a follower was about to fetch",
    ),
    (
        Kind::WrongNode,
        5_000_000_000_140_972,
        &[],
        "a damaged leader with a flipped epoch truncated a sound follower",
    ),
    (
        Kind::WrongNode,
        5_000_000_000_150_542,
        &[BitsFlip],
        "a segment that was lost in a compaction passed for one that Kafka had deleted",
    ),
    (
        Kind::WrongNode,
        5_000_000_000_160_275,
        &[Pipelines, ManyCores],
        "a node whose metadata folder was removed under it waited for ever",
    ),
    (
        Kind::Churn,
        2_000_000_000_002_002,
        &[SmallFilesRot, Encryption, PlainStart],
        "a node with keys copied its only checkpoint unencrypted",
    ),
    (
        Kind::WrongNode,
        5_000_000_000_181_796,
        &[Pipelines, ManyCores],
        "an eligible follower with a former topic's batches refused for ever",
    ),
    (
        Kind::WrongNode,
        202_756,
        &[SmallFilesRot],
        "the voter with the longest log had missed a term, and never stood",
    ),
    (
        Kind::WrongNode,
        222_761,
        &[Pipelines, ManyCores],
        "an older segment with a raised epoch passed the end mark, and its log counted as the newest",
    ),
];
const OUT_OF_ORDER: &str =
    "a batch that was sent again to a broker that had come back was an error";
const TWICE: &str = "batches in flight behind one that was given up were written twice";

/// Each plan, with what it has found.
pub fn all() -> impl Iterator<Item = (Plan, &'static str)> {
    RUNS.iter().map(|(kind, seed, features, bug)| (Recipe::only(*kind, features).plan(*seed), *bug))
}
