//! Whether two subschemas have the same keywords at all depths, apart from annotations such as
//! `description`. Such a pair needs no proof, however complex it is.

use std::collections::BTreeMap;

use super::changes::Verdict;
use super::given::{Given, Group, Subschema};
use super::{Check, LINK_STEPS, PAIR_STEPS};
use crate::json_schema::node::{ANYTHING, Node};
use crate::steps::{Exhausted, Steps};

type Pair<'a> = (Subschema<'a>, Subschema<'a>);

/// The answers so far.
#[derive(Default)]
pub struct Unchanged<'a>(BTreeMap<Pair<'a>, bool>);

impl<'a> Check<'a> {
    pub(super) fn any_unchanged(
        &mut self,
        part: Subschema<'a>,
        others: &[Subschema<'a>],
    ) -> Verdict<'a, bool> {
        for other in others {
            if self.unchanged.holds((part, *other), self.steps)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn has_unchanged_group(
        &mut self,
        read: Subschema<'a>,
        group: Group,
        given: &Given<'a>,
    ) -> Verdict<'a, bool> {
        let ours = read.group(group);
        'facts: for fact in given.facts.iter().filter(|fact| fact.group(group).len() == ours.len())
        {
            for (our, their) in ours.iter().zip(fact.group(group).iter()) {
                if !self.unchanged.holds((read.at(*our), fact.at(*their)), self.steps)? {
                    continue 'facts;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }
}

impl<'a> Unchanged<'a> {
    /// Visits each pair within `first` once. A difference then spreads to the pairs that contain it.
    fn holds(&mut self, first: Pair<'a>, steps: &mut Steps) -> Result<bool, Exhausted> {
        steps.take(1)?;
        if let Some(answer) = self.0.get(&first) {
            return Ok(*answer);
        }
        if !has_same_keywords(first, steps)? {
            return Ok(false);
        }
        let mut parents = BTreeMap::<Pair, Vec<Pair>>::new();
        let mut changed = Vec::new();
        let mut waiting = vec![first];
        self.0.insert(first, true);
        while let Some(pair) = waiting.pop() {
            steps.take(PAIR_STEPS)?;
            for (left, right) in pair.0.children().zip(pair.1.children()) {
                let child = (pair.0.at(left), pair.1.at(right));
                if left == ANYTHING && right == ANYTHING {
                    continue;
                }
                steps.take(LINK_STEPS)?;
                let known = self.0.get(&child).copied();
                if !known.map_or_else(|| has_same_keywords(child, steps), Ok)? {
                    changed.push(pair);
                    break;
                }
                if known.is_none() {
                    self.0.insert(child, true);
                    waiting.push(child);
                }
                parents.entry(child).or_default().push(pair);
            }
        }
        while let Some(pair) = changed.pop() {
            self.0.insert(pair, false);
            changed.extend(parents.remove(&pair).unwrap_or_default());
        }
        Ok(self.0[&first])
    }
}

/// Compares all but the contents of the children.
fn has_same_keywords((left, right): Pair, steps: &mut Steps) -> Result<bool, Exhausted> {
    // An absent keyword differs from `true`, which counts for `unevaluatedProperties`.
    if (left.id == ANYTHING) != (right.id == ANYTHING) || outline(&left) != outline(&right) {
        return Ok(false);
    }
    for (ours, theirs) in texts(left).zip(texts(right)) {
        steps.scan(ours)?;
        if ours != theirs {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The keywords of a fixed size, and the lengths of the others.
fn outline(node: &Node) -> impl PartialEq {
    let lengths = [
        node.first_items.len(),
        node.properties.len(),
        node.pattern_properties.len(),
        node.required.len(),
        node.dependencies.len(),
        node.all_of.len(),
        node.any_of.len(),
        node.one_of.len(),
    ];
    let flags = [
        node.has_unique_items,
        node.contains_evaluates,
        node.pattern.is_some(),
        node.not.is_some(),
        node.condition.is_some(),
    ];
    let bounds = (node.minimum, node.maximum, node.multiple_of);
    let counts = [&node.length, &node.item_count, &node.property_count];
    let contained = node.contains.as_ref().map(|(_, count)| count);
    let values = node.values.as_ref().map(BTreeMap::len);
    (node.refused_types, lengths, flags, values, counts, contained, bounds, &node.opaque)
}

fn texts(part: Subschema<'_>) -> impl Iterator<Item = &str> {
    let node = part.node();
    let values = node.values.iter().flat_map(BTreeMap::keys);
    let dependencies = node.dependencies.iter().map(|(name, _)| name);
    let names = node.properties.keys().chain(&node.required).chain(dependencies);
    let patterns = node.pattern_properties.iter().map(|(pattern, _)| *pattern).chain(node.pattern);
    let patterns = patterns.map(move |pattern| part.schema.patterns.text(pattern));
    values.chain(names).map(String::as_str).chain(patterns)
}
