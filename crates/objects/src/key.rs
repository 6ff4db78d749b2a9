//! The arguments that every store refuses alike.

use std::ops::Range;

use crate::ObjectError;
use crate::limits::{MAX_KEY_BYTES, MAX_OBJECT_BYTES};

/// Refuses a key that could leave the prefix, or that some store would change.
pub fn check(key: &str) -> Result<(), ObjectError> {
    let is_bad = |part: &str| matches!(part, "" | "." | "..") || part.contains(char::is_control);
    if key.len() > MAX_KEY_BYTES || key.split('/').any(is_bad) {
        return Err(ObjectError::invalid(format!(
            "a key has at most {MAX_KEY_BYTES} bytes, no control character, and no part that is empty, . or .."
        )));
    }
    Ok(())
}

/// Refuses a prefix that is neither empty nor a key with `/` at its end.
pub fn check_prefix(prefix: &str) -> Result<(), ObjectError> {
    match prefix.strip_suffix('/') {
        Some(key) => check(key),
        None if prefix.is_empty() => Ok(()),
        None => Err(ObjectError::invalid("a prefix ends with /")),
    }
}

/// Refuses the start of a scan that is neither a prefix nor a key.
pub fn check_start(start: &str) -> Result<(), ObjectError> {
    check_prefix(start).or_else(|_| check(start))
}

/// Refuses more bytes than one request may carry.
pub fn check_size(bytes: u64) -> Result<(), ObjectError> {
    if bytes > MAX_OBJECT_BYTES as u64 {
        return Err(ObjectError::invalid(format!("it has more than {MAX_OBJECT_BYTES} bytes")));
    }
    Ok(())
}

/// Refuses an empty range, which HTTP cannot express.
pub fn check_range(range: &Range<u64>) -> Result<(), ObjectError> {
    if range.is_empty() {
        return Err(ObjectError::invalid("the range is empty"));
    }
    check_size(range.end - range.start)
}
