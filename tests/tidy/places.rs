//! The code map has a table of the places where records live, against the capabilities that must reach
//! them. A cell names a test or gives a reason, so that no capability is tested only alone.

use std::collections::BTreeSet;

use crate::source::Tree;

/// The document with the table.
pub const MAP: &str = "crates/README.md";

/// The table is the first one below this line.
pub const HEADING: &str = "## Where records live";

/// Cells that are empty or missing, and cells that name a test which does not exist.
pub fn unproven(tree: &Tree) -> Vec<String> {
    let lines = tree.text(MAP).unwrap_or_default().lines();
    let lines = lines.skip_while(|line| *line != HEADING).skip_while(|line| !line.starts_with('|'));
    let table = Vec::from_iter(lines.take_while(|line| line.starts_with('|')).map(cells));
    let [columns, _, rows @ ..] = &table[..] else {
        return vec![format!("{MAP} has no table below {HEADING}")];
    };
    let sources = tree.sources();
    let tests = BTreeSet::from_iter(sources.iter().flat_map(|source| test_names(&source.text)));
    let mut findings = Vec::new();
    for row in rows {
        for (index, column) in columns.iter().enumerate() {
            let cell = row.get(index).copied().unwrap_or_default();
            let at = format!("{MAP}: {} against {column}", row[0]);
            if !cell.contains(char::is_alphabetic) {
                findings.push(format!("{at} is empty: name a test, or say why it does not apply"));
            }
            let quoted = cell.split('`').skip(1).step_by(2);
            for name in quoted.filter(|text| is_test_name(text) && !tests.contains(text)) {
                findings.push(format!("{at} names {name}, which is no test"));
            }
        }
    }
    findings
}

fn cells(line: &str) -> Vec<&str> {
    let inner = line.strip_prefix('|').unwrap_or(line).trim_end();
    inner.strip_suffix('|').unwrap_or(inner).split('|').map(str::trim).collect()
}

/// Settings have dots and options have dashes. All other text in backticks is taken for a test.
fn is_test_name(text: &str) -> bool {
    !text.contains(['.', '-'])
}

/// The functions that have a test attribute.
fn test_names(text: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut is_test = false;
    for line in text.lines().map(str::trim) {
        is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        let signature = line.trim_start_matches("async ").strip_prefix("fn ");
        if let Some((name, _)) = signature.and_then(|signature| signature.split_once('(')) {
            names.extend(is_test.then_some(name));
            is_test = false;
        }
    }
    names
}
