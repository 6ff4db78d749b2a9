//! Whether a reader's JSON Schema accepts every value that a writer's accepts.
//!
//! The check looks for a proof, and refuses the change if it finds none. It collects what is known
//! about a writer's value in a [`Given`], and each keyword of the reader must follow from that.
//! If a keyword does not follow at once, the check tries each case of the writer's `anyOf`, `oneOf`
//! or `if`. A case that no value can meet needs no proof.
//!
//! Two exceptions are the same as in Confluent's registry: a property with a default may become
//! required, and the policy LENIENT lets properties come and go and compares `oneOf` as `anyOf`.

mod changes;
mod given;
mod keywords;
mod members;
mod unchanged;
mod unevaluated;

use std::collections::BTreeMap;

use self::changes::{CHOICE, CONDITION, Failure, OVERLAP, TYPE, Verdict, passes, unless};
use self::given::{Condition, Given, Group, Subschema};
use self::members::Member;
use self::unchanged::Unchanged;
use super::node::{ANYTHING, NOTHING, NodeId, OBJECT, Schema, Types, type_name};
use crate::limits::MAX_COMPARISON_DEPTH;
use crate::steps::{Exhausted, Findings, Steps};

/// What a pair of subschemas costs: its verdict stays in memory until the check ends.
const PAIR_STEPS: usize = 32;

/// What each further subschema in such a note costs.
const LINK_STEPS: usize = 8;

/// Which exceptions apply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Policy {
    /// No exception. Under `not` and `if`, an exception would have the opposite effect.
    Exact,
    Strict,
    Lenient,
}

/// The reader's subschema, and the subschemas that the writer's value fits.
type Pair<'a> = (Policy, Subschema<'a>, Vec<Subschema<'a>>);

struct Check<'a> {
    policy: Policy,
    steps: &'a mut Steps,
    depth: usize,
    unchanged: Unchanged<'a>,
    /// A pair that is being compared counts as compatible, which ends recursion.
    verdicts: BTreeMap<Pair<'a>, Verdict<'a>>,
    /// The pairs that count as compatible. If one fails, those after it may have relied on it.
    assumed: Vec<Pair<'a>>,
}

pub fn cannot_read(
    reader: &Schema,
    writer: &Schema,
    is_lenient: bool,
    steps: &mut Steps,
) -> Result<Findings, Exhausted> {
    let mut check = Check {
        policy: if is_lenient { Policy::Lenient } else { Policy::Strict },
        steps,
        depth: 0,
        unchanged: Unchanged::default(),
        verdicts: BTreeMap::new(),
        assumed: Vec::new(),
    };
    let read = Subschema { schema: reader, is_reader: true, id: reader.root };
    let written = Subschema { schema: writer, is_reader: false, id: writer.root };
    let verdict = check.reads(read, vec![written]);
    let mut findings = Findings::default();
    match verdict.and_then(|()| check.dynamic_targets(read, written)) {
        Ok(()) => {}
        Err(Failure::Exhausted) => return Err(Exhausted),
        Err(Failure::Changed(part, (code, what), name)) => {
            let path = part.schema.path(part.id);
            findings.add(code, &[&path], format_args!("{}", what.replace("{}", name)));
        }
    }
    Ok(findings)
}

