//! Lists and percentages in sentences.

use std::fmt::Display;

use crate::limits::NAMES_IN_A_SENTENCE;

/// `a, b, c`, or `a, b, c and 7 more`.
pub fn listed(names: impl IntoIterator<Item: Display>) -> String {
    let mut names = names.into_iter();
    let first = names.by_ref().take(NAMES_IN_A_SENTENCE);
    // Group ids and user names may contain line breaks.
    let first = Vec::from_iter(first.map(|name| name.to_string().replace(char::is_control, "?")));
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// How much of `total` is copied if `lag` is not.
pub fn percent(lag: i64, total: i64) -> i64 {
    if lag <= 0 { 100 } else { (total - lag).max(0).saturating_mul(100) / total.max(1) }
}
