//! Filters of MQTT topics (MQTT 5, section 4.7), and what a subscriber asks for with one. Pure.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// How a subscription delivers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether QoS 1 is granted, and not 0.
    pub is_acknowledged: bool,
    /// Whether the subscriber's own messages are left out.
    pub no_local: bool,
    /// Whether a live message keeps its retain flag.
    pub keeps_retain: bool,
    /// The subscription identifier.
    pub id: Option<u32>,
}

/// Whether `filter` matches the MQTT topic `name`.
pub fn matches(filter: &str, name: &str) -> bool {
    covers(filter, name)
}

/// Whether `wide` matches each MQTT topic that the filter `narrow` matches.
pub fn covers(wide: &str, narrow: &str) -> bool {
    if hides(wide, narrow) {
        return false;
    }
    let mut levels = narrow.split('/');
    for wanted in wide.split('/') {
        if wanted == "#" {
            return true;
        }
        if !levels.next().is_some_and(|level| (wanted == "+" && level != "#") || wanted == level) {
            return false;
        }
    }
    levels.next().is_none()
}

/// Whether some MQTT topic matches both filters.
pub fn overlap(left: &str, right: &str) -> bool {
    if hides(left, right) || hides(right, left) {
        return false;
    }
    let mut left = left.split('/');
    let mut right = right.split('/');
    loop {
        match (left.next(), right.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(one), Some(other)) if one == other || one == "+" || other == "+" => {}
            _ => return false,
        }
    }
}

/// Whether `filter` can match more than one MQTT topic.
pub fn has_wildcard(filter: &str) -> bool {
    filter.ends_with('#') || filter.contains('+')
}

/// The text with which each MQTT topic begins that `filter` matches.
pub fn stem(filter: &str) -> &str {
    filter.find(['+', '#']).map_or(filter, |at| filter[..at].trim_end_matches('/'))
}

/// Whether `name` sorts after each MQTT topic that `filter` matches.
pub fn is_past(filter: &str, name: &str) -> bool {
    let stem = stem(filter);
    name > stem && (stem.len() == filter.len() || !name.starts_with(stem))
}

/// A wildcard in the first level does not match a name that begins with `$`.
fn hides(filter: &str, name: &str) -> bool {
    name.starts_with('$') && filter.starts_with(['+', '#'])
}

/// The entries whose keys begin with `prefix`.
fn below<'a, V>(
    map: &'a BTreeMap<Arc<str>, V>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a Arc<str>, &'a V)> {
    let from = map.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.take_while(move |(key, _)| key.starts_with(prefix))
}

/// The values of the filters that match `name`. The sorted keys are walked like a tree of levels, so
/// the filters of other devices cost almost nothing.
pub fn matching<'a, V>(filters: &'a BTreeMap<Arc<str>, V>, name: &str) -> Vec<&'a V> {
    let mut found = Vec::new();
    let mut stems = vec![String::new()];
    let mut levels = name.split('/').peekable();
    while let Some(level) = levels.next().filter(|_| !stems.is_empty()) {
        for stem in std::mem::take(&mut stems) {
            let takes_wildcards = !(stem.is_empty() && name.starts_with('$'));
            if takes_wildcards {
                found.extend(filters.get(&*[&stem, "#"].concat()));
            }
            for step in [level].into_iter().chain(takes_wildcards.then_some("+")) {
                let longer = [&stem, step, "/"].concat();
                if levels.peek().is_none() {
                    found.extend(filters.get(&longer[..longer.len() - 1]));
                    found.extend(filters.get(&*(longer + "#")));
                } else if below(filters, &longer).next().is_some() {
                    stems.push(longer);
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All paths of up to three of these levels.
    fn paths(levels: &[&str]) -> Vec<String> {
        let mut all = Vec::from_iter(levels.iter().map(ToString::to_string));
        for index in 0..levels.len() * (1 + levels.len()) {
            let stem = all[index].clone();
            all.extend(levels.iter().map(|level| format!("{stem}/{level}")));
        }
        all.retain(|path| !path.contains("#/"));
        all
    }

    #[test]
    fn the_walk_and_the_comparisons_of_filters_agree_with_matching() {
        let names = paths(&["a", "b", "", "$s"]);
        let filters = paths(&["a", "", "$s", "+", "#"]);
        let index = BTreeMap::from_iter(filters.iter().map(|one| (one.as_str().into(), one)));
        for name in &names {
            let mut found = matching(&index, name);
            found.sort();
            assert_eq!(found, Vec::from_iter(index.values().filter(|one| matches(one, name))));
        }
        for narrow in &filters {
            let own = Vec::from_iter(names.iter().filter(|name| matches(narrow, name)));
            assert!(
                own.iter().all(|name| name.starts_with(stem(narrow)) && !is_past(narrow, name))
            );
            for wide in &filters {
                let shared = own.iter().filter(|name| matches(wide, name)).count();
                assert_eq!(overlap(wide, narrow), shared > 0, "{wide} {narrow}");
                assert!(!covers(wide, narrow) || shared == own.len(), "{wide} {narrow}");
            }
        }
    }
}
