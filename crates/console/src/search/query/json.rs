//! Finds fields in the text of JSON, in one pass. The text may be cut off anywhere.

use std::borrow::Cow;

use crate::limits::MAX_FIELD_DEPTH;

/// The characters that are tokens by themselves.
pub const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ',', ':'];

/// One step of a path.
#[derive(Debug)]
pub enum PathStep {
    /// A member of an object, or of each object in an array.
    Name(String),
    /// An element of an array, from 0.
    Index(usize),
}

/// Splits text into punctuation, strings with their quotes, and what stands between them.
#[derive(Clone)]
pub struct Tokens<'a> {
    /// The text behind the last token.
    pub rest: &'a str,
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start();
        let ends_word = |next: char| next.is_whitespace() || PUNCTUATION.contains(&next);
        let length = match text.chars().next()? {
            '"' => string_length(text).unwrap_or(text.len()),
            first if PUNCTUATION.contains(&first) => 1,
            _ => text.find(|next| ends_word(next) || "\"()".contains(next)).unwrap_or(text.len()),
        };
        let (token, rest) = text.split_at(length.max(1));
        self.rest = rest;
        Some(token)
    }
}

impl<'a> Tokens<'a> {
    /// Takes the next value with all that it holds.
    pub fn value(&mut self) -> &'a str {
        let text = self.rest.trim_start();
        let mut depth = 0;
        for token in self.by_ref() {
            match token {
                "{" | "[" => depth += 1,
                "}" | "]" => depth -= 1,
                _ => {}
            }
            if depth <= 0 {
                break;
            }
        }
        &text[..text.len().saturating_sub(self.rest.len())]
    }

    /// Takes the next token if it is this punctuation.
    pub fn take_if(&mut self, punctuation: &[char]) -> bool {
        let rest = self.rest.trim_start().strip_prefix(punctuation);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Moves to the next entry of an object or array, or behind its end.
    fn has_entry(&mut self) -> bool {
        self.take_if(&[',']);
        !self.take_if(&['}', ']']) && !self.rest.trim_start().is_empty()
    }

    /// Takes the next value, and visits what `steps` lead to within it.
    fn walk(&mut self, steps: &[PathStep], depth: usize, visit: &mut dyn FnMut(&'a str)) {
        let [step, later @ ..] = steps else { return visit(self.value()) };
        if depth < MAX_FIELD_DEPTH && self.take_if(&['{']) {
            while self.has_entry() {
                let name = unquote(self.next().unwrap_or_default());
                self.take_if(&[':']);
                match steps_within(&name, steps) {
                    Some(within) => self.walk(within, depth + 1, visit),
                    None => _ = self.value(),
                }
            }
        } else if depth < MAX_FIELD_DEPTH && self.take_if(&['[']) {
            let mut index = 0;
            while self.has_entry() {
                match step {
                    PathStep::Name(_) => self.walk(steps, depth + 1, visit),
                    PathStep::Index(wanted) if *wanted == index => {
                        self.walk(later, depth + 1, visit)
                    }
                    PathStep::Index(_) => _ = self.value(),
                }
                index += 1;
            }
        } else {
            self.value();
        }
    }
}

/// Visits the text of each value that `steps` lead to.
pub fn select<'a>(json: &'a str, steps: &[PathStep], visit: &mut dyn FnMut(&'a str)) {
    Tokens { rest: json }.walk(steps, 0, visit);
}

/// The steps that remain within a member, if the path leads into it. A name with dots, such as
/// `http.status`, takes several steps.
pub fn steps_within<'s>(name: &str, steps: &'s [PathStep]) -> Option<&'s [PathStep]> {
    let [PathStep::Name(first), later @ ..] = steps else { return None };
    match name.strip_prefix(first.as_str())? {
        "" => Some(later),
        more => steps_within(more.strip_prefix('.')?, later),
    }
}

/// The text without its layout, and with only the escapes that JSON requires.
pub fn compact(json: &str) -> String {
    let mut compact = String::with_capacity(json.len());
    for token in (Tokens { rest: json }) {
        match unquote(token) {
            Cow::Owned(unescaped) => compact.push_str(&quote(&unescaped)),
            Cow::Borrowed(_) => compact.push_str(token),
        }
    }
    compact
}

/// A text as a string of JSON.
pub fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The text of a string. Any other token, and an escape that JSON does not have, stay as they are.
pub fn unquote(token: &str) -> Cow<'_, str> {
    let Some(inside) = token.strip_prefix('"') else { return token.into() };
    let unescaped = inside.contains('\\').then(|| serde_json::from_str::<String>(token).ok());
    unescaped
        .flatten()
        .map_or_else(|| inside.strip_suffix('"').unwrap_or(inside).into(), Cow::Owned)
}

/// The bytes of the string that `text` begins with, if the string ends.
pub fn string_length(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().skip(1);
    loop {
        match bytes.next()? {
            (_, b'\\') => _ = bytes.next(),
            (at, b'"') => return Some(at + 1),
            _ => {}
        }
    }
}
