//! Patterns and replacements with the meaning that `java.util.regex` gives them.
//!
//! Matching takes linear time. So look-around, back-references and possessive quantifiers are
//! refused, and no name can keep a thread busy.

use regex::bytes::{Captures, Regex, RegexBuilder};

#[derive(Clone, Debug)]
pub(super) struct Pattern {
    anywhere: Regex,
    whole: Regex,
}

/// A pattern, and what takes the place of its matches.
#[derive(Clone, Debug)]
pub(super) struct Substitution {
    pub(super) pattern: Pattern,
    pieces: Vec<Piece>,
}

#[derive(Clone, Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl Pattern {
    pub(super) fn new(java: &str) -> Result<Pattern, String> {
        let compile = |pattern: &str| {
            // In Java `\w`, `\d`, `\s`, `\b` and `(?i)` know only ASCII.
            RegexBuilder::new(pattern).unicode(false).build().map_err(|error| {
                let text = error.to_string();
                text.rsplit("error: ").next().unwrap_or(&text).to_owned()
            })
        };
        let pattern = translate(java)?;
        Ok(Pattern {
            anywhere: compile(&pattern)?,
            whole: compile(&format!(r"\A(?:{pattern})\z"))?,
        })
    }

    /// `Matcher.matches`.
    pub(super) fn matches(&self, text: &str) -> bool {
        self.whole.is_match(text.as_bytes())
    }

    /// The group that the text after a `$` names, and the text after that name.
    fn group<'a>(&self, text: &'a str) -> Option<(usize, &'a str)> {
        if let Some((name, rest)) = text.strip_prefix('{').and_then(|text| text.split_once('}')) {
            return Some((self.anywhere.capture_names().position(|n| n == Some(name))?, rest));
        }
        // Java takes as many digits as still name a group.
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        (1..=digits).rev().find_map(|end| {
            let group: usize = text[..end].parse().ok()?;
            (group < self.anywhere.captures_len()).then_some((group, &text[end..]))
        })
    }
}

impl Substitution {
    pub(super) fn new(pattern: &str, replacement: &str) -> Result<Substitution, String> {
        let pattern = Pattern::new(pattern)?;
        let mut pieces = Vec::new();
        let mut characters = replacement.chars();
        while let Some(character) = characters.next() {
            let rest = characters.as_str();
            pieces.push(match (character, pattern.group(rest)) {
                ('\\', _) => {
                    Piece::Literal(characters.next().ok_or("the replacement ends in '\\'")?)
                }
                ('$', Some((group, after))) => {
                    characters = after.chars();
                    Piece::Group(group)
                }
                // Kafka keeps `$4` as text if there is no fourth group.
                ('$', None) if !rest.starts_with(|c: char| c.is_ascii_digit()) => {
                    return Err("a '$' of the replacement names no group".to_owned());
                }
                _ => Piece::Literal(character),
            });
        }
        Ok(Substitution { pattern, pieces })
    }

    /// `Matcher.replaceAll`, or `replaceFirst`. `None` if a match ends inside a character.
    pub(super) fn apply(&self, text: &str, all: bool) -> Option<String> {
        let mut result = String::new();
        let mut copied = 0;
        let mut from = 0;
        // Unlike the crate's iterator, Java finds an empty match directly after another match.
        while let Some(groups) = self.pattern.anywhere.captures_at(text.as_bytes(), from) {
            let found = groups.get(0)?;
            result += text.get(copied..found.start())?;
            self.expand(&groups, text, &mut result)?;
            copied = found.end();
            let next_width = text.get(copied..)?.chars().next().map_or(1, char::len_utf8);
            from = if found.is_empty() { copied + next_width } else { copied };
            if !all || from > text.len() {
                break;
            }
        }
        Some(result + &text[copied..])
    }

    fn expand(&self, groups: &Captures<'_>, text: &str, result: &mut String) -> Option<()> {
        for piece in &self.pieces {
            match piece {
                Piece::Literal(character) => result.push(*character),
                Piece::Group(group) => {
                    *result += text.get(groups.get(*group).map_or(0..0, |m| m.range()))?
                }
            }
        }
        Some(())
    }
}

/// Rewrites what the `regex` crate would accept with another meaning, or not at all.
fn translate(java: &str) -> Result<String, String> {
    // One UTF-8 character that ends no line: not \n, \r, U+0085, U+2028 or U+2029.
    const DOT: &str = r"(?u-i:[^\n\r\x{85}\x{2028}\x{2029}])";
    let mut pattern = String::new();
    let mut characters = java.chars();
    let mut open_classes = Vec::new();
    while let Some(character) = characters.next() {
        match character {
            '\\' => {
                let (escape, rest) = translate_escape(characters.as_str());
                pattern += &escape;
                characters = rest.chars();
            }
            '[' => {
                open_classes.push(pattern.len());
                pattern.push('[');
            }
            ']' => {
                pattern.push(']');
                if let Some(start) = open_classes.pop()
                    && open_classes.is_empty()
                    && !pattern[start..].is_ascii()
                {
                    pattern.insert_str(start, "(?u:");
                    pattern.push(')');
                }
            }
            _ if !open_classes.is_empty() => pattern.push(character),
            '.' => pattern += DOT,
            '*' | '+' | '?' | '}' if characters.as_str().starts_with('+') => {
                return Err("possessive quantifiers are not supported".to_owned());
            }
            _ => pattern.push(character),
        }
    }
    Ok(pattern)
}

/// Takes what follows a backslash. Returns the whole escape for the `regex` crate, and the rest.
fn translate_escape(text: &str) -> (String, &str) {
    const POSIX: [&str; 8] =
        ["Alnum", "Alpha", "ASCII", "Digit", "Lower", "Punct", "Upper", "XDigit"];
    if let Some((class, rest)) = text.strip_prefix("p{").and_then(|text| text.split_once('}'))
        && POSIX.contains(&class)
    {
        return (format!("[[:{}:]]", class.to_lowercase()), rest);
    }
    let (escaped, rest) = text.split_at(text.chars().next().map_or(0, char::len_utf8));
    match escaped {
        "Q" => {
            let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            (regex::escape(quoted), rest)
        }
        "<" | ">" => (escaped.to_owned(), rest),
        // The dash of `[\w-.]` is no range.
        "w" | "d" | "s" if rest.starts_with('-') => (format!(r"\{escaped}\-"), &rest[1..]),
        _ => (format!(r"\{escaped}"), rest),
    }
}
