//! Reduces a `.proto` file to what protox parses in linear time and memory.
//!
//! protox copies the options of `extensions` for each range, and the name after `extend` for each
//! field. Decoding needs neither comments, nor the contents of strings, nor options in brackets.

use crate::error::DecodeError;
use crate::limits::{MAX_BLOCK_HEAD_BYTES, MAX_PROTO_FILE_BYTES};

/// The file in ASCII, without comments and brackets, and with single spaces.
pub fn simplify(mut rest: &str) -> Result<String, DecodeError> {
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
                return Err(DecodeError::schema("the text before a brace is too long"));
            }
            ";" | "{" | "}" => {
                text.push_str(kept);
                statement_start = text.len();
            }
            _ => text.push_str(kept),
        }
    }
    if text.len() > MAX_PROTO_FILE_BYTES {
        return Err(DecodeError::schema(format!("a file has over {MAX_PROTO_FILE_BYTES} bytes")));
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
