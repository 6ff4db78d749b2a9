//! Whether a value fits a JSON Schema. `format` is a note for readers, and refuses nothing.

use std::collections::BTreeSet;

use super::node::{ALL_TYPES, ANYTHING, Count, Node, NodeId, Schema, type_name, type_of};
use crate::document::{Json, Shape, Style, Wrong};
use crate::limits::{BYTES_PER_STEP, MAX_EVALUATED, MAX_SUBSCHEMA_DEPTH};
use crate::steps::{Exhausted, Steps};

type Outcome<'a, T = ()> = Result<T, Wrong<'a>>;

pub fn validate<'a>(schema: &'a Schema, json: Json<'a>) -> Outcome<'a> {
    let steps = Steps::to_validate(json.raw().len());
    Walk { schema, steps, depth: 0, watched: None, evaluated: Vec::new() }.check(schema.root, json)
}

/// Whether a value fits a subschema, within the steps of a check of compatibility. `None` if that cannot be checked.
pub fn fits(
    schema: &Schema,
    id: NodeId,
    json: Json,
    steps: &mut Steps,
) -> Result<Option<bool>, Exhausted> {
    let mut walk =
        Walk { schema, steps: Steps(steps.0), depth: 0, watched: None, evaluated: Vec::new() };
    let answer = walk.fits(id, json).ok();
    *steps = walk.steps;
    steps.take(1)?;
    Ok(answer)
}

struct Walk<'a> {
    schema: &'a Schema,
    steps: Steps,
    depth: usize,
    /// The index of the innermost array or object for which an `unevaluated` keyword waits.
    watched: Option<usize>,
    /// The indexes of the values in watched ones that a fitting subschema has checked.
    evaluated: Vec<usize>,
}

