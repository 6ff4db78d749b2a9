//! Whether a value fits a JSON Schema. `format` is a note for readers, and refuses nothing.

use std::collections::BTreeSet;

use super::node::{ALL_TYPES, ANYTHING, Count, Node, NodeId, Schema, type_name, type_of};
use crate::document::{Json, Shape, Style, Wrong};
use crate::limits::{BYTES_PER_STEP, MAX_SUBSCHEMA_DEPTH};
use crate::steps::Steps;

type Outcome<'a, T = ()> = Result<T, Wrong<'a>>;

pub fn validate<'a>(schema: &'a Schema, json: Json<'a>) -> Outcome<'a> {
    Walk { schema, steps: Steps::to_validate(json.raw().len()), depth: 0 }.check(schema.root, json)
}

struct Walk<'a> {
    schema: &'a Schema,
    steps: Steps,
    depth: usize,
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
        let outcome = self.own(node, json).and_then(|()| self.combined(node, json));
        self.depth -= 1;
        outcome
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
            let is_listed = json.is(Shape::String) && values.contains(json.raw())
                || values.contains(&self.comparable(json)?);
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
            self.check(node.first_items.get(count).copied().unwrap_or(node.other_items), item)?;
            count += 1;
            if node.has_unique_items {
                holds(seen.insert(self.comparable(item)?), item, "uniqueItems")?;
            }
            if let Some((wanted, _)) = node.contains {
                contained += usize::from(self.fits(wanted, item)?);
            }
        }
        if let Some((_, allowed)) = &node.contains {
            within(allowed, contained, json, ["contains", "maxContains"])?;
        }
        within(&node.item_count, count, json, ["minItems", "maxItems"])
    }

    /// Readers differ in which value of a repeated name they take, so each must fit.
    fn object(&mut self, node: &'a Node, json: Json<'a>) -> Outcome<'a> {
        let needs_names = !node.required.is_empty()
            || !node.dependencies.is_empty()
            || node.property_count != Count::default();
        let mut names = BTreeSet::new();
        for (key, value) in json.members() {
            self.steps.scan(key.raw())?;
            let name = key.text();
            let declared = node.properties.get(&*name);
            let mut other = node.other_properties;
            for (pattern, inner) in &node.pattern_properties {
                if self.schema.patterns.is_match(*pattern, &name, &mut self.steps)? {
                    self.check(*inner, value)?;
                    other = ANYTHING;
                }
            }
            self.check(declared.copied().unwrap_or(other), value)?;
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

    fn combined(&mut self, node: &Node, json: Json<'a>) -> Outcome<'a> {
        for part in &node.all_of {
            self.check(*part, json)?;
        }
        for (keyword, choices, enough) in [("anyOf", &node.any_of, 1), ("oneOf", &node.one_of, 2)] {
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
                2 => return Err(Wrong::Value(json, "several alternatives of {} fit", keyword)),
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
