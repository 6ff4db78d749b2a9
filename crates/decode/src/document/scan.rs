//! Checks the grammar of JSON (RFC 8259), and notes where each value begins and ends.

use crate::error::SchemaError;
use crate::limits::{MAX_JSON_DEPTH, MAX_JSON_VALUES};

/// The six types of JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// A value or key. The tokens of its contents follow it.
#[derive(Clone, Copy)]
pub struct Token {
    pub shape: Shape,
    pub has_escapes: bool,
    pub start: u32,
    pub end: u32,
    /// The index of the first token after the contents.
    pub next: u32,
}

enum Problem {
    Expected(&'static str),
    TooLarge,
}

struct Scanner<'a> {
    bytes: &'a [u8],
    at: usize,
    allows_comments: bool,
    tokens: Vec<Token>,
}

/// Comments may stand before and within the value, but not after it, as in Apache Avro's parser.
pub fn scan(text: &str, allows_comments: bool) -> Result<Vec<Token>, SchemaError> {
    let tokens = Vec::with_capacity(text.len().min(1_024) / 8);
    let mut scanner = Scanner { bytes: text.as_bytes(), at: 0, allows_comments, tokens };
    let outcome = scanner.value(0);
    scanner.allows_comments = false;
    let problem = match outcome {
        Ok(()) if scanner.peek().is_none() => return Ok(scanner.tokens),
        Ok(()) => Problem::Expected("the end of the text"),
        Err(problem) => problem,
    };
    let before = &text[..text.floor_char_boundary(scanner.at)];
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
    Err(match problem {
        Problem::Expected(what) => SchemaError::Invalid(format!(
            "invalid JSON at line {line}, column {column}: expected {what}"
        )),
        Problem::TooLarge => SchemaError::TooLarge(format!(
            "at line {line}, column {column}: JSON may have {MAX_JSON_DEPTH} levels and \
             {MAX_JSON_VALUES} values at most"
        )),
    })
}

impl Scanner<'_> {
    /// The next byte that is no space and no comment.
    fn peek(&mut self) -> Option<u8> {
        while self.skip(b" \t\r\n") || self.allows_comments && self.skip_comment() {}
        self.bytes.get(self.at).copied()
    }

    /// A comment without its end is not skipped, so the error names its beginning.
    fn skip_comment(&mut self) -> bool {
        let length = match &self.bytes[self.at..] {
            [b'/', b'/', rest @ ..] => rest.iter().position(|byte| b"\r\n".contains(byte)),
            [b'/', b'*', rest @ ..] => {
                rest.windows(2).position(|pair| pair == b"*/").map(|length| length + 2)
            }
            _ => None,
        };
        self.at += length.map_or(0, |length| length + 2);
        length.is_some()
    }

    #[inline]
    fn skip<const N: usize>(&mut self, choices: &[u8; N]) -> bool {
        let is_there = self.bytes.get(self.at).is_some_and(|byte| choices.contains(byte));
        self.at += usize::from(is_there);
        is_there
    }

    fn mark(&mut self, mark: u8) -> bool {
        self.peek().is_some() && self.skip(&[mark])
    }

    fn value(&mut self, depth: usize) -> Result<(), Problem> {
        let index = self.tokens.len();
        let first = self.peek();
        if depth > MAX_JSON_DEPTH || index >= MAX_JSON_VALUES {
            return Err(Problem::TooLarge);
        }
        let start = self.at as u32;
        self.tokens.push(Token { shape: Shape::Null, has_escapes: false, start, end: 0, next: 0 });
        let mut has_escapes = false;
        let shape = match first {
            Some(b'{') => self.contents(b'}', depth).map(|()| Shape::Object)?,
            Some(b'[') => self.contents(b']', depth).map(|()| Shape::Array)?,
            Some(b'"') => {
                has_escapes = self.string()?;
                Shape::String
            }
            Some(b'-' | b'0'..=b'9') => self.number().map(|()| Shape::Number)?,
            Some(b't') => self.word(b"true", Shape::Boolean)?,
            Some(b'f') => self.word(b"false", Shape::Boolean)?,
            _ => self.word(b"null", Shape::Null)?,
        };
        let end = u32::try_from(self.at).map_err(|_| Problem::TooLarge)?;
        let next = self.tokens.len() as u32;
        self.tokens[index] = Token { shape, has_escapes, start, end, next };
        Ok(())
    }

    fn word(&mut self, word: &[u8], shape: Shape) -> Result<Shape, Problem> {
        expect(self.bytes[self.at..].starts_with(word), "a value")?;
        self.at += word.len();
        Ok(shape)
    }

    fn contents(&mut self, close: u8, depth: usize) -> Result<(), Problem> {
        self.at += 1;
        let mut is_first = true;
        while !self.mark(close) {
            expect(is_first || self.mark(b','), "a comma or a closing bracket")?;
            is_first = false;
            if close == b'}' {
                expect(self.peek() == Some(b'"'), "a name in double quotes")?;
                self.value(depth)?;
                expect(self.mark(b':'), "a colon")?;
            }
            self.value(depth + 1)?;
        }
        Ok(())
    }

    /// Returns whether the string has escapes.
    fn string(&mut self) -> Result<bool, Problem> {
        self.at += 1;
        let mut has_escapes = false;
        loop {
            let rest = &self.bytes[self.at..];
            let plain = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '));
            self.at += plain.unwrap_or(rest.len());
            if self.skip(b"\"") {
                return Ok(has_escapes);
            }
            expect(self.skip(b"\\"), "a closing quote")?;
            has_escapes = true;
            let is_valid = self.skip(b"\"\\/bfnrt")
                || self.skip(b"u") && (0..4).all(|_| self.skip(b"0123456789abcdefABCDEF"));
            expect(is_valid, "an escape of JSON")?;
        }
    }

    fn number(&mut self) -> Result<(), Problem> {
        self.skip(b"-");
        if !self.skip(b"0") {
            self.digits()?;
        }
        if self.skip(b".") {
            self.digits()?;
        }
        if self.skip(b"eE") {
            self.skip(b"+-");
            self.digits()?;
        }
        Ok(())
    }

    fn digits(&mut self) -> Result<(), Problem> {
        let count = self.bytes[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        expect(count > 0, "a digit")
    }
}

fn expect(is_there: bool, what: &'static str) -> Result<(), Problem> {
    if is_there { Ok(()) } else { Err(Problem::Expected(what)) }
}

/// The text between the quotes of a scanned string. U+FFFD stands for half a surrogate pair.
pub fn unescape(mut rest: &str) -> String {
    let mut units = Vec::with_capacity(rest.len());
    while let Some((plain, escape)) = rest.split_once('\\') {
        units.extend(plain.encode_utf16());
        let (unit, length) = match escape.as_bytes()[0] {
            b'u' => (u16::from_str_radix(&escape[1..5], 16).unwrap_or_default(), 5),
            b'b' => (8, 1),
            b't' => (9, 1),
            b'n' => (10, 1),
            b'f' => (12, 1),
            b'r' => (13, 1),
            other => (other.into(), 1),
        };
        units.push(unit);
        rest = &escape[length..];
    }
    String::from_utf16_lossy(&units) + rest
}
