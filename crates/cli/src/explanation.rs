//! The output of commands that explain: labelled lines, and command lines to copy.

use std::fmt::Display;

use millrace_client::{BrokerNode, ClusterClient};

use crate::connect::Bootstrap;

/// Prints a line. Clients choose the names in it, so control characters are escaped.
pub fn say(label: &str, text: impl Display) {
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.into() };
    println!("{label:<12} {}", text.to_string().chars().map(escape).collect::<String>());
}

/// A word that a shell takes as it is.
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
