//! Modules of one crate that need each other. They can only be understood, tested and changed
//! together, so their number may shrink and not grow.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{Source, Tree};

/// For each crate the pairs of top-level modules that need each other, directly or through others.
/// Lower a number when a circle is gone. A crate that is not here may have none.
const LIMITS: &[(&str, usize)] = &[("coordinator", 1), ("replication", 6), ("storage", 11)];

/// Crates with more such pairs than they may have.
pub fn too_many(tree: &Tree) -> Vec<String> {
    exceeding(tree, LIMITS)
}

/// Crates whose circles of modules exceed `limits`.
pub fn exceeding(tree: &Tree, limits: &[(&str, usize)]) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, uses) in uses_by_crate(tree) {
        let limit = limits.iter().find(|(known, _)| *known == name).map_or(0, |(_, limit)| *limit);
        let pairs = circular_pairs(&uses);
        if pairs.len() > limit {
            let direct = pairs.iter().filter(|(one, two)| uses[one].contains(two));
            let direct: Vec<String> = direct
                .filter(|(one, two)| uses[two].contains(one))
                .map(|(one, two)| format!("{one} and {two}"))
                .collect();
            findings.push(format!(
                "crates/{name}: {} pairs of modules need each other, {limit} are allowed: move what \
                 both need into a module below them. Directly do: {}",
                pairs.len(),
                direct.join(", ")
            ));
        }
    }
    findings
}

/// Which top-level module uses which others.
pub type Uses = BTreeMap<String, BTreeSet<String>>;

/// The uses within each crate, by its name.
pub fn uses_by_crate(tree: &Tree) -> BTreeMap<String, Uses> {
    let mut sources: BTreeMap<String, Vec<Source>> = BTreeMap::new();
    for source in tree.production_sources() {
        sources.entry(source.crate_name()).or_default().push(source);
    }
    let uses = sources.into_iter().map(|(name, sources)| {
        let modules: BTreeSet<String> = sources.iter().filter_map(module_of).collect();
        let exports = root_exports(&sources, &modules);
        let mut uses: Uses = modules.iter().map(|m| (m.clone(), BTreeSet::new())).collect();
        for source in &sources {
            let Some(module) = module_of(source) else { continue };
            let names = names_from_root(source).into_iter();
            let used = names.filter_map(|name| {
                if modules.contains(&name) { Some(name) } else { exports.get(&name).cloned() }
            });
            let used = used.filter(|other| *other != module).collect::<Vec<_>>();
            uses.get_mut(&module).expect("every module is there").extend(used);
        }
        (name, uses)
    });
    uses.collect()
}

/// The parts of a source's path below `src/`.
fn parts(source: &Source) -> Vec<String> {
    let parts = source.path.iter().skip(3).map(|part| part.to_string_lossy().into_owned());
    parts.collect()
}

/// The top-level module that a source belongs to; none for the root itself.
fn module_of(source: &Source) -> Option<String> {
    let first = parts(source).into_iter().next()?;
    let module = first.strip_suffix(".rs").unwrap_or(&first).to_owned();
    (!["lib", "main", "bin"].contains(&module.as_str())).then_some(module)
}

/// What the root re-exports, by name, with the module that it comes from.
fn root_exports(sources: &[Source], modules: &BTreeSet<String>) -> BTreeMap<String, String> {
    let mut exports = BTreeMap::new();
    for root in sources.iter().filter(|source| module_of(source).is_none()) {
        for (at, _) in root.code.match_indices("use ") {
            let statement = root.code[at + 4..].split(';').next().unwrap_or_default();
            let Some((module, names)) = statement.split_once("::") else { continue };
            if modules.contains(module.trim()) {
                let names = names.split(|char: char| !char.is_alphanumeric() && char != '_');
                let names = names.filter(|name| !name.is_empty());
                exports.extend(names.map(|name| (name.to_owned(), module.trim().to_owned())));
            }
        }
    }
    exports
}

/// The first names of all paths that begin at the crate's root.
fn names_from_root(source: &Source) -> BTreeSet<String> {
    // In `a.rs` the root is `super`, in `a/b.rs` it is `super::super`.
    let above = format!("{}::", vec!["super"; parts(source).len()].join("::"));
    let mut names = BTreeSet::new();
    for root in ["crate::", above.as_str()] {
        for (at, _) in source.code.match_indices(root) {
            let follows = source.code[..at]
                .ends_with(|char: char| char.is_alphanumeric() || char == '_' || char == ':');
            if !follows {
                names.extend(first_names(&source.code[at + root.len()..]));
            }
        }
    }
    names.remove("super");
    names
}

/// `a` of `a::b`, and `a` and `b` of `{a::c, b}`.
fn first_names(path: &str) -> Vec<String> {
    let word = |text: &str| -> String {
        text.trim_start()
            .chars()
            .take_while(|char| char.is_alphanumeric() || *char == '_')
            .collect()
    };
    let Some(group) = path.strip_prefix('{') else {
        return vec![word(path)];
    };
    let mut names = vec![word(group)];
    let mut depth = 0;
    for (at, char) in group.char_indices() {
        match char {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => names.push(word(&group[at + 1..])),
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// All pairs of modules of which each reaches the other.
fn circular_pairs(uses: &Uses) -> Vec<(String, String)> {
    let reached: BTreeMap<&String, BTreeSet<&String>> =
        uses.keys().map(|module| (module, reached_from(uses, module))).collect();
    let mut pairs = Vec::new();
    for (one, from_one) in &reached {
        let others = from_one.iter().filter(|two| **two > *one && reached[**two].contains(*one));
        pairs.extend(others.map(|two| ((*one).clone(), (*two).clone())));
    }
    pairs
}

fn reached_from<'a>(uses: &'a Uses, module: &'a String) -> BTreeSet<&'a String> {
    let mut reached = BTreeSet::new();
    let mut open = vec![module];
    while let Some(next) = open.pop() {
        open.extend(uses[next].iter().filter(|used| reached.insert(*used)));
    }
    reached
}
