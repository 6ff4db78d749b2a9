//! Comments cite the rules of replication, transactions and queues by number. Each number must stand in its
//! list, so that a reader can look it up.

use std::collections::BTreeSet;

use crate::source::Tree;

/// Where the rules are defined, as a numbered list.
pub const PROTOCOL: &str = "crates/replication/PROTOCOL.md";

/// The list for the transaction coordinator, and for sources that name this file.
const TRANSACTIONS: &str = "crates/coordinator/TRANSACTIONS.md";

/// The list for sources whose path has one of [`QUEUE_PATHS`].
const QUEUES: &str = "crates/queue/QUEUES.md";
const QUEUE_PATHS: [&str; 4] = ["crates/queue/", "/queues", "/share/", "/share_"];

/// Rules that are cited and not defined.
pub fn undefined(tree: &Tree) -> Vec<String> {
    let [replication, transactions, queues] = [PROTOCOL, TRANSACTIONS, QUEUES].map(|list| {
        let text = tree.text(list).unwrap_or_default();
        (list, text.lines().filter_map(defined_number).collect::<BTreeSet<u32>>())
    });
    let mut findings = Vec::new();
    for source in tree.sources() {
        let of_transactions = source.path.starts_with("crates/coordinator")
            || source.text.contains("TRANSACTIONS.md");
        let path = source.path.to_string_lossy();
        let of_queues = QUEUE_PATHS.iter().any(|part| path.contains(part));
        let (list, defined) = match (of_queues, of_transactions) {
            (true, _) => &queues,
            (_, true) => &transactions,
            _ => &replication,
        };
        let numbers = cited_numbers(&source.text).into_iter();
        for number in numbers.filter(|number| !defined.contains(number)) {
            findings.push(format!("{path} cites rule {number}, which {list} does not define"));
        }
    }
    findings
}

/// The number at the beginning of an item of a numbered list.
fn defined_number(line: &str) -> Option<u32> {
    line.split_once(". ")?.0.parse().ok()
}

/// `3`, `5` and `10` of "rule 3" and "rules 5 and 10"; a range counts with both its ends.
fn cited_numbers(text: &str) -> Vec<u32> {
    let words = text.split(|char: char| !char.is_alphanumeric()).filter(|word| !word.is_empty());
    let mut numbers = Vec::new();
    let mut in_list = false;
    for word in words {
        let number: Option<u32> = word.parse().ok();
        if in_list {
            numbers.extend(number);
        }
        let continues = number.is_some() || ["and", "to", "or"].contains(&word);
        in_list = ["rule", "rules", "Rule", "Rules"].contains(&word) || (in_list && continues);
    }
    numbers
}
