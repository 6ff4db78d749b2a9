//! The grammar of JAAS, with the words, quotes and comments of Java's `StreamTokenizer`.

use std::collections::BTreeMap;

use millrace_model::Secret;

use crate::SettingError;

/// What a message calls a character for which [`is_false_space`] holds.
pub(super) const FALSE_SPACE: &str = "a no-break space or another invisible character";

/// An entry of any class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RawEntry {
    pub(super) class: String,
    pub(super) options: BTreeMap<String, Secret>,
}

pub(super) struct Parser<'a> {
    text: &'a str,
    /// What is unread. It never begins with a space or a comment.
    rest: &'a str,
    /// The first byte in a bare word at which a character only looks like a space.
    false_space: Option<usize>,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a str) -> Parser<'a> {
        Parser { text, rest: skip_blank(text), false_space: None }
    }

    pub(super) fn only_entry(mut self) -> Result<RawEntry, SettingError> {
        let entry = self.entry()?;
        if self.rest.is_empty() {
            Ok(entry)
        } else {
            Err(self.expected("nothing after the first entry"))
        }
    }

    pub(super) fn sections(mut self) -> Result<BTreeMap<String, Vec<RawEntry>>, SettingError> {
        let mut sections = BTreeMap::new();
        while !self.rest.is_empty() {
            let name = self.word("the name of a section, such as KafkaServer,")?;
            self.require('{', "'{'")?;
            if sections.contains_key(&name) {
                return Err(self.expected("only one section of this name"));
            }
            let mut entries = Vec::new();
            while !self.take('}') {
                entries.push(self.entry()?);
            }
            self.require(';', "';' after '}'")?;
            sections.insert(name, entries);
        }
        Ok(sections)
    }

    fn entry(&mut self) -> Result<RawEntry, SettingError> {
        const FLAG: &str = "'required', 'requisite', 'sufficient' or 'optional' after the class";
        let class = self.word("the class of a login module")?;
        if class.contains(is_false_space) {
            return Err(self.expected("the class of a login module"));
        }
        let flag = self.word(FLAG)?.to_ascii_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return Err(self.expected(FLAG));
        }
        let mut options = BTreeMap::new();
        while !self.take(';') {
            let name = self.word("the closing ';' or an option (put values in double quotes)")?;
            self.require('=', "'=' after the name of an option")?;
            options.insert(name, self.word("a value in double quotes")?.into());
        }
        Ok(RawEntry { class, options })
    }

    /// A bare word or a quoted string.
    fn word(&mut self, what: &str) -> Result<String, SettingError> {
        let is_bare = |c: char| c.is_ascii_alphanumeric() || "-_$.*".contains(c) || c >= '\u{a0}';
        let (word, rest) = match self.rest.chars().next() {
            Some(quote @ ('"' | '\'')) => unquote(&self.rest[1..], quote)
                .ok_or_else(|| self.expected("a closing quote for the string"))?,
            Some(first) if is_bare(first) => {
                let end = self.rest.find(|c| !is_bare(c)).unwrap_or(self.rest.len());
                let read = self.text.len() - self.rest.len();
                let found = self.rest[..end].find(is_false_space).map(|at| read + at);
                self.false_space = self.false_space.or(found);
                (self.rest[..end].to_owned(), &self.rest[end..])
            }
            _ => return Err(self.expected(what)),
        };
        self.rest = skip_blank(rest);
        Ok(word)
    }

    fn take(&mut self, symbol: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(symbol) else { return false };
        self.rest = skip_blank(rest);
        true
    }

    fn require(&mut self, symbol: char, what: &str) -> Result<(), SettingError> {
        if self.take(symbol) { Ok(()) } else { Err(self.expected(what)) }
    }

    fn expected(&self, what: &str) -> SettingError {
        let mut message =
            format!("expected {what} at {}", self.place(self.text.len() - self.rest.len()));
        if let Some(at) = self.false_space {
            message += &format!("; {FALSE_SPACE} stands at {}: type a plain space", self.place(at));
        }
        SettingError(message)
    }

    fn place(&self, byte: usize) -> String {
        let read = &self.text[..byte];
        let line = read.matches('\n').count() + 1;
        let column = read.chars().rev().take_while(|c| *c != '\n').count() + 1;
        format!("line {line}, column {column}")
    }
}

/// Whether a character looks like a space or like nothing, and is a letter to Java. Such characters
/// come with text that is copied from a web page.
pub(super) fn is_false_space(character: char) -> bool {
    character >= '\u{a0}'
        && (character.is_whitespace() || matches!(character, '\u{200b}' | '\u{feff}'))
}

fn skip_blank(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|c| c <= ' ');
        let comment = match text.split_at_checked(2) {
            Some(("//", comment)) => comment.split_once(['\n', '\r']),
            Some(("/*", comment)) => comment.split_once("*/"),
            _ => return text,
        };
        text = comment.map_or("", |(_, after)| after);
    }
}

/// The string up to the closing quote, and what follows it. `None` if the line ends first.
fn unquote(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '\n' | '\r' => return None,
            '\\' => value.push(unescape(&mut characters)?),
            character if character == quote => return Some((value, characters.as_str())),
            character => value.push(character),
        }
    }
}

fn unescape(characters: &mut std::str::Chars<'_>) -> Option<char> {
    Some(match characters.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        first @ '0'..='7' => {
            // Octal, up to \377.
            let more = characters.clone().take(if first <= '3' { 2 } else { 1 });
            let mut code = first.to_digit(8)?;
            for digit in more.map_while(|c| c.to_digit(8)) {
                code = code * 8 + digit;
                characters.next();
            }
            char::from_u32(code)?
        }
        other => other,
    })
}
