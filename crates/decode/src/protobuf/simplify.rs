//! Reduces a `.proto` file to what protox parses in linear time and memory.
//!
//! protox copies the options of `extensions` for each range, and the name after `extend` for each
//! field. Decoding needs neither comments, nor the contents of strings, nor options in brackets.

use crate::error::SchemaError;
use crate::limits::{
    MAX_BLOCK_HEAD_BYTES, MAX_NAME_PARTS, MAX_PROTO_DEPTH, MAX_PROTO_FILE_BYTES,
    MAX_RANGES_WITH_OPTIONS,
};

/// The file in ASCII, without comments and brackets, and with single spaces.
pub fn simplify(mut rest: &str) -> Result<String, SchemaError> {
    let mut text = String::new();
    let mut statement_start = 0;
    let mut open_brackets = 0_usize;
    while let Some((length, kept)) = next_piece(rest) {
        rest = &rest[length..];
        match kept {
            "[" => open_brackets += 1,
            "]" if open_brackets > 0 => open_brackets -= 1,
            _ if open_brackets > 0 => {}
            " " if text.is_empty() || text.ends_with(' ') => {}
            "{" if text.len() - statement_start > MAX_BLOCK_HEAD_BYTES => {
                return Err(SchemaError::too_large("the text before a brace is too long"));
            }
            ";" | "{" | "}" => {
                text.push_str(kept);
                statement_start = text.len();
            }
            _ => text.push_str(kept),
        }
    }
    if text.len() > MAX_PROTO_FILE_BYTES {
        return Err(SchemaError::too_large(format!(
            "a file has over {MAX_PROTO_FILE_BYTES} bytes"
        )));
    }
    // protox knows no editions. They declare fields as proto3 does.
    Ok(match text.strip_prefix("edition").and_then(|rest| rest.split_once(';')) {
        Some((_, rest)) => format!("syntax = 'proto3';{rest}"),
        None => text,
    })
}

/// The length of the next comment, string or character, and what stands in for it.
fn next_piece(text: &str) -> Option<(usize, &str)> {
    let after = |from: usize, end: &str| {
        text[from..].find(end).map_or(text.len(), |at| from + at + end.len())
    };
    Some(match text.as_bytes() {
        [b'/', b'/', ..] | [b'#', ..] => (after(1, "\n"), " "),
        [b'/', b'*', ..] => (after(2, "*/"), " "),
        // The space keeps a new comment from forming where brackets are left out.
        [b'/', ..] => (1, "/ "),
        [quote @ (b'"' | b'\''), rest @ ..] => {
            let mut is_escaped = false;
            let end = rest.iter().position(|byte| {
                let is_end = !is_escaped && byte == quote;
                is_escaped = !is_escaped && *byte == b'\\';
                is_end
            });
            match end.map(|end| &rest[..end]) {
                Some(syntax @ (b"proto2" | b"proto3")) => {
                    (syntax.len() + 2, &text[..syntax.len() + 2])
                }
                Some(other) => (other.len() + 2, "'x'"),
                None => (text.len(), "'"),
            }
        }
        [byte, ..] if byte.is_ascii_graphic() => (1, &text[..1]),
        _ => (text.chars().next()?.len_utf8(), " "),
    })
}

/// The file with its options and lines but without comments, if protox can parse that in bounded
/// time and stack.
pub fn guarded(mut rest: &str) -> Result<String, SchemaError> {
    simplify(rest)?;
    let mut text = String::new();
    let mut counts = Counts::default();
    while let Some((length, kept)) = next_piece(rest) {
        let piece = &rest[..length];
        if counts.bytes == 0 && rest.starts_with("edition") {
            return Err(SchemaError::invalid("editions are not supported; use proto2 or proto3"));
        }
        rest = &rest[length..];
        // An unfinished comment stays, so that the parser names it.
        if piece.starts_with("/*") && !piece.ends_with("*/") {
            text.push_str("/*");
        } else if kept == " "
            && piece.starts_with(|char: char| char.is_whitespace() || "/#".contains(char))
        {
            text.extend(piece.chars().map(|char| if char == '\n' { char } else { ' ' }));
        } else if let Some((what, limit)) = counts.add(piece, &text) {
            let line = text.matches('\n').count() + 1;
            return Err(SchemaError::too_large(format!("at line {line}: over {limit} {what}")));
        } else {
            push_as_ascii(piece, &mut text);
        }
    }
    Ok(text)
}

/// Writes other bytes as escapes, because protox's lexer recurses for each character beyond ASCII.
fn push_as_ascii(piece: &str, text: &mut String) {
    for byte in piece.bytes() {
        if byte.is_ascii() { text.push(byte.into()) } else { text.push_str(&format!("\\{byte:o}")) }
    }
}

#[derive(Default)]
struct Counts {
    bytes: usize,
    depth: usize,
    /// In the name that is being read.
    dots: usize,
    /// Since the statement began.
    commas: usize,
    /// Where the statement's first word stands in the text.
    statement: Option<usize>,
}

impl Counts {
    /// Counts the piece that follows `text`. Returns the limit that it exceeds.
    fn add(&mut self, piece: &str, text: &str) -> Option<(&'static str, usize)> {
        self.bytes += piece.len();
        let statement = &text[*self.statement.get_or_insert(text.len())..];
        let has_options = piece == "[" && statement.starts_with("extensions");
        match piece {
            "{" | "[" | "<" => self.depth += 1,
            "}" | "]" | ">" => self.depth = self.depth.saturating_sub(1),
            "." => self.dots += 1,
            "," => self.commas += 1,
            _ => {}
        }
        if [";", "{", "}", ",", "=", ":"].contains(&piece) {
            self.dots = 0;
        }
        if [";", "{", "}"].contains(&piece) {
            self.commas = 0;
            self.statement = None;
        }
        let ranges = if has_options { self.commas + 1 } else { 0 };
        let limits = [
            (self.bytes, "bytes without comments; split the file", MAX_PROTO_FILE_BYTES),
            (self.depth, "levels of brackets", MAX_PROTO_DEPTH),
            (self.dots, "dots in a name", MAX_NAME_PARTS),
            (ranges, "ranges with the same options", MAX_RANGES_WITH_OPTIONS),
        ];
        limits
            .iter()
            .find(|(count, _, limit)| count > limit)
            .map(|(_, what, limit)| (*what, *limit))
    }
}
