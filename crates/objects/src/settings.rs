//! What an operator says about a store.

use std::time::Duration;

use crate::limits::DEFAULT_PATIENCE;

/// Where a store is, and how to log in. It has no `Debug`, since options are secret.
#[derive(Clone)]
pub struct StoreSettings {
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///PATH`.
    pub url: String,
    /// Options by the names of the `object_store` crate, such as `endpoint` and `access_key_id`; see
    /// `docs/reference/stores.md`. A later value replaces an earlier one.
    pub options: Vec<(String, String)>,
    /// Where keys may come from.
    pub credentials: Credentials,
    /// For how long a call is repeated while the store is unavailable. Zero means one try.
    pub patience: Duration,
}

/// Where the keys of a cloud's store may come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Credentials {
    /// Only from the options. Without keys there, [`crate::open`] refuses.
    #[default]
    Keys,
    /// Also from the identity of this machine, container or pod, which may ask a metadata address.
    Machine,
}

impl StoreSettings {
    /// The store at `url`, without options.
    pub fn new(url: impl Into<String>) -> StoreSettings {
        StoreSettings {
            url: url.into(),
            options: Vec::new(),
            credentials: Credentials::Keys,
            patience: DEFAULT_PATIENCE,
        }
    }
}
