//! A JSON text with an index of where its values lie.
//!
//! Unlike a tree of values, this takes one allocation, keeps the order of members and the digits of
//! numbers, and can name the place of each value.

pub mod jackson;
mod number;
mod scan;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;

pub use self::number::Number;
pub use self::scan::Shape;
use self::scan::Token;
use crate::error::{Misfit, SchemaError, shortened};
use crate::steps::{Exhausted, TOO_MANY_STEPS};

/// A valid JSON text.
pub struct Document<'a> {
    text: Cow<'a, str>,
    tokens: Vec<Token>,
}

/// A value or a key of a [`Document`].
#[derive(Clone, Copy)]
pub struct Json<'a> {
    document: &'a Document<'a>,
    /// Counts values and keys in the order of the text.
    pub index: usize,
}

/// Why a value does not fit a schema. It is cheap to make, because alternatives are tried in turn.
#[derive(Clone, Copy)]
pub enum Wrong<'a> {
    /// The value, the reason, and the name that stands for `{}` in the reason.
    Value(Json<'a>, &'static str, &'a str),
    /// No other alternative is tried after this reason.
    Final(&'a str),
}

impl<'a> Document<'a> {
    pub fn parse(text: Cow<'a, str>) -> Result<Document<'a>, SchemaError> {
        Ok(Document { tokens: scan::scan(&text, false)?, text })
    }

    /// Reads a schema that may have `//` and `/* */` comments.
    pub fn with_comments(text: &str) -> Result<Document<'static>, SchemaError> {
        Ok(Document { tokens: scan::scan(text, true)?, text: text.to_owned().into() })
    }

    pub fn of_record(bytes: &'a [u8]) -> Result<Document<'a>, Misfit> {
        let text = str::from_utf8(bytes).map_err(|_| Misfit::at("", "the text is not UTF-8"))?;
        Document::parse(text.into()).map_err(|why| Misfit(why.to_string()))
    }

    pub fn root(&self) -> Json<'_> {
        self.at(0)
    }

    pub fn at(&self, index: usize) -> Json<'_> {
        Json { document: self, index }
    }
}

impl<'a> Json<'a> {
    fn token(self) -> Token {
        self.document.tokens[self.index]
    }

    pub fn shape(self) -> Shape {
        self.token().shape
    }

    pub fn is(self, shape: Shape) -> bool {
        self.shape() == shape
    }

