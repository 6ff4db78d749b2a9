//! The limits that ACLs, SCRAM credentials, delegation tokens and quotas have in common.
//!
//! Each check refuses with POLICY_VIOLATION, as Kafka does for a request with too many changes.

use millrace_model::ErrorCode;
use millrace_model::limits::{MAX_SECURITY_CHANGES, MAX_SECURITY_ENTRY_BYTES};

use super::{Refusal, refuse};

/// Checks the number of changes or filters in one request.
///
/// # Errors
/// POLICY_VIOLATION above [`MAX_SECURITY_CHANGES`].
pub fn check_change_count(count: usize) -> Result<(), Refusal> {
    if count <= MAX_SECURITY_CHANGES {
        return Ok(());
    }
    refuse(ErrorCode::PolicyViolation, "Unable to perform excessively large batch operation.")
}

pub(super) fn check_size(what: &str, bytes: usize) -> Result<(), Refusal> {
    if bytes <= MAX_SECURITY_ENTRY_BYTES {
        return Ok(());
    }
    let why = format!("The {what} has {bytes} bytes, and {MAX_SECURITY_ENTRY_BYTES} are allowed.");
    refuse(ErrorCode::PolicyViolation, why)
}

/// Checks that one more entry fits beside `count` others.
pub(super) fn check_room(what: &str, count: usize, limit: usize) -> Result<(), Refusal> {
    if count < limit {
        return Ok(());
    }
    refuse(
        ErrorCode::PolicyViolation,
        format!("The limit of {limit} {what} is reached; delete some."),
    )
}
