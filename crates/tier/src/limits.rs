//! The limits of tiers that are no settings.

use std::time::Duration;

/// The largest manifest, index or snapshot that is written or read.
pub const MAX_DESCRIPTION_BYTES: usize = 256 << 20;

/// The memory that a manifest's download reserves. A pointer does not say its size.
pub const MANIFEST_RESERVATION_BYTES: usize = 64 << 10;

/// What the cache counts for an entry beside its content.
pub const ENTRY_BYTES: usize = 256;

/// An attached object is checked and sealed in pieces of this size. It is part of the format.
pub const ATTACHED_PIECE_BYTES: usize = 64 << 10;

/// The most bytes of one download, unless a single block is larger.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;

/// How far a reader that goes on in order is read ahead.
pub const MAX_PREFETCH_BYTES: usize = 32 << 20;

/// How many recent reads are remembered, to tell which readers go on in order.
pub const MAX_REMEMBERED_READS: usize = 4096;

/// For how long a block stays in the cache for the reader that it was downloaded for.
pub const UNREAD_HOLD: Duration = Duration::from_secs(5);

/// When a reader that has found no free memory looks again.
pub const MEMORY_RETRY: Duration = Duration::from_millis(20);

/// A failed download that no reader has repeated for this long is forgotten.
pub const FAILURE_MEMORY: Duration = Duration::from_secs(10);

/// The bytes that an upload reads from the log at a time.
pub const LOCAL_READ_BYTES: usize = 1 << 20;

/// One change uploads at most so many segments, so that a failure costs little work.
pub const MAX_SEGMENTS_OF_A_CHANGE: usize = 64;

/// One change begins no further segment once it has so many bytes.
pub const MAX_BYTES_OF_A_CHANGE: u64 = 256 << 20;

/// The most missing or damaged objects that a broker remembers.
pub const MAX_UNREADABLE: usize = 16;

/// The most objects that wait for their deletion. A later listing finds the others.
pub const MAX_GARBAGE: usize = 200_000;

/// How many objects are deleted between two checks of the store's owner.
pub const MAX_DELETIONS_OF_A_ROUND: usize = 1000;

/// How many partitions a leader looks at before other tasks get its thread.
pub const MAX_LOOKS_OF_A_ROUND: usize = 1000;

/// The longest time between two looks at an idle tier. A look needs neither disk nor store.
pub const MAX_IDLE_LOOK: Duration = Duration::from_secs(3600);

/// How many of the homes that it may have proposed a broker checks for a stray `identity`.
pub const MAX_PROPOSED_HOMES: usize = 16;

/// How many partitions of a topic one request searches at a time.
pub const MAX_CONCURRENT_SEARCHES: usize = 32;

/// The least time between two renewals of the claim to the store. Within these bounds it is the task interval.
pub const MIN_RENEWAL: Duration = Duration::from_millis(500);

/// The most time between two renewals.
pub const MAX_RENEWAL: Duration = Duration::from_secs(30);

/// A cluster takes a store over when it has seen no new claim for the time of so many renewals. If the broker that
/// renews fails, the next claim comes after two.
pub const SILENT_RENEWALS: u32 = 3;

/// How many series of claims a search follows. If the newest claim lies further on, all claims are listed.
pub const MAX_FOLLOWED_SERIES: usize = 4;

/// How many old claims are deleted after one renewal.
pub const MAX_DELETED_CLAIMS: usize = 1000;

/// After so many refused deletions, the other old claims wait for the next renewal.
pub const MAX_REFUSED_CLAIMS: usize = 10;

/// Another broker's confirmation holds while it names one of so many newest claims.
pub const CONFIRMED_CLAIMS: u64 = 3;

/// A broker reports its store as wrong when so many claims have passed without a confirmation. After a restart, the
/// next claim, the exchange of confirmations and the search for one may each take a renewal.
pub const UNCONFIRMED_CLAIMS: u64 = 4;

/// While a running broker's confirmation is missing, the others look for it so many times in each renewal.
pub const LOOKS_FOR_NEWCOMERS: u32 = 8;

/// The least time between two searches for a confirmation.
pub const CONFIRMATION_PAUSE: Duration = Duration::from_millis(100);

/// How long a broker waits for fresh metadata, before it leaves an unknown claim to its next look.
pub const FRESHNESS_WAIT: Duration = Duration::from_secs(5);

/// How far the first leader epoch of an attached topic lies above those of its objects.
pub const ATTACHED_EPOCH_GAP: i32 = 1000;

/// How many partitions or folders one request of `millrace tier` examines at a time.
pub const MAX_ADOPTED_OF_A_REQUEST: usize = 16;
