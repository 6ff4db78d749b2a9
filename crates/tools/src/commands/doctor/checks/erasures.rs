//! Erasures that stay open.

use millrace_model::map_of;

use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding};
use crate::commands::doctor::wording::Commands;

/// One finding for each erasure that is older than `--max-delay`.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let reports = facts.brokers.values().flat_map(|broker| &broker.erasures);
    let age_of = |ordered_ms: i64| facts.now.get().saturating_sub(ordered_ms);
    let ages = map_of(reports.map(|open| (&open.id, age_of(open.ordered_ms))));
    let finding = |(id, age_ms): (&String, i64)| {
        Check::OpenErasure
            .warning(format!("erasure {id} has been open for {} s", age_ms / 1_000))
            .effect("some disks or objects may still contain the records to be erased")
            .step(
                "see what the erasure is waiting for",
                [commands.line("erase", &format!("--status={id}"))],
            )
            .step(
                "if it cannot finish, cancel it, and erase the keys again later",
                [commands.line("erase", &format!("--cancel={id}"))],
            )
    };
    ages.into_iter().filter(|(_, age_ms)| *age_ms >= facts.max_delay_ms).map(finding).collect()
}
