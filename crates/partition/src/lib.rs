//! A partition's records on one broker, wherever they lie.
//!
//! A dormant replica has only a *row* of offsets in memory. An awake one has its *log*. Older records
//! may be in a *tier*, which a pointer in the metadata names. Readers ask a [`Partition`], and
//! do not choose among the three. A consumer's read learns only whether it must wait for a download.
//!
//! - [`Partitions`] has what concerns several partitions: waking them together, and look-ups by key.
//! - [`Partition`] finds offsets, times and the ends of epochs, and reads records.
//! - [`tiers`] moves the pointers and deletes objects. [`tier_tasks`] decides when.
//!
//! **A replica wakes only if its row cannot answer.** **The pointer is read after the local start**,
//! so it covers all that local retention has deleted meanwhile; only `ColdPart` and `Replica::read` read both.
//! **No record leaves a tier without the filter of open erasures.** A search by time returns no record. So it
//! may name the offset of an erased one until the tier is rewritten.

mod broker;
mod error;
mod partition;
pub mod tier_tasks;
pub mod tiers;

pub use broker::LocalBroker;
pub use error::RecordsError;
pub use millrace_tier::Pending;
pub use partition::by_key::{KeyQuery, KeysFound};
pub use partition::offsets::Boundary;
pub use partition::read::{ColdPlan, ColdRecords, PlannedRead, RecordsPlan, WakeBudget};
pub use partition::time::TimeQuery;
pub use partition::{Partition, Partitions, Patience, Reader};
pub use tiers::master_keys_in_use;
