//! The regular expressions of a schema, as complete automata: a search takes one step a byte,
//! whatever the expression is.

use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::{Input, util::syntax};

use crate::limits::{MAX_AUTOMATA_BYTES, MAX_AUTOMATON_BYTES, MAX_PATTERN_BYTES, MAX_PATTERNS};

/// Names an expression of [`Patterns`].
pub type PatternId = usize;

type Search = dense::DFA<Vec<u32>>;

#[derive(Default)]
pub struct Patterns {
    /// An expression that looks around, refers back or is too large has no automaton.
    known: Vec<(String, Option<Search>)>,
    /// The memory of the automata. An attempt that met its limit counts in full.
    pub bytes: usize,
}

impl Patterns {
    pub fn add(&mut self, text: &str) -> PatternId {
        let mut searched = self.known.iter().take(MAX_PATTERNS);
        searched.position(|(known, _)| known == text).unwrap_or_else(|| {
            let search = self.compile(text);
            self.known.push((text.to_owned(), search));
            self.known.len() - 1
        })
    }

    fn compile(&mut self, text: &str) -> Option<Search> {
        let room = MAX_AUTOMATA_BYTES.saturating_sub(self.bytes).min(MAX_AUTOMATON_BYTES);
        if text.len() > MAX_PATTERN_BYTES || self.known.len() >= MAX_PATTERNS || room == 0 {
            return None;
        }
        let parsed = syntax::parse_with(&translated(text), &syntax::Config::new().nest_limit(40));
        let limits = thompson::Config::new().nfa_size_limit(Some(room));
        let limits = limits.which_captures(thompson::WhichCaptures::None);
        let states = thompson::Compiler::new().configure(limits).build_from_hir(&parsed.ok()?).ok();
        let limits = dense::Config::new().start_kind(StartKind::Unanchored);
        let limits = limits.dfa_size_limit(Some(room)).determinize_size_limit(Some(room));
        let search = states.and_then(|states| {
            dense::Builder::new().configure(limits).build_from_nfa(&states).ok()
        });
        self.bytes += search.as_ref().map_or(room, Search::memory_usage);
        search
    }

    pub fn text(&self, id: PatternId) -> &str {
        &self.known[id].0
    }

    pub fn can_check(&self, id: PatternId) -> bool {
        self.known[id].1.is_some()
    }

    pub fn is_match(&self, id: PatternId, text: &str) -> bool {
        let input = Input::new(text).earliest(true);
        matches!(
            self.known[id].1.as_ref().map(|search| search.try_search_fwd(&input)),
            Some(Ok(Some(_)))
        )
    }
}

/// Whether the brackets of an expression pair up. Dialects differ in nearly all else.
pub fn is_balanced(text: &str) -> bool {
    let mut open = 0;
    let mut is_in_class = false;
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' if chars.next().is_none() => return false,
            '[' | ']' => is_in_class = char == '[',
            '(' if !is_in_class => open += 1,
            ')' if !is_in_class && open == 0 => return false,
            ')' if !is_in_class => open -= 1,
            _ => {}
        }
    }
    open == 0 && !is_in_class
}

/// ECMAScript's expression in the library's dialect: digits and words are ASCII, a class has no
/// operators, and a brace that begins no count is a character.
fn translated(text: &str) -> String {
    let mut result = String::new();
    let mut is_in_class = false;
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' => match chars.next().unwrap_or('\\') {
                'd' => result.push_str("[0-9]"),
                'D' => result.push_str("[^0-9]"),
                'w' => result.push_str("[0-9A-Za-z_]"),
                'W' => result.push_str("[^0-9A-Za-z_]"),
                's' => result.push_str("[\\s]"),
                'b' if is_in_class => result.push_str("\\x08"),
                'b' => result.push_str("(?-u:\\b)"),
                'B' => result.push_str("(?-u:\\B)"),
                plain @ ('<' | '>') => result.push(plain),
                other => result.extend(['\\', other]),
            },
            '[' | '&' | '~' if is_in_class => result.extend(['\\', char]),
            '-' if is_in_class && result.ends_with(']') && !result.ends_with("\\]") => {
                result.push_str("\\-")
            }
            '{' if !chars.as_str().starts_with(|next: char| next.is_ascii_digit()) => {
                result.push_str("\\{")
            }
            _ => {
                is_in_class = char == '[' || is_in_class && char != ']';
                result.push(char);
            }
        }
    }
    result
}
