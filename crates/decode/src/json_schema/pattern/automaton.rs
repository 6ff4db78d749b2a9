//! A compiled regular expression, and the search with it.
//!
//! Each look-ahead and look-behind has an automaton of its own. An empty group marks its place in
//! the outer automaton, and the search runs the inner one when it reaches that group. All of them
//! take their steps from the same budget, so no text makes a search take long.

use regex_automata::nfa::thompson::{self, NFA, State, WhichCaptures};
use regex_syntax::hir::{Capture, Hir, HirKind, Repetition};

use crate::limits::{LOOK_AROUND_BYTES, STATES_PER_STEP};
use crate::steps::{Exhausted, Steps};

/// What follows the bracket of a look-around, and how the name of the group that stands for it begins.
pub const LOOK_AROUNDS: [(&str, &str); 4] =
    [("?=", "ahead.is."), ("?!", "ahead.not."), ("?<=", "behind.is."), ("?<!", "behind.not.")];

pub struct Automaton {
    states: NFA,
    /// The group with the number 1 marks the first of these.
    look_arounds: Vec<LookAround>,
}

struct LookAround {
    automaton: Automaton,
    is_negative: bool,
    /// For a look-behind, the bytes of its longest match.
    reach: Option<usize>,
}

/// Where a match must lie.
#[derive(Clone, Copy)]
enum Place {
    Anywhere,
    Beginning(usize),
    /// It begins at or after the first position, and ends at the second.
    Ending(usize, usize),
}

impl Automaton {
    /// Subtracts its memory from `room`. `None` if it needs more.
    pub fn compile(expression: Hir, room: &mut usize) -> Option<Automaton> {
        let mut look_arounds = Vec::new();
        let marked = mark(expression, &mut look_arounds, room)?;
        let groups = if look_arounds.is_empty() { WhichCaptures::None } else { WhichCaptures::All };
        let limits = thompson::Config::new().nfa_size_limit(Some(*room)).which_captures(groups);
        let states = thompson::Compiler::new().configure(limits).build_from_hir(&marked).ok()?;
        *room = room.saturating_sub(states.memory_usage());
        Some(Automaton { states, look_arounds })
    }

    pub fn is_match(&self, text: &str, steps: &mut Steps) -> Result<bool, Exhausted> {
        self.search(text, Place::Anywhere, steps)
    }

    /// Follows all paths through the automaton at once (Thompson's algorithm).
    fn search(&self, text: &str, place: Place, steps: &mut Steps) -> Result<bool, Exhausted> {
        let automaton = &self.states;
        let (start, mut at, end) = match place {
            Place::Anywhere => (automaton.start_unanchored(), 0, None),
            Place::Beginning(at) => (automaton.start_anchored(), at, None),
            Place::Ending(at, end) => (automaton.start_unanchored(), at, Some(end)),
        };
        let bytes = text.as_bytes();
        let mut is_reached = vec![false; automaton.states().len()];
        steps.take(is_reached.len() >> 10)?;
        let mut reached = Vec::new();
        let mut waiting = vec![start];
        let mut following = Vec::new();
        while !waiting.is_empty() && end.is_none_or(|end| at <= end) {
            let mut visits = 0;
            while let Some(id) = waiting.pop() {
                steps.take(usize::from(visits % STATES_PER_STEP == 0))?;
                visits += 1;
                if std::mem::replace(&mut is_reached[id.as_usize()], true) {
                    continue;
                }
                reached.push(id);
                match automaton.state(id) {
                    State::Match { .. } if end.is_none_or(|end| at == end) => return Ok(true),
                    State::ByteRange { trans } => {
                        following.extend(trans.matches(bytes, at).then_some(trans.next))
                    }
                    State::Sparse(ranges) => following.extend(ranges.matches(bytes, at)),
                    State::Dense(table) => following.extend(table.matches(bytes, at)),
                    State::Look { look, next } => waiting.extend(
                        automaton.look_matcher().matches(*look, bytes, at).then_some(*next),
                    ),
                    State::Union { alternates } => waiting.extend(alternates.iter()),
                    State::BinaryUnion { alt1, alt2 } => waiting.extend([alt1, alt2]),
                    State::Capture { next, slot, .. } => waiting
                        .extend(self.passes(slot.as_usize(), text, at, steps)?.then_some(*next)),
                    State::Match { .. } | State::Fail => {}
                }
            }
            reached.drain(..).for_each(|id| is_reached[id.as_usize()] = false);
            std::mem::swap(&mut waiting, &mut following);
            at += 1;
        }
        Ok(false)
    }

    /// Whether a path goes on at the edge of a group. Group `n` begins at slot `2n`, and group 0 is the whole match.
    fn passes(
        &self,
        slot: usize,
        text: &str,
        at: usize,
        steps: &mut Steps,
    ) -> Result<bool, Exhausted> {
        if slot == 0 || slot % 2 == 1 {
            return Ok(true);
        }
        let LookAround { automaton, is_negative, reach } = &self.look_arounds[slot / 2 - 1];
        let behind = |reach| Place::Ending(at.saturating_sub(reach), at);
        let place = reach.map_or(Place::Beginning(at), behind);
        steps.take(1)?;
        Ok(text.is_char_boundary(at) && automaton.search(text, place, steps)? != *is_negative)
    }
}

/// The expression with an empty group for each look-around, and without other groups.
/// The parser's limit of nesting bounds the recursion.
fn mark(expression: Hir, found: &mut Vec<LookAround>, room: &mut usize) -> Option<Hir> {
    if expression.properties().explicit_captures_len() == 0 {
        return Some(expression);
    }
    let mut all = |parts: Vec<Hir>| -> Option<Vec<Hir>> {
        parts.into_iter().map(|part| mark(part, found, room)).collect()
    };
    Some(match expression.into_kind() {
        HirKind::Concat(parts) => Hir::concat(all(parts)?),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)?),
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => {
            Hir::repetition(Repetition { min, max, greedy, sub: mark(*sub, found, room)?.into() })
        }
        HirKind::Capture(Capture { name: Some(name), sub, .. })
            if LOOK_AROUNDS.iter().any(|(_, known)| name.starts_with(known)) =>
        {
            *room = room.checked_sub(LOOK_AROUND_BYTES)?;
            let longest = sub.properties().maximum_len().unwrap_or(usize::MAX);
            found.push(LookAround {
                automaton: Automaton::compile(*sub, room)?,
                is_negative: name.contains(".not."),
                reach: name.starts_with("behind").then_some(longest),
            });
            let index = found.len() as u32;
            Hir::capture(Capture { index, name: None, sub: Hir::empty().into() })
        }
        HirKind::Capture(group) => mark(*group.sub, found, room)?,
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => return None,
    })
}
