//! The output of commands that explain: labelled lines, and command lines to copy.

use std::cell::Cell;
use std::fmt::Display;

use millrace_client::{BrokerNode, ClusterClient};
use serde_json::json;

use crate::connect::Bootstrap;
use crate::output::Output;

thread_local! {
    /// The format that `begin` has chosen. A thread-local is enough, since a command runs on one
    /// thread.
    static OUTPUT: Cell<Output> = Cell::default();
}

/// Chooses how the following lines are printed.
pub fn begin(output: Output) {
    OUTPUT.set(output);
}

/// Separates two groups of lines.
pub fn paragraph() {
    OUTPUT.get().line("");
}

/// Prints a line. Clients choose the names in it, so control characters are escaped.
pub fn say(label: &str, text: impl Display) {
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.into() };
    let text = text.to_string();
    let line = format!("{label:<12} {}", text.chars().map(escape).collect::<String>());
    OUTPUT.get().print(line, &json!({"label": label, "text": text}));
}

/// Quotes a word, if needed, so that a shell takes it as it is.
pub fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.,:/=@".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The options with which a tool of Kafka reaches the cluster as this command did.
pub fn connection_options(bootstrap: &Bootstrap, cluster: &ClusterClient) -> String {
    let address = |BrokerNode { host, port, .. }: &BrokerNode| {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    };
    let servers = Vec::from_iter(cluster.bootstrap().iter().map(address)).join(",");
    let file = bootstrap.command_config.as_ref().map(|path| quoted(&path.to_string_lossy()));
    let file = file.map(|file| format!(" --command-config {file}"));
    format!("--bootstrap-server {}{}", quoted(&servers), file.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_cannot_become_a_command() {
        let words = ["User:CN=a,O=b", "*", "", "a'; $(b)"].map(super::quoted);
        assert_eq!(words, ["User:CN=a,O=b", "'*'", "''", r"'a'\''; $(b)'"]);
    }
}
