//! Compares the subschemas that apply to the properties of an object or to the items of an array.

use std::collections::BTreeSet;

use super::changes::{ADDED, CLOSED, KEYWORD, REMOVED, Verdict, passes, unless};
use super::given::{Given, Subschema};
use super::{Check, Policy};
use crate::document::{Document, quoted};
use crate::json_schema::node::{ALL_TYPES, ANYTHING, ARRAY, NOTHING, NodeId, STRING, Types};
use crate::json_schema::pattern::are_disjoint;
use crate::steps::{Exhausted, Steps};

/// A class of properties or items that the compared subschemas treat alike.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Member<'a> {
    Named(&'a str),
    /// The undeclared properties that match a pattern of the writer.
    Matching(&'a str),
    /// The undeclared properties that match no pattern of the writer.
    Other,
    /// The last position stands for all later ones too.
    Item(usize),
}

/// Whose rules are asked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side<'a> {
    Reader,
    /// With a further pattern that the name of the property is known to match.
    Writer(Option<&'a str>),
}

/// A subschema that a keyword applies to a member.
pub struct Rule<'a> {
    pub target: Subschema<'a>,
    /// The key in `patternProperties`.
    pattern: Option<&'a str>,
    /// Whether the rule applies to the whole class, and not only to some names of it.
    pub is_certain: bool,
}

impl<'a> Member<'a> {
    /// The classes of items or of properties, with the names and positions that `declaring` has.
    pub fn all(
        kind: Types,
        declaring: &[Subschema<'a>],
        given: &Given<'a>,
        steps: &mut Steps,
    ) -> Result<BTreeSet<Member<'a>>, Exhausted> {
        if kind == ARRAY {
            let last = declaring.iter().map(|part| part.first_items.len()).max().unwrap_or(0);
            let most = given.count(|node| &node.item_count).end.saturating_sub(1);
            steps.take(last)?;
            return Ok((0..most.min(last + 1)).map(Member::Item).collect());
        }
        let mut members = BTreeSet::from([Member::Other]);
        for part in declaring {
            for name in part.node().properties.keys() {
                steps.scan(name)?;
                members.insert(Member::Named(name));
            }
        }
        Ok(members)
    }
}

