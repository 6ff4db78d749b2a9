//! The language of a search: words, conditions on fields, and pasted JSON.
//!
//! ```text
//! any       = all { "or" all }
//! all       = term { ["and"] term }
//! term      = "not" term | "(" any ")" | condition | pasted JSON | quoted text | word
//! condition = path ( "=" | "!=" | "<" | "<=" | ">" | ">=" | "contains" ) ( quoted text | word )
//! path      = name { "." name | "[" index "]" | "[" quoted text "]" }
//! ```
//!
//! A query sees a record as the console shows it, so Avro and Protobuf are JSON here. **No tree of
//! values is built, and no number becomes a float**: `json` walks the text, and `number` compares digits.

mod json;
mod message;
mod number;
mod parse;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use json::PathStep;
use message::Field;
pub use message::{Content, Message};
use number::Number;
pub use parse::Mistake;

/// What a record must be like.
#[derive(Debug)]
pub enum Query {
    Any(Vec<Query>),
    All(Vec<Query>),
    Not(Box<Query>),
    /// A part of the key, the value or a header, in lower case.
    Text(String),
    /// A piece of JSON, as it was typed and without its layout; both in lower case.
    Pasted {
        typed: String,
        compact: String,
    },
    Condition(Condition),
}

/// The place of a field in a record.
#[derive(Debug)]
pub struct Path {
    /// The path as it was typed.
    pub title: String,
    steps: Vec<PathStep>,
}

/// Compares a field with a literal. In an array, one element that fits is enough.
#[derive(Debug)]
pub struct Condition {
    path: Path,
    operator: Operator,
    literal: Literal,
    /// `user=ada` may be meant as a word of a log line. A record without the field is searched for it.
    as_word: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    /// The field is there, and no element of it is equal.
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Contains,
}

#[derive(Debug)]
enum Literal {
    Null,
    /// Is compared by its value with numbers, and with strings that hold a number.
    Number(String),
    /// Is compared by its characters, but by its value with numbers. In lower case for
    /// [`Operator::Contains`].
    Text(String),
}

impl Query {
    /// Whether a record is as the query asks.
    pub fn matches(&self, message: &Message<'_>) -> bool {
        match self {
            Query::Any(queries) => queries.iter().any(|query| query.matches(message)),
            Query::All(queries) => queries.iter().all(|query| query.matches(message)),
            Query::Not(query) => !query.matches(message),
            Query::Text(text) => message.contains(text),
            Query::Pasted { typed, compact } => message.contains_json(typed, compact),
            Query::Condition(condition) => condition.matches(message),
        }
    }

    /// The texts that a page marks in the records that were found.
    pub fn marks(&self) -> Vec<&str> {
        match self {
            Query::Any(queries) | Query::All(queries) => {
                queries.iter().flat_map(Query::marks).collect()
            }
            Query::Text(text) => vec![text],
            Query::Pasted { typed, compact } => vec![typed, compact],
            Query::Not(_) | Query::Condition(_) => Vec::new(),
        }
    }
}

impl Path {
    /// The field as JSON; an array if the path leads to several. A longer text than `max_bytes`
    /// becomes a string of its beginning and `…`.
    pub fn cell(&self, message: &Message<'_>, max_bytes: usize) -> Option<String> {
        let mut cell = String::new();
        let mut count = 0;
        message.select(&self.steps, &mut |field| {
            count += 1;
            if cell.len() <= max_bytes {
                cell.push_str(if count > 1 { "," } else { "" });
                cell.push_str(&field.to_json());
            }
        });
        if count > 1 {
            cell = format!("[{cell}]");
        }
        if cell.len() > max_bytes {
            cell = json::quote(&format!("{}…", &cell[..cell.floor_char_boundary(max_bytes)]));
        }
        (count > 0).then_some(cell)
    }
}

impl Condition {
    fn matches(&self, message: &Message<'_>) -> bool {
        let mut fits = false;
        let exists = message.select(&self.path.steps, &mut |field| {
            fits = fits || field.any_element(|element| self.fits(element));
        });
        if !exists {
            return self.as_word.as_ref().is_some_and(|word| message.contains(word));
        }
        if self.operator == Operator::Unequal { !fits } else { fits }
    }

    /// Whether one element satisfies the operator. For [`Operator::Unequal`], whether it is equal.
    fn fits(&self, element: Field<'_>) -> bool {
        let order = match (&self.literal, element.text()) {
            (Literal::Null, None) => Some(Ordering::Equal),
            (Literal::Null, Some(_)) | (_, None) => None,
            (Literal::Text(part), Some(text)) if self.operator == Operator::Contains => {
                return text.to_lowercase().contains(part);
            }
            _ if element.is_object() => None,
            (Literal::Text(literal), Some(text)) if !element.is_number() => {
                Some(str::cmp(&text, literal))
            }
            (Literal::Text(literal) | Literal::Number(literal), Some(text)) => {
                let both = Number::parse(&text).zip(Number::parse(literal));
                both.map(|(number, literal)| number.compare(&literal))
            }
        };
        order.is_some_and(|order| match self.operator {
            Operator::Equal | Operator::Unequal | Operator::Contains => order.is_eq(),
            Operator::Less => order.is_lt(),
            Operator::AtMost => order.is_le(),
            Operator::Greater => order.is_gt(),
            Operator::AtLeast => order.is_ge(),
        })
    }
}
