//! The limits of `millrace replicas verify`.

use std::time::Duration;

/// Partitions that are compared at once.
pub const CONCURRENCY: usize = 4;

/// The bytes of one fetch, unless a single batch is larger. Each replica has one fetch in memory.
pub const FETCH_BYTES: i32 = 1 << 20;

/// The replicas of one partition that are compared: the bits of a [`super::merge::Set`].
pub const MAX_REPLICAS: usize = 64;

/// The differences that are held for one compacted partition, at about 150 bytes each. If there
/// are more, the keys are divided, and the logs are read again for each share.
pub const MAX_SUSPECTS: usize = 250_000;

/// The ranges of offsets that a finding keeps. Beyond that, the closest two become one.
pub const MAX_RANGES: usize = 64;

/// The ranges that a line of text names.
pub const MAX_PRINTED_RANGES: usize = 5;

/// How much earlier than this machine expects a broker may delete a record or a tombstone for its
/// age. It allows for clocks that differ, and for the time that a comparison takes.
pub const CLOCK_MARGIN_MS: i64 = 3_600_000;

/// After so many empty answers in a row, a replica has no further batch. A single empty answer
/// may only mean that its log changed during the read.
pub const EMPTY_ANSWERS: usize = 10;

/// The pause before a request is repeated.
pub const PAUSE: Duration = Duration::from_millis(50);

/// The pause between two looks at a replica that is being copied.
pub const COPY_PAUSE: Duration = Duration::from_millis(250);

/// How long the command waits for a copy that does not grow.
pub const STALL_LIMIT: Duration = Duration::from_secs(120);

/// How often one replica is copied again before the command gives up.
pub const MAX_COPIES: usize = 2;
