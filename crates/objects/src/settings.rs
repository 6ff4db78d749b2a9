//! From a URL and options to a store.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::Host;

use crate::cloud::{self, Cloud, Provider};
use crate::limits::DEFAULT_PATIENCE;
use crate::{Folder, ObjectError, Objects};

/// Where a store is, and how to log in. It has no `Debug`, since options are secret.
#[derive(Clone)]
pub struct StoreSettings {
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///PATH`.
    pub url: String,
    /// Options by the names of the `object_store` crate, such as `endpoint` and `access_key_id`; see
    /// `STORES.md`. A later value replaces an earlier one.
    pub options: Vec<(String, String)>,
    /// Where keys may come from.
    pub credentials: Credentials,
    /// For how long a call is repeated while the store is unavailable. Zero means one try.
    pub patience: Duration,
}

/// Where the keys of a cloud's store may come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Credentials {
    /// Only from the options. Without keys there, [`open`] refuses.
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

    /// Adds the options that the usual variables of the URL's cloud give, such as `AWS_REGION`.
    #[must_use]
    pub fn with_environment(mut self, variable: &dyn Fn(&str) -> Option<String>) -> StoreSettings {
        if let Some(provider) = self.url.split("://").next().and_then(Provider::of) {
            self.options.splice(..0, cloud::of_environment(provider, variable));
        }
        self
    }
}

/// A store that has sent nothing yet. This may read certificates and keys from the disk. Its
/// connections and file operations run on `host.tasks`.
///
/// # Errors
/// If the URL or an option cannot be used, or keys are missing.
pub fn open(host: &Host, settings: &StoreSettings) -> Result<Arc<dyn Objects>, ObjectError> {
    let (scheme, path) = settings.url.split_once("://").unwrap_or_default();
    match Provider::of(scheme) {
        Some(provider) => Ok(Arc::new(Cloud::open(host, provider, path, settings)?)),
        None if scheme == "file" && path.starts_with('/') => match settings.options.first() {
            None => Ok(Arc::new(Folder::new(host, path))),
            Some((name, _)) => {
                Err(ObjectError::Invalid(format!("{name} is no option for file://")))
            }
        },
        _ => Err(ObjectError::invalid("a store's URL begins with s3://, gs://, az:// or file:///")),
    }
}
