//! Turns the bytes of a text file into text. Every text file that a user gives us is decoded here.
//!
//! A file is UTF-8, unless it begins with the byte-order mark of UTF-16. The mark is not part of the
//! text. Nothing is guessed: any other file is refused, with the line and the cause.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;

/// Why the bytes of a file are not text. It never shows the bytes, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {}", problem.reason())]
pub struct TextError {
    /// Counted from 1.
    pub line: usize,
    /// What is wrong in that line.
    pub problem: TextProblem,
}

/// The cause of a [`TextError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextProblem {
    /// The bytes are not valid UTF-8.
    NotUtf8,
    /// The file has the byte-order mark of UTF-16, but is not valid UTF-16.
    DamagedUtf16,
    /// No text has a zero character. UTF-16 without a byte-order mark has one beside each ASCII letter.
    ZeroCharacter,
}

impl TextProblem {
    /// What is wrong, and what to do.
    pub fn reason(self) -> &'static str {
        match self {
            TextProblem::NotUtf8 => "a character is not UTF-8; save the file as UTF-8",
            TextProblem::DamagedUtf16 => {
                "the file is UTF-16, and is cut off or damaged here; save it as UTF-8"
            }
            TextProblem::ZeroCharacter => {
                "there is a zero byte, so the file is UTF-16 without a byte-order mark, UTF-32, or \
                 not text; save it as UTF-8"
            }
        }
    }
}

/// Reads and decodes a file or pipe, which may hold at most `limit` bytes. Waits for the disk.
///
/// # Errors
/// If the file cannot be read or is not text. The error does not name the file.
pub fn read(path: &Path, limit: u64) -> io::Result<String> {
    decode(&read_bytes(path, limit)?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Reads all of a file or pipe, which may hold at most `limit` bytes. Waits for the disk.
pub fn read_bytes(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        let what = format!("it has more than the {limit} bytes allowed");
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    Ok(bytes)
}

/// The text of a file, without its byte-order mark. Line ends stay as they are.
///
/// # Errors
/// If the file is neither UTF-8 nor UTF-16 with a byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let (text, replaced) = decode_with_replacements(bytes)?;
    replaced.map_or(Ok(text), Err)
}

/// As [`decode`], but invalid bytes become U+FFFD, and the first of them is reported beside the text.
/// This is for formats such as PEM, whose parser accepts only ASCII outside of comments.
pub(crate) fn decode_with_replacements(
    bytes: &[u8],
) -> Result<(String, Option<TextError>), TextError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let error_at = |place: usize, problem| TextError { line: line_after(&text[..place]), problem };
    if let Some(place) = text.find('\0') {
        return Err(error_at(place, TextProblem::ZeroCharacter));
    }
    let problem = if encoding == UTF_8 { TextProblem::NotUtf8 } else { TextProblem::DamagedUtf16 };
    let replaced = is_malformed
        .then(|| error_at(text.find(char::REPLACEMENT_CHARACTER).unwrap_or(0), problem));
    Ok((text.into_owned(), replaced))
}

/// The lines of a text without their ends. As in Java, a line ends with LF, CR LF or a lone CR.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.split_terminator('\n');
    lines.flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'))
}

/// The number of the line in which a text continues after `start`.
fn line_after(start: &str) -> usize {
    lines(start).count() + usize::from(start.is_empty() || start.ends_with(['\r', '\n']))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a=é 😀\r\nb=2\r\n";

    fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn the_byte_order_mark_names_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        let little = utf_16(&marked, u16::to_le_bytes);
        let big = utf_16(&marked, u16::to_be_bytes);
        for bytes in [TEXT.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT));
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode("\u{fffd}".as_bytes()).as_deref(), Ok("\u{fffd}"));
    }

    #[test]
    fn any_other_file_is_refused_with_line_and_cause() {
        let cases: [(&[u8], usize, TextProblem); 8] = [
            (&utf_16(TEXT, u16::to_le_bytes), 1, TextProblem::ZeroCharacter),
            (&utf_16(TEXT, u16::to_be_bytes), 1, TextProblem::ZeroCharacter),
            (b"\xff\xfe\0\0a\0\0\0", 1, TextProblem::ZeroCharacter),
            (b"\0\0\xfe\xff\0\0\0a", 1, TextProblem::ZeroCharacter),
            (b"a\n\0", 2, TextProblem::ZeroCharacter),
            (b"a\r\nb\rc\xe9", 3, TextProblem::NotUtf8),
            (b"\xef\xbb\xbf\xe9", 1, TextProblem::NotUtf8),
            (b"\xff\xfea\0\n\0b", 2, TextProblem::DamagedUtf16),
        ];
        for (bytes, line, problem) in cases {
            assert_eq!(decode(bytes), Err(TextError { line, problem }), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn lines_end_as_in_java() {
        assert_eq!(
            Vec::from_iter(lines("a\nb\r\nc\r\rd\n\ne\r")),
            ["a", "b", "c", "", "d", "", "e"]
        );
        assert_eq!(lines("").count(), 0);
    }
}
