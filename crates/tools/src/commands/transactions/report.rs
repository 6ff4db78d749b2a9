//! The tables and the errors of `millrace transactions`.

use millrace_client::{ClientError, TopicPartition};
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_model::{BrokerId, ErrorCode};
use serde_json::Value;

use crate::admin::{join, partition_name};

/// Prints a table, or a JSON object for each row with the headers in camel case as its keys.
pub fn print_rows<const N: usize>(header: [&str; N], rows: Vec<[Value; N]>, output: Output) {
    if output.is_json() {
        let keys = header.map(|name| name[..1].to_lowercase() + &name[1..].replace("(min)", "Min"));
        let objects = rows.into_iter().map(|row| Value::from_iter(keys.iter().zip(row)));
        return output.json(&objects.collect());
    }
    let mut table = Table::new(&header);
    rows.iter().for_each(|row| table.row(row.iter().map(cell)));
    print!("{}", table.tabbed());
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "None".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => join(items.iter().map(cell), ","),
        other => other.to_string(),
    }
}

/// The sentence with which Kafka's tool ends after a failed call.
pub fn failed(action: &str, why: &str) -> Failure {
    Failure::new(format!("Failed to {action}: {why}. Enable debug logging for additional detail."))
}

/// A function that turns the error of a call into the sentence of [`failed`].
pub fn call_failed(action: &str) -> impl Fn(ClientError) -> Failure {
    move |error| failed(action, &java::message(&error))
}

/// An error of DescribeProducers, in the words of Kafka's `DescribeProducersHandler`.
pub fn producers_error(
    partition: &TopicPartition,
    replica: Option<BrokerId>,
    error: &ClientError,
) -> String {
    let cause = match (error.code(), replica) {
        (Some(ErrorCode::TopicAuthorizationFailed), _) => {
            format!("due to authorization failure on topic `{}`", partition.0)
        }
        (Some(ErrorCode::NotLeaderOrFollower), Some(id)) => format!("on brokerId {id}"),
        _ => return java::message(error),
    };
    format!(
        "Failed to describe active producers for partition {} {cause}",
        partition_name(partition)
    )
}
