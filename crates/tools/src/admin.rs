//! What the administrative verbs share: their errors, checks of options, lists and JSON files.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use millrace_client::{ClientError, TopicPartition};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_model::{BrokerId, Principal, set_of};
use serde::de::DeserializeOwned;

use crate::text_file;

/// The name of an option, and whether it is given.
pub type Given = (&'static str, bool);

/// Why a verb stopped. A failed call is kept as it is, because each of Kafka's tools reports it in
/// other words.
#[derive(Debug)]
pub enum AdminError {
    /// The verb refused its input.
    Refused(Failure),
    /// A call to the cluster failed.
    Call(ClientError),
}

impl AdminError {
    /// The failure of the command. `word` turns the error of a failed call into one.
    pub fn worded(self, word: impl FnOnce(ClientError) -> Failure) -> Failure {
        match self {
            AdminError::Refused(failure) => failure,
            AdminError::Call(error) => word(error),
        }
    }
}

impl From<Failure> for AdminError {
    fn from(failure: Failure) -> AdminError {
        AdminError::Refused(failure)
    }
}

impl From<ClientError> for AdminError {
    fn from(error: ClientError) -> AdminError {
        AdminError::Call(error)
    }
}

/// A failed call as most of Kafka's tools report it: the exception, on standard error.
pub fn thrown(error: ClientError) -> Failure {
    Failure::new(java::exception(&error))
}

/// Fails with `message` unless exactly one of some options is given.
pub fn exactly_one(given: &[bool], message: &str) -> Result<(), Failure> {
    refuse_if(given.iter().filter(|is_given| **is_given).count() != 1, message)
}

/// Fails if an option is given together with one of `others`.
pub fn exclude((option, is_given): Given, others: &[Given]) -> Result<(), Failure> {
    let other = others.iter().find(|(_, is_also_given)| is_given && *is_also_given);
    other.map_or(Ok(()), |(other, _)| Err(Failure::conflict(option, other)))
}

/// The bytes of a text that has two hexadecimal digits for each byte, and nothing else.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u32> = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    let (pairs, []) = digits.as_chunks::<2>() else { return None };
    Some(pairs.iter().map(|[high, low]| (high * 16 + low) as u8).collect())
}

/// Items with a separator between them.
pub fn join(items: impl IntoIterator<Item: Display>, separator: &str) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(separator)
}

/// The items that occur more than once.
pub fn duplicates<'a, T: Ord>(items: impl IntoIterator<Item = &'a T>) -> BTreeSet<&'a T> {
    let mut seen = BTreeSet::new();
    set_of(items.into_iter().filter(|item| !seen.insert(*item)))
}

/// A partition as Kafka writes it: `orders-3`.
pub fn partition_name((topic, index): &TopicPartition) -> String {
    format!("{topic}-{index}")
}

/// Reads a list such as `1,2,3`.
pub fn parse_brokers(list: &str) -> Result<Vec<BrokerId>, Failure> {
    let parse = |id: &str| id.trim().parse().map(BrokerId).map_err(|_| not_a_number(id));
    list.split(',').filter(|id| !id.is_empty()).map(parse).collect()
}

/// A text is no number; in Kafka's dialect with the message of Java's `NumberFormatException`.
pub fn not_a_number(text: &str) -> Failure {
    Failure::new(format!("'{text}' is not a whole number."))
        .or_stock(|_| Failure::new(format!("For input string: \"{text}\"")))
}

/// Reads principals such as `User:ann`.
pub fn parse_principals(texts: &[String]) -> Result<Vec<Principal>, Failure> {
    let parse = |text: &str| {
        let expected = "expected a string in format principalType:principalName";
        Principal::parse(text).ok_or_else(|| Failure::new(format!("{expected} but got {text}")))
    };
    texts.iter().map(|text| parse(text.trim())).collect()
}

/// Reads the first JSON document of a file. Kafka's tools also ignore what follows it. An error
/// names the file, the line and the column.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    let text = text_file::read(path)?;
    T::deserialize(&mut serde_json::Deserializer::from_str(&text)).map_err(|error| {
        Failure::new(format!("cannot read the JSON of {}: {error}", path.display()))
    })
}

/// Asks on the terminal. Without a yes it fails with a sentence that begins with `otherwise`.
pub fn confirm(question: &str, otherwise: &str) -> Result<(), Failure> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    Err(Failure::new(format!("{otherwise}; answer y, or give --yes.")))
}
