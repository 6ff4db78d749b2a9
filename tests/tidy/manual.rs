//! The README and `docs/`: links that lead somewhere, and commands that a test runs.

use std::path::{Component, Path, PathBuf};

use crate::source::Tree;

const INDEX: &str = "docs/README.md";

/// The languages of blocks that are no commands.
const LANGUAGES: &[&str] = &["text", "properties", "ini", "yaml", "json", "java", "python", "go"];

/// The commands on this page are measurements, which take minutes each.
const MEASUREMENTS: &str = "docs/performance.md";

/// Blocks that may hold commands, and say neither which part of `tests/readme` runs them nor why
/// none can.
pub fn unmarked_blocks(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (path, text) in tree.pages() {
        for (number, line) in outside_blocks(text) {
            let is_unmarked = match line.trim_start().strip_prefix("```") {
                Some(info) => !line.starts_with('`') || !is_marked(info),
                None => line.starts_with("    ") && path != Path::new(MEASUREMENTS),
            };
            if is_unmarked {
                findings.push(format!(
                    "{}:{number}: open a block at the margin with its language, and commands with \
                     ```sh run=PART or ```sh not-run=\"REASON\"; untested commands go stale",
                    path.display()
                ));
            }
        }
    }
    findings
}

fn is_marked(info: &str) -> bool {
    let reason = info.strip_prefix("sh not-run=").map(|reason| reason.trim_matches('"'));
    LANGUAGES.contains(&info)
        || info.starts_with("sh run=")
        || reason.is_some_and(|reason| !reason.is_empty())
}

/// Links to a file or a heading that is not there, and pages that the index lacks. `exists` knows the
/// files that are not in the tree.
pub fn broken_links(tree: &Tree, exists: impl Fn(&Path) -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    let mut listed = vec![PathBuf::from(INDEX), PathBuf::from("README.md")];
    for (path, text) in tree.markdown() {
        let links = outside_blocks(text).flat_map(|(_, line)| line.split("](").skip(1));
        let links = links.filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = resolve(path, file);
            let is_there = match tree.text(&target.to_string_lossy()) {
                Some(page) => anchor.is_empty() || anchors(page).any(|known| known == anchor),
                None => exists(&target),
            };
            if !is_there {
                findings.push(format!("{}: the link {link} leads nowhere", path.display()));
            }
            if path == Path::new(INDEX) {
                listed.push(target);
            }
        }
    }
    let unlisted = tree.pages().filter(|(path, _)| !listed.iter().any(|known| known == path));
    findings.extend(unlisted.map(|(path, _)| format!("{INDEX} lacks {}", path.display())));
    findings
}

/// The path below the top of the repository that `file` names on `page`.
fn resolve(page: &Path, file: &str) -> PathBuf {
    let mut target = page.to_owned();
    if !file.is_empty() {
        target.pop();
    }
    for part in Path::new(file).components() {
        if part == Component::ParentDir {
            target.pop();
        } else {
            target.push(part);
        }
    }
    target
}

/// The anchors that GitHub makes of a page's headings.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    let headings = outside_blocks(page).filter(|(_, line)| line.starts_with('#'));
    headings.map(|(_, line)| {
        let mut anchor = line.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        anchor.retain(|char| char.is_alphanumeric() || char == '-' || char == '_');
        anchor
    })
}

/// The lines outside of fenced blocks and those that open one, with their numbers.
fn outside_blocks(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_inside = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let was_inside = is_inside;
        is_inside ^= line.trim_start().starts_with("```");
        !was_inside
    })
}
