//! Finds the JSON objects in a stream of bytes. It looks at each byte once, however the bytes arrive.

use crate::http::call::check_text;
use crate::http::error::{Error, Result};

/// The bytes of a stream that are not taken yet.
#[derive(Default)]
pub struct Splitter {
    bytes: Vec<u8>,
    /// Where the next object begins.
    start: usize,
    scanned: usize,
    /// The braces that are open.
    depth: usize,
    inside: Inside,
}

#[derive(Clone, Copy, Default)]
enum Inside {
    #[default]
    Structure,
    Text,
    Escape,
}

impl Splitter {
    /// Adds the next bytes of the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The text of the next object, if it is whole. Only its braces are checked.
    pub fn take(&mut self) -> Result<Option<&[u8]>> {
        while let Some(&byte) = self.bytes.get(self.scanned) {
            self.scanned += 1;
            match (self.inside, byte) {
                (Inside::Structure, b'{') => self.depth += 1,
                // White space, or the byte-order mark of UTF-8.
                (_, b' ' | b'\t' | b'\r' | b'\n' | 0xef | 0xbb | 0xbf) if self.depth == 0 => {
                    self.start = self.scanned
                }
                _ if self.depth == 0 => {
                    check_text(&self.bytes[self.start..])?;
                    return Err(Error::invalid(
                        "Send each record as a JSON object, without a list or commas.",
                    ));
                }
                (Inside::Structure, b'}') => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        let start = std::mem::replace(&mut self.start, self.scanned);
                        return Ok(Some(&self.bytes[start..self.scanned]));
                    }
                }
                (Inside::Structure, b'"') | (Inside::Escape, _) => self.inside = Inside::Text,
                (Inside::Text, b'"') => self.inside = Inside::Structure,
                (Inside::Text, b'\\') => self.inside = Inside::Escape,
                _ => {}
            }
        }
        Ok(None)
    }

    /// The bytes that it holds, taken or not.
    pub fn held_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether an object has begun and not ended.
    pub fn is_in_object(&self) -> bool {
        self.depth > 0
    }

    /// Frees the bytes that were taken, if they are at least half of all.
    pub fn trim(&mut self) {
        if self.start >= self.bytes.len() / 2 {
            self.bytes = self.bytes[self.start..].to_vec();
            self.scanned -= std::mem::take(&mut self.start);
        }
    }

    /// The bytes that are not taken.
    pub fn pending_bytes(&self) -> usize {
        self.bytes.len() - self.start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_found_wherever_the_chunks_end() {
        let objects = [r#"{"a":{"b":"}\"{\\"}}"#, "{}", r#"{"c":[{},"ü"]}"#];
        let stream = format!("\u{feff}{}{}\r\n {}\n", objects[0], objects[1], objects[2]);
        for size in 1..=stream.len() {
            let mut splitter = Splitter::default();
            let mut found = Vec::new();
            for chunk in stream.as_bytes().chunks(size) {
                splitter.push(chunk);
                while let Some(object) = splitter.take().unwrap() {
                    found.push(object.to_vec());
                }
                splitter.trim();
            }
            assert_eq!(found, objects.map(str::as_bytes));
            assert_eq!(splitter.held_bytes(), 0);
        }
    }
}
