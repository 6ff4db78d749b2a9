//! Budgets of memory and open files that are nearly used up.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use millrace_model::BrokerId;
use millrace_protocol::report::BudgetReport;

use super::mirrors;
use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding};
use crate::commands::doctor::wording::Commands;

/// From this use on, a budget is worth a warning. Some refuse new holders from 87.5 percent on.
const WARNING_PERCENT: i64 = 70;

/// The budgets that stay full for longer than a moment, each with its holders and the effect of a shortage.
const LASTING: [(&str, &str, &str); 10] = [
    ("connections", "client connections", "new clients are refused"),
    (
        "gateways",
        "gateway and console connections",
        "new gateway and console connections are refused",
    ),
    (
        "nodes",
        "connections from other nodes",
        "additional node connections use the budget for client connections",
    ),
    (
        "waiting",
        "waiting requests and unread responses",
        "fetches return without waiting, and stalled clients are disconnected",
    ),
    ("sessions", "fetch sessions", "new consumers send full fetches"),
    ("share_sessions", "share sessions", "new queue workers are refused"),
    ("coordinators", "groups and offsets", "new groups are refused"),
    ("transactions", "transactional ids", "the ids that have been idle longest expire early"),
    ("producers", "idempotent producers", "new producers are refused"),
    (
        "gateway_readers",
        "tails and consumers of the HTTP gateway",
        "HTTP readers wait or are refused",
    ),
];

/// One finding for each such budget of each broker.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let brokers = facts.brokers.iter();
    let budgets =
        brokers.flat_map(|(id, broker)| broker.budgets.iter().map(move |budget| (*id, budget)));
    budgets.filter_map(|(id, budget)| finding(id, budget, facts, commands)).collect()
}

fn finding(
    broker: BrokerId,
    budget: &BudgetReport,
    facts: &Facts,
    commands: &Commands,
) -> Option<Finding> {
    let BudgetReport { name, counts_files, used, limit } = budget;
    let (_, holders, effect) = LASTING.iter().find(|(known, ..)| known == name)?;
    let percent = used.saturating_mul(100).checked_div(*limit)?;
    let brokers = facts.brokers.len();
    // The coordinators of a lost broker move to the others.
    let inherited =
        if name == "coordinators" && brokers > 2 { percent / (brokers as i64 - 1) } else { 0 };
    if percent + inherited < WARNING_PERCENT {
        return None;
    }
    let after_loss = if inherited > 0 {
        format!(", or {}% if another broker fails", percent + inherited)
    } else {
        String::new()
    };
    let (size, more) = if *counts_files {
        (
            format!("{limit} files"),
            "restart the broker with a higher limit of open files (ulimit -Hn), and more memory",
        )
    } else {
        (format!("{} MiB", limit >> 20), "restart the broker with more memory")
    };
    let found = Check::Budget
        .warning(format!(
            "{holders} use {percent}% of their budget of {size} on broker {broker}{after_loss}"
        ))
        .effect(&format!("when the budget runs out, {effect}"));
    let found = match &**name {
        "coordinators" => found.step(
            &format!("delete the empty groups that are no longer used{}{}", mirror_exception(facts), largest_families(facts)),
            [commands.line("groups", "--list --state Empty")],
        ),
        "transactions" => found.step(
            "lower transactional.id.expiration.ms for all brokers, but not below the longest pause of an application",
            [],
        ),
        "producers" => found.step("find the application that creates a producer for each record", []),
        _ => found.step(
            "find the clients that hold them; the broker logs the clients that it refuses",
            [],
        ),
    };
    Some(found.step(&format!("if the load is expected, {more}"), []))
}

/// A group that a mirror copies has no members here, but is not abandoned.
fn mirror_exception(facts: &Facts) -> &'static str {
    let mut groups = facts.groups.iter();
    let has_copies = groups.any(|(id, group)| mirrors::source_of_group(facts, id, group).is_some());
    if has_copies { ", except groups whose committed offsets a mirror copies" } else { "" }
}

/// Names the commonest beginnings of the ids of groups without members. An application that invents an id at each
/// start usually appends a number or a UUID to a fixed name.
fn largest_families(facts: &Facts) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let idle = facts.groups.iter().filter(|(id, group)| {
        group.state == "Empty" && mirrors::source_of_group(facts, id, group).is_none()
    });
    for (id, _) in idle {
        let is_invented = |word: &&str| word.contains(|letter: char| letter.is_ascii_digit());
        let fixed = id.split_inclusive(['-', '_', '.']).take_while(|word| !is_invented(word));
        *counts.entry(&id[..fixed.map(str::len).sum()]).or_default() += 1;
    }
    let mut families =
        Vec::from_iter(counts.into_iter().filter(|(start, count)| *count > 1 && !start.is_empty()));
    families.sort_by_key(|(_, count)| Reverse(*count));
    let named =
        families.iter().take(3).map(|(start, count)| format!("; {count} begin with {start:?}"));
    named.collect()
}
