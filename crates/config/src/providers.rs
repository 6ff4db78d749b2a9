//! Config providers in the settings of a node's start. Dynamic settings are never resolved.

use millrace_host::properties::Properties;
use millrace_host::providers;
pub(super) use millrace_host::providers::is_parameter;

use crate::ConfigError;

/// Replaces the references to config providers in `given`, by [`providers::resolve`]. Returns the
/// properties that name an unknown provider.
pub(super) fn resolve(
    given: &mut Properties,
    variables: &Properties,
) -> Result<Vec<String>, ConfigError> {
    providers::resolve(given, variables).map_err(|error| ConfigError(error.0))
}
