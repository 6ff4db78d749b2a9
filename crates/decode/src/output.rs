//! Text with a limit on its size, and the pieces of JSON.

use std::fmt::{self, Display, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;

use crate::error::{DecodeError, DecodeResult, Stop};
use crate::limits::MAX_OUTPUT_BYTES;
use crate::source::Notation;

/// The format in which bytes are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// UTF-8.
    Text,
    /// JSON, shown as it is written.
    Json,
    /// Any bytes, shown as `00 ff`.
    Binary,
    /// Avro, shown as JSON.
    Avro,
    /// Protobuf, shown as JSON.
    Protobuf,
    /// A big-endian integer.
    Integer,
    /// A UUID, shown in five groups of hexadecimal digits.
    Uuid,
    /// A record of an internal topic, shown as JSON.
    Internal,
}

impl Format {
    /// The format's name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Format::Text => "text",
            Format::Json => "json",
            Format::Binary => "binary",
            Format::Avro => "avro",
            Format::Protobuf => "protobuf",
            Format::Integer => "integer",
            Format::Uuid => "uuid",
            Format::Internal => "internal",
        }
    }

    /// Whether the text is JSON.
    pub fn is_json(self) -> bool {
        matches!(self, Format::Json | Format::Avro | Format::Protobuf | Format::Internal)
    }
}

/// A key or value for people to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The format in which the bytes were read.
    pub format: Format,
    /// The decoded text.
    pub text: String,
    /// Whether `text` is only the beginning, and so no valid JSON.
    pub truncated: bool,
}

/// The text so far. A write beyond the limit keeps what fits and fails with [`Stop::Full`].
pub struct Output {
    text: String,
    max_bytes: usize,
    /// Whether the text may be written back as a record, and so must not hide anything.
    pub is_exact: bool,
}

impl Output {
    pub fn new(max_bytes: usize) -> Output {
        Output { text: String::new(), max_bytes: max_bytes.min(MAX_OUTPUT_BYTES), is_exact: false }
    }

    /// For a whole record. The plain notation is exact.
    pub fn for_record(notation: Notation) -> Output {
        Output { is_exact: notation == Notation::Plain, ..Output::new(MAX_OUTPUT_BYTES) }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Makes the value that begins at `start` the only member of an object.
    pub fn wrap(&mut self, start: usize, name: &str) -> DecodeResult {
        let value = self.text.split_off(start);
        self.push("{")?;
        self.key(name.as_bytes())?;
        self.push(&value)?;
        self.push("}")
    }

    pub fn into_decoded(self, format: Format, truncated: bool) -> Decoded {
        Decoded { format, text: self.text, truncated }
    }

    /// The result of a decoder that ended with `outcome`.
    pub fn finish(self, format: Format, outcome: DecodeResult) -> Result<Decoded, DecodeError> {
        match outcome {
            Err(Stop::Invalid(why)) => Err(DecodeError::Bytes(why)),
            _ => Ok(self.into_decoded(format, outcome.is_err())),
        }
    }

    pub fn push(&mut self, text: &str) -> DecodeResult {
        let room = self.max_bytes - self.text.len();
        self.text.push_str(&text[..text.floor_char_boundary(room)]);
        if text.len() <= room { Ok(()) } else { Err(Stop::Full) }
    }

    pub fn display(&mut self, value: &dyn Display) -> DecodeResult {
        write!(self, "{value}").map_err(|_| Stop::Full)
    }

    /// A string that needs no escapes.
    pub fn quoted(&mut self, value: &dyn Display) -> DecodeResult {
        self.display(&format_args!("\"{value}\""))
    }

    /// Begins an element of an array or object.
    pub fn element(&mut self) -> DecodeResult {
        if self.text.ends_with(['[', '{']) { Ok(()) } else { self.push(",") }
    }

    /// Begins a member of an object.
    pub fn key(&mut self, name: &[u8]) -> DecodeResult {
        self.element()?;
        self.string(name)?;
        self.push(":")
    }

    /// A string. U+FFFD stands for invalid UTF-8. An exact text has `\udcff` for the invalid byte
    /// `ff` instead, which no valid string contains, so the encoders can refuse it.
    pub fn string(&mut self, bytes: &[u8]) -> DecodeResult {
        let bytes = self.visible(bytes);
        if !self.is_exact || str::from_utf8(bytes).is_ok() {
            return self.display(&serde_json::Value::from(String::from_utf8_lossy(bytes)));
        }
        self.push("\"")?;
        for chunk in bytes.utf8_chunks() {
            let valid = serde_json::Value::from(chunk.valid()).to_string();
            self.push(&valid[1..valid.len() - 1])?;
            for byte in chunk.invalid() {
                self.display(&format_args!("\\udc{byte:02x}"))?;
            }
        }
        self.push("\"")
    }

    /// As much of a text as fits, and one character more, so that the cut is noticed.
    pub fn visible<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[..bytes.len().min(self.max_bytes - self.text.len() + size_of::<char>())]
    }

    pub fn base64(&mut self, bytes: &[u8]) -> DecodeResult {
        self.quoted(&Base64Display::new(bytes, &STANDARD))
    }

    /// A number, or a string for the three values that JSON lacks.
    pub fn float(&mut self, value: impl Into<f64> + fmt::Debug + Copy) -> DecodeResult {
        match value.into() {
            f64::INFINITY => self.quoted(&"Infinity"),
            f64::NEG_INFINITY => self.quoted(&"-Infinity"),
            wide if wide.is_nan() => self.quoted(&"NaN"),
            _ => self.display(&format_args!("{value:?}")),
        }
    }
}

impl Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text).map_err(|_| fmt::Error)
    }
}
