//! Reads the words, strings and signs of a `.proto` text, and enforces its limits of size and depth.

use super::Parsed;
use crate::error::SchemaError;
use crate::limits::{MAX_PROTO_DEPTH, MAX_PROTO_FILE_BYTES};
use crate::protobuf::tree::Text;

pub struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
    /// Where the last word or sign begins. An error names this place.
    token_start: usize,
    /// What was read, without spaces, comments and skipped options.
    counted_bytes: usize,
    depth: usize,
}

impl<'a> Reader<'a> {
    pub fn new(text: &'a str) -> Reader<'a> {
        Reader { text, rest: text, token_start: 0, counted_bytes: 0, depth: 0 }
    }

    pub fn error(&self, why: &str) -> SchemaError {
        SchemaError::invalid(format!("{}: {why}", self.place()))
    }

    pub fn over_limit(&self, limit: usize, what: &str) -> SchemaError {
        SchemaError::too_large(format!("{}: over {limit} {what}", self.place()))
    }

    fn place(&self) -> String {
        let before = &self.text[..self.token_start];
        let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
        format!("at line {}, column {column}", before.matches('\n').count() + 1)
    }

    pub fn enter(&mut self) -> Parsed {
        self.depth += 1;
        if self.depth > MAX_PROTO_DEPTH {
            return Err(self.over_limit(MAX_PROTO_DEPTH, "levels of brackets"));
        }
        Ok(())
    }

    pub fn leave(&mut self) {
        self.depth -= 1;
    }

    /// The next character after spaces and comments, or `None` at the end of the text.
    pub fn peek(&mut self) -> Parsed<Option<char>> {
        if self.counted_bytes > MAX_PROTO_FILE_BYTES {
            let what = "bytes without comments; split the file";
            return Err(self.over_limit(MAX_PROTO_FILE_BYTES, what));
        }
        loop {
            self.rest = self
                .rest
                .trim_start_matches(|char: char| char.is_whitespace() || char == '\u{feff}');
            self.token_start = self.text.len() - self.rest.len();
            if self.rest.starts_with("//") || self.rest.starts_with('#') {
                self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let end = comment.split_once("*/");
                self.rest = end.ok_or_else(|| self.error("the comment has no end"))?.1;
            } else {
                return Ok(self.rest.chars().next());
            }
        }
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        self.counted_bytes += length;
        taken
    }

    /// Reads `sign` if it comes next.
    pub fn accept(&mut self, sign: char) -> Parsed<bool> {
        let is_next = self.peek()? == Some(sign);
        if is_next {
            self.take(sign.len_utf8());
        }
        Ok(is_next)
    }

    pub fn expect(&mut self, sign: char) -> Parsed {
        if self.accept(sign)? { Ok(()) } else { Err(self.error(&format!("expected '{sign}'"))) }
    }

    fn word_length(&mut self) -> Parsed<usize> {
        self.peek()?;
        Ok(self.rest.find(|char| !is_in_word(char)).unwrap_or(self.rest.len()))
    }

    /// Reads a keyword, name or number.
    pub fn word(&mut self) -> Parsed<&'a str> {
        match self.word_length()? {
            0 if self.rest.is_empty() => Err(self.error("the file ends too early")),
            0 => Err(self.error("expected a name or a number")),
            length => Ok(self.take(length)),
        }
    }

