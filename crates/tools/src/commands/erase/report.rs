//! Prints what the search has found, what it has not found, and what it could not check.

use std::collections::{BTreeMap, BTreeSet};

use millrace_command_support::failure;
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use serde_json::json;

use super::judge::Doubt;
use super::keys::Keys;
use super::letters::DeadLetters;
use super::search::{Records, Search};
use super::sources::Sources;

/// Prints the matches, and the keys and topics without one.
pub fn print(keys: &Keys, sources: &Sources<'_>, letters: &DeadLetters<'_>, output: Output) {
    let searched = sources.topics.iter().filter(|source| source.is_searched);
    let (with_match, without): (Vec<&Search>, Vec<&Search>) =
        searched.map(|source| &source.search).partition(|search| !search.found.is_empty());
    if !with_match.is_empty() {
        print_matches(keys, &with_match, output);
    }
    letters.print(output);
    if !without.is_empty() {
        let topics = Vec::from_iter(without.iter().map(|search| search.topic.as_str()));
        let text = format!("No match in these topics: {}.", topics.join(", "));
        output.print(text, &json!({"unmatchedTopics": topics}));
    }
    let mut unmatched = BTreeSet::from_iter(0..keys.count());
    for number in sources.matched_keys().into_iter().chain(letters.matched_keys()) {
        unmatched.remove(&number);
    }
    if !unmatched.is_empty() && sources.has_searched_all() {
        let listed = Vec::from_iter(unmatched.iter().map(|number| keys.json(*number)));
        let text = format!("No match for these keys: {}.", keys.names(&unmatched));
        output.print(text, &json!({"unmatchedKeys": listed}));
    }
}

fn print_matches(keys: &Keys, searches: &[&Search], output: Output) {
    let mut rows: BTreeMap<(&str, usize, i32), Records> = BTreeMap::new();
    for search in searches {
        for found in search.found.values() {
            let number = found.keys.iter().min().copied().unwrap_or_default();
            for (partition, records) in &found.partitions {
                let row = rows.entry((&search.topic, number, *partition));
                row.and_modify(|known| known.add(*records)).or_insert(*records);
            }
        }
    }
    let mut table = Table::new(&["TOPIC", "KEY", "PARTITION", "RECORDS", "OFFSETS"]);
    for ((topic, number, partition), Records { count, first, last }) in &rows {
        table.row([
            (*topic).to_owned(),
            keys.name(*number),
            partition.to_string(),
            count.to_string(),
            format!("{first}..{last}"),
        ]);
        output.json(&json!({
            "topic": topic, "key": keys.json(*number), "partition": partition, "records": count,
            "first": first.get(), "last": last.get(),
        }));
    }
    table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
    let total: u64 = rows.values().map(|records| records.count).sum();
    let noun = if total == 1 { "record" } else { "records" };
    let topics = Vec::from_iter(searches.iter().map(|search| search.topic.as_str())).join(", ");
    output.line(format!(
        "Found {total} {noun} in {topics}. Records of open and aborted transactions are erased too."
    ));
}

/// A sentence for each kind of record that the search could not compare.
pub fn doubts(keys: &Keys, search: &Search) -> Vec<String> {
    let describe = |(doubt, (count, partition, offset)): (&Doubt, &(u64, i32, _))| {
        let why = match doubt {
            Doubt::Undecodable => {
                "cannot be decoded with a schema of the registry; --key-hex erases them by their bytes"
                    .to_owned()
            }
            Doubt::Similar(number) => format!(
                "agree with key {}, but their schema version has other fields; to erase them, \
                 also give the key as `millrace consume --decode` prints it for them",
                keys.name(*number)
            ),
            Doubt::NotString => "are not strings, so no prefix applies to them".to_owned(),
        };
        let topic = &search.topic;
        format!(
            "the keys of {count} record(s), the first at offset {offset} of {topic}-{partition}, {why}"
        )
    };
    search.doubts.iter().map(describe).collect()
}

/// Makes the command fail for the places that may still have the keys, unless the user `accepts` them.
pub fn conclude(gaps: &[String], accepts: bool, output: Output) {
    if gaps.is_empty() {
        return;
    }
    output.json(&json!({"incomplete": gaps}));
    if accepts {
        gaps.iter().for_each(|gap| eprintln!("WARN: {gap}"));
        return;
    }
    let summary = "The erasure may be incomplete, because the following records were not checked \
                   or not erased. If they may stay, add --accept-incomplete.";
    failure::defer(summary, || {});
    gaps.iter().for_each(|gap| failure::defer(format!("  {gap}"), || {}));
}
