//! Keeps other web sites from using a visitor's browser against the console.

use std::net::IpAddr;

use axum::http::HeaderMap;
use axum::http::uri::Authority;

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

/// The value of a header; empty if it is not ASCII.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Refuses unknown host names. Another site could point its own name at the console's address, and
/// the browser would then treat both as one origin (DNS rebinding).
pub fn check_host<'a>(headers: &HeaderMap, known: impl Iterator<Item = &'a str>) -> Result<()> {
    let authority = header(headers, "host").and_then(|host| host.parse::<Authority>().ok());
    let name = authority.as_ref().map_or("", |authority| authority.host().trim_matches(['[', ']']));
    let mut known = known.chain(["localhost"]);
    if name.parse::<IpAddr>().is_ok() || known.any(|known| known.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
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
        "The API takes requests only from the console's own origin, with the header X-Millrace-Console.",
    ))
}

/// The browser's address, unless the peer is a proxy. What a proxy says of it cannot be checked.
pub fn browser_address(headers: &HeaderMap, peer: IpAddr) -> Option<IpAddr> {
    let signs = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];
    (!signs.into_iter().any(|name| headers.contains_key(name))).then_some(peer)
}
