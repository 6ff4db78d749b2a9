//! Whether the keywords of one subschema follow from what is known about the writer's value.

use std::collections::BTreeMap;
use std::ops::Range;

use super::changes::{KEYWORD, REQUIRED, TYPE, VALUE, Verdict, passes, unless};
use super::given::{Condition, Given, Subschema};
use super::members::Member;
use super::{Check, Policy};
use crate::document::{Json, Number};
use crate::json_schema::node::{
    ARRAY, Count, FRACTION, NOTHING, NUMBER, Node, OBJECT, STRING, type_name,
};
use crate::json_schema::validate::fits;
use crate::limits::BYTES_PER_STEP;

impl<'a> Check<'a> {
    pub(super) fn keywords(&mut self, read: Subschema<'a>, given: &Given<'a>) -> Verdict<'a> {
        let refused = read.refused_types & given.types;
        unless(refused == 0, read, &TYPE, type_name(refused))?;
        let pattern = read.pattern.map_or("", |pattern| read.schema.patterns.text(pattern));
        let divisions = read.multiple_of.map_or(0, |divisor| divisor.bits() as usize);
        self.steps.take(given.facts.len() * (1 + divisions + pattern.len() / BYTES_PER_STEP))?;
        if let Some(values) = &read.values {
            let listed = given.listing().and_then(|fact| fact.node().values.as_ref());
            unless(listed.is_some(), read, &KEYWORD, "enum or const")?;
            for value in listed.into_iter().flat_map(BTreeMap::keys) {
                self.steps.scan(value)?;
                unless(values.contains_key(value), read, &VALUE, value)?;
            }
        }
        if let Some(keyword) = stricter_keyword(read, given) {
            return unless(false, read, &KEYWORD, keyword);
        }
        for keyword in &read.node().opaque {
            let is_kept = given.facts.iter().any(|fact| fact.opaque.contains(keyword));
            unless(is_kept, read, &KEYWORD, &keyword.0)?;
        }
        if let Some(refused) = read.not {
            unless(self.excludes(read.at(refused), given)?, read, &KEYWORD, "\"not\"")?;
        }
        if given.types & ARRAY != 0 {
            let given = given.of_types(ARRAY, self.steps)?;
            self.members(read, &given)?;
            self.contains(read, &given)?;
        }
        if given.types & OBJECT != 0 {
            let given = given.of_types(OBJECT, self.steps)?;
            self.members(read, &given)?;
            self.presence(read, &given)?;
            self.property_names(read, &given)?;
        }
        Ok(())
    }

    /// If the writer lists its values in `enum` or `const`, validation gives an exact answer.
    pub(super) fn accepts_listed_values(
        &mut self,
        read: Subschema<'a>,
        given: &Given<'a>,
    ) -> Verdict<'a, bool> {
        let Some(listing) = given.listing() else { return Ok(false) };
        let document = &listing.schema.documents[listing.place.0].1;
        for index in listing.values.iter().flat_map(BTreeMap::values) {
            if !self.accepts_value(read, given, document.at(*index))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether `read` accepts the value, or the value does not meet `given`.
    pub(super) fn accepts_value(
        &mut self,
        read: Subschema<'a>,
        given: &Given<'a>,
        value: Json,
    ) -> Verdict<'a, bool> {
        // The last facts are the most specific ones, and so refuse soonest.
        let facts = given.facts.iter().rev().map(|fact| (*fact, false));
        let refused = given.refused.iter().map(|part| (*part, true));
        for (part, outcome) in [(read, true)].into_iter().chain(facts).chain(refused) {
            if fits(part.schema, part.id, value, self.steps)? == Some(outcome) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A quick test for the property that tells alternatives apart: two `const` with different values.
    pub(super) fn have_no_common_value(&mut self, parts: &[Subschema<'a>]) -> Verdict<'a, bool> {
        let mut constants = parts.iter().filter(|part| part.is_constant());
        let first = constants.next().and_then(|part| part.values.as_ref()?.keys().next());
        let Some(first) = first else { return Ok(false) };
        self.steps.scan(first)?;
        Ok(constants.flat_map(|part| &part.values).any(|values| !values.contains_key(first)))
    }

    fn presence(&mut self, read: Subschema<'a>, given: &Given<'a>) -> Verdict<'a> {
        for name in &read.node().required {
            given.facts.iter().try_for_each(|_| self.steps.scan(name))?;
            let has_default = read.properties.get(name).is_some_and(|id| read.at(*id).has_default);
            let is_excused = has_default && self.policy != Policy::Exact;
            self.steps.scan(name)?;
            unless(is_excused || given.requires(name), read, &REQUIRED, name)?;
        }
        for (name, needed) in &read.node().dependencies {
            let case = given.assuming(Condition::Has(name), self.steps)?;
            self.accepts_if_possible(read.at(*needed), &case)?;
        }
        Ok(())
    }

    fn contains(&mut self, read: Subschema<'a>, given: &Given<'a>) -> Verdict<'a> {
        let Some((wanted, Count(allowed))) = &read.contains else { return Ok(()) };
        let wanted = read.at(*wanted);
        let length = given.count(|node| &node.item_count);
        let mut has_enough = allowed.start == 0;
        let mut has_few_enough = length.end <= allowed.end;
        for fact in &given.facts {
            let Some((found, Count(count))) = &fact.contains else { continue };
            let found = fact.at(*found);
            has_enough = has_enough
                || count.start >= allowed.start && self.reads_items(wanted, given, Some(found))?;
            has_few_enough = has_few_enough
                || count.end <= allowed.end
                    && self.exactly(|check| check.reads_items(found, given, Some(wanted)))?;
        }
        has_enough =
            has_enough || length.start >= allowed.start && self.reads_items(wanted, given, None)?;
        unless(has_enough, read, &KEYWORD, "contains or minContains")?;
        has_few_enough =
            has_few_enough || self.reads_items(read.at(NOTHING), given, Some(wanted))?;
        unless(has_few_enough, read, &KEYWORD, "contains or maxContains")
    }

    /// Whether `read` accepts each item, or each item that fits `only`.
    fn reads_items(
        &mut self,
        read: Subschema<'a>,
        given: &Given<'a>,
        only: Option<Subschema<'a>>,
    ) -> Verdict<'a, bool> {
        for item in Member::all(given.types, &given.facts, given, self.steps)? {
            let mut written = self.applying(given, item, None)?;
            written.extend(only);
            if !passes(self.reads(read, written))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn stricter_keyword(read: Subschema, given: &Given) -> Option<&'static str> {
    let covers = |keyword: fn(&Node) -> &Count| {
        let Range { start, end } = given.count(keyword);
        keyword(&read).0.start <= start && keyword(&read).0.end >= end
    };
    let is_above = |bound| given.maximum().is_some_and(|theirs| theirs <= bound);
    let divides = |divisor| {
        let one = Number::parse("1").filter(|_| given.types & FRACTION == 0);
        let mut factors = given.facts.iter().filter_map(|fact| fact.multiple_of).chain(one);
        factors.any(|factor| factor.is_multiple_of(divisor))
    };
    let is_same = |pattern| {
        let text = |fact: &Subschema<'_>| {
            fact.pattern.is_some_and(|id| {
                fact.schema.patterns.text(id) == read.schema.patterns.text(pattern)
            })
        };
        given.facts.iter().any(text)
    };
    let is_unique = given.facts.iter().any(|fact| fact.has_unique_items);
    let keywords = [
        (NUMBER, "minimum", read.minimum <= given.minimum()),
        (NUMBER, "maximum", read.maximum.is_none_or(is_above)),
        (NUMBER, "multipleOf", read.multiple_of.is_none_or(divides)),
        (STRING, "minLength or maxLength", covers(|node| &node.length)),
        (STRING, "pattern", read.pattern.is_none_or(is_same)),
        (ARRAY, "minItems or maxItems", covers(|node| &node.item_count)),
        (ARRAY, "uniqueItems", !read.has_unique_items || is_unique),
        (OBJECT, "count of properties", covers(|node| &node.property_count)),
    ];
    let stricter =
        keywords.into_iter().find(|(kind, _, is_kept)| kind & given.types != 0 && !is_kept);
    stricter.map(|(_, keyword, _)| keyword)
}
