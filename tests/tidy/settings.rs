//! The column `effect` of the table of settings agrees with the code.
//!
//! A row without effect has no key, so most code cannot read it. The crates that lie below `config`
//! or beside it look their settings up by name, and are searched for those names.

use std::collections::BTreeSet;

use crate::source::{Source, Tree};

/// The table of all settings.
pub const TABLE: &str = include_str!("../../crates/config/src/properties.tsv");

/// The code of a node that names settings by their keys.
const BY_KEY: &[&str] = &["config", "coordinator-runtime", "partition", "data-path", "server"];

/// The code of a node that cannot use `config`, and reads settings by their names.
const BY_NAME: &[&str] = &["console", "gateway", "host", "metadata", "model"];

/// The console reads its own settings, and those of TLS, behind this prefix.
const CONSOLE: &str = "millrace.console.";

/// The gateways read the settings of TLS behind this prefix.
const GATEWAY: &str = "millrace.gateway.";

/// Rows that are said to be obeyed and that no code reads, and rows without effect that code names.
pub fn misstated(tree: &Tree, table: &str) -> Vec<String> {
    let sources = tree.production_sources();
    let of_crates = |crates: &'static [&str]| {
        sources.iter().filter(move |source| crates.contains(&source.crate_name().as_str()))
    };
    let keys = BTreeSet::from_iter(of_crates(BY_KEY).flat_map(keys_in));
    let names = BTreeSet::from_iter(of_crates(BY_NAME).flat_map(texts_in));
    let names_beside_keys = BTreeSet::from_iter(of_crates(BY_KEY).flat_map(texts_in));
    let rows = Vec::from_iter(table.lines().skip(1).map(Row::parse));
    // Key stores and trust stores share their code, which is given the beginning of their names.
    let is_named = |name: &str| {
        let (store, last) = name.rsplit_once('.').unwrap_or_default();
        let is_of_store = ["ssl.keystore", "ssl.truststore"].contains(&store);
        names.contains(name) || (is_of_store && names.contains(last))
    };
    let is_read = |row: &Row| {
        keys.contains(&row.key())
            || is_named(row.name)
            || is_named(row.name.trim_start_matches(CONSOLE).trim_start_matches(GATEWAY))
    };
    let mut findings = Vec::new();
    for row in &rows {
        let mut heirs = rows.iter().filter(|heir| heir.synonyms.contains(&row.name));
        let is_used = is_read(row) || (row.scope == "broker" && heirs.any(is_read));
        let Row { scope, name, .. } = row;
        if row.effect == "yes" && !is_used {
            findings.push(format!(
                "properties.tsv says that the {scope} setting {name} is obeyed, but no code reads it \
                 or a setting that inherits it: read it, or give it the effect `none`"
            ));
        }
        if row.effect == "none" && (names.contains(name) || names_beside_keys.contains(name)) {
            findings.push(format!(
                "properties.tsv says that the {scope} setting {name} has no effect, but a node's code \
                 names it: give it the effect `yes`, so that operators are not told that it is ignored"
            ));
        }
    }
    findings
}

struct Row<'a> {
    scope: &'a str,
    name: &'a str,
    synonyms: Vec<&'a str>,
    effect: &'a str,
}

impl<'a> Row<'a> {
    fn parse(line: &'a str) -> Row<'a> {
        let columns = Vec::from_iter(line.split('\t'));
        let synonyms = columns[6].split(" > ").collect();
        Row { scope: columns[0], name: columns[1], synonyms, effect: columns[8] }
    }

    /// The constant with its module, as code writes it.
    fn key(&self) -> String {
        let module = if self.scope == "group" { "one_group" } else { self.scope };
        format!("{}::{}", module.replace('-', "_"), self.name.replace('.', "_").to_uppercase())
    }
}

/// The last two parts of each path in the code.
fn keys_in(source: &Source) -> Vec<String> {
    let paths = source.code.split(|char: char| !char.is_alphanumeric() && !"_:".contains(char));
    let ends = paths.filter_map(|path| {
        let (modules, constant) = path.rsplit_once("::")?;
        Some(format!("{}::{constant}", modules.rsplit("::").next()?))
    });
    ends.collect()
}

/// All that stands between two quotes, before the tests of a file. The list `SETTINGS` only says
/// which names of TLS exist, and reads none.
fn texts_in(source: &Source) -> Vec<&str> {
    let production = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let (before, list) = production.split_once("pub const SETTINGS").unwrap_or((production, ""));
    let after = list.split_once("\n];").map_or("", |(_, after)| after);
    before.split('"').chain(after.split('"')).collect()
}

#[test]
fn a_row_that_disagrees_with_the_code_is_found() {
    let found = |effect: &str, path: &str, code: &str| {
        let table = format!("head\nbroker\ta.b\tint\t1\t\tread-only\t\t\t{effect}\tText.");
        misstated(&Tree::of_texts(&[(path, code)]), &table).len()
    };
    assert_eq!(found("yes", "crates/server/src/a.rs", "get(broker::A_B)"), 0);
    assert_eq!(found("yes", "crates/host/src/a.rs", "lookup(\"a.b\")"), 0);
    assert_eq!(found("yes", "crates/server/src/a.rs", "get(topic::A_B) // broker::A_B"), 1);
    assert_eq!(found("none", "crates/server/src/a.rs", "given_by_name(\"a.b\")"), 1);
    assert_eq!(found("none", "crates/server/src/a.rs", ""), 0);
}
