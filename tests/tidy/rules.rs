//! Comments cite numbered rules, as in `TIER-15`. The prefix names the list, and the number must stand in it,
//! so that a reader can look it up.

use std::collections::BTreeSet;

use crate::source::Tree;

/// Each prefix, and the document that defines its rules as a numbered list.
pub const LISTS: [(&str, &str); 12] = [
    ("REPL", "crates/replication/PROTOCOL.md"),
    ("TXN", "crates/coordinator/TRANSACTIONS.md"),
    ("QUEUE", "crates/queue/QUEUES.md"),
    ("TIER", "crates/tier/TIERS.md"),
    ("ERASE", "crates/ERASURE.md"),
    ("FILE", "crates/storage/OWNERSHIP.md"),
    ("KEY", "crates/storage/KEYS.md"),
    ("CRYPT", "crates/host/ENCRYPTION.md"),
    ("MIRROR", "crates/mirror/MIRRORS.md"),
    ("GATE", "crates/gateway/HTTP.md"),
    ("MQTT", "crates/gateway/MQTT.md"),
    ("SCHEMA", "crates/schemas/REGISTRY.md"),
];

/// Rules that comments cite without their list, or that their list does not define.
pub fn undefined(tree: &Tree) -> Vec<String> {
    let lists = LISTS.map(|(prefix, list)| {
        let lines = tree.text(list).unwrap_or_default().lines();
        (prefix, list, lines.filter_map(defined_number).collect::<BTreeSet<u32>>())
    });
    let mut findings = Vec::new();
    for source in tree.sources() {
        let path = source.path.display();
        let words = words_of_comments(&source.text);
        for pair in words.windows(2) {
            let is_rule = ["rule", "rules"].contains(&pair[0].to_lowercase().as_str());
            if is_rule && pair[1].parse::<u32>().is_ok() {
                let number = pair[1];
                findings.push(format!(
                    "{path} cites rule {number}: name its list, as in TIER-{number}"
                ));
            }
        }
        for (cited, number) in words.iter().filter_map(|word| word.split_once('-')) {
            let list = lists.iter().find(|(prefix, ..)| *prefix == cited);
            if let Some(((_, list, defined), number)) = list.zip(number.parse().ok())
                && !defined.contains(&number)
            {
                findings
                    .push(format!("{path} cites {cited}-{number}, which {list} does not define"));
            }
        }
    }
    findings
}

/// The number at the beginning of an item of a numbered list.
fn defined_number(line: &str) -> Option<u32> {
    line.split_once(". ")?.0.parse().ok()
}

/// The words of the lines that are comments, in their order.
fn words_of_comments(text: &str) -> Vec<&str> {
    let comments = text.lines().filter(|line| line.trim_start().starts_with("//"));
    let words =
        comments.flat_map(|line| line.split(|char: char| !char.is_alphanumeric() && char != '-'));
    words.filter(|word| !word.is_empty()).collect()
}
