//! A decoded record, in which a query looks for text and for fields.

use std::borrow::Cow;
use std::cell::OnceCell;

use millrace_decode::Decoded;

use super::json::{self, PathStep, Tokens};
use super::number::Number;

/// The key, the value and the headers of a record. `None` is null.
pub struct Message<'a> {
    pub key: Option<Content<'a>>,
    pub value: Option<Content<'a>>,
    pub headers: Vec<(Cow<'a, str>, Option<Content<'a>>)>,
}

/// A key, a value, or the value of a header.
pub struct Content<'a> {
    bytes: &'a [u8],
    shown: Decoded,
    /// The bytes as they are and, if that differs, as they are shown; in lower case.
    lowered: OnceCell<Vec<String>>,
    /// The shown JSON without its layout, in lower case.
    compact: OnceCell<String>,
}

/// What a path leads to.
#[derive(Clone, Copy)]
pub enum Field<'a> {
    Json(&'a str),
    /// A whole key, value or header that is not JSON.
    Text(&'a str),
}

impl<'a> Message<'a> {
    /// Whether any part has this text, which is in lower case.
    pub(super) fn contains(&self, text: &str) -> bool {
        self.contents().any(|content| content.contains(text))
            || self.headers.iter().any(|(name, _)| name.to_lowercase().contains(text))
    }

    /// Whether any part has this piece of JSON, which is in lower case.
    pub(super) fn contains_json(&self, typed: &str, compact: &str) -> bool {
        self.contents().any(|content| {
            has_piece(content.compact(), compact)
                || content
                    .lowered()
                    .iter()
                    .any(|text| has_piece(text, typed) || has_piece(text, compact))
        })
    }

    /// Visits the fields that `steps` lead to, and returns whether there are any. A path begins in
    /// the value. If it finds nothing there, `key`, `value` and `header` name the record's parts.
    pub(super) fn select(&self, steps: &[PathStep], visit: &mut dyn FnMut(Field<'_>)) -> bool {
        if select_in(self.value.as_ref(), steps, visit) {
            return true;
        }
        let [PathStep::Name(part), within @ ..] = steps else { return false };
        match part.as_str() {
            "key" => select_in(self.key.as_ref(), within, visit),
            "value" => select_in(self.value.as_ref(), within, visit),
            "header" | "headers" => {
                let mut exists = false;
                for (name, value) in &self.headers {
                    if let Some(within) = json::steps_within(name, within) {
                        exists |= select_in(value.as_ref(), within, visit);
                    }
                }
                exists
            }
            _ => false,
        }
    }

    /// Whether some fields are out of reach, because the decoded JSON is too long.
    pub fn lacks_fields(&self) -> bool {
        self.contents().any(|content| content.shown.truncated && content.shown.format.is_json())
    }

    fn contents(&self) -> impl Iterator<Item = &Content<'a>> {
        let headers = self.headers.iter().map(|(_, value)| value);
        [&self.value, &self.key].into_iter().chain(headers).flatten()
    }
}

impl<'a> Content<'a> {
    /// Bytes, and the text as which they are shown.
    pub fn new(bytes: &'a [u8], shown: Decoded) -> Content<'a> {
        Content { bytes, shown, lowered: OnceCell::new(), compact: OnceCell::new() }
    }

    fn contains(&self, text: &str) -> bool {
        // Many writers of JSON escape letters such as `í`, which a person types as they are.
        self.lowered().iter().any(|lowered| lowered.contains(text))
            || (self.shown.text.contains('\\') && self.compact().contains(text))
    }

    fn lowered(&self) -> &[String] {
        self.lowered.get_or_init(|| {
            let mut texts = vec![String::from_utf8_lossy(self.bytes).to_lowercase()];
            if self.shown.text.as_bytes() != self.bytes {
                texts.push(self.shown.text.to_lowercase());
            }
            texts
        })
    }

    /// Empty unless the content is JSON.
    fn compact(&self) -> &str {
        if !self.shown.format.is_json() {
            return "";
        }
        self.compact.get_or_init(|| json::compact(&self.shown.text).to_lowercase())
    }
}

impl<'a> Field<'a> {
    /// Whether `test` holds for the field or, if the field is an array, for one of its elements.
    pub fn any_element(self, test: impl Fn(Field<'a>) -> bool) -> bool {
        let Field::Json(rest) = self else { return test(self) };
        let mut tokens = Tokens { rest };
        loop {
            while tokens.take_if(&['[', ']', ',']) {}
            match tokens.value() {
                "" => return false,
                element if test(Field::Json(element)) => return true,
                _ => {}
            }
        }
    }

    /// The text of a string, or else the field as it is written. `None` for null.
    pub fn text(self) -> Option<Cow<'a, str>> {
        match self {
            Field::Json("null") => None,
            Field::Json(json) => Some(json::unquote(json)),
            Field::Text(text) => Some(text.into()),
        }
    }

    /// Whether the field is an object of JSON.
    pub fn is_object(self) -> bool {
        matches!(self, Field::Json(json) if json.starts_with('{'))
    }

    /// Whether the field is a number of JSON.
    pub fn is_number(self) -> bool {
        matches!(self, Field::Json(json) if Number::parse(json).is_some())
    }

    /// The field as JSON on one line.
    pub fn to_json(self) -> String {
        match self {
            Field::Json(json) => json::compact(json),
            Field::Text(text) => json::quote(text),
        }
    }
}

/// Visits the fields that `steps` lead to within one part, and returns whether there are any.
fn select_in(
    content: Option<&Content<'_>>,
    steps: &[PathStep],
    visit: &mut dyn FnMut(Field<'_>),
) -> bool {
    let mut exists = false;
    let mut found = |field: Field<'_>| {
        exists = true;
        visit(field);
    };
    match content.map(|content| &content.shown) {
        Some(Decoded { format, text, truncated }) if format.is_json() => {
            json::select(text, steps, &mut |field| {
                // The field at which the text is cut off may be incomplete: 12 of 1234.
                let is_last =
                    field.as_bytes().as_ptr_range().end == text.as_bytes().as_ptr_range().end;
                if !(*truncated && is_last) {
                    found(Field::Json(field));
                }
            });
        }
        _ if !steps.is_empty() => {}
        Some(Decoded { text, .. }) => found(Field::Text(text)),
        None => found(Field::Json("null")),
    }
    exists
}

/// Whether a text has a piece of JSON. A number at the end of the piece must end in the text too:
/// `"id":7` is not in `"id":77`.
fn has_piece(text: &str, piece: &str) -> bool {
    let ends_in_number = piece.ends_with(|last: char| last.is_ascii_digit());
    text.match_indices(piece).any(|(at, _)| {
        let after = &text[at + piece.len()..];
        !(ends_in_number && after.starts_with(|next: char| matches!(next, '0'..='9' | '.' | 'e')))
    })
}
