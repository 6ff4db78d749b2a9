//! Turns lines into records (Kafka class `LineMessageReader`).

use bytes::Bytes;
use millrace_client::ProducerRecord;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::properties::GivenProperties;

pub(super) struct LineReader {
    parse_key: bool,
    key_separator: String,
    parse_headers: bool,
    headers_delimiter: String,
    headers_separator: String,
    headers_key_separator: String,
    ignore_error: bool,
    null_marker: Option<String>,
}

impl LineReader {
    pub(super) fn new(given: &mut GivenProperties) -> Result<LineReader, Failure> {
        let mut text =
            |name: &str, default: &str| given.take(name).unwrap_or_else(|| default.into());
        let key_separator = text("key.separator", "\t");
        let headers_delimiter = text("headers.delimiter", "\t");
        let headers_separator = text("headers.separator", ",");
        let headers_key_separator = text("headers.key.separator", ":");
        let reader = LineReader {
            parse_key: given.take_flag("parse.key", false),
            key_separator,
            parse_headers: given.take_flag("parse.headers", false),
            headers_delimiter,
            headers_separator,
            headers_key_separator,
            ignore_error: given.take_flag("ignore.error", false),
            null_marker: given.take("null.marker"),
        };
        reader.check_marks()?;
        Ok(reader)
    }

    /// Refuses separators and markers that are equal, because they could not be told apart in a
    /// line.
    fn check_marks(&self) -> Result<(), Failure> {
        let headers = [
            ("headers.delimiter", &self.headers_delimiter),
            ("headers.separator", &self.headers_separator),
            ("headers.key.separator", &self.headers_key_separator),
        ];
        let same = |first: usize, second: usize| {
            let (first, one) = headers[first];
            let (second, other) = headers[second];
            (one == other).then(|| format!("{first} and {second} may not be equal"))
        };
        let same = same(0, 1).or_else(|| same(0, 2)).or_else(|| same(1, 2)).or_else(|| {
            let marks = [("key.separator", &self.key_separator)].into_iter().chain(headers);
            let mut like_null = marks.filter(|(_, mark)| Some(*mark) == self.null_marker.as_ref());
            like_null.next().map(|(name, _)| format!("null.marker and {name} may not be equal"))
        });
        same.map_or(Ok(()), |message| Err(Failure::new(message)))
    }

    /// Whether a line has only spaces, and does not stand for null.
    pub(super) fn is_blank(&self, line: &[u8]) -> bool {
        line.trim_ascii().is_empty() && self.or_null(line).is_some()
    }

    pub(super) fn record(&self, line: &[u8], number: u64) -> Result<ProducerRecord, Failure> {
        let mut rest = line;
        let mut record = ProducerRecord::default();
        if self.parse_headers
            && let Some(headers) =
                self.split(&mut rest, &self.headers_delimiter, "headers delimiter", number)?
            && self.or_null(headers).is_some()
        {
            record.headers = self.headers(headers, number)?;
        }
        if self.parse_key
            && let Some(key) =
                self.split(&mut rest, &self.key_separator, "key separator", number)?
        {
            record.key = self.or_null(key);
        }
        record.value = self.or_null(rest);
        Ok(record)
    }

    /// Takes what stands before `separator` off `rest`; `None` where it is missing and that is to be
    /// ignored.
    fn split<'a>(
        &self,
        rest: &mut &'a [u8],
        separator: &str,
        what: &str,
        number: u64,
    ) -> Result<Option<&'a [u8]>, Failure> {
        match split_once(rest, separator) {
            Some((before, after)) => {
                *rest = after;
                Ok(Some(before))
            }
            None if self.ignore_error => Ok(None),
            None => Err(Failure::new(format!(
                "No {what} found on line number {number}: '{}'",
                String::from_utf8_lossy(rest)
            ))),
        }
    }

    fn or_null(&self, bytes: &[u8]) -> Option<Bytes> {
        let is_null = self.null_marker.as_ref().is_some_and(|marker| marker.as_bytes() == bytes);
        (!is_null).then(|| Bytes::copy_from_slice(bytes))
    }

    fn headers(&self, text: &[u8], number: u64) -> Result<Vec<(String, Option<Bytes>)>, Failure> {
        let mut headers = Vec::new();
        let mut rest = Some(text);
        while let Some(text) = rest {
            let parts = split_once(text, &self.headers_separator);
            let pair = parts.map_or(text, |(pair, _)| pair);
            rest = parts.map(|(_, after)| after);
            let (name, value) = match split_once(pair, &self.headers_key_separator) {
                Some((name, value)) => (name, self.or_null(value)),
                None if self.ignore_error => (pair, None),
                None => {
                    return Err(Failure::new(format!(
                        "No header key separator found in pair '{}' on line number {number}",
                        String::from_utf8_lossy(pair)
                    )));
                }
            };
            let not_text = |_| {
                Failure::new(format!(
                    "the name of a header on line {number} is not UTF-8; convert the input to UTF-8"
                ))
            };
            headers.push((str::from_utf8(name).map_err(not_text)?.to_owned(), value));
        }
        Ok(headers)
    }
}