    /// Reads the first word of a statement. As for protoc, `extend.M` means `extend .M`.
    pub fn first_word(&mut self) -> Parsed<&'a str> {
        let length = self.word_length()?;
        match self.rest[..length].split_once('.') {
            Some((keyword @ ("extend" | "optional" | "repeated" | "required"), _)) => {
                Ok(self.take(keyword.len()))
            }
            _ => self.word(),
        }
    }

    /// Reads `word` if it comes next.
    pub fn accept_word(&mut self, word: &str) -> Parsed<bool> {
        let length = self.word_length()?;
        let is_next = &self.rest[..length] == word;
        if is_next {
            self.take(length);
        }
        Ok(is_next)
    }

    pub fn identifier(&mut self) -> Parsed<&'a str> {
        let word = self.word()?;
        self.require_identifier(word).map(|()| word)
    }

    pub fn require_identifier(&self, word: &str) -> Parsed {
        if word.starts_with(|first: char| first.is_ascii_digit()) {
            return Err(self.error("a name cannot begin with a digit"));
        }
        Ok(())
    }

    /// Reads a word, which may be a number such as `- 1` or `1e+5`. Wire reads neither, so the
    /// result has no space and no plus sign.
    pub fn signed_word(&mut self) -> Parsed<String> {
        self.accept('+')?;
        let mut word = self.word()?.to_owned();
        if word == "-" {
            word.push_str(self.word()?);
        }
        if word.ends_with(['e', 'E']) && self.rest.starts_with('+') {
            self.take(1);
            word.push_str(self.word()?);
        }
        Ok(word)
    }

    /// Reads a name that may have spaces around its dots.
    pub fn dotted_name(&mut self) -> Parsed<String> {
        let first = self.word()?;
        self.rest_of_name(first)
    }

    pub fn rest_of_name(&mut self, first: &str) -> Parsed<String> {
        let mut name = first.to_owned();
        while self.word_length()? > 0 && (name.ends_with('.') || self.rest.starts_with('.')) {
            name.push_str(self.word()?);
        }
        Ok(name)
    }

    pub fn string_or_word(&mut self) -> Parsed<String> {
        match self.peek()? {
            Some('"' | '\'') => Ok(self.string()?.chars),
            _ => Ok(self.word()?.to_owned()),
        }
    }

    /// Reads a string. Adjacent strings are joined.
    pub fn string(&mut self) -> Parsed<Text> {
        let mut text = Text::default();
        if !matches!(self.peek()?, Some('"' | '\'')) {
            return Err(self.error("expected a string"));
        }
        while matches!(self.peek()?, Some('"' | '\'')) {
            let length = self.string_length()?;
            let literal = self.take(length);
            let part = unescape(&literal[1..length - 1]);
            let part = part.ok_or_else(|| self.error("expected a hexadecimal digit after \\x"))?;
            text.chars.push_str(&part.chars);
            text.bytes.extend(part.bytes);
        }
        Ok(text)
    }

    /// The length of the string that comes next, with its quotes.
    fn string_length(&self) -> Parsed<usize> {
        let bytes = self.rest.as_bytes();
        let mut position = 1;
        while let Some(byte) = bytes.get(position) {
            if *byte == bytes[0] {
                return Ok(position + 1);
            }
            position += if *byte == b'\\' { 2 } else { 1 };
        }
        Err(self.error("the string has no end"))
    }

    /// Skips the string, or the pair of brackets or braces, that comes next.
    pub fn skip_enclosed(&mut self) -> Parsed {
        let mut open = 0_usize;
        loop {
            let next = self.peek()?.ok_or_else(|| self.error("the file ends too early"))?;
            let length = match next {
                '"' | '\'' => self.string_length()?,
                _ => next.len_utf8(),
            };
            self.rest = &self.rest[length..];
            open += usize::from(matches!(next, '[' | '{'));
            open -= usize::from(matches!(next, ']' | '}'));
            if open == 0 {
                return Ok(());
            }
        }
    }
}

pub fn is_in_word(char: char) -> bool {
    char.is_ascii_alphanumeric() || matches!(char, '_' | '-' | '.')
}

/// What stands between the quotes of a string, with its escapes resolved.
pub fn unescape(mut rest: &str) -> Option<Text> {
    let mut text = Text::default();
    // The digits of `\u00e4`. Wire keeps them as characters.
    let mut unicode_digits = 0;
    loop {
        let (plain, escape) = rest.split_once('\\').unwrap_or((rest, ""));
        text.chars.push_str(plain);
        text.bytes.extend(&plain.as_bytes()[unicode_digits..]);
        unicode_digits = 0;
        let Some(letter) = escape.chars().next() else { return Some(text) };
        rest = &escape[letter.len_utf8()..];
        let code = match letter {
            'x' | 'X' => digits(&mut rest, 16, 2)?,
            '0'..='7' => {
                rest = escape;
                digits(&mut rest, 8, 3)?
            }
            _ => {
                "abtnvfr".find(letter).map_or_else(|| letter.into(), |position| 7 + position as u32)
            }
        };
        let char = char::from_u32(code)?;
        text.chars.push(char);
        let mut after = rest;
        let meant = match letter {
            'u' => digits(&mut after, 16, 4).and_then(char::from_u32),
            'U' => digits(&mut after, 16, 8).and_then(char::from_u32),
            _ => (!letter.is_ascii()).then_some(letter),
        };
        match meant {
            Some(meant) => {
                unicode_digits = rest.len() - after.len();
                text.bytes.extend(meant.encode_utf8(&mut [0; 4]).as_bytes());
            }
            None => text.bytes.push(code as u8),
        }
    }
}

fn digits(rest: &mut &str, radix: u32, most: usize) -> Option<u32> {
    let count = rest.chars().take(most).take_while(|char| char.is_digit(radix)).count();
    let (digits, after) = rest.split_at(count);
    *rest = after;
    u32::from_str_radix(digits, radix).ok()
}
