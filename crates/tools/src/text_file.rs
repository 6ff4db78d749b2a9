//! Reads the plans that people give to commands, as editors and spreadsheets save them.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_host::text;
use millrace_model::limits::MAX_PLAN_FILE_BYTES;

/// The text of a file or pipe in UTF-8, or in UTF-16 with a byte-order mark. Errors name the file.
pub fn read(path: &Path) -> Result<String, Failure> {
    text::read(path, MAX_PLAN_FILE_BYTES)
        .map_err(|error| Failure::new(format!("cannot read {}: {error}", path.display())))
}
