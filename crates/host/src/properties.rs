//! Java's properties files: the syntax of server.properties, of the files that Kafka's commands take,
//! and of `meta.properties`.
//!
//! [`parse`] reads the syntax of `java.util.Properties.load`. Java reads every file as ISO-8859-1.
//! People save UTF-8 and Windows saves UTF-16, so here a file is decoded by [`text::decode`], and is
//! ISO-8859-1 only if it is not valid UTF-8, as in Java's `PropertyResourceBundle`.

use std::collections::BTreeMap;
use std::io;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::Chars;

use millrace_model::limits::MAX_PROPERTIES_FILE_BYTES;

use crate::text::{self, TextError, TextProblem};

/// Names with their values.
pub type Properties = BTreeMap<String, String>;

/// One property of a file.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// The line in which it begins, counted from 1.
    pub line: usize,
    /// Its name.
    pub name: String,
    /// Its value, which may be a secret.
    pub value: String,
}

/// Why a file was not read.
#[derive(Debug, thiserror::Error)]
pub enum PropertiesFileError {
    /// The file is missing, too large, or cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the operating system said.
        error: io::Error,
    },
    /// The file was read, but is not in the syntax of Java's properties.
    #[error("{}, {error}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line and the reason.
        error: PropertiesError,
    },
}

/// Why a text is not in the syntax of Java's properties.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct PropertiesError {
    /// Counted from 1.
    pub line: usize,
    /// What is wrong in that line, and how to mend it.
    pub reason: &'static str,
}

const BROKEN_ESCAPE: &str = "\\u must be followed by four hexadecimal digits; a backslash that \
                             stands for itself is written twice";

/// Reads the file at `path`, which may also be a pipe such as `/dev/stdin`. Waits for the disk.
pub fn read_file(path: &Path) -> Result<Properties, PropertiesFileError> {
    read_entries(path).map(by_name)
}

/// Reads a file as [`read_file`] does, but keeps the order, the lines and repeated names.
pub fn read_entries(path: &Path) -> Result<Vec<Entry>, PropertiesFileError> {
    let bytes = text::read_bytes(path, MAX_PROPERTIES_FILE_BYTES)
        .map_err(|error| PropertiesFileError::Unreadable { path: path.to_owned(), error })?;
    entries(&bytes).map_err(|error| PropertiesFileError::Malformed { path: path.to_owned(), error })
}

/// Reads a text of properties. Where a name stands twice, the later value holds.
pub fn parse(bytes: &[u8]) -> Result<Properties, PropertiesError> {
    entries(bytes).map(by_name)
}

fn by_name(entries: Vec<Entry>) -> Properties {
    let mut properties = Properties::new();
    properties.extend(entries.into_iter().map(|entry| (entry.name, entry.value)));
    properties
}

fn entries(bytes: &[u8]) -> Result<Vec<Entry>, PropertiesError> {
    let text = decode(bytes)?;
    let mut entries = Vec::new();
    let mut lines = LogicalLines { characters: text.chars().peekable(), line: 1 };
    while let Some((line, text)) = lines.next_line() {
        let (name, value) = split(&text);
        let broken_escape = PropertiesError { line, reason: BROKEN_ESCAPE };
        let name = unescape(name).ok_or_else(|| broken_escape.clone())?;
        entries.push(Entry { line, name, value: unescape(value).ok_or(broken_escape)? });
    }
    Ok(entries)
}

fn decode(bytes: &[u8]) -> Result<String, PropertiesError> {
    match text::decode(bytes) {
        Ok(text) => Ok(text),
        // In ISO-8859-1, a byte-order mark would become a part of the first name.
        Err(TextError { problem: TextProblem::NotUtf8, .. })
            if !bytes.starts_with("\u{feff}".as_bytes()) =>
        {
            Ok(bytes.iter().copied().map(char::from).collect())
        }
        Err(TextError { line, problem }) => Err(PropertiesError { line, reason: problem.reason() }),
    }
}

/// Lines without comments, with continued lines joined (`Properties.LineReader`).
struct LogicalLines<'a> {
    characters: Peekable<Chars<'a>>,
    line: usize,
}

