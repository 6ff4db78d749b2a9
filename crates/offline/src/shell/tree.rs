//! The shell's files and directories, and the search for paths with `*`, `?` and `{a,b}`.

use std::collections::BTreeMap;

use millrace_protocol::values::Value;
use regex::Regex;

/// A file, or a directory.
#[derive(Clone, Default)]
pub struct Node {
    /// The content of a file, as text and for `-o json`.
    pub file: Option<(String, Value)>,
    pub children: BTreeMap<String, Node>,
}

impl Node {
    /// The node at `path` below this one. Missing nodes are made as directories.
    pub fn at(&mut self, path: &[&str]) -> &mut Node {
        path.iter().fold(self, |node, name| node.children.entry((*name).to_owned()).or_default())
    }

    /// Makes this node a file with one value.
    pub fn set(&mut self, value: &Value) {
        self.describe(value.unquoted(), value);
    }

    /// Makes this node a file whose text describes the value.
    pub fn describe(&mut self, text: String, value: &Value) {
        self.file = Some((text, value.clone()));
    }

    /// The nodes that a pattern names, each with its absolute path.
    pub fn select(&self, working_directory: &str, pattern: &str) -> Vec<(String, &Node)> {
        let start = if pattern.starts_with('/') { "" } else { working_directory };
        let mut parts = Vec::new();
        for part in start.split('/').chain(pattern.split('/')) {
            match part {
                "" | "." => {}
                ".." => parts.truncate(parts.len().saturating_sub(1)),
                _ => parts.push(part),
            }
        }
        parts.into_iter().fold(vec![("/".to_owned(), self)], |parents, part| {
            let glob = glob(part);
            let mut found = Vec::new();
            for (path, parent) in parents {
                for (name, child) in &parent.children {
                    if glob.as_ref().map_or_else(|| name == part, |glob| glob.is_match(name)) {
                        found.push((join(&path, name), child));
                    }
                }
            }
            found
        })
    }

    /// A file's value, or an object with all that is below a directory.
    pub fn to_json(&self) -> serde_json::Value {
        match &self.file {
            Some((_, value)) => value.to_string().parse().expect("a value is displayed as JSON"),
            None => self.children.iter().map(|(name, child)| (name, child.to_json())).collect(),
        }
    }
}

pub fn join(directory: &str, name: &str) -> String {
    if directory == "/" { format!("/{name}") } else { format!("{directory}/{name}") }
}

/// `None` if this part of a path has no wildcard or is no valid pattern; it is a name then.
fn glob(part: &str) -> Option<Regex> {
    part.find(['*', '?', '{'])?;
    let mut expression = String::new();
    let mut in_group = false;
    let mut characters = part.chars();
    while let Some(character) = characters.next() {
        match (character, in_group) {
            ('*', _) => expression += ".*",
            ('?', _) => expression += ".",
            (',', true) => expression += "|",
            ('{', false) | ('}', true) => {
                expression += if in_group { ")" } else { "(" };
                in_group = !in_group;
            }
            ('\\', _) => expression += &regex::escape(&characters.next()?.to_string()),
            _ => expression += &regex::escape(&character.to_string()),
        }
    }
    Regex::new(&format!("^{expression}$")).ok()
}
