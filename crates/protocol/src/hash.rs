//! The hashes by which keys and groups find their partitions, and those that stand for a key.

use millrace_model::Uuid;
use siphasher::{sip, sip128};

/// The hash by which key indexes know a key. It is keyed with the topic's id, so all replicas and the
/// tier agree on it.
pub fn key_fingerprint(topic_id: Uuid, key: &[u8]) -> u64 {
    sip::SipHasher13::new_with_key(&topic_id.0).hash(key)
}

/// The hash by which an erasure knows a key. The random id of the order is its salt.
pub fn erasure_digest(order: Uuid, key: &[u8]) -> u128 {
    sip128::SipHasher24::new_with_key(&order.0).hash(key).as_u128()
}

/// Kafka's murmur2 (class `Utils`), by which producers spread keys.
pub fn murmur2(data: &[u8]) -> i32 {
    const SEED: u32 = 0x9747_b28c;
    const MULTIPLIER: u32 = 0x5bd1_e995;
    let mut hash = SEED ^ data.len() as u32;
    let (words, tail) = data.as_chunks::<4>();
    for word in words {
        let mut mixed = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        mixed ^= mixed >> 24;
        hash = hash.wrapping_mul(MULTIPLIER) ^ mixed.wrapping_mul(MULTIPLIER);
    }
    if !tail.is_empty() {
        for (place, byte) in tail.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * place);
        }
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MULTIPLIER);
    hash ^= hash >> 15;
    hash.cast_signed()
}

/// The partition of a key among `partitions`, as the default partitioner of Java clients chooses it.
///
/// # Panics
/// If there are no partitions.
pub fn partition_for_key(key: &[u8], partitions: i32) -> i32 {
    (murmur2(key) & i32::MAX) % partitions
}

/// The partition of a key among `partitions`, as the default partitioner of librdkafka chooses it.
///
/// # Panics
/// If there are no partitions.
pub fn partition_by_crc32(key: &[u8], partitions: i32) -> i32 {
    let mut crc = flate2::Crc::new();
    crc.update(key);
    (crc.sum() % partitions.unsigned_abs()).cast_signed()
}

/// Java's `String.hashCode`, which counts UTF-16 units.
pub fn java_string_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

/// The partition of a coordinator's topic that a group id, a transactional id or a share
/// partition's key belongs to, among `partitions` (Kafka method `Utils.abs`: 0 for the smallest
/// integer).
///
/// # Panics
/// If there are no partitions.
pub fn partition_for_group(id: &str, partitions: i32) -> i32 {
    java_string_hash(id).checked_abs().unwrap_or(0) % partitions
}
