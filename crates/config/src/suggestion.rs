//! Finds the property that an unknown name was probably meant to be.

use crate::names::split_prefix;
use crate::table::{self, Scope};

/// The most typing errors in a name. A short name may have one for every five characters.
const MAX_EDITS: usize = 3;

/// The most names that are suggested. More do not fit into one sentence.
const MAX_SUGGESTIONS: usize = 5;

/// The broker property nearest to `name`: the counterpart of a topic's property, or one that is a
/// few typing errors away. A listener's prefix stays.
pub(super) fn nearest(name: &str) -> Option<String> {
    if let Some(synonym) = table::property(Scope::Topic, name).and_then(|row| row.synonyms.first())
    {
        return Some((*synonym).to_owned());
    }
    nearest_in(name, &[Scope::Broker])
}

/// The property of `scopes` that is a few typing errors away, or else those that contain `name`.
pub(super) fn similar(name: &str, scopes: &[Scope]) -> Vec<String> {
    if let Some(nearest) = nearest_in(name, scopes) {
        return vec![nearest];
    }
    let names = scopes.iter().copied().flat_map(table::properties).map(|row| row.name);
    let mut names = Vec::from_iter(names.filter(|known| known.contains(name)));
    names.sort_by_key(|known| (known.len(), *known));
    names.dedup();
    names.into_iter().take(MAX_SUGGESTIONS).map(str::to_owned).collect()
}

fn nearest_in(name: &str, scopes: &[Scope]) -> Option<String> {
    let rest = split_prefix(name).map_or(name, |(_, rest)| rest);
    let prefix = name.strip_suffix(rest)?;
    let rest = rest.to_ascii_lowercase().replace(['_', '-'], ".").into_bytes();
    let allowed = MAX_EDITS.min(rest.len() / 5);
    let rows = scopes.iter().copied().flat_map(table::properties);
    let (edits, known) = rows
        .filter(|row| row.name.len().abs_diff(rest.len()) <= allowed)
        .map(|row| (strsim::generic_levenshtein(&row.name.as_bytes().to_vec(), &rest), row.name))
        .min()?;
    (edits <= allowed).then(|| format!("{prefix}{known}"))
}