impl<'a> Check<'a> {
    /// Compares the items or the properties, depending on the one type that `given` has.
    pub(super) fn members(&mut self, read: Subschema<'a>, given: &Given<'a>) -> Verdict<'a> {
        let is_array = given.types == ARRAY;
        let rest = if is_array { read.unevaluated_items } else { read.unevaluated_properties };
        let has_only_names = read.other_properties == ANYTHING
            && read.pattern_properties.is_empty()
            && rest == ANYTHING;
        let members = if has_only_names && !is_array {
            Member::all(given.types, &[read], given, self.steps)?
        } else {
            self.classes(read, given)?
        };
        for member in members.iter().copied() {
            for rule in self.rules(read, member, Side::Reader)? {
                // The class of the same pattern stands for all names that match the pattern.
                let same = rule.pattern.map(Member::Matching).filter(|same| members.contains(same));
                if !matches!(member, Member::Named(_)) && same.is_some_and(|same| same != member) {
                    continue;
                }
                let written = self.applying(given, member, rule.pattern)?;
                let verdict = self.reads(rule.target, written);
                self.explain(verdict, read, given, member, &rule)?;
            }
            if rest != ANYTHING {
                let rule = Rule { target: read.at(rest), pattern: None, is_certain: false };
                let verdict = self.nested(|check| check.unevaluated(read, given, member));
                self.explain(verdict, read, given, member, &rule)?;
            }
        }
        Ok(())
    }

    /// Names the change behind a failure, unless the policy LENIENT allows that change.
    fn explain(
        &mut self,
        verdict: Verdict<'a>,
        read: Subschema<'a>,
        given: &Given<'a>,
        member: Member<'a>,
        rule: &Rule<'a>,
    ) -> Verdict<'a> {
        if passes(verdict)? {
            return Ok(());
        }
        let is_closed = rule.target.refused_types == ALL_TYPES;
        let written = self.applying(given, member, rule.pattern)?;
        let mut was_open = true;
        for part in written {
            was_open &= passes(self.reads(part, Vec::new()))?;
        }
        let (is_declared, was_declared) = match member {
            Member::Item(_) => return verdict,
            Member::Named(name) => {
                (read.properties.contains_key(name), self.declares(given, name)?)
            }
            Member::Matching(_) | Member::Other => (false, false),
        };
        if self.policy == Policy::Lenient
            && (was_open && !was_declared || is_closed && !is_declared)
        {
            return Ok(());
        }
        match member {
            Member::Named(name) if is_declared => {
                unless(was_declared || !was_open, rule.target, &ADDED, name)?;
            }
            Member::Named(name) => unless(!is_closed, read, &REMOVED, name)?,
            _ => unless(rule.pattern.is_some() || !is_closed && !was_open, read, &CLOSED, "")?,
        }
        verdict
    }

    /// Whether the writer declares a property, perhaps in only one of the cases that are still open.
    fn declares(&mut self, given: &Given<'a>, name: &str) -> Verdict<'a, bool> {
        let mut parts = given.facts.clone();
        for (part, _) in &given.splits {
            parts.extend(part.with_branches(self.steps)?);
        }
        Ok(parts.iter().any(|part| !part.is_reader && part.properties.contains_key(name)))
    }

    /// The classes that `read` or the writer tell apart. Together they cover all members of the value.
    fn classes(
        &mut self,
        read: Subschema<'a>,
        given: &Given<'a>,
    ) -> Verdict<'a, BTreeSet<Member<'a>>> {
        let mut parts = given.facts.clone();
        for fact in &given.facts {
            if fact.unevaluated_items != ANYTHING || fact.unevaluated_properties != ANYTHING {
                parts.extend(fact.with_branches(self.steps)?);
            }
        }
        let mut members =
            Member::all(given.types, &[&parts[..], &[read]].concat(), given, self.steps)?;
        for part in parts.iter().filter(|_| given.types != ARRAY) {
            for (pattern, _) in &part.pattern_properties {
                let text = part.schema.patterns.text(*pattern);
                self.steps.scan(text)?;
                members.insert(Member::Matching(text));
            }
        }
        Ok(members)
    }

    /// The subschemas that a member of the writer certainly fits. Its name is known to match `matched`.
    pub(super) fn applying(
        &mut self,
        given: &Given<'a>,
        member: Member<'a>,
        matched: Option<&str>,
    ) -> Verdict<'a, Vec<Subschema<'a>>> {
        let mut written = Vec::new();
        for fact in &given.facts {
            let rules = self.rules(*fact, member, Side::Writer(matched))?;
            written.extend(rules.iter().filter(|rule| rule.is_certain).map(|rule| rule.target));
            let rest = member.unevaluated(*fact);
            if rest.id != ANYTHING && !self.may_evaluate(*fact, member, false)? {
                written.push(rest);
            }
        }
        Ok(written)
    }

    /// The subschemas that `part` itself may apply to a member, without those of the `unevaluated` keywords.
    pub(super) fn rules(
        &mut self,
        part: Subschema<'a>,
        member: Member<'a>,
        side: Side,
    ) -> Verdict<'a, Vec<Rule<'a>>> {
        let rule =
            |id: NodeId, pattern, is_certain| Rule { target: part.at(id), pattern, is_certain };
        let mut rules = Vec::new();
        self.steps.scan(if let Member::Named(name) = member { name } else { "" })?;
        match member {
            Member::Item(position) => {
                let id = *part.first_items.get(position).unwrap_or(&part.other_items);
                return Ok(Vec::from_iter((id != ANYTHING).then(|| rule(id, None, true))));
            }
            Member::Named(name) => {
                rules.extend(part.properties.get(name).map(|id| rule(*id, None, true)));
            }
            Member::Matching(_) | Member::Other => {}
        }
        let patterns = &part.schema.patterns;
        for (pattern, id) in &part.pattern_properties {
            let text = patterns.text(*pattern);
            self.steps.scan(text)?;
            let matches = match member {
                _ if side == Side::Writer(Some(text)) => Some(true),
                Member::Named(name) if patterns.can_check(*pattern) => {
                    Some(patterns.is_match(*pattern, name, self.steps)?)
                }
                Member::Matching(known) if known == text => Some(true),
                Member::Matching(known) if are_disjoint(known, text) => Some(false),
                Member::Other if side != Side::Reader => Some(false),
                _ => None,
            };
            if matches != Some(false) {
                rules.push(rule(*id, Some(text), matches.is_some()));
            }
        }
        if part.other_properties != ANYTHING && !rules.iter().any(|rule| rule.is_certain) {
            rules.push(rule(part.other_properties, None, rules.is_empty()));
        }
        Ok(rules)
    }

    /// Each name that the writer allows must fit the reader's `propertyNames`.
    pub(super) fn property_names(&mut self, read: Subschema<'a>, given: &Given<'a>) -> Verdict<'a> {
        if read.property_names == ANYTHING {
            return Ok(());
        }
        let allowed = read.at(read.property_names);
        let written = Vec::from_iter(given.facts.iter().map(|fact| fact.at(fact.property_names)));
        let names = Given::of(&written, self.steps)?.of_types(STRING, self.steps)?;
        if passes(self.accepts_if_possible(allowed, &names))? {
            return Ok(());
        }
        for member in self.classes(read, given)? {
            let is_allowed = match member {
                Member::Named(name) => match Document::parse(quoted(name).into()) {
                    Ok(name) => self.accepts_value(allowed, &names, name.root())?,
                    Err(_) => false,
                },
                _ => false,
            };
            let written = self.applying(given, member, None)?;
            let is_kept = is_allowed || passes(self.reads(read.at(NOTHING), written))?;
            unless(is_kept, read, &KEYWORD, "propertyNames")?;
        }
        Ok(())
    }
}
