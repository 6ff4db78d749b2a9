//! What the check of compatibility knows about a value of the writer.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::{Deref, Range};

use crate::document::Number;
use crate::json_schema::node::{
    ALL_TYPES, ANYTHING, ARRAY, Count, NUMBER, Node, NodeId, OBJECT, STRING, Schema, Types,
};
use crate::steps::{Exhausted, Steps};

/// The subschemas or names that one step copies.
const COPIES_PER_STEP: usize = 8;

/// A subschema of the reader or of the writer.
#[derive(Clone, Copy)]
pub struct Subschema<'a> {
    pub schema: &'a Schema,
    pub is_reader: bool,
    pub id: NodeId,
}

/// Keywords that divide the values of a subschema into cases.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Group {
    AnyOf,
    OneOf,
    /// With `then` and `else`.
    If,
}

/// A statement about a value.
#[derive(Clone, Copy)]
pub enum Condition<'a> {
    Fits(Subschema<'a>),
    Fails(Subschema<'a>),
    /// The value is an object with this property.
    Has(&'a str),
}

#[derive(Clone, Default)]
pub struct Given<'a> {
    /// The subschemas that the value fits, with those of their `allOf` and `$ref`.
    pub facts: Vec<Subschema<'a>>,
    /// The subschemas that the value does not fit.
    pub refused: Vec<Subschema<'a>>,
    /// The properties that the value has, besides those that the facts require.
    present: Vec<&'a str>,
    /// The groups whose cases may still be tried one by one.
    pub splits: Vec<(Subschema<'a>, Group)>,
    pub types: Types,
    /// The position of the writer's alternative. The search among the reader's alternatives begins there.
    pub position: usize,
}

impl<'a> Subschema<'a> {
    /// Another subschema of the same side.
    pub fn at(self, id: NodeId) -> Subschema<'a> {
        Subschema { id, ..self }
    }

    pub fn node(self) -> &'a Node {
        &self.schema.nodes[self.id]
    }

    pub fn group(self, group: Group) -> Cow<'a, [NodeId]> {
        match (group, self.condition) {
            (Group::AnyOf, _) => self.node().any_of.as_slice().into(),
            (Group::OneOf, _) => self.node().one_of.as_slice().into(),
            (Group::If, Some(condition)) => vec![condition, self.then, self.otherwise].into(),
            (Group::If, None) => Cow::default(),
        }
    }

    pub fn groups(self) -> impl Iterator<Item = Group> {
        let all = [Group::AnyOf, Group::OneOf, Group::If].into_iter();
        all.filter(move |group| !self.group(*group).is_empty())
    }

    /// The subschemas that apply to the same value, each with the condition under which it counts.
    pub fn branches(self) -> Vec<(Subschema<'a>, Option<Condition<'a>>)> {
        let node = self.node();
        let mut branches = Vec::from_iter(node.all_of.iter().map(|id| (self.at(*id), None)));
        for id in node.any_of.iter().chain(&node.one_of).chain(&node.condition) {
            branches.push((self.at(*id), Some(Condition::Fits(self.at(*id)))));
        }
        if let Some(condition) = node.condition {
            branches.push((self.at(node.then), Some(Condition::Fits(self.at(condition)))));
            branches.push((self.at(node.otherwise), Some(Condition::Fails(self.at(condition)))));
        }
        for (name, id) in &node.dependencies {
            branches.push((self.at(*id), Some(Condition::Has(name))));
        }
        branches.retain(|(branch, _)| branch.id != ANYTHING);
        branches
    }

    /// This subschema, and those that always apply with it.
    pub fn with_all_of(self, steps: &mut Steps) -> Result<Vec<Subschema<'a>>, Exhausted> {
        self.closure(steps, |part| part.all_of.clone())
    }

    /// This subschema, and those that may apply with it.
    pub fn with_branches(self, steps: &mut Steps) -> Result<Vec<Subschema<'a>>, Exhausted> {
        self.closure(steps, |part| part.branches().iter().map(|(branch, _)| branch.id).collect())
    }

    fn closure(
        self,
        steps: &mut Steps,
        next: fn(Subschema) -> Vec<NodeId>,
    ) -> Result<Vec<Subschema<'a>>, Exhausted> {
        let mut parts = Vec::new();
        let mut seen = BTreeSet::new();
        let mut waiting = vec![self.id];
        while let Some(id) = waiting.pop() {
            steps.take(2)?;
            if seen.insert(id) {
                parts.push(self.at(id));
                waiting.extend(next(self.at(id)));
            }
        }
        Ok(parts)
    }
}

impl<'a> Given<'a> {
    pub fn of(written: &[Subschema<'a>], steps: &mut Steps) -> Result<Given<'a>, Exhausted> {
        let mut given = Given { types: ALL_TYPES, ..Given::default() };
        written.iter().try_for_each(|part| given.add(Condition::Fits(*part), steps))?;
        Ok(given)
    }

    pub fn of_types(&self, types: Types, steps: &mut Steps) -> Result<Given<'a>, Exhausted> {
        steps.take(1 + self.facts.len() + self.refused.len() / COPIES_PER_STEP)?;
        Ok(Given { types: self.types & types, ..self.clone() })
    }

    pub fn assuming(
        &self,
        condition: Condition<'a>,
        steps: &mut Steps,
    ) -> Result<Given<'a>, Exhausted> {
        let mut given = self.of_types(ALL_TYPES, steps)?;
        given.add(condition, steps)?;
        Ok(given)
    }

