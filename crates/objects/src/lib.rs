//! Stores of objects: S3, Google Cloud Storage, Azure, a folder, and a simulated one.
//!
//! [`Objects`] is the contract, and `tests/objects/conformance.rs` holds every store to it. [`open`] makes a
//! store from a URL. All requests go through `host`, so one seed can drive them.
//!
//! **No request goes to a cloud's metadata address** unless the operator chose [`Credentials::Machine`].
//! **No secret appears in an error**: messages name the object, the status and the store's code.

mod cloud;
mod error;
mod folder;
mod key;
pub mod limits;
mod open;
mod settings;
pub mod sim;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;

pub use error::ObjectError;
pub use folder::Folder;
pub use open::open;
pub use settings::{Credentials, StoreSettings};

/// Objects by key. A key is a path such as `a/b/c.log` below the store's prefix: no part is empty, `.`
/// or `..`, and no key is the directory of another one.
///
/// Every call ends in bounded time. A write that fails or is dropped may still be carried out, also
/// a little later. A write that succeeds is durable, and every later read and listing sees it.
#[async_trait]
pub trait Objects: Send + Sync + 'static {
    /// Writes an object, whole or not at all. It replaces an object with the same key.
    async fn put(&self, key: &str, content: Bytes) -> Result<(), ObjectError>;

    /// Writes an object unless the key is taken. True if the key has `content` afterwards, so the
    /// call can be repeated. An S3 store needs `If-None-Match` for it.
    async fn create(&self, key: &str, content: Bytes) -> Result<bool, ObjectError>;

    /// A whole object of at most [`limits::MAX_OBJECT_BYTES`].
    async fn get(&self, key: &str) -> Result<Bytes, ObjectError>;

    /// Some bytes of an object. They are fewer, or none, if the object ends before `range` does.
    /// An empty range is [`ObjectError::Invalid`].
    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError>;

    /// The objects at any depth below `prefix`, which is empty or ends with `/`.
    async fn list(&self, prefix: &str) -> Result<Listing, ObjectError>;

    /// Hands the keys that begin with `start` to `take`, a page at a time, while `take` returns true. Returns
    /// whether `take` has got all keys. `start` need not end with `/`. It must not be the whole key of an object,
    /// because the client for Azure leaves that one out.
    ///
    /// Pages come in the order of their keys, and may be empty. A store that cannot stop early, such as a folder,
    /// hands over all keys whatever `take` returns.
    async fn scan(&self, start: &str, take: &mut TakePage<'_>) -> Result<bool, ObjectError>;

    /// The names of the folders directly below `prefix`, which is empty or ends with `/`. A folder may be empty.
    async fn folders(&self, prefix: &str) -> Result<BTreeSet<String>, ObjectError> {
        let listing = self.list(prefix).await?;
        let folder = |key: &String| Some(key.strip_prefix(prefix)?.split_once('/')?.0.to_owned());
        Ok(listing.keys().filter_map(folder).collect())
    }

    /// Deletes an object. It succeeds if there is none.
    async fn delete(&self, key: &str) -> Result<(), ObjectError>;

    /// How messages name a key or prefix, such as `s3://bucket/prefix/key`.
    fn name(&self, key: &str) -> String;
}

/// Takes the keys of one page of [`Objects::scan`], and returns whether it wants the next page.
pub type TakePage<'a> = dyn FnMut(Vec<String>) -> bool + Send + 'a;

/// Objects by their whole key.
pub type Listing = BTreeMap<String, Listed>;

/// What a listing says about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The object's size.
    pub bytes: u64,
    /// Changes when the object gets other content: its ETag, or the time of a file's last change.
    pub stamp: Option<String>,
}
