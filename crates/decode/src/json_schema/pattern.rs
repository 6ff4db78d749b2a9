//! The regular expressions of a schema. The library compiles them, and the search is ours, because
//! it must count its steps: an automaton may be in thousands of states at each byte.

mod automaton;
mod cost;

use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::hir::translate::Translator;

use self::automaton::{Automaton, LOOK_AROUNDS};
use crate::limits::{MAX_AUTOMATA_BYTES, MAX_AUTOMATON_BYTES, MAX_PATTERN_BYTES, MAX_PATTERNS};
use crate::steps::{Exhausted, Steps};

/// The letters whose escapes stand for sets of characters.
const SETS: [char; 8] = ['d', 'D', 'p', 'P', 's', 'S', 'w', 'W'];

/// Names an expression of [`Patterns`].
pub type PatternId = usize;

#[derive(Default)]
pub struct Patterns {
    /// An expression that refers back or is too large has no automaton.
    known: Vec<(String, Option<Automaton>)>,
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

    fn compile(&mut self, text: &str) -> Option<Automaton> {
        let room = MAX_AUTOMATA_BYTES.saturating_sub(self.bytes).min(MAX_AUTOMATON_BYTES);
        if text.len() > MAX_PATTERN_BYTES || self.known.len() >= MAX_PATTERNS || room == 0 {
            return None;
        }
        // The parsed expression is many times its text, and counts also if it is invalid.
        self.bytes += 64 * text.len();
        let text = translated(text)?;
        let tree = ParserBuilder::new().nest_limit(40).build().parse(&text).ok()?;
        let charged = self.bytes.saturating_add(cost::of_classes(&tree));
        self.bytes = (charged <= MAX_AUTOMATA_BYTES).then_some(charged)?;
        let room = room.min(MAX_AUTOMATA_BYTES - charged);
        let parsed = Translator::new().translate(&text, &tree).ok()?;
        let mut left = room;
        let automaton = Automaton::compile(parsed, &mut left);
        self.bytes += if automaton.is_some() { room - left } else { room };
        automaton
    }

    pub fn text(&self, id: PatternId) -> &str {
        &self.known[id].0
    }

    pub fn can_check(&self, id: PatternId) -> bool {
        self.known[id].1.is_some()
    }

    pub fn is_match(
        &self,
        id: PatternId,
        text: &str,
        steps: &mut Steps,
    ) -> Result<bool, Exhausted> {
        steps.take(1)?;
        self.known[id].1.as_ref().map_or(Ok(false), |automaton| automaton.is_match(text, steps))
    }
}

/// Whether no text matches both expressions, because they demand different beginnings, as `^a_` and `^b_` do.
pub fn are_disjoint(left: &str, right: &str) -> bool {
    beginning(left).zip(beginning(right)).any(|(left, right)| left != right)
}

/// Characters with which each matching text begins.
fn beginning(text: &str) -> impl Iterator<Item = u8> {
    let rest = text.strip_prefix('^').filter(|rest| !rest.contains('|')).unwrap_or("").as_bytes();
    let is_literal = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-:/@".contains(byte);
    let length = rest.iter().take_while(is_literal).count();
    let is_last_optional = rest.get(length).is_some_and(|next| b"?*{".contains(next));
    rest.iter().copied().take(length.saturating_sub(usize::from(is_last_optional)))
}

/// Whether the brackets of an expression pair up. Dialects differ in nearly all else.
pub fn is_balanced(text: &str) -> bool {
    // Java reads the text between `\Q` and `\E` literally.
    if text.contains("\\Q") {
        return true;
    }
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
/// operators, and a brace that begins no count is a character. `None` for other flags than `i`, `m`
/// and `s`, on which dialects differ.
fn translated(text: &str) -> Option<String> {
    let mut result = String::new();
    // No range begins at the start of a class, behind a set such as `\d`, or behind the hyphen of a range.
    let mut forbids_range = false;
    let mut is_in_class = false;
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        let forbids_next_range = match char {
            '\\' => chars.as_str().starts_with(SETS),
            '[' => !is_in_class,
            '^' => forbids_range && result.ends_with('['),
            '-' => !forbids_range,
            _ => false,
        };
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
                letter @ ('p' | 'P' | 'u') if chars.as_str().starts_with('{') => {
                    result.extend(['\\', letter]);
                    result.extend(chars.by_ref().take_while(|next| *next != '}'));
                    result.push('}');
                }
                '0' if !chars.as_str().starts_with(|next: char| next.is_ascii_digit()) => {
                    result.push_str("\\x00")
                }
                plain @ ('<' | '>' | '\u{80}'..) => result.push(plain),
                other => result.extend(['\\', other]),
            },
            '(' if is_in_class => result.push_str("\\("),
            '(' if look_around(chars.as_str()).is_some() => {
                let (opening, name) = look_around(chars.as_str())?;
                // The library knows no look-around, so it gets a group with a unique name.
                result.extend([format!("(?<{name}{}>", result.len())]);
                chars.nth(opening.len() - 1);
            }
            '(' if chars.as_str().strip_prefix('?').is_some_and(|rest| {
                !rest.trim_start_matches(['i', 'm', 's', '-']).starts_with([':', '<', ')'])
            }) =>
            {
                return None;
            }
            '[' if !is_in_class && chars.as_str().starts_with("^]") => {
                result.push_str("(?s:.)");
                chars.nth(1);
            }
            '[' | '&' | '~' if is_in_class => result.extend(['\\', char]),
            '-' if is_in_class && (forbids_range || begins_set(chars.as_str())) => {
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
        forbids_range = forbids_next_range;
    }
    Some(result)
}

fn look_around(text: &str) -> Option<(&'static str, &'static str)> {
    LOOK_AROUNDS.into_iter().find(|(opening, _)| text.starts_with(opening))
}

fn begins_set(text: &str) -> bool {
    text.strip_prefix('\\').is_some_and(|rest| rest.starts_with(SETS))
}
