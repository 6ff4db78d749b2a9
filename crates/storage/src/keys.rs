//! Look-up by key, and the index that makes it quick. `KEYS.md` has the format and the rules.
//!
//! - `run`: the format of an index; `entries`: what it is made from; `index_file`: one segment's index.
//! - `indexer`: the task that writes indexes; `cache`: what look-ups keep of them.
//! - `detached`: an index outside of a log, for the tier.
//! - `search`: one look-up's place and findings. `log/by_key.rs` leads it through a log.

pub(crate) mod cache;
pub(crate) mod detached;
pub(crate) mod entries;
pub(crate) mod index_file;
pub(crate) mod indexer;
pub(crate) mod run;
pub(crate) mod search;

pub use millrace_protocol::hash::key_fingerprint;

/// One step of a search or of the indexer takes no further batch once decompression has added so many
/// bytes. A batch may grow more than a thousandfold, so stored bytes do not bound the work.
pub(crate) const STEP_UNPACKED_BYTES: u64 = 32 << 20;

/// The part of a fingerprint that an index stores.
pub(crate) fn short_hash(fingerprint: u64) -> u32 {
    (fingerprint >> 32) as u32
}
