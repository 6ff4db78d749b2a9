//! Subscriptions by regular expression (Kafka's `maybeUpdateRegularExpressions`, class
//! `TopicRegexResolver`).
//!
//! Kafka resolves on another thread and bumps the epoch in a later decision. Here an expression is
//! resolved in the heartbeat that brings it: matching is linear and its automaton bounded, so that
//! a pass over ten thousand topics takes a millisecond or so. The first pass visits the topics that
//! begin as the expression does, and later passes only the new ones.
//!
//! As in Kafka, an expression matches only topics that the member whose heartbeat resolves it may
//! describe. A topic without a verdict keeps its state, and the next heartbeat resolves again.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::limits::MAX_HIDDEN_MATCHES;
use millrace_model::{ErrorCode, set_of};

use super::draft::{ApiError, GroupDraft};
use super::records;
use crate::group::VisibleTopics;
use crate::group::state::Matches;
use crate::regex::{InvalidExpression, TopicExpression};

/// Least time between two passes for expressions that are resolved already, as in Kafka.
const MIN_REFRESH_MS: i64 = 10_000;

/// Refuses an invalid expression.
pub(super) fn validate(text: &str) -> Result<(), ApiError> {
    let Err(InvalidExpression(why)) = TopicExpression::parse(text) else { return Ok(()) };
    let message =
        format!("SubscribedTopicRegex `{text}` is not a valid regular expression: {why}.");
    ApiError::err(ErrorCode::InvalidRegularExpression, message)
}

/// Resolves new expressions and, when a refresh is due, all of them; returns whether the group's
/// topics have changed.
pub(super) fn resolve(draft: &mut GroupDraft<'_>, visible: &VisibleTopics) -> bool {
    let in_use = &draft.state.indexes.expressions;
    if let Some(soft) = draft.soft.groups.get_mut(draft.id) {
        soft.matches.retain(|text, _| in_use.contains_key(text));
    }
    if in_use.is_empty() {
        return false;
    }
    let all = is_refresh_due(draft);
    let is_wanted = |text: &&Arc<str>| all || !draft.state.expressions.contains_key(*text);
    let wanted: Vec<_> =
        draft.state.indexes.expressions.keys().filter(is_wanted).cloned().collect();
    if wanted.is_empty() {
        return false;
    }
    let version = draft.context.topics.version();
    let now = draft.context.wall;
    let mut changed = false;
    let mut undecided = false;
    for expression in &wanted {
        let names = matching(draft, expression);
        let known = draft.state.expressions.get(expression);
        let shown = names.iter().filter(|&name| {
            let verdict = visible.contains(name);
            undecided |= verdict.is_none();
            verdict.unwrap_or_else(|| known.is_some_and(|known| known.topics.contains(name)))
        });
        let topics = set_of(shown.cloned());
        let is_new = known.is_none_or(|known| *known.topics != topics);
        let hidden = names.len() - topics.len();
        remember(draft, expression, Matches { version, names, hidden });
        if is_new {
            changed = true;
            let record = records::regular_expression(draft.id, expression, &topics, version, now);
            draft.add_record(record);
        }
    }
    if undecided {
        draft.soft.group(draft.id).last_resolved = None;
    } else if all && !changed {
        // Only if no record was written, since appending it may fail.
        draft.soft.group(draft.id).last_resolved = Some((version, now));
    }
    changed
}

/// Whether resolved expressions must be refreshed.
fn is_refresh_due(draft: &mut GroupDraft<'_>) -> bool {
    let Some((version, time)) = draft.soft.group(draft.id).last_resolved else {
        return true;
    };
    let age = draft.context.wall.get().saturating_sub(time.get());
    let refresh = draft.context.settings.consumer_regex_refresh_interval_ms;
    // A negative age comes from a clock that was ahead: resolve again.
    age < 0 || (age > MIN_REFRESH_MS && version != draft.context.topics.version()) || age > refresh
}

/// The topics that match an expression. An expression of a log that another version wrote may be
/// invalid here; it matches none.
fn matching(draft: &mut GroupDraft<'_>, text: &Arc<str>) -> BTreeSet<Arc<str>> {
    let topics = draft.context.topics;
    let earlier = draft.soft.group(draft.id).matches.remove(text);
    let (since, names) = earlier.map(|matches| (matches.version, matches.names)).unzip();
    let mut names = names.unwrap_or_default();
    if since != Some(topics.version()) {
        if let Ok(expression) = TopicExpression::parse(text) {
            topics.candidates(literal_prefix(text), since, &mut |name| {
                if expression.matches(name.as_str()) {
                    names.insert(draft.state.indexes.intern_name(name.as_str()));
                }
            });
        }
        names.retain(|name| topics.by_name(name).is_some());
    }
    names
}

/// Keeps matches for the next pass. The size limit of subscriptions does not count the hidden ones,
/// so they have a limit of their own.
fn remember(draft: &mut GroupDraft<'_>, text: &Arc<str>, matches: Matches) {
    let kept = &mut draft.soft.group(draft.id).matches;
    let others = || kept.values().map(|other| other.hidden).sum::<usize>();
    if matches.hidden == 0 || matches.hidden + others() <= MAX_HIDDEN_MATCHES {
        kept.insert(text.clone(), matches);
    }
}

/// A text with which every match of a valid expression begins.
fn literal_prefix(text: &str) -> &str {
    let plain =
        text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    // What follows may make the last plain character optional.
    let length = if text.contains('|') { 0 } else { plain.count().saturating_sub(1) };
    &text[..length]
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_prefix_excludes_no_match() {
        let cases = [("logs-1.*", "logs-"), ("ab?", "a"), ("ab|c", ""), ("(?i)ab", ""), ("", "")];
        for (expression, prefix) in cases {
            assert_eq!(super::literal_prefix(expression), prefix);
        }
    }
}
