//! The master keys: lines `ID=BASE64`, of which the first one seals.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use zeroize::Zeroizing;

use super::{KeyError, KeySource};
use crate::keys::{Key, UnsealError, checksum};
use crate::{Disk, Random, RwLock, text};

/// Longest id of a master key.
const MAX_ID_BYTES: usize = 64;

/// Keys with their ids.
type KeyList = Vec<(String, Key)>;

/// The master keys of a node. Cheap to clone; all clones see a rotation.
#[derive(Clone)]
pub struct MasterKeys {
    /// Never empty.
    keys: Arc<RwLock<KeyList>>,
    /// Keys that the source has given earlier in this run. They still open what they have sealed.
    removed: Arc<RwLock<KeyList>>,
    pub(super) random: Random,
}

impl MasterKeys {
    /// Reads the keys of a source. Waits for the disk or the command.
    ///
    /// # Errors
    /// With a sentence that names the source.
    pub fn load(source: &KeySource, disk: &dyn Disk, random: Random) -> Result<Self, KeyError> {
        MasterKeys::parse(&source.read(disk)?, random).map_err(|error| source.blame(&error))
    }

    /// Reads the source again, and returns whether the keys have changed. Waits as
    /// [`MasterKeys::load`] does.
    ///
    /// # Errors
    /// With a sentence that names the source. The keys stay as they were.
    pub fn reload(&self, source: &KeySource, disk: &dyn Disk) -> Result<bool, KeyError> {
        self.replace(&source.read(disk)?).map_err(|error| source.blame(&error))
    }

    /// The keys in lines `ID=BASE64`. Empty lines and lines that begin with `#` do not count.
    ///
    /// # Errors
    /// With the number of the first wrong line, and never its text.
    pub fn parse(text: &[u8], random: Random) -> Result<MasterKeys, KeyError> {
        let keys = Arc::new(RwLock::new(parse_lines(text)?));
        Ok(MasterKeys { keys, removed: Arc::new(RwLock::new(KeyList::new())), random })
    }

    /// Takes these lines as the keys from now on, and returns whether that changed anything.
    ///
    /// # Errors
    /// As [`MasterKeys::parse`], and if a known id has another key. The keys stay as they were.
    pub fn replace(&self, text: &[u8]) -> Result<bool, KeyError> {
        let new = parse_lines(text)?;
        let mut keys = self.keys.write();
        let mut removed = self.removed.write();
        for (id, key) in keys.iter().chain(removed.iter()) {
            if find(&new, id).is_some_and(|found| !found.is_same(key)) {
                return Err(KeyError(format!(
                    "the key '{id}' has changed; a new key needs a new id"
                )));
            }
        }
        let is_changed = !keys.iter().map(|(id, _)| id).eq(new.iter().map(|(id, _)| id));
        removed.extend(std::mem::replace(&mut *keys, new));
        removed.retain(|(id, _)| find(&keys, id).is_none());
        Ok(is_changed)
    }

    /// The id of the key that seals.
    pub fn current_id(&self) -> String {
        self.keys.read()[0].0.clone()
    }

    /// The ids of all keys, the current one first.
    pub fn ids(&self) -> Vec<String> {
        self.keys.read().iter().map(|(id, _)| id.clone()).collect()
    }

    /// The ids of the keys that the source no longer gives. The next start lacks them.
    pub fn removed_ids(&self) -> Vec<String> {
        self.removed.read().iter().map(|(id, _)| id.clone()).collect()
    }

    /// The ids as [`MasterKeys::ids`] gives them, each with a number by which nodes compare the key. The
    /// number reveals nothing of the key.
    pub fn fingerprints(&self) -> Vec<(String, i64)> {
        let of_key = |key: &Key| i64::from_be_bytes(checksum(key.derived(b"fingerprint").bytes()));
        self.keys.read().iter().map(|(id, key)| (id.clone(), of_key(key))).collect()
    }

    /// Encrypts `plain` with the current key. The result names that key.
    pub fn seal(&self, associated: &[u8], plain: &[u8]) -> Vec<u8> {
        let (id, key) = self.keys.read()[0].clone();
        let mut sealed = vec![u8::try_from(id.len()).expect("an id has at most 64 bytes")];
        sealed.extend_from_slice(id.as_bytes());
        key.seal_into(&self.random, associated, plain, &mut sealed);
        sealed
    }

    /// The bytes that [`MasterKeys::seal`] was given, with any of the keys, also a removed one.
    ///
    /// # Errors
    /// If the key is missing or wrong, or `associated` or `sealed` differ.
    pub fn unseal(&self, associated: &[u8], sealed: &[u8]) -> Result<Vec<u8>, UnsealError> {
        let id = MasterKeys::id_of(sealed).ok_or(UnsealError::Damaged)?;
        let key = find(&self.keys.read(), id).cloned();
        let key = key.or_else(|| find(&self.removed.read(), id).cloned());
        let key = key.ok_or_else(|| UnsealError::UnknownKey(id.to_owned()))?;
        key.unseal(associated, &sealed[1 + id.len()..])
    }

    /// The id of the master key that sealed these bytes.
    pub fn id_of(sealed: &[u8]) -> Option<&str> {
        let (length, rest) = sealed.split_first()?;
        str::from_utf8(rest.get(..usize::from(*length))?).ok().filter(|id| is_id(id))
    }
}

impl fmt::Debug for MasterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MasterKeys").field(&self.ids()).finish()
    }
}

fn find<'a>(keys: &'a [(String, Key)], wanted: &str) -> Option<&'a Key> {
    keys.iter().find(|(id, _)| id == wanted).map(|(_, key)| key)
}

fn is_id(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(is_allowed)
}

fn parse_lines(bytes: &[u8]) -> Result<KeyList, KeyError> {
    // A comment in another encoding must not keep a node from its data.
    let decoded = text::decode_with_replacements(bytes);
    let text = Zeroizing::new(decoded.map_err(|error| KeyError(error.to_string()))?.0);
    let mut keys = KeyList::new();
    for (line, number) in text::lines(&text).zip(1..) {
        let line = line.trim_ascii();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = |why: &str| KeyError(format!("line {number} {why}"));
        let (id, key) = parse_line(line).map_err(wrong)?;
        if find(&keys, id).is_some() {
            return Err(wrong("repeats an id; give each key an id of its own"));
        }
        keys.push((id.to_owned(), key));
    }
    if keys.is_empty() {
        return Err(KeyError("it holds no key; add a line ID=BASE64".to_owned()));
    }
    Ok(keys)
}

fn parse_line(line: &str) -> Result<(&str, Key), &'static str> {
    // Without its padding, a key that lacks an id has no `=`.
    let line = line.trim_end_matches('=');
    let (id, encoded) = line.split_once('=').ok_or("is not ID=BASE64; write it so, in UTF-8")?;
    if !is_id(id.trim()) {
        return Err("has no valid id; use up to 64 letters, digits, '.', '_' and '-'");
    }
    let bytes = Zeroizing::new(STANDARD_NO_PAD.decode(encoded.trim()).unwrap_or_default());
    let key = Key::from_bytes(&bytes);
    Ok((id.trim(), key.ok_or("has no key of 256 bits; create one with: openssl rand -base64 32")?))
}