impl<'a> Check<'a> {
    /// Whether `read` accepts each value that fits all of `written`.
    fn reads(&mut self, read: Subschema<'a>, mut written: Vec<Subschema<'a>>) -> Verdict<'a> {
        self.steps.take(1 + written.len())?;
        if read.id == ANYTHING {
            return Ok(());
        }
        written.retain(|part| part.id != ANYTHING);
        written.sort_unstable();
        written.dedup();
        let pair = (self.policy, read, written);
        if let Some(verdict) = self.verdicts.get(&pair) {
            return *verdict;
        }
        self.steps.take(PAIR_STEPS + LINK_STEPS * pair.2.len())?;
        let earlier = self.assumed.len();
        self.assumed.push(pair.clone());
        self.verdicts.insert(pair.clone(), Ok(()));
        let given = Given::of(&pair.2, self.steps)?;
        let verdict = self.accepts_if_possible(read, &given);
        if verdict.is_err() {
            for doubtful in self.assumed.split_off(earlier) {
                self.verdicts.remove(&doubtful);
            }
            self.verdicts.insert(pair, verdict);
        }
        verdict
    }

    /// A `$dynamicRef` may lead to any dynamic anchor, so the anchors are compared in their order.
    fn dynamic_targets(&mut self, read: Subschema<'a>, written: Subschema<'a>) -> Verdict<'a> {
        for (position, target) in read.schema.dynamic_targets.iter().enumerate() {
            let earlier = written.schema.dynamic_targets.get(position);
            self.reads(read.at(*target), Vec::from_iter(earlier.map(|id| written.at(*id))))?;
        }
        Ok(())
    }

    /// Whether `read` accepts each value that meets `given`.
    fn accepts(&mut self, read: Subschema<'a>, given: &Given<'a>) -> Verdict<'a> {
        if self.any_unchanged(read, &given.facts)? {
            return Ok(());
        }
        for part in read.with_all_of(self.steps)? {
            if part == read || !self.any_unchanged(part, &given.facts)? {
                self.follows(part, None, given)?;
                part.groups().try_for_each(|group| self.follows(part, Some(group), given))?;
            }
        }
        Ok(())
    }

    fn accepts_if_possible(&mut self, read: Subschema<'a>, given: &Given<'a>) -> Verdict<'a> {
        let verdict = self.accepts(read, given);
        if passes(verdict)? || self.is_contradictory(given)? { Ok(()) } else { verdict }
    }

    /// Whether `part` refuses each value that meets `given`.
    fn excludes(&mut self, part: Subschema<'a>, given: &Given<'a>) -> Verdict<'a, bool> {
        let both = given.assuming(Condition::Fits(part), self.steps)?;
        Ok(self.is_contradictory(&both)? || passes(self.accepts(part.at(NOTHING), &both))?)
    }

    /// Whether a group of keywords of `read` follows from `given`. `None` stands for the keywords outside of groups.
    fn follows(
        &mut self,
        read: Subschema<'a>,
        group: Option<Group>,
        given: &Given<'a>,
    ) -> Verdict<'a> {
        if given.types == 0 || self.accepts_listed_values(read, given)? {
            return Ok(());
        }
        if let Some(group) = group
            && self.has_unchanged_group(read, group, given)?
        {
            return Ok(());
        }
        self.nested(|check| {
            // The reader's alternatives mostly correspond to the writer's, so the cases come first.
            let is_choice = matches!(group, Some(Group::AnyOf | Group::OneOf));
            let mut attempts = Vec::from_iter(given.splits.iter().copied().map(Some));
            attempts.insert(if is_choice { attempts.len() } else { 0 }, None);
            let mut failures = Vec::new();
            for split in attempts {
                let verdict = match (split, group) {
                    (Some((part, split)), _) => {
                        check.follows_in_each_case(read, group, given, part, split)
                    }
                    (None, None) => check.keywords(read, given),
                    (None, Some(Group::If)) => check.conditional(read, given),
                    (None, Some(group)) => check.chooses(read, group, given),
                };
                if passes(verdict)? {
                    return Ok(());
                }
                // The failure of one of the writer's alternatives says most.
                let is_telling = split.is_some_and(|(_, split)| split != Group::If);
                failures.insert(if is_telling { 0 } else { failures.len() }, verdict);
            }
            failures[0]
        })
    }

    fn follows_in_each_case(
        &mut self,
        read: Subschema<'a>,
        group: Option<Group>,
        given: &Given<'a>,
        part: Subschema<'a>,
        split: Group,
    ) -> Verdict<'a> {
        let cases = if split == Group::If { 2 } else { part.group(split).len() };
        for position in 0..cases {
            let case = given.case(part, split, position, self.steps)?;
            let verdict = self.follows(read, group, &case);
            if !passes(verdict)? && !self.is_contradictory(&case)? {
                return verdict;
            }
        }
        Ok(())
    }

    fn conditional(&mut self, read: Subschema<'a>, given: &Given<'a>) -> Verdict<'a> {
        let condition = read.at(read.condition.unwrap_or(ANYTHING));
        let branches = [
            (Condition::Fits(condition), read.then),
            (Condition::Fails(condition), read.otherwise),
        ];
        for (condition, branch) in branches.into_iter().filter(|(_, id)| *id != ANYTHING) {
            let case = given.assuming(condition, self.steps)?;
            let is_kept = passes(self.accepts_if_possible(read.at(branch), &case))?;
            unless(is_kept, read.at(branch), &CONDITION, "")?;
        }
        Ok(())
    }

    /// Each type of the writer may have another alternative of the reader.
    fn chooses(&mut self, read: Subschema<'a>, group: Group, given: &Given<'a>) -> Verdict<'a> {
        let choices = read.group(group);
        let kinds = (0..Types::BITS).map(|bit| given.types & (1 << bit));
        for kind in kinds.filter(|kind| *kind != 0) {
            let given = given.of_types(kind, self.steps)?;
            let verdict = self.alternative(read, &choices, &given).and_then(|chosen| {
                if group == Group::OneOf && self.policy != Policy::Lenient {
                    for position in (0..choices.len()).filter(|position| *position != chosen) {
                        let rival = read.at(choices[position]);
                        unless(self.excludes(rival, &given)?, rival, &OVERLAP, type_name(kind))?;
                    }
                }
                Ok(())
            });
            if !passes(verdict)? && !self.is_contradictory(&given)? {
                return verdict;
            }
        }
        Ok(())
    }

    /// The position of an alternative that accepts each value that meets `given`.
    fn alternative(
        &mut self,
        read: Subschema<'a>,
        choices: &[NodeId],
        given: &Given<'a>,
    ) -> Verdict<'a, usize> {
        let mut near = Vec::new();
        for position in (0..choices.len()).map(|step| (given.position + step) % choices.len()) {
            let choice = read.at(choices[position]);
            match self.accepts(choice, given) {
                Ok(()) => return Ok(position),
                Err(Failure::Exhausted) => return Err(Failure::Exhausted),
                Err(Failure::Changed(part, &TYPE, _)) if part == choice => {}
                Err(failure) => near.push(failure),
            }
        }
        let general = Failure::Changed(read, &CHOICE, type_name(given.types));
        Err(if let [only] = near[..] { only } else { general })
    }

    /// Whether no value can meet `given`. The cheap tests come first, because each pair of alternatives gets here.
    fn is_contradictory(&mut self, given: &Given<'a>) -> Verdict<'a, bool> {
        let types = given.types_within_bounds();
        if types == 0 {
            return Ok(true);
        }
        if let Some(listing) = given.listing() {
            return self.accepts_listed_values(listing.at(NOTHING), given);
        }
        let mut required = Vec::new();
        for name in given.required().take_while(|_| types == OBJECT) {
            let written = self.applying(given, Member::Named(name), None)?;
            if self.have_no_common_value(&written)? {
                return Ok(true);
            }
            required.push(written);
        }
        for refused in &given.refused {
            if self.any_unchanged(*refused, &given.facts)? {
                return Ok(true);
            }
        }
        self.exactly(|check| {
            for written in required {
                if let Some(nothing) = written.first().map(|part| part.at(NOTHING))
                    && passes(check.reads(nothing, written))?
                {
                    return Ok(true);
                }
            }
            let mut rest = given.of_types(types, check.steps)?;
            for refused in std::mem::take(&mut rest.refused) {
                if passes(check.accepts(refused, &rest))? {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    fn exactly<T>(&mut self, prove: impl FnOnce(&mut Self) -> Verdict<'a, T>) -> Verdict<'a, T> {
        let outer = std::mem::replace(&mut self.policy, Policy::Exact);
        let verdict = self.nested(prove);
        self.policy = outer;
        verdict
    }

    fn nested<T>(&mut self, prove: impl FnOnce(&mut Self) -> Verdict<'a, T>) -> Verdict<'a, T> {
        if self.depth == MAX_COMPARISON_DEPTH {
            return Err(Failure::Exhausted);
        }
        self.steps.take(1)?;
        self.depth += 1;
        let verdict = prove(self);
        self.depth -= 1;
        verdict
    }
}