impl LogicalLines<'_> {
    /// The next line that holds a property, with the number of its first line.
    fn next_line(&mut self) -> Option<(usize, String)> {
        let mut text = String::new();
        let mut first_line = self.line;
        let mut skips_blanks = true;
        let mut is_continuation = false;
        let mut after_backslash = false;
        while let Some(character) = self.next_character() {
            let is_end = character == '\n';
            // Files that were joined have a byte-order mark at the start of a later line.
            let is_between_lines = (is_end || character == '\u{feff}') && !is_continuation;
            if skips_blanks && (is_blank(character) || is_between_lines) {
                continue;
            }
            skips_blanks = false;
            is_continuation = false;
            if text.is_empty() {
                if matches!(character, '#' | '!') {
                    while self.next_character().is_some_and(|character| character != '\n') {}
                }
                if matches!(character, '#' | '!' | '\n') {
                    skips_blanks = true;
                    continue;
                }
                first_line = self.line;
            }
            if !is_end {
                text.push(character);
                after_backslash = character == '\\' && !after_backslash;
            } else if after_backslash {
                text.pop();
                skips_blanks = true;
                is_continuation = true;
                after_backslash = false;
            } else {
                return Some((first_line, text));
            }
        }
        if after_backslash {
            text.pop();
        }
        (!text.is_empty()).then_some((first_line, text))
    }

    /// The next character, with each end of a line as `\n`.
    fn next_character(&mut self) -> Option<char> {
        let character = self.characters.next()?;
        if character == '\r' {
            self.characters.next_if_eq(&'\n');
        }
        if matches!(character, '\r' | '\n') {
            self.line += 1;
            return Some('\n');
        }
        Some(character)
    }
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\x0c')
}

/// Name and value: between them stand blanks, one `=` or `:`, or both.
fn split(line: &str) -> (&str, &str) {
    let mut after_backslash = false;
    let ends_name = |character: char| {
        let ends = !after_backslash && (is_blank(character) || matches!(character, '=' | ':'));
        after_backslash = character == '\\' && !after_backslash;
        ends
    };
    let (name, rest) = line.split_at(line.find(ends_name).unwrap_or(line.len()));
    let rest = rest.trim_start_matches(is_blank);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, value.trim_start_matches(is_blank))
}

