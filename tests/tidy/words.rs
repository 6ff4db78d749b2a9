//! Words that hide who does something. A reader of a comment or a log line needs the subject: the
//! leader, the follower, the client.

use std::collections::BTreeMap;
use std::path::Path;

use crate::source::Tree;

const WORDS: &[&str] = &["nobody", "whoever", "somebody", "everybody", "anybody"];

/// How many of these words each crate, and `tests/`, still has. Lower a number when some are gone; a
/// crate that is not here may have none.
const LIMITS: &[(&str, usize)] = &[
    // The name of a group in golden files.
    ("tests", 2),
];

/// Crates with more of these words than they may have.
pub fn too_many(tree: &Tree) -> Vec<String> {
    exceeding(tree, LIMITS)
}

/// Crates with more vague words than `limits` allows.
pub fn exceeding(tree: &Tree, limits: &[(&str, usize)]) -> Vec<String> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for source in tree.sources() {
        let is_own = ["tests/tidy/words.rs", "tests/tidy/main.rs"].map(Path::new);
        if is_own.contains(&source.path.as_path()) {
            continue;
        }
        let is_crate = source.path.starts_with("crates");
        let part = if is_crate { source.crate_name() } else { "tests".to_owned() };
        for (number, line) in source.text.lines().enumerate() {
            let words = line.split(|char: char| !char.is_alphabetic()).map(str::to_lowercase);
            let vague = words.filter(|word| WORDS.contains(&word.as_str()));
            let place = |word| format!("{}:{}: {word}", source.path.display(), number + 1);
            found.entry(part.clone()).or_default().extend(vague.map(place));
        }
    }
    let mut findings = Vec::new();
    for (part, places) in found {
        let limit = limits.iter().find(|(known, _)| *known == part).map_or(0, |(_, limit)| *limit);
        if places.len() > limit {
            findings.push(format!(
                "{part}: {} vague words, {limit} are allowed: name the subject instead\n  {}",
                places.len(),
                places.join("\n  ")
            ));
        }
    }
    findings
}