    /// The value as it is written.
    pub fn raw(self) -> &'a str {
        &self.document.text[self.token().start as usize..self.token().end as usize]
    }

    /// The count of values and keys in this value, itself included.
    pub fn size(self) -> usize {
        self.token().next as usize - self.index
    }

    pub fn boolean(self) -> Option<bool> {
        self.is(Shape::Boolean).then(|| self.raw() == "true")
    }

    pub fn number(self) -> Option<Number> {
        self.is(Shape::Number).then(|| Number::parse(self.raw()))?
    }

    pub fn integer<T: TryFrom<i128>>(self) -> Option<T> {
        self.number()?.integer()?.try_into().ok()
    }

    pub fn string(self) -> Option<Cow<'a, str>> {
        let inner = self.raw().strip_prefix('"')?.strip_suffix('"')?;
        Some(if self.token().has_escapes { scan::unescape(inner).into() } else { inner.into() })
    }

    /// The string, or else the value as it is written.
    pub fn text(self) -> Cow<'a, str> {
        self.string().unwrap_or_else(|| self.raw().into())
    }

    /// The elements of an array, or the keys and values of an object in turn.
    pub fn children(self) -> impl Iterator<Item = Json<'a>> {
        let end = self.token().next as usize;
        let within = move |index: usize| (index < end).then(|| self.document.at(index));
        std::iter::successors(within(self.index + 1), move |last| within(last.index + last.size()))
    }

    /// The keys and values of an object. Other values have none.
    pub fn members(self) -> impl Iterator<Item = (Json<'a>, Json<'a>)> {
        let mut children = self.children();
        std::iter::from_fn(move || {
            Some((children.next().filter(|_| self.is(Shape::Object))?, children.next()?))
        })
    }

    /// The members by their names. Of a repeated name, the last value holds.
    pub fn by_name(self) -> BTreeMap<Cow<'a, str>, Json<'a>> {
        let mut members = BTreeMap::new();
        members.extend(self.members().map(|(key, value)| (key.text(), value)));
        members
    }

    /// Searches all members, so a loop uses [`Json::by_name`].
    pub fn get(self, name: &str) -> Option<Json<'a>> {
        self.members().filter(|(key, _)| key.text() == name).last().map(|(_, value)| value)
    }

    pub fn get_string(self, name: &str) -> Option<Cow<'a, str>> {
        self.get(name)?.string()
    }

    /// The value's JSON pointer, or `/` for the whole. It searches the document.
    pub fn path(self) -> String {
        let mut path = String::new();
        let mut parent = self.document.root();
        let reaches = |child: Json| self.index < child.index + child.size();
        while parent.index < self.index {
            let step = if parent.is(Shape::Object) {
                let member = parent.members().find(|(_, value)| reaches(*value));
                member.map(|(key, value)| (key.text().replace('~', "~0").replace('/', "~1"), value))
            } else {
                let element = parent.children().enumerate().find(|(_, child)| reaches(*child));
                element.map(|(position, child)| (position.to_string(), child))
            };
            let Some((name, child)) = step else { break };
            path.extend(["/", &name]);
            parent = child;
        }
        if path.is_empty() { "/".to_owned() } else { path }
    }

    /// An error about this part of a schema.
    pub fn invalid(self, why: impl Display) -> SchemaError {
        SchemaError::Invalid(Misfit::at(&self.path(), &why.to_string()).0)
    }

    /// An error about this part of a record.
    pub fn expected(self, what: &'a str) -> Wrong<'a> {
        Wrong::Value(self, "expected {}", what)
    }

    /// The value without spaces.
    pub fn print(self, style: Style) -> String {
        let mut text = String::new();
        self.write(style, &mut text);
        text
    }

    /// The members in the order of `style`.
    pub fn ordered(self, style: Style) -> Vec<(Cow<'a, str>, Json<'a>)> {
        match style {
            Style::Compact => self.members().map(|(key, value)| (key.text(), value)).collect(),
            Style::Sorted | Style::Comparable => self.by_name().into_iter().collect(),
        }
    }

    pub fn write(self, style: Style, text: &mut String) {
        match self.shape() {
            Shape::Object => {
                text.push('{');
                for (name, value) in self.ordered(style) {
                    write_key(&name, text);
                    value.write(style, text);
                }
                text.push('}');
            }
            Shape::Array => write_list(self, text, &|child, text| child.write(style, text)),
            Shape::String if self.token().has_escapes => text.push_str(&quoted(&self.text())),
            _ => match self.number().filter(|_| style == Style::Comparable) {
                Some(number) => text.push_str(&number.to_string()),
                None => text.push_str(self.raw()),
            },
        }
    }
}

/// How JSON is printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// In the order of the text.
    Compact,
    /// With members in the order of their names.
    Sorted,
    /// Sorted, and with one spelling for each number. Equal values have equal texts.
    Comparable,
}

/// A string of JSON.
pub fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Begins a member of the object that is open at the end of `text`.
pub fn write_key(name: &str, text: &mut String) {
    let comma = if text.ends_with('{') { "" } else { "," };
    text.extend([comma, &quoted(name), ":"]);
}

/// Writes an array with what `write` makes of each element of `list`.
pub fn write_list(list: Json, text: &mut String, write: &dyn Fn(Json, &mut String)) {
    text.push('[');
    for (position, child) in list.children().enumerate() {
        text.extend((position > 0).then_some(','));
        write(child, text);
    }
    text.push(']');
}

impl From<Exhausted> for Wrong<'_> {
    fn from(_: Exhausted) -> Self {
        Wrong::Final(TOO_MANY_STEPS)
    }
}

impl From<Wrong<'_>> for Misfit {
    fn from(wrong: Wrong) -> Misfit {
        match wrong {
            Wrong::Value(value, why, name) => Misfit::at(&value.path(), &why.replace("{}", name)),
            Wrong::Final(why) => Misfit(shortened(why)),
        }
    }
}