impl<'a> Walk<'a> {
    fn check(&mut self, id: NodeId, json: Json<'a>) -> Outcome<'a> {
        self.steps.take(1)?;
        if id == ANYTHING {
            return Ok(());
        }
        if self.depth == MAX_SUBSCHEMA_DEPTH {
            return Err(Wrong::Final("values, or the $ref of the schema, nest too deeply"));
        }
        let node = &self.schema.nodes[id];
        self.depth += 1;
        let rest = match json.shape() {
            Shape::Array => node.unevaluated_items,
            Shape::Object => node.unevaluated_properties,
            _ => ANYTHING,
        };
        let outer = self.watched;
        let first = self.evaluated.len();
        if rest != ANYTHING {
            self.watched = Some(json.index);
        }
        let mut outcome = self.own(node, json).and_then(|()| self.combined(node, json));
        self.watched = outer;
        if rest != ANYTHING && outcome.is_ok() {
            outcome = self.unevaluated(rest, json, first);
        }
        if outcome.is_err() {
            self.evaluated.truncate(first);
        }
        self.depth -= 1;
        outcome
    }

    /// Checks the values in `json` that the notes from `first` on lack. After that, all are evaluated.
    fn unevaluated(&mut self, rest: NodeId, json: Json<'a>, first: usize) -> Outcome<'a> {
        let end = self.evaluated.len();
        self.steps.take(end - first)?;
        self.evaluated[first..].sort_unstable();
        let keys = usize::from(json.is(Shape::Object));
        for value in json.children().skip(keys).step_by(keys + 1) {
            if self.evaluated[first..end].binary_search(&value.index).is_err() {
                self.check(rest, value)?;
                self.note_evaluated(json, value)?;
            }
        }
        if self.watched != Some(json.index) {
            self.evaluated.truncate(first);
        }
        Ok(())
    }

    fn note_evaluated(&mut self, parent: Json, value: Json) -> Outcome<'a> {
        if self.watched == Some(parent.index) {
            if self.evaluated.len() == MAX_EVALUATED {
                return Err(Wrong::Final(
                    "it has too many values for the schema's unevaluated keywords",
                ));
            }
            self.evaluated.push(value.index);
        }
        Ok(())
    }

    fn fits(&mut self, id: NodeId, json: Json<'a>) -> Outcome<'a, bool> {
        match self.check(id, json) {
            Err(Wrong::Value(..)) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    fn own(&mut self, node: &'a Node, json: Json<'a>) -> Outcome<'a> {
        if json.size() == 1 {
            self.steps.take(json.raw().len() / BYTES_PER_STEP)?;
        }
        let kind = type_of(json, node.integers_have_no_point);
        if node.refused_types == ALL_TYPES {
            return Err(Wrong::Value(json, "the schema allows no value here", ""));
        }
        if node.refused_types & kind != 0 {
            return Err(Wrong::Value(json, "the schema allows no {} here", type_name(kind)));
        }
        if let Some((_, why)) = node.unchecked.iter().find(|(types, _)| types & kind != 0) {
            return Err(Wrong::Final(why));
        }
        if let Some(values) = &node.values {
            let is_listed = json.is(Shape::String) && values.contains_key(json.raw())
                || values.contains_key(&self.comparable(json)?);
            holds(is_listed, json, "enum or const")?;
        }
        match json.shape() {
            Shape::Number => number(node, json, &mut self.steps),
            Shape::String => self.string(node, json),
            Shape::Array => self.array(node, json),
            Shape::Object => self.object(node, json),
            Shape::Null | Shape::Boolean => Ok(()),
        }
    }

    fn comparable(&mut self, json: Json) -> Outcome<'a, String> {
        self.steps.take(json.size())?;
        self.steps.scan(json.raw())?;
        Ok(json.print(Style::Comparable))
    }

    fn string(&mut self, node: &Node, json: Json<'a>) -> Outcome<'a> {
        if node.length != Count::default() {
            within(&node.length, json.text().chars().count(), json, ["minLength", "maxLength"])?;
        }
        let patterns = &self.schema.patterns;
        match node.pattern {
            Some(pattern) if !patterns.is_match(pattern, &json.text(), &mut self.steps)? => {
                Err(Wrong::Value(json, "expected the pattern {}", patterns.text(pattern)))
            }
            _ => Ok(()),
        }
    }

    fn array(&mut self, node: &Node, json: Json<'a>) -> Outcome<'a> {
        let mut count = 0;
        let mut contained = 0;
        let mut seen = BTreeSet::new();
        for item in json.children() {
            let inner = node.first_items.get(count).copied().unwrap_or(node.other_items);
            self.check(inner, item)?;
            let mut is_evaluated = inner != ANYTHING;
            count += 1;
            if node.has_unique_items {
                holds(seen.insert(self.comparable(item)?), item, "uniqueItems")?;
            }
            if let Some((wanted, _)) = node.contains
                && self.fits(wanted, item)?
            {
                contained += 1;
                is_evaluated |= node.contains_evaluates;
            }
            if is_evaluated {
                self.note_evaluated(json, item)?;
            }
        }
        if let Some((_, allowed)) = &node.contains {
            within(allowed, contained, json, ["contains", "maxContains"])?;
        }
        within(&node.item_count, count, json, ["minItems", "maxItems"])
    }

    /// Readers differ in which value of a repeated name they take, so each must fit.
    fn object(&mut self, node: &'a Node, json: Json<'a>) -> Outcome<'a> {
        if node.has_tags {
            self.tags(node, json)?;
        }
        let needs_names = !node.required.is_empty()
            || !node.dependencies.is_empty()
            || node.property_count != Count::default();
        let mut names = BTreeSet::new();
        for (key, value) in json.members() {
            self.steps.scan(key.raw())?;
            let name = key.text();
            let declared = node.properties.get(&*name);
            let mut other = node.other_properties;
            let mut is_evaluated = declared.is_some() || other != ANYTHING;
            for (pattern, inner) in &node.pattern_properties {
                if self.schema.patterns.is_match(*pattern, &name, &mut self.steps)? {
                    self.check(*inner, value)?;
                    other = ANYTHING;
                    is_evaluated = true;
                }
            }
            self.check(declared.copied().unwrap_or(other), value)?;
            if is_evaluated {
                self.note_evaluated(json, value)?;
            }
            if node.property_names != ANYTHING {
                holds(self.fits(node.property_names, key)?, key, "propertyNames")?;
            }
            names.extend(needs_names.then_some(name));
        }
        if let Some(name) = node.required.iter().find(|name| !names.contains(name.as_str())) {
            return Err(Wrong::Value(json, "the property {} is missing", name));
        }
        for (name, needed) in &node.dependencies {
            self.check(if names.contains(name.as_str()) { *needed } else { ANYTHING }, json)?;
        }
        within(&node.property_count, names.len(), json, ["minProperties", "maxProperties"])
    }

    fn tags(&mut self, node: &Node, json: Json<'a>) -> Outcome<'a> {
        for (key, value) in json.members() {
            self.steps.scan(key.raw())?;
            if let Some(inner) = node.properties.get(&*key.text())
                && self.schema.nodes[*inner].is_constant()
            {
                self.check(*inner, value)?;
            }
        }
        Ok(())
    }

    fn combined(&mut self, node: &Node, json: Json<'a>) -> Outcome<'a> {
        for part in &node.all_of {
            self.check(*part, json)?;
        }
        // Each alternative that fits may evaluate further values.
        let any = if self.watched == Some(json.index) { usize::MAX } else { 1 };
        for (keyword, choices, enough) in [("anyOf", &node.any_of, any), ("oneOf", &node.one_of, 2)]
        {
            let mut fitting = 0;
            let candidates = match &node.choices_by_value {
                Some(index) if !choices.is_empty() => index.get(&self.comparable(json)?),
                _ => Some(choices),
            };
            for choice in candidates.into_iter().flatten() {
                fitting += usize::from(self.fits(*choice, json)?);
                if fitting == enough {
                    break;
                }
            }
            match fitting {
                0 if !choices.is_empty() => {
                    return Err(Wrong::Value(json, "no alternative of {} fits", keyword));
                }
                2 if enough == 2 => {
                    return Err(Wrong::Value(json, "several alternatives of {} fit", keyword));
                }
                _ => {}
            }
        }
        if let Some(refused) = node.not {
            holds(!self.fits(refused, json)?, json, "\"not\"")?;
        }
        let Some(condition) = node.condition else { return Ok(()) };
        let branch = if self.fits(condition, json)? { node.then } else { node.otherwise };
        self.check(branch, json)
    }
}

fn number<'a>(node: &Node, json: Json<'a>, steps: &mut Steps) -> Outcome<'a> {
    if node.minimum.is_none() && node.maximum.is_none() && node.multiple_of.is_none() {
        return Ok(());
    }
    steps.take(
        json.raw().len() / 2 + node.multiple_of.map_or(0, |divisor| divisor.bits() as usize),
    )?;
    let number = json.number().unwrap_or_default();
    holds(node.minimum.is_none_or(|bound| (number, false) >= bound), json, "minimum")?;
    holds(node.maximum.is_none_or(|bound| (number, true) <= bound), json, "maximum")?;
    holds(node.multiple_of.is_none_or(|divisor| number.is_multiple_of(divisor)), json, "multipleOf")
}

fn within<'a>(
    allowed: &Count,
    count: usize,
    json: Json<'a>,
    keywords: [&'a str; 2],
) -> Outcome<'a> {
    holds(count >= allowed.0.start, json, keywords[0])?;
    holds(count < allowed.0.end, json, keywords[1])
}

fn holds<'a>(is_met: bool, json: Json<'a>, keyword: &'a str) -> Outcome<'a> {
    if is_met {
        Ok(())
    } else {
        Err(Wrong::Value(json, "the value breaks the schema's {}", keyword))
    }
}
