//! What the headers of an HTTP request say about where it comes from.

use std::net::IpAddr;

use axum::http::HeaderMap;
use axum::http::uri::Authority;

/// The value of a header; empty if it is not ASCII.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// The request's host name, unless it is an IP address, `localhost` or among `known`. Another site
/// could point its own name at our address, and a browser would treat both as one origin (DNS
/// rebinding).
pub fn unknown_host<'a>(
    headers: &HeaderMap,
    known: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let authority = header(headers, "host").and_then(|host| host.parse::<Authority>().ok());
    let name = authority.as_ref().map_or("", |authority| authority.host().trim_matches(['[', ']']));
    let mut known = known.chain(["localhost"]);
    let is_known =
        name.parse::<IpAddr>().is_ok() || known.any(|known| known.eq_ignore_ascii_case(name));
    (!is_known).then(|| name.to_owned())
}

/// The caller's address, unless the peer is a proxy. What a proxy says of it cannot be checked.
pub fn caller_address(headers: &HeaderMap, peer: IpAddr) -> Option<IpAddr> {
    let signs = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];
    (!signs.into_iter().any(|name| headers.contains_key(name))).then_some(peer)
}

/// The host names in the value `list` of `setting`.
///
/// # Errors
/// A sentence for the operator, if an entry is more than a name.
pub fn host_names(setting: &str, list: &str) -> Result<Vec<String>, String> {
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    match names.clone().find(|name| name.contains([':', '/', '*'])) {
        Some(name) => Err(format!("{setting} has {name}; write names without scheme, port or *.")),
        None => Ok(names.map(str::to_owned).collect()),
    }
}
