//! Look-up by key, and the index that makes it quick. `KEYS.md` has the format and the rules.
//!
//! - `run`: the format of an index; `entries`: what it is made from; `index_file`: one segment's index.
//! - `indexer`: the task that writes indexes; `cache`: what look-ups keep of them.
//! - `search`: one look-up's place and findings. `log/by_key.rs` leads it through a log.

pub(crate) mod cache;
pub(crate) mod entries;
pub(crate) mod index_file;
pub(crate) mod indexer;
pub(crate) mod run;
pub(crate) mod search;

use millrace_model::Uuid;
use siphasher::sip::SipHasher13;

/// The hash by which key indexes know a key. It is keyed with the topic's id, so all replicas and the
/// tier agree on it.
pub fn key_fingerprint(topic_id: Uuid, key: &[u8]) -> u64 {
    SipHasher13::new_with_key(&topic_id.0).hash(key)
}

/// The part of a fingerprint that an index stores.
pub(crate) fn short_hash(fingerprint: u64) -> u32 {
    (fingerprint >> 32) as u32
}