/// The text that escapes stand for; `None` where a `\u` lacks its digits.
fn unescape(text: &str) -> Option<String> {
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        let plain = match character {
            '\\' => match characters.next()? {
                'u' => {
                    let digits = (0..4).map(|_| characters.next()?.to_digit(16));
                    let unit = digits.reduce(|unit, digit| Some(unit? * 16 + digit?))??;
                    units.push(u16::try_from(unit).ok()?);
                    continue;
                }
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                other => other,
            },
            other => other,
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

/// Writes `text` as a value that [`parse`] reads back, as Java's `Properties.store` does.
pub fn escape_value(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (index, character) in text.chars().enumerate() {
        match character {
            ' ' if index == 0 => escaped.push_str("\\ "),
            '\t' => escaped.push_str("\\t"),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\x0c' => escaped.push_str("\\f"),
            '\\' | '=' | ':' | '#' | '!' => {
                escaped.push('\\');
                escaped.push(character);
            }
            other => escaped.push(other),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(bytes: &[u8], expected: &[(&str, &str)]) {
        let expected = expected
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        assert_eq!(parse(bytes), Ok(expected), "{:?}", String::from_utf8_lossy(bytes));
    }

    fn refusal(bytes: &[u8]) -> String {
        parse(bytes).expect_err("malformed").to_string()
    }

    /// Each case was read by `java.util.Properties` of Java 17 with the same result.
    #[test]
    fn the_syntax_is_that_of_java() {
        let cases: &[(&str, &[(&str, &str)])] = &[
            ("a=b", &[("a", "b")]),
            ("a = b \n", &[("a", "b ")]),
            ("a:b=c", &[("a", "b=c")]),
            ("a b", &[("a", "b")]),
            ("a = = b", &[("a", "= b")]),
            ("a\x0cb", &[("a", "b")]),
            ("a", &[("a", "")]),
            ("=b", &[("", "b")]),
            ("# c\n! d\n\n  e=1", &[("e", "1")]),
            ("a=1,\\\n   2,\\\r\n 3", &[("a", "1,2,3")]),
            ("a=1\rb=2\r\rc=3", &[("a", "1"), ("b", "2"), ("c", "3")]),
            ("a=1\\\n\nb=2", &[("a", "1"), ("b", "2")]),
            ("a=1\\", &[("a", "1")]),
            ("a=1\\\\\nb=2", &[("a", "1\\"), ("b", "2")]),
            ("a\\=b=c", &[("a=b", "c")]),
            ("a\\ b=c", &[("a b", "c")]),
            ("a\\\\=b", &[("a\\", "b")]),
            ("p=\\u00e9\\t\\ud83d\\ude00x\\q", &[("p", "é\t😀xq")]),
            ("a=1\na=2", &[("a", "2")]),
            ("a=\\\n# not a comment", &[("a", "# not a comment")]),
            ("\\\n# a comment\nb=1", &[("b", "1")]),
            ("listeners=PLAINTEXT://:9092", &[("listeners", "PLAINTEXT://:9092")]),
        ];
        for (text, expected) in cases {
            check(text.as_bytes(), expected);
        }
    }

    #[test]
    fn a_file_is_read_in_the_encoding_it_was_saved_in() {
        let text = "a=é 😀\r\nb=2\r\n";
        let expected = [("a", "é 😀"), ("b", "2")];
        let utf_16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        let little: Vec<u8> = utf_16(u16::to_le_bytes);
        let big: Vec<u8> = utf_16(u16::to_be_bytes);
        check(text.as_bytes(), &expected);
        check(&[b"\xef\xbb\xbf", text.as_bytes()].concat(), &expected);
        check(&[b"\xff\xfe", little.as_slice()].concat(), &expected);
        check(&[b"\xfe\xff", big.as_slice()].concat(), &expected);
        check("\u{feff}a=é 😀\r\n\u{feff}# joined\n\u{feff}b=2".as_bytes(), &expected);
        check(b"a=\xe9\n", &[("a", "é")]);
        check(b"# don\x92t change\na=\xe9\n", &[("a", "é")]);
        check(b"a=\x93", &[("a", "\u{93}")]);
    }

    #[test]
    fn what_cannot_be_read_is_told_with_its_line() {
        assert_eq!(refusal(b"x=1\\\n2\na=\\u12"), format!("line 3: {BROKEN_ESCAPE}"));
        assert_eq!(refusal(b"a=\\uzzzz"), format!("line 1: {BROKEN_ESCAPE}"));
        let cases: [(&[u8], usize, TextProblem); 3] = [
            (b"a\0=\0\xe9\0", 1, TextProblem::ZeroCharacter),
            (b"\xef\xbb\xbfa=1\nb=\xe9", 2, TextProblem::NotUtf8),
            (b"\xff\xfea\0=\0\n\0b", 2, TextProblem::DamagedUtf16),
        ];
        for (bytes, line, problem) in cases {
            assert_eq!(refusal(bytes), TextError { line, problem }.to_string());
        }
    }

    #[test]
    fn a_file_that_is_not_read_is_named() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("client.properties");
        let refusal = || read_file(&path).expect_err("not readable").to_string();
        let name = path.display().to_string();
        assert!(refusal().starts_with(&format!("cannot read {name}: ")), "{}", refusal());
        std::fs::write(&path, "a=\\u").expect("written");
        assert!(refusal().starts_with(&format!("{name}, line 1: ")), "{}", refusal());
        let limit = usize::try_from(MAX_PROPERTIES_FILE_BYTES).expect("small");
        std::fs::write(&path, vec![b'#'; limit + 1]).expect("written");
        assert!(refusal().contains("more than the"), "{}", refusal());
    }

    #[test]
    fn what_is_escaped_reads_back() {
        for text in [" a b", "c:\\d=e", "#x", "tab\tend", "é", "\x0cpage"] {
            let line = format!("k={}", escape_value(text));
            assert_eq!(parse(line.as_bytes()).expect("readable")["k"], text);
        }
    }
}
