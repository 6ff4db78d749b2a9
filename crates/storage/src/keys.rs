//! Look-up by key, and the index that makes it quick. `KEYS.md` has the format and the rules.
//!
//! - `reading`: reads a segment's index and keys. `key_format` has the format of an index.
//! - `queue`: the logs that wait for `log/key_indexer.rs`, the task that writes indexes.
//! - `cache`: what look-ups keep of indexes.
//! - `detached`: an index outside of a log, for the tier.
//! - `search`: one look-up's place and findings. `log/by_key.rs` leads it through a log.

pub(crate) mod cache;
pub(crate) mod detached;
pub(crate) mod queue;
pub(crate) mod reading;
pub(crate) mod search;

/// One step of a search or of the indexer takes no further batch once decompression has added so many
/// bytes. A batch may grow more than a thousandfold, so stored bytes do not bound the work.
pub(crate) const STEP_UNPACKED_BYTES: u64 = 32 << 20;
