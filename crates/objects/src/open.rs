//! From a URL and options to a store.

use std::sync::Arc;

use millrace_host::Host;

use crate::cloud::{self, Cloud, Provider};
use crate::{Folder, ObjectError, Objects, StoreSettings};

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
        _ => Err(ObjectError::invalid(
            "the URL of an object store begins with s3://, gs://, az:// or file:///",
        )),
    }
}

impl StoreSettings {
    /// Adds the options that the usual variables of the URL's cloud give, such as `AWS_REGION`.
    #[must_use]
    pub fn with_environment(mut self, variable: &dyn Fn(&str) -> Option<String>) -> StoreSettings {
        if let Some(provider) = self.url.split("://").next().and_then(Provider::of) {
            self.options.splice(..0, cloud::of_environment(provider, variable));
        }
        self
    }
}
