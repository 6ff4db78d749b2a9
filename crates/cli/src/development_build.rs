//! Warns users who are about to judge Millrace's speed by a development build.

use millrace_model::IS_DEVELOPMENT_BUILD;

/// Prints one line to standard error, in a development build only.
pub fn mention() {
    if IS_DEVELOPMENT_BUILD {
        eprintln!(
            "This is a development build, which is slower. For the fast one: cargo build --release"
        );
    }
}
