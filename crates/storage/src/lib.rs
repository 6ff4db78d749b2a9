//! The partition logs of one broker on local disks. Segments and indexes have Kafka's formats.
//!
//! A [`Store`] owns the log directories. A [`Log`] is one replica of one partition. Storage knows
//! no peers, no in-sync replicas and no consumers: it appends batches, reports when they are
//! durable, and reads them.
//!
//! How a batch travels: [`Log::validate`] checks it by the topic's settings.
//! [`Log::append_as_leader`] or [`Log::append_as_follower`] places it in a segment and adds it to
//! the in-memory tail, under one short lock and without a system call. The writer of the directory
//! writes what all its logs have queued, makes it durable in one group commit and calls
//! [`StoreEvents`]. So memory decides the layout of a segment, and the writer only carries it out.
//!
//! An idle log can sleep: it is then only a row in the replica table of its directory, and a start
//! does not open it. See [`Store::prepare_sleep`] and [`Store::presence`].
//!
//! Committed records are kept for a while before they are cut; see [`Log::set_aside`] and [`Stray`].
//!
//! A manifest in each folder says what the log consists of; `FILES.md` describes all files, and how a start judges them.
//! The writer owns the files of a log; `OWNERSHIP.md` has the rules for all other threads.
//!
//! **Invariants**
//!
//! `log/invariants.rs` asserts the first four where the state changes, also in release builds. Each of the others names
//! its check. The simulation runs with all of them.
//!
//! - The tail holds all batches that are not in a file yet. Only written batches are read from a file.
//! - `synced_end <= durable_end <= written_end <= log_end`. The first two differ under page-cache
//!   durability, and while batches are durable in the journal only. Both are lowered before a
//!   truncation or a restart changes a file.
//! - A manifest or a row calls only synced batches synced. Both are lowered, durably, before a
//!   truncation changes a file.
//! - A closed segment ends where the next one begins, also after compaction, unless the manifest
//!   records the gap. Any other gap between segments is damage.
//! - After a failed write or sync nothing in that directory is acknowledged any more. A full disk
//!   is not a failure: its writes wait until there is space. Every report passes through
//!   `Directory::report_durable`, and the simulation compares the reports with the disk at each power cut.
//! - No reader gets a batch that is known to be damaged, and followers get no batch without a check
//!   of its checksum. A development build checks the result of each verified read again.
//! - The last stable offset and the aborted transactions follow from the batches and the high
//!   watermark alone, so leader and followers agree on them. The simulation's invariants of transactions check that.
//! - No thread that serves sockets waits for a disk: disk access runs on workers or in
//!   `Tasks::blocking`. The simulation fails at a disk call outside of such a job.
//! - A flipped bit in a file beside the batches loses no record: indexes, snapshots and the replica table
//!   are checked, and rebuilt if they are wrong. The simulation's runs with a wrong node flip such bits.

mod agenda;
mod batch;
mod checked_batches;
mod checkpoints;
mod cleaner;
mod damaged_ranges;
mod directory;
pub mod encryption;
mod epochs;
mod erasures;
mod error;
mod file_copy;
mod file_range;
mod file_syncs;
mod files;
mod index;
pub mod inspect;
mod journal;
mod key_format;
mod keys;
pub mod legacy;
mod links;
mod log;
mod log_identity;
mod log_loader;
mod losses;
mod manifest;
mod meta;
mod names;
mod open_files;
mod producers;
mod read_plan;
mod runs;
mod scan;
mod segment;
mod segment_files;
mod segment_view;
mod settings;
mod space;
mod store;
mod strays;
mod sync_health;
mod sync_times;
mod sync_turns;
mod table;
mod tail;
mod text_files;
mod time_checksum;
mod trash;
mod trusted_clock;
mod txn_index;
mod verdict;
mod verify;
mod writer;

pub use checked_batches::{CheckedBatches, Sent};
pub use cleaner::CleanerMetrics;
pub use directory::{DirectoryHealth, ScrubStats};
pub use erasures::{ErasureNumbers, ErasureRule, ErasureStage};
pub use error::{AppendError, FailedLog, OpenFailure, ReadError, StorageError};
pub use file_range::FileRange;
pub use journal::replay_journal;
pub use key_format::key_fingerprint;
pub use keys::detached::{KeyIndexBuilder, batches_by_index};
pub use keys::search::{KeyRecord, KeySearch, LookUpBudget};
pub use log::{Appended, Bounds, History, LocalSegment, Log, TimestampLookup};
pub use log::{LogSearch, look_up};
pub use losses::{Loss, LossCause};
pub use meta::MetaProperties;
pub use producers::{
    Joined, Marker, MarkerSource, PreviousBatch, ProducerInfo, RememberedBatch,
    snapshot_without_producers,
};
pub use read_plan::{Loaded, ReadPlan};
pub use runs::OwnRuns;
pub use settings::{
    CleanerOptions, LogDirectory, LogSettings, StoreEvents, StoreOptions, TimestampType,
    TopicCompression,
};
pub use store::dormant::{DormantLog, Presence};
pub use store::metrics::{DirectoryMetrics, LogSize, StoreMetrics};
pub use store::moving::{FutureLog, MoveRefusal};
pub use store::sleep::SleepRefusal;
pub use store::{DirectoryState, RecoveryReport, Store};
pub use strays::{Coverage, Stray, StrayLabel, StrayReason};
pub use txn_index::AbortedTransaction;
