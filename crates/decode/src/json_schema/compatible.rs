//! Whether a reader's JSON Schema accepts all that a writer's accepts, judged keyword by keyword.
//!
//! A subschema is a list of demands. Each demand of the reader must follow from one of the writer.
//! As in other registries, a property with a default may become required, `oneOf` counts as `anyOf`,
//! and `if`, `contains`, `propertyNames` and `format` are not compared.

use std::collections::{BTreeMap, BTreeSet};

use super::node::{
    ALL_TYPES, ANYTHING, ARRAY, Count, NUMBER, Node, NodeId, OBJECT, STRING, Schema, Types,
    type_name,
};
use crate::limits::MAX_COMPARISON_DEPTH;
use crate::steps::{Exhausted, Findings, Steps};

/// What a pair of subschemas costs: its verdict stays in memory until the check ends.
const PAIR_STEPS: usize = 32;

/// The name of a kind of change, and its sentence with `{}` for a name.
type Change = (&'static str, &'static str);

const TYPE: Change = ("TYPE_NARROWED", "the reader refuses the type {}; keep that type");
const VALUE: Change = ("ENUM_ARRAY_NARROWED", "the reader lacks {}; keep all values");
const KEYWORD: Change =
    ("CONSTRAINT_NARROWED", "the reader's {} is new or stricter; keep the writer's");
const CHOICE: Change =
    ("SUM_TYPE_NARROWED", "no alternative reads the writer's {}; keep its alternative");
const REQUIRED: Change = (
    "REQUIRED_ATTRIBUTE_ADDED",
    "the writer may leave out {}; keep it optional, or give it a default",
);
const ADDED: Change = (
    "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    "the writer allows any value for {}; use \"additionalProperties\": false from the first \
     version on, or set the compatibilityPolicy LENIENT",
);
const REMOVED: Change = (
    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    "the reader refuses the property {}; keep it, or allow additional properties",
);
const CLOSED: Change = (
    "ADDITIONAL_PROPERTIES_NARROWED",
    "the reader refuses additional properties of the writer; keep them allowed",
);

#[derive(Clone, Copy)]
enum Failure<'a> {
    /// With the reader's subschema.
    Changed(NodeId, &'static Change, &'a str),
    Exhausted,
}

type Verdict<'a, T = ()> = Result<T, Failure<'a>>;

#[derive(Clone, Copy)]
enum Demand<'a> {
    /// The keywords of a subschema that combine no others.
    Own(NodeId),
    Choice(NodeId, &'a [NodeId]),
}

/// Whether the sides are swapped, the reader's and the writer's subschema, and the types in question.
type Pair = (bool, NodeId, NodeId, Types);

struct Check<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    /// Within `not`, the writer must accept what the reader does.
    is_swapped: bool,
    is_lenient: bool,
    steps: &'a mut Steps,
    depth: usize,
    /// A pair that is being compared counts as compatible, which ends recursion.
    verdicts: BTreeMap<Pair, Verdict<'a>>,
    /// The pairs that count as compatible. If one fails, those after it may have relied on it.
    assumed: Vec<Pair>,
}

pub fn cannot_read(
    reader: &Schema,
    writer: &Schema,
    is_lenient: bool,
    steps: &mut Steps,
) -> Result<Findings, Exhausted> {
    let mut check = Check {
        reader,
        writer,
        is_swapped: false,
        is_lenient,
        steps,
        depth: 0,
        verdicts: BTreeMap::new(),
        assumed: Vec::new(),
    };
    let mut findings = Findings::default();
    match check.reads(reader.root, writer.root, ALL_TYPES) {
        Ok(()) => {}
        Err(Failure::Exhausted) => return Err(Exhausted),
        Err(Failure::Changed(id, (code, what), name)) => {
            findings.add(code, &[&reader.path(id)], format_args!("{}", what.replace("{}", name)));
        }
    }
    Ok(findings)
}

