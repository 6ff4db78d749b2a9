//! Look-up by key, and the index that makes it quick.

use millrace_model::Uuid;
use siphasher::sip::SipHasher13;

/// The hash by which key indexes know a key. It is keyed with the topic's id, so all replicas and the
/// tier agree on it.
pub fn key_fingerprint(topic_id: Uuid, key: &[u8]) -> u64 {
    SipHasher13::new_with_key(&topic_id.0).hash(key)
}
