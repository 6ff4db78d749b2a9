//! Compares `unevaluatedProperties` and `unevaluatedItems`. They apply to the members of a value
//! that no other keyword has evaluated, also not one in a fitting branch such as `allOf` or `then`.

use super::Check;
use super::changes::{Verdict, passes};
use super::given::{Condition, Given, Subschema};
use super::members::{Member, Side};
use crate::json_schema::node::ANYTHING;

impl Member<'_> {
    /// The `unevaluated` keyword of `part` for this kind of member.
    pub fn unevaluated(self, part: Subschema<'_>) -> Subschema<'_> {
        let is_item = matches!(self, Member::Item(_));
        part.at(if is_item { part.unevaluated_items } else { part.unevaluated_properties })
    }

    /// The `contains` of `part`, if the items that fit it count as evaluated.
    fn evaluating_contains(self, part: Subschema<'_>) -> Option<Subschema<'_>> {
        let (id, _) = part.contains.as_ref()?;
        (part.contains_evaluates && matches!(self, Member::Item(_))).then_some(part.at(*id))
    }
}

/// The reader's subschema with the `unevaluated` keyword, and the member in question.
type Question<'a> = (Subschema<'a>, Member<'a>);

impl<'a> Check<'a> {
    /// Whether a member of the writer passes the `unevaluated` keyword of `read`.
    pub(super) fn unevaluated(
        &mut self,
        read: Subschema<'a>,
        given: &Given<'a>,
        member: Member<'a>,
    ) -> Verdict<'a> {
        // The branches that matter are visited one by one below, so no case needs to be split.
        let given = &given.unsplit(0, self.steps)?;
        // The writer either leaves the member to its own keyword, or evaluates it in some branch.
        for fact in &given.facts {
            let rest = member.unevaluated(*fact);
            if rest.id != ANYTHING
                && passes(self.covers((read, member), given, Some(rest)))?
                && self.covers_evaluated((read, member), *fact, false, given)?
            {
                return Ok(());
            }
        }
        self.covers((read, member), given, None)
    }

    /// Whether the reader evaluates the member, or else accepts its value, which is known to fit `fitting`.
    fn covers(
        &mut self,
        (read, member): Question<'a>,
        given: &Given<'a>,
        fitting: Option<Subschema<'a>>,
    ) -> Verdict<'a> {
        let mut written = self.applying(given, member, None)?;
        written.extend(fitting);
        let verdict = self.reads(member.unevaluated(read), written.clone());
        if passes(verdict)? || self.evaluates((read, member), false, given, &written)? {
            return Ok(());
        }
        verdict
    }

    /// Whether the reader covers the member in each case in which `written` evaluates it.
    fn covers_evaluated(
        &mut self,
        question: Question<'a>,
        written: Subschema<'a>,
        is_branch: bool,
        given: &Given<'a>,
    ) -> Verdict<'a, bool> {
        let member = question.1;
        if is_branch && passes(self.covers(question, given, None))? {
            return Ok(true);
        }
        if is_branch && member.unevaluated(written).id != ANYTHING {
            return Ok(false);
        }
        let rules = self.rules(written, member, Side::Writer(None))?;
        let targets = rules.iter().map(|rule| rule.target);
        for target in targets.chain(member.evaluating_contains(written)) {
            if !passes(self.covers(question, given, Some(target)))? {
                return Ok(false);
            }
        }
        for (position, (branch, condition)) in written.branches().into_iter().enumerate() {
            if self.may_evaluate(branch, member, true)? {
                let fits = Condition::Fits(branch);
                let case = given.unsplit(position, self.steps)?;
                let case = case.assuming(condition.unwrap_or(fits), self.steps)?;
                let case = case.assuming(fits, self.steps)?;
                if !self.nested(|check| check.covers_evaluated(question, branch, true, &case))? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Whether `read` certainly evaluates the member, whose value fits `written`.
    fn evaluates(
        &mut self,
        (read, member): Question<'a>,
        is_branch: bool,
        given: &Given<'a>,
        written: &[Subschema<'a>],
    ) -> Verdict<'a, bool> {
        let has_rest = !matches!(member, Member::Item(_)) && read.other_properties != ANYTHING
            || is_branch && member.unevaluated(read).id != ANYTHING;
        if has_rest || self.rules(read, member, Side::Reader)?.iter().any(|rule| rule.is_certain) {
            return Ok(true);
        }
        if let Some(wanted) = member.evaluating_contains(read)
            && passes(self.reads(wanted, written.to_vec()))?
        {
            return Ok(true);
        }
        let mut branches = read.branches();
        self.steps.take(branches.len())?;
        let first = given.position.min(branches.len());
        branches.rotate_left(first);
        for (branch, condition) in branches {
            if self.nested(|check| check.evaluates((branch, member), true, given, written))?
                && condition.map_or(Ok(true), |condition| self.is_met(condition, branch, given))?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_met(
        &mut self,
        condition: Condition<'a>,
        branch: Subschema<'a>,
        given: &Given<'a>,
    ) -> Verdict<'a, bool> {
        match condition {
            Condition::Fits(part) if part == branch => passes(self.accepts(part, given)),
            Condition::Fits(part) => self.exactly(|check| passes(check.accepts(part, given))),
            Condition::Fails(part) => self.excludes(part, given),
            Condition::Has(name) => Ok(given.requires(name)),
        }
    }

    /// Whether a subschema of the writer evaluates the member in any case. Its own `unevaluated`
    /// keyword counts only if it is a branch of the subschema in question.
    pub(super) fn may_evaluate(
        &mut self,
        written: Subschema<'a>,
        member: Member<'a>,
        is_branch: bool,
    ) -> Verdict<'a, bool> {
        for part in written.with_branches(self.steps)? {
            if (is_branch || part != written) && member.unevaluated(part).id != ANYTHING
                || member.evaluating_contains(part).is_some()
                || !self.rules(part, member, Side::Writer(None))?.is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
