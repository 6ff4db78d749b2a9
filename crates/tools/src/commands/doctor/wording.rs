//! Lists, counts and command lines in findings.

use std::fmt::Display;

use millrace_client::TopicPartition;
use millrace_command_support::explanation::quoted;
use serde_json::{Value, json};

use crate::admin::{join, partition_name};

/// The most names that a sentence lists.
const MAX_NAMES: usize = 3;

/// The most partitions in one command, so that a terminal takes the line.
const MAX_PLANNED: usize = 25;

/// Writes command lines. It holds the options with which they reach the cluster.
pub struct Commands(pub String);

impl Commands {
    /// `millrace VERB`, for this cluster.
    pub fn line(&self, verb: &str, arguments: &str) -> String {
        format!("millrace {verb} {} {arguments}", self.0).trim_end().to_owned()
    }

    /// The command that changes settings of a topic.
    pub fn alter_topic(&self, topic: &str, change: &str) -> String {
        self.line("configs", &format!("--alter --topic {} {change}", quoted(topic)))
    }

    /// Commands that read a list of partitions from the file that `arguments` announce.
    pub fn with_plan(&self, verb: &str, arguments: &str, partitions: &[Value]) -> Vec<String> {
        let command = self.line(verb, arguments);
        let plans = partitions.chunks(MAX_PLANNED).map(|chunk| json!({"partitions": chunk}));
        plans
            .map(|plan| format!("echo {} | {command} /dev/stdin", quoted(&plan.to_string())))
            .collect()
    }
}

/// `1 topic`, `2 topics`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// `topic a`, `topics a, b`, `9 topics (a, b, c, ...)`.
pub fn named(noun: &str, names: impl IntoIterator<Item: Display>) -> String {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(MAX_NAMES).map(|name| name.to_string()));
    match (first.len() + names.count(), join(first, ", ")) {
        (1, name) => format!("{noun} {name}"),
        (..=MAX_NAMES, all) => format!("{noun}s {all}"),
        (count, some) => format!("{count} {noun}s ({some}, ...)"),
    }
}

/// Lists partitions as [`named`] does. Partitions of internal topics come last.
pub fn partitions(partitions: &[&TopicPartition]) -> String {
    let (internal, others): (Vec<_>, Vec<_>) =
        partitions.iter().copied().partition(|(topic, _)| topic.starts_with("__"));
    named("partition", others.into_iter().chain(internal).map(partition_name))
}

/// `1.50 GiB`.
pub fn size(bytes: i64) -> String {
    indicatif::HumanBytes(bytes.try_into().unwrap_or(0)).to_string()
}