    /// The same knowledge without groups to split, and with another [`Given::position`].
    pub fn unsplit(&self, position: usize, steps: &mut Steps) -> Result<Given<'a>, Exhausted> {
        Ok(Given { splits: Vec::new(), position, ..self.of_types(ALL_TYPES, steps)? })
    }

    /// One case of a group. The other groups are not split in it, since their combinations are too many.
    pub fn case(
        &self,
        part: Subschema<'a>,
        group: Group,
        position: usize,
        steps: &mut Steps,
    ) -> Result<Given<'a>, Exhausted> {
        let mut case = self.unsplit(position, steps)?;
        let ids = part.group(group);
        if group == Group::If {
            let outcome = if position == 0 { Condition::Fits } else { Condition::Fails };
            case.add(outcome(part.at(ids[0])), steps)?;
            case.add(Condition::Fits(part.at(ids[position + 1])), steps)?;
            return Ok(case);
        }
        case.add(Condition::Fits(part.at(ids[position])), steps)?;
        if group == Group::OneOf {
            steps.take(ids.len() / COPIES_PER_STEP)?;
            let others = ids[..position].iter().chain(&ids[position + 1..]);
            case.refused.extend(others.map(|id| part.at(*id)));
        }
        Ok(case)
    }

    fn add(&mut self, condition: Condition<'a>, steps: &mut Steps) -> Result<(), Exhausted> {
        let mut fitting = Vec::new();
        match condition {
            Condition::Fits(part) => fitting.push(part),
            Condition::Fails(part) => self.refused.push(part),
            Condition::Has(name) => {
                self.types &= OBJECT;
                self.present.push(name);
                for fact in &self.facts {
                    for (known, id) in &fact.dependencies {
                        steps.scan(known)?;
                        fitting.extend((known == name).then_some(fact.at(*id)));
                    }
                }
            }
        }
        for whole in fitting {
            for part in whole.with_all_of(steps)? {
                steps.take(self.facts.len() / COPIES_PER_STEP)?;
                if part.id != ANYTHING && !self.facts.contains(&part) {
                    self.types &= !(part.refused_types | part.absent_types);
                    self.refused.extend(part.not.map(|id| part.at(id)));
                    self.splits.extend(part.groups().map(|group| (part, group)));
                    self.facts.push(part);
                }
            }
        }
        Ok(())
    }

    /// The properties that the value has if it is an object.
    pub fn required(&self) -> impl Iterator<Item = &'a str> {
        let required = self.facts.iter().flat_map(|fact| &fact.node().required);
        required.map(String::as_str).chain(self.present.iter().copied())
    }

    pub fn requires(&self, name: &str) -> bool {
        self.present.contains(&name) || self.facts.iter().any(|fact| fact.required.contains(name))
    }

    /// The fact with the shortest `enum` or `const`.
    pub fn listing(&self) -> Option<Subschema<'a>> {
        let listings =
            self.facts.iter().filter_map(|fact| Some((fact.values.as_ref()?.len(), *fact)));
        listings.min().map(|(_, fact)| fact)
    }

    pub fn minimum(&self) -> Option<(Number, bool)> {
        self.facts.iter().filter_map(|fact| fact.minimum).max()
    }

    pub fn maximum(&self) -> Option<(Number, bool)> {
        self.facts.iter().filter_map(|fact| fact.maximum).min()
    }

    /// The counts that all facts allow.
    pub fn count(&self, keyword: fn(&Node) -> &Count) -> Range<usize> {
        let counts = self.facts.iter().map(|fact| &keyword(fact.node()).0);
        counts.fold(0..usize::MAX, |all, one| all.start.max(one.start)..all.end.min(one.end))
    }

    /// The types without those whose lower bound is above their upper bound.
    pub fn types_within_bounds(&self) -> Types {
        let bounds = self.minimum().zip(self.maximum());
        let empty = [
            (NUMBER, bounds.is_some_and(|(minimum, maximum)| minimum >= maximum)),
            (STRING, self.count(|node| &node.length).is_empty()),
            (ARRAY, self.count(|node| &node.item_count).is_empty()),
            (
                ARRAY,
                self.facts
                    .iter()
                    .flat_map(|fact| &fact.contains)
                    .any(|(_, count)| count.0.is_empty()),
            ),
            (OBJECT, self.count(|node| &node.property_count).is_empty()),
        ];
        let empty = empty.into_iter().filter(|(_, is_empty)| *is_empty);
        empty.fold(self.types, |types, (kind, _)| types & !kind)
    }
}

impl Deref for Subschema<'_> {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.node()
    }
}

impl Ord for Subschema<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.is_reader, self.id).cmp(&(other.is_reader, other.id))
    }
}

impl PartialOrd for Subschema<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Subschema<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Subschema<'_> {}
