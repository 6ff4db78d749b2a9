//! Keeps other web sites from using a visitor's browser against the console.

use axum::http::HeaderMap;
use millrace_edge::guard::{header, unknown_host};

use crate::error::{Kind, Result};

/// The headers of every answer. With them a page runs only the console's own scripts, and cannot
/// make markup of text.
pub const ANSWER_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// Refuses unknown host names.
pub fn check_host<'a>(headers: &HeaderMap, known: impl Iterator<Item = &'a str>) -> Result<()> {
    let Some(name) = unknown_host(headers, known) else { return Ok(()) };
    Err(Kind::Guard.because(format!(
        "The console does not know the host name '{name}'; add it to millrace.console.allowed.hosts."
    )))
}

/// Refuses requests that another site's page made (CSRF). Such a page can add a header only after a
/// preflight request, which the console never allows.
pub fn check_origin(headers: &HeaderMap) -> Result<()> {
    let is_own = match (header(headers, "sec-fetch-site"), header(headers, "origin")) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => origin.split("://").nth(1) == header(headers, "host"),
        (None, None) => true,
    };
    if is_own && headers.contains_key("x-millrace-console") {
        return Ok(());
    }
    Err(Kind::Guard.because(
        "The API accepts requests only from the console's own origin, with the header \
         X-Millrace-Console.",
    ))
}