/// Refuses a key or value that is the word `null`, which `consume` prints where a record has none.
/// Stored as data, it would turn a tombstone into a value. The word is gone if it is the `null.marker`.
pub(super) fn refuse_null(record: &ProducerRecord, number: u64) -> Result<(), Failure> {
    for (name, part) in [("key", &record.key), ("value", &record.value)] {
        refuse_if(
            part.as_ref().is_some_and(|part| part.trim_ascii() == b"null"),
            format_args!(
                "the {name} null on line {number} is ambiguous: `consume` prints it for a record without a {name}. To write such a record, add `--property null.marker=null`; to store null as data, add `--null-is-data`"
            ),
        )?;
    }
    Ok(())
}

/// What stands before and after the first `separator`.
fn split_once<'a>(bytes: &'a [u8], separator: &str) -> Option<(&'a [u8], &'a [u8])> {
    let mut windows = bytes.windows(separator.len().max(1));
    let place = windows.position(|window| window == separator.as_bytes())?;
    Some((&bytes[..place], &bytes[place + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(given: &[&str]) -> Result<LineReader, Failure> {
        let arguments: Vec<String> = given.iter().map(|text| (*text).to_owned()).collect();
        LineReader::new(&mut GivenProperties::default().with_arguments(&arguments))
    }

    fn check(given: &[&str], line: &str, key: Option<&str>, value: Option<&str>) {
        let record = reader(given).unwrap().record(line.as_bytes(), 1).unwrap();
        let text = |bytes: Option<Bytes>| bytes.map(|b| String::from_utf8(b.to_vec()).unwrap());
        assert_eq!(text(record.key).as_deref(), key, "key of {line}");
        assert_eq!(text(record.value).as_deref(), value, "value of {line}");
    }

    #[test]
    fn lines_become_records() {
        check(&[], "a\tb", None, Some("a\tb"));
        check(&["parse.key=true"], "a\tb", Some("a"), Some("b"));
        check(&["parse.key=true", "key.separator=:"], "k:v:w", Some("k"), Some("v:w"));
        check(&["parse.key=true", "key.separator=::"], "k::v", Some("k"), Some("v"));
        check(&["parse.key=true", "ignore.error=true"], "alone", None, Some("alone"));
        check(&["null.marker=NULL"], "NULL", None, None);
    }

    #[test]
    fn a_missing_separator_names_the_line() {
        let failure = reader(&["parse.key=true"]).unwrap().record(b"alone", 7).unwrap_err();
        assert_eq!(failure.message, "No key separator found on line number 7: 'alone'");
    }

    #[test]
    fn the_values_of_headers_stay_bytes() {
        let reader = reader(&["parse.headers=true"]).unwrap();
        let headers = reader.record(b"a:\xfc,b:c:d\tv", 1).unwrap().headers;
        let header = |name: &str, value| (name.to_owned(), Some(Bytes::from_static(value)));
        assert_eq!(headers, [header("a", &b"\xfc"[..]), header("b", b"c:d")]);
        let refusal = reader.record(b"\xfc:a\tv", 3).unwrap_err().message;
        assert!(refusal.contains("line 3 is not UTF-8"), "{refusal}");
    }

    #[test]
    fn marks_must_differ() {
        let refused = |given: &[&str]| reader(given).err().map(|failure| failure.message);
        let message = "headers.delimiter and headers.separator may not be equal";
        assert_eq!(refused(&["headers.delimiter=,"]).as_deref(), Some(message));
        let message = "null.marker and key.separator may not be equal";
        assert_eq!(refused(&["null.marker=\t", "key.separator=\t"]).as_deref(), Some(message));
    }
}
