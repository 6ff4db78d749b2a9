//! What Java adds to the output of Kafka's tools, and scripts rely on: the names and messages of
//! exceptions, the form of lists, and the order of hash maps. Only Kafka's
//! [`dialect`] has the names of exceptions.

use std::fmt::Display;

use millrace_client::ClientError;
use millrace_model::ErrorCode;

use crate::dialect;

/// Name of the code, class and default message, separated by tabs.
const ERRORS: &str = include_str!("java/errors.tsv");

/// What `getMessage()` returns: the broker's words, or else Kafka's default for the code.
pub fn message(error: &ClientError) -> String {
    match error {
        ClientError::Broker { message: Some(message), .. } if !message.is_empty() => {
            message.clone()
        }
        ClientError::Broker { code, .. } => default_message(*code).to_owned(),
        // The client's advice follows the broker's words; `exception` keeps it.
        ClientError::Login { reason, .. } => match reason.split_once("; check the credential") {
            Some((told, _)) => told.to_owned(),
            None => error.to_string(),
        },
        other => other.to_string(),
    }
}

/// What `toString()` returns: the class and the message.
pub fn exception(error: &ClientError) -> String {
    let code = match error {
        ClientError::Broker { code, .. } => *code,
        ClientError::Timeout { .. } => ErrorCode::RequestTimedOut,
        ClientError::Login { .. } => {
            return with_class(&class(ErrorCode::SaslAuthenticationFailed), error);
        }
        ClientError::NoCommonVersion { .. } | ClientError::TooOld { .. } => {
            ErrorCode::UnsupportedVersion
        }
        other => return other.to_string(),
    };
    with_class(&class(code), message(error))
}

/// What `toString()` returns for an exception of this class, or only the message.
pub fn with_class(class: &str, message: impl Display) -> String {
    if dialect::is_stock() { format!("{class}: {message}") } else { message.to_string() }
}

/// What `toString()` returns for an error that a Java future has wrapped.
pub fn execution_exception(error: &ClientError) -> String {
    with_class("java.util.concurrent.ExecutionException", exception(error))
}

/// The full name of the exception that Kafka's client throws for a code.
pub fn class(code: ErrorCode) -> String {
    let class = row(code).map_or("errors.ApiException", |(class, _)| class);
    format!("org.apache.kafka.common.{class}")
}

/// The message of a code that comes without one (`Errors.message()`).
pub fn default_message(code: ErrorCode) -> &'static str {
    row(code).map_or_else(|| code.name(), |(_, message)| message)
}

fn row(code: ErrorCode) -> Option<(&'static str, &'static str)> {
    let mut rows = ERRORS.lines();
    rows.find_map(|row| row.strip_prefix(code.name())?.strip_prefix('\t')?.split_once('\t'))
}

/// A collection as Java prints it: `[a, b]`.
pub fn list(items: impl IntoIterator<Item: Display>) -> String {
    format!("[{}]", Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", "))
}

/// `String.hashCode()`.
pub fn string_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

/// `TopicPartition.hashCode()`.
pub fn partition_hash(topic: &str, partition: i32) -> i32 {
    partition.wrapping_add(31).wrapping_mul(31).wrapping_add(string_hash(topic))
}

/// Sorts items as a `new HashMap<>()` returns them after they were put in in their present order.
pub fn sort_as_hash_map<T>(items: &mut [T], hash: impl Fn(&T) -> i32) {
    sort_as_hash_map_of(16, items, hash);
}

/// Sorts items as a `new HashMap<>(capacity)` returns them after they were put in in their present
/// order.
pub fn sort_as_hash_map_of<T>(capacity: usize, items: &mut [T], hash: impl Fn(&T) -> i32) {
    // The table doubles when it is more than three quarters full.
    let buckets = capacity.max((items.len() * 4).div_ceil(3)).next_power_of_two();
    items.sort_by_cached_key(|item| {
        let hash = hash(item).cast_unsigned();
        (hash ^ (hash >> 16)) as usize % buckets
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_without_words_gets_those_of_kafka() {
        let error = ClientError::Broker { code: ErrorCode::NonEmptyGroup, message: None };
        let expected =
            "org.apache.kafka.common.errors.GroupNotEmptyException: The group is not empty.";
        assert_eq!(exception(&error), expected);
    }

    #[test]
    fn keys_come_in_the_order_of_their_buckets() {
        let mut keys = ["a", "o", "p", "q"];
        sort_as_hash_map(&mut keys, |key| string_hash(key));
        assert_eq!(list(keys), "[p, a, q, o]");
        assert_eq!(string_hash("polygenelubricants"), i32::MIN);
    }
}
