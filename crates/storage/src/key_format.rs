//! The format of a key index, without files. `KEYS.md` shows the bytes.
//!
//! - `run`: one part of an index; `entries`: what it is made from.

pub(crate) mod entries;
pub(crate) mod run;

pub use millrace_protocol::hash::key_fingerprint;

/// The part of a fingerprint that an index stores.
pub(crate) fn short_hash(fingerprint: u64) -> u32 {
    (fingerprint >> 32) as u32
}
