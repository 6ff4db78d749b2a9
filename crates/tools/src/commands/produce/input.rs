//! Splits standard input into lines. The lines are bytes, so a value need not be text.

use std::io::{self, BufRead, ErrorKind};

const UTF_8_MARK: &[u8] = "\u{feff}".as_bytes();

const IS_UTF_16: &str = "standard input is UTF-16 or UTF-32, so no record was written; convert it to \
                         UTF-8, for example with `iconv -f UTF-16 -t UTF-8`";

/// The lines of a stream, without their ends and without a byte-order mark before the first.
///
/// As in Kafka's tool, a line ends with LF, CR LF or a lone CR. Each line is returned as soon as its
/// end has arrived.
pub(super) struct Lines<R> {
    input: R,
    is_first: bool,
    /// Whether the last line ended with CR, so that an LF which follows belongs to that line.
    follows_cr: bool,
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(input: R) -> Lines<R> {
        Lines { input, is_first: true, follows_cr: false }
    }

    fn read_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        let has_end = loop {
            let buffer = match self.input.fill_buf() {
                Ok([]) => break false,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };
            if self.is_first && line.is_empty() && is_utf_16(buffer) {
                return Err(io::Error::new(ErrorKind::InvalidData, IS_UTF_16));
            }
            if std::mem::take(&mut self.follows_cr) && buffer[0] == b'\n' {
                self.input.consume(1);
                continue;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.unwrap_or(buffer.len());
            line.extend_from_slice(&buffer[..length]);
            self.follows_cr = buffer.get(length) == Some(&b'\r');
            self.input.consume(length + usize::from(end.is_some()));
            if end.is_some() {
                break true;
            }
        };
        if std::mem::take(&mut self.is_first) && line.starts_with(UTF_8_MARK) {
            line.drain(..UTF_8_MARK.len());
        }
        Ok((has_end || !line.is_empty()).then_some(line))
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read_line().transpose()
    }
}

/// Whether a stream begins as UTF-16 text does. Its lines would be cut within a character.
///
/// Binary values must pass, so a byte-order mark alone is not enough: an ASCII character must follow
/// somewhere. Without a mark, the first characters must all be ASCII.
fn is_utf_16(start: &[u8]) -> bool {
    const CHECKED_UNITS: usize = 4;
    let is_ascii = |unit: u16| matches!(unit, 0x09 | 0x0a | 0x0d | 0x20..=0x7e);
    let (pairs, _) = start.as_chunks::<2>();
    [u16::from_le_bytes, u16::from_be_bytes].into_iter().any(|unit| {
        let mut units = pairs.iter().copied().map(unit).peekable();
        match units.next_if_eq(&0xfeff) {
            Some(_) => units.any(is_ascii),
            None => pairs.len() > 1 && units.take(CHECKED_UNITS).all(is_ascii),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Read};

    use super::*;

    fn check(input: &[u8], expected: &[&[u8]]) {
        for capacity in [1, 2, 100] {
            let lines = Lines::new(BufReader::with_capacity(capacity, input));
            let lines: Vec<Vec<u8>> = lines.collect::<Result<_, _>>().unwrap();
            assert_eq!(lines, expected, "{}", input.escape_ascii());
        }
    }

    #[test]
    fn lines_end_as_in_the_stock_tool() {
        check(b"a\nb\r\nc\rd\r\r\n\ne", &[b"a", b"b", b"c", b"d", b"", b"", b"e"]);
        check(b"a\r\n", &[b"a"]);
        check(b"", &[]);
    }

    #[test]
    fn the_byte_order_mark_is_no_part_of_the_first_key() {
        check(b"\xef\xbb\xbfk\tv\n\xef\xbb\xbf", &[b"k\tv", UTF_8_MARK]);
        check(UTF_8_MARK, &[]);
    }

    #[test]
    fn binary_values_pass() {
        let values: [&[u8]; 6] = [
            b"\xff\xfe\0\x01",
            b"\xfe\xff",
            b"\0\0\0\0\x01\x02a",
            b"a\0b",
            b"M\xfcller",
            b"\0A\0\x01",
        ];
        for value in values {
            check(&[value, b"\n"].concat(), &[value]);
        }
    }

    #[test]
    fn utf_16_is_refused_before_the_first_line() {
        for text in ["\u{feff}k\tv\r\n", "\u{feff}\r\na", "\u{feff}東京\n", "k\tv\n", "a\n"] {
            for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let input = Vec::from_iter(text.encode_utf16().flat_map(bytes));
                let refusal = Lines::new(&input[..]).next().unwrap().unwrap_err();
                assert_eq!(refusal.to_string(), IS_UTF_16, "{text:?}");
            }
        }
    }

    #[test]
    fn a_line_does_not_wait_for_more_input() {
        struct Silent;
        impl Read for Silent {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                panic!("this read would wait");
            }
        }
        for input in [b"a\n", b"a\r"] {
            let mut lines = Lines::new(BufReader::new(input.chain(Silent)));
            assert_eq!(lines.next().unwrap().unwrap(), b"a");
        }
    }
}
