//! The addresses in `$id` and `$ref`. They are only names, and may be relative on both sides.

/// What `relative` names when it stands in the document `base`. Neither has a fragment.
pub fn resolve(base: &str, relative: &str) -> String {
    if relative.is_empty() {
        return base.to_owned();
    }
    if relative.split('/').next().is_some_and(|first| first.contains(':')) {
        return relative.to_owned();
    }
    let path_start = |host: usize| base[host..].find('/').map_or(base.len(), |at| host + at);
    let (origin, path) = base.split_at(base.find("://").map_or(0, |at| path_start(at + 3)));
    let folder = path.rsplit_once('/').filter(|_| !relative.starts_with('/'));
    let mut parts = Vec::new();
    for part in folder.map_or("", |(folder, _)| folder).split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            _ => parts.push(part),
        }
    }
    let before = if origin.is_empty() { "" } else { "/" };
    let after = if relative.ends_with('/') { "/" } else { "" };
    [origin, before, &parts.join("/"), after].concat()
}

/// The address, and its fragment.
pub fn split(address: &str) -> (&str, &str) {
    address.split_once('#').unwrap_or((address, ""))
}

/// The name that a part of a JSON pointer in a fragment stands for.
pub fn unescape(part: &str) -> String {
    percent_encoding::percent_decode_str(part)
        .decode_utf8_lossy()
        .replace("~1", "/")
        .replace("~0", "~")
}