impl From<Exhausted> for Failure<'_> {
    fn from(_: Exhausted) -> Self {
        Failure::Exhausted
    }
}

impl<'a> Check<'a> {
    /// Whether `read` accepts each value of `written` that has one of `types`.
    fn reads(&mut self, read: NodeId, written: NodeId, types: Types) -> Verdict<'a> {
        let pair = (self.is_swapped, read, written, types);
        self.steps.take(1)?;
        if read == ANYTHING {
            return Ok(());
        }
        if let Some(verdict) = self.verdicts.get(&pair) {
            return *verdict;
        }
        self.steps.take(PAIR_STEPS)?;
        let earlier = self.assumed.len();
        self.assumed.push(pair);
        self.verdicts.insert(pair, Ok(()));
        for demand in self.demands(self.reader, read)? {
            if let Err(failure) = self.follows(demand, written, types) {
                for doubtful in self.assumed.split_off(earlier) {
                    self.verdicts.remove(&doubtful);
                }
                self.verdicts.insert(pair, Err(failure));
                return Err(failure);
            }
        }
        Ok(())
    }

    fn demands(&mut self, schema: &'a Schema, id: NodeId) -> Verdict<'a, Vec<Demand<'a>>> {
        let mut demands = Vec::new();
        let mut seen = BTreeSet::new();
        let mut waiting = vec![id];
        while let Some(id) = waiting.pop() {
            self.steps.take(4)?;
            if seen.insert(id) {
                let node = &schema.nodes[id];
                let choices =
                    [&node.any_of, &node.one_of].into_iter().filter(|ids| !ids.is_empty());
                demands.push(Demand::Own(id));
                demands.extend(choices.map(|ids| Demand::Choice(id, ids)));
                waiting.extend(&node.all_of);
            }
        }
        Ok(demands)
    }

    fn follows(&mut self, demand: Demand<'a>, written: NodeId, types: Types) -> Verdict<'a> {
        if self.depth == MAX_COMPARISON_DEPTH {
            return Err(Failure::Exhausted);
        }
        self.depth += 1;
        let verdict = self.follows_from_any(demand, written, types);
        self.depth -= 1;
        verdict
    }

    fn follows_from_any(
        &mut self,
        demand: Demand<'a>,
        written: NodeId,
        mut types: Types,
    ) -> Verdict<'a> {
        let given = self.demands(self.writer, written)?;
        for Demand::Own(id) | Demand::Choice(id, _) in &given {
            types &= !(self.writer.nodes[*id].refused_types | self.writer.nodes[*id].absent_types);
        }
        if types == 0 {
            return Ok(());
        }
        // The last demands are the targets of `$ref` and the choices, whose failures say most.
        let mut first = Ok(());
        for given in given.into_iter().rev() {
            let verdict = match (demand, given) {
                (_, Demand::Choice(_, choices)) => {
                    choices.iter().try_for_each(|choice| self.follows(demand, *choice, types))
                }
                (Demand::Own(read), Demand::Own(id)) => self.own(read, id, types),
                (Demand::Choice(read, choices), Demand::Own(id)) if id == written => {
                    self.chooses(read, choices, written, types)
                }
                (Demand::Choice(..), Demand::Own(_)) => continue,
            };
            if passes(verdict)? {
                return Ok(());
            }
            first = first.and(verdict);
        }
        first
    }

    /// Each type of the writer may have another alternative of the reader.
    fn chooses(
        &mut self,
        read: NodeId,
        choices: &[NodeId],
        written: NodeId,
        types: Types,
    ) -> Verdict<'a> {
        'types: for kind in (0..Types::BITS).map(|bit| types & (1 << bit)).filter(|kind| *kind != 0)
        {
            let mut near = Vec::new();
            for choice in choices {
                match self.reads(*choice, written, kind) {
                    Ok(()) => continue 'types,
                    Err(Failure::Exhausted) => return Err(Failure::Exhausted),
                    Err(Failure::Changed(id, &TYPE, _)) if id == *choice => {}
                    Err(failure) => near.push(failure),
                }
            }
            let general = Failure::Changed(read, &CHOICE, type_name(kind));
            return Err(if let [only] = near[..] { only } else { general });
        }
        Ok(())
    }

    fn own(&mut self, read: NodeId, written: NodeId, types: Types) -> Verdict<'a> {
        let ours = &self.reader.nodes[read];
        let theirs = &self.writer.nodes[written];
        let refused = ours.refused_types & types;
        unless(refused == 0, read, &TYPE, type_name(refused))?;
        if let Some(values) = &ours.values {
            unless(theirs.values.is_some(), read, &KEYWORD, "enum or const")?;
            for value in theirs.values.iter().flatten() {
                self.steps.scan(value)?;
                unless(values.contains(value), read, &VALUE, value)?;
            }
        }
        if let Some(keyword) = self.stricter_keyword(ours, theirs, types) {
            return Err(Failure::Changed(read, &KEYWORD, keyword));
        }
        if let Some(ours) = ours.not {
            let theirs = theirs.not.ok_or(Failure::Changed(read, &KEYWORD, "\"not\""))?;
            self.swap();
            let verdict = self.reads(theirs, ours, types);
            self.swap();
            unless(passes(verdict)?, read, &KEYWORD, "\"not\"")?;
        }
        if types & ARRAY != 0 {
            for position in 0..=ours.first_items.len().max(theirs.first_items.len()) {
                let item =
                    |node: &Node| *node.first_items.get(position).unwrap_or(&node.other_items);
                self.reads(item(ours), item(theirs), ALL_TYPES)?;
            }
        }
        if types & OBJECT != 0 {
            self.properties(read, ours, theirs)?;
            self.undeclared(read, ours, theirs)?;
            self.presence(read, ours, theirs)?;
        }
        Ok(())
    }

    fn swap(&mut self) {
        std::mem::swap(&mut self.reader, &mut self.writer);
        self.is_swapped = !self.is_swapped;
    }

    fn stricter_keyword(&self, ours: &Node, theirs: &Node, types: Types) -> Option<&'static str> {
        let covers = |ours: &Count, theirs: &Count| {
            ours.0.start <= theirs.0.start && ours.0.end >= theirs.0.end
        };
        let is_above = |bound| theirs.maximum.is_some_and(|theirs| theirs <= bound);
        let divides = |divisor| theirs.multiple_of.is_some_and(|step| step.is_multiple_of(divisor));
        let pattern = theirs.pattern.map(|id| self.writer.patterns.text(id));
        let is_same = |id| pattern == Some(self.reader.patterns.text(id));
        let keywords = [
            (NUMBER, "minimum", ours.minimum <= theirs.minimum),
            (NUMBER, "maximum", ours.maximum.is_none_or(is_above)),
            (NUMBER, "multipleOf", ours.multiple_of.is_none_or(divides)),
            (STRING, "minLength or maxLength", covers(&ours.length, &theirs.length)),
            (STRING, "pattern", ours.pattern.is_none_or(is_same)),
            (ARRAY, "minItems or maxItems", covers(&ours.item_count, &theirs.item_count)),
            (ARRAY, "uniqueItems", !ours.has_unique_items || theirs.has_unique_items),
            (OBJECT, "count of properties", covers(&ours.property_count, &theirs.property_count)),
        ];
        let stricter =
            keywords.into_iter().find(|(kind, _, is_kept)| kind & types != 0 && !is_kept);
        stricter.map(|(_, keyword, _)| keyword)
    }

    /// The subschemas that the property `name` must fit. There is at least one.
    fn applying(&mut self, schema: &Schema, node: &Node, name: &str) -> Verdict<'a, Vec<NodeId>> {
        let mut ids = Vec::from_iter(node.properties.get(name).copied());
        for (pattern, id) in &node.pattern_properties {
            ids.extend(schema.patterns.is_match(*pattern, name, self.steps)?.then_some(*id));
        }
        Ok(if ids.is_empty() { vec![node.other_properties] } else { ids })
    }

    /// Whether `read` follows from one of the subschemas that the writer applies together.
    fn reads_any(&mut self, read: NodeId, written: &[NodeId], types: Types) -> Verdict<'a> {
        for id in written.iter().skip(1) {
            if passes(self.reads(read, *id, types))? {
                return Ok(());
            }
        }
        self.reads(read, written.first().copied().unwrap_or(ANYTHING), types)
    }

    fn properties(&mut self, read: NodeId, ours: &'a Node, theirs: &'a Node) -> Verdict<'a> {
        let removed = theirs.properties.keys().filter(|name| !ours.properties.contains_key(*name));
        for name in ours.properties.keys().chain(removed) {
            self.steps.scan(name)?;
            let is_added = !theirs.properties.contains_key(name);
            let is_removed = !ours.properties.contains_key(name);
            if self.is_lenient && (is_added || is_removed) {
                continue;
            }
            let written = self.applying(self.writer, theirs, name)?;
            for id in self.applying(self.reader, ours, name)? {
                let verdict = self.reads_any(id, &written, ALL_TYPES);
                if !passes(verdict)? {
                    let was_open = self.writer.nodes[written[0]].refused_types == 0;
                    unless(!(is_added && was_open), id, &ADDED, name)?;
                    unless(!is_removed, read, &REMOVED, name)?;
                    return verdict;
                }
            }
        }
        Ok(())
    }

    /// The properties that neither side names.
    fn undeclared(&mut self, read: NodeId, ours: &Node, theirs: &Node) -> Verdict<'a> {
        let mut dropped = Vec::new();
        for (pattern, id) in &theirs.pattern_properties {
            dropped.push((self.writer.patterns.text(*pattern), *id));
        }
        let written = dropped.clone();
        self.steps.take(written.len())?;
        for (pattern, id) in &ours.pattern_properties {
            let text = self.reader.patterns.text(*pattern);
            written.iter().try_for_each(|(known, _)| self.steps.scan(known))?;
            dropped.retain(|(known, _)| *known != text);
            if let Some((_, same)) = written.iter().find(|(known, _)| *known == text) {
                self.reads(*id, *same, ALL_TYPES)?;
            } else if !self.is_lenient {
                for other in
                    written.iter().map(|(_, other)| *other).chain([theirs.other_properties])
                {
                    self.reads(*id, other, ALL_TYPES)?;
                }
            }
        }
        for other in dropped.into_iter().map(|(_, other)| other).chain([theirs.other_properties]) {
            let is_kept =
                self.is_lenient || passes(self.reads(ours.other_properties, other, ALL_TYPES))?;
            unless(is_kept, read, &CLOSED, "")?;
        }
        Ok(())
    }

    fn presence(&mut self, read: NodeId, ours: &'a Node, theirs: &Node) -> Verdict<'a> {
        for name in &ours.required {
            self.steps.scan(name)?;
            let declared = ours.properties.get(name);
            let has_default = declared.is_some_and(|id| self.reader.nodes[*id].has_default);
            unless(has_default || theirs.required.contains(name), read, &REQUIRED, name)?;
        }
        for (name, needed) in &ours.dependencies {
            theirs.dependencies.iter().try_for_each(|(known, _)| self.steps.scan(known))?;
            let same = theirs.dependencies.iter().filter(|(known, _)| known == name);
            self.reads_any(*needed, &Vec::from_iter(same.map(|(_, id)| *id)), OBJECT)?;
        }
        Ok(())
    }
}

fn passes(verdict: Verdict) -> Verdict<bool> {
    match verdict {
        Err(Failure::Changed(..)) => Ok(false),
        verdict => verdict.map(|()| true),
    }
}

fn unless<'a>(is_kept: bool, read: NodeId, change: &'static Change, name: &'a str) -> Verdict<'a> {
    if is_kept { Ok(()) } else { Err(Failure::Changed(read, change, name)) }
}
