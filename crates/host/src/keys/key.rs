//! One key of 256 bits, which seals bytes with AES-256-GCM.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use zeroize::Zeroizing;

use super::UnsealError;
use crate::Random;

/// Bytes of a key.
pub(crate) const KEY_BYTES: usize = 32;

/// Bytes that [`Key::seal`] adds: a nonce in front, and a tag behind.
pub const SEAL_OVERHEAD: usize = NONCE_LEN + 16;

/// A secret key; cheap to clone. Nonces are random, so one key may seal 2^32 messages.
#[derive(Clone)]
pub struct Key(Arc<Secret>);

struct Secret {
    bytes: Zeroizing<[u8; KEY_BYTES]>,
    cipher: LessSafeKey,
}

impl Key {
    /// A new key.
    pub fn random(random: &Random) -> Key {
        Key::new(Zeroizing::new(random.bytes()))
    }

    /// The key with these bytes; `None` unless there are 32.
    pub fn from_bytes(bytes: &[u8]) -> Option<Key> {
        Some(Key::new(Zeroizing::new(bytes.try_into().ok()?)))
    }

    fn new(bytes: Zeroizing<[u8; KEY_BYTES]>) -> Key {
        let cipher = UnboundKey::new(&AES_256_GCM, &bytes[..]).expect("the key has 256 bits");
        Key(Arc::new(Secret { bytes, cipher: LessSafeKey::new(cipher) }))
    }

    /// The bytes of the key, to be sealed under another key.
    pub fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0.bytes
    }

    /// Encrypts `plain`. Only the same `associated` bytes unseal the result.
    pub fn seal(&self, random: &Random, associated: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::new();
        self.seal_into(random, associated, plain, &mut sealed);
        sealed
    }

    /// Like [`Key::seal`], and appends the result to `out`.
    pub fn seal_into(&self, random: &Random, associated: &[u8], plain: &[u8], out: &mut Vec<u8>) {
        let nonce: [u8; NONCE_LEN] = random.bytes();
        out.reserve(plain.len() + SEAL_OVERHEAD);
        out.extend_from_slice(&nonce);
        let start = out.len();
        out.extend_from_slice(plain);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let text = &mut out[start..];
        let tag = self.0.cipher.seal_in_place_separate_tag(nonce, Aad::from(associated), text);
        out.extend_from_slice(tag.expect("GCM takes up to 64 GiB").as_ref());
    }

    /// The bytes that [`Key::seal`] was given.
    ///
    /// # Errors
    /// [`UnsealError::Damaged`] if the key, `associated` or `sealed` differ.
    pub fn unseal(&self, associated: &[u8], sealed: &[u8]) -> Result<Vec<u8>, UnsealError> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_LEN>().ok_or(UnsealError::Damaged)?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let mut plain = rest.to_vec();
        let opened = self.0.cipher.open_in_place(nonce, Aad::from(associated), &mut plain);
        let length = opened.map_err(|_| UnsealError::Damaged)?.len();
        plain.truncate(length);
        Ok(plain)
    }

    /// The bytes of another key, for one purpose and one salt (HKDF with SHA-256).
    pub(crate) fn derive(&self, purpose: &[u8], salt: &[u8]) -> Zeroizing<[u8; KEY_BYTES]> {
        let mut derived = Zeroizing::new([0; KEY_BYTES]);
        let extracted = Salt::new(HKDF_SHA256, salt).extract(self.bytes());
        let purposes = [purpose];
        let expanded = extracted.expand(&purposes, HKDF_SHA256);
        expanded.and_then(|key| key.fill(&mut derived[..])).expect("SHA-256 gives 256 bits");
        derived
    }

    /// Another key, for one purpose.
    pub(crate) fn derived(&self, purpose: &[u8]) -> Key {
        Key::new(self.derive(purpose, &[0; KEY_BYTES]))
    }

    pub(crate) fn is_same(&self, other: &Key) -> bool {
        aws_lc_rs::constant_time::verify_slices_are_equal(self.bytes(), other.bytes()).is_ok()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}
