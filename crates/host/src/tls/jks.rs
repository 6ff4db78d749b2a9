//! Java's own store format (`sun.security.provider.JavaKeyStore` and `KeyProtector`).
//!
//! A store is a header, the entries, and a SHA-1 hash of the password and all before it. Only
//! private keys are encrypted, so certificates can be read without the password.

use aws_lc_rs::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use bytes::Buf;
use millrace_model::Secret;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, FromDer};

/// The first bytes of a store.
pub(super) const MAGIC: &[u8] = b"\xfe\xed\xfe\xed";

const VERSION: u32 = 2;
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;
const HASH_PHRASE: &[u8] = b"Mighty Aphrodite";

/// A trusted certificate, or a key with its chain.
pub(super) struct KeyStoreEntry {
    /// The private key. In JKS it is still encrypted.
    pub key: Option<zeroize::Zeroizing<Vec<u8>>>,
    pub chain: Vec<CertificateDer<'static>>,
}

/// The entries of a store; `None` if it is malformed.
pub(super) fn entries(store: &[u8]) -> Option<Vec<KeyStoreEntry>> {
    let mut rest = store.strip_prefix(MAGIC)?;
    if rest.try_get_u32().ok()? != VERSION {
        return None;
    }
    let entries = counted(&mut rest, entry)?;
    (rest.len() == SHA1_OUTPUT_LEN).then_some(entries)
}

/// Whether the store is unchanged since it was written with this password.
pub(super) fn has_password(store: &[u8], password: &str) -> bool {
    store.split_last_chunk::<SHA1_OUTPUT_LEN>().is_some_and(|(content, expected)| {
        is_equal(&hash(password, &[HASH_PHRASE, content]), expected)
    })
}

/// The key in PKCS #8; `None` if the password is wrong.
pub(super) fn decrypt(key: &[u8], password: &str) -> Option<Vec<u8>> {
    let (after_algorithm, _) = Any::from_der(Any::from_der(key).ok()?.1.data).ok()?;
    let protected = Any::from_der(after_algorithm).ok()?.1.data;
    let (salt, rest) = protected.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (encrypted, expected) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let mut pad = hash(password, &[salt]);
    let mut key = Vec::with_capacity(encrypted.len());
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        key.extend(block.iter().zip(pad.as_ref()).map(|(byte, pad)| byte ^ pad));
        pad = hash(password, &[pad.as_ref()]);
    }
    is_equal(&hash(password, &[&key]), expected).then_some(key)
}

fn is_equal(hash: &Digest, expected: &[u8]) -> bool {
    Secret::new(hash.as_ref().to_vec()) == Secret::new(expected.to_vec())
}

fn hash(password: &str, parts: &[&[u8]]) -> Digest {
    let mut hash = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    password.encode_utf16().for_each(|unit| hash.update(&unit.to_be_bytes()));
    parts.iter().for_each(|part| hash.update(part));
    hash.finish()
}

fn entry(rest: &mut &[u8]) -> Option<KeyStoreEntry> {
    let kind = rest.try_get_u32().ok()?;
    let _alias = name(rest)?;
    let _created = rest.try_get_u64().ok()?;
    match kind {
        KEY_ENTRY => Some(KeyStoreEntry {
            key: Some(bytes(rest)?.into()),
            chain: counted(rest, certificate)?,
        }),
        CERTIFICATE_ENTRY => Some(KeyStoreEntry { key: None, chain: vec![certificate(rest)?] }),
        _ => None,
    }
}

fn certificate(rest: &mut &[u8]) -> Option<CertificateDer<'static>> {
    let _format = name(rest)?;
    Some(bytes(rest)?.into())
}

fn counted<T>(rest: &mut &[u8], item: fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    (0..rest.try_get_u32().ok()?).map(|_| item(rest)).collect()
}

fn name<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u16().ok()?;
    rest.split_off(..usize::from(length))
}

fn bytes(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let length = rest.try_get_u32().ok()?;
    rest.split_off(..length as usize).map(<[u8]>::to_vec)
}
