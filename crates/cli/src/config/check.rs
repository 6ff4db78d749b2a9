//! `millrace config check`: every problem of a node's properties file, each with its line.
//!
//! The checks are those of `millrace start`, so they also read the environment, the stores and the
//! JAAS file. No port is bound and no log directory is opened, so the node may be running.

use std::path::{Path, PathBuf};

use clap::Args;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_config::{Config, Findings, Sources};
use millrace_host::Capacity;
use millrace_host::properties::{self, Entry};
use millrace_model::map_of;
use millrace_server::Broker;
use serde_json::json;

use crate::{console, gateways, image_data, node_config};

/// A shorter value may be in a message by chance.
const MIN_TELLING_VALUE_BYTES: usize = 6;

#[derive(Args, Debug)]
#[command(after_help = "Exit codes: 0 the settings allow a start, 1 they do not")]
pub struct CheckArgs {
    /// The properties of a node
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Exit with code 1 on warnings too
    #[arg(long)]
    strict: bool,
}

struct Problem {
    /// The lines that the message is about, the most important first.
    lines: Vec<usize>,
    /// Whether the node would refuse to start.
    is_error: bool,
    message: String,
}

/// Runs `millrace config check`.
pub async fn run(args: &CheckArgs, output: Output) -> Result<(), Failure> {
    let sources = node_config::sources(Some(&args.file), &[])?;
    // A pipe cannot be read again, so its problems have no lines.
    let entries = if args.file.is_file() {
        properties::read_entries(&args.file).map_err(|error| Failure::new(error.to_string()))?
    } else {
        Vec::new()
    };
    let (in_force, mut problems) = without_repetitions(&entries, &sources);
    let Findings { reasons, warnings, .. } = examine(&sources).await;
    let errors = reasons.into_iter().map(|message| (true, message));
    for (is_error, message) in errors.chain(warnings.into_iter().map(|message| (false, message))) {
        problems.push(Problem { lines: lines_of(&message, &in_force), is_error, message });
    }
    problems.sort_by_key(|problem| problem.lines.first().copied().unwrap_or(usize::MAX));
    problems.iter().for_each(|problem| problem.print(&args.file, output));

    let errors = problems.iter().filter(|problem| problem.is_error).count();
    let warnings = problems.len() - errors;
    let summary = format!("{}: {errors} error(s), {warnings} warning(s)", args.file.display());
    if errors > 0 || args.strict && warnings > 0 {
        return Err(Failure::new(summary));
    }
    output.line(summary);
    Ok(())
}

/// Takes the steps of a start that come before its directories and ports.
async fn examine(sources: &Sources) -> Findings {
    let mut findings = Config::examine(sources);
    let host = millrace_client::this_host();
    if let Some(settings) = &findings.settings {
        findings.reasons.extend(console::obstacles(settings, findings.config.as_ref(), &host));
        findings.reasons.extend(gateways::obstacles(settings, findings.config.as_ref(), &host));
        findings.warnings.extend(gateways::warnings(settings));
    }
    if let Some(config) = &mut findings.config {
        findings.reasons.extend(image_data::check(sources, config).err());
        config.capacity = Capacity::of_this_process();
        findings.warnings.extend(config.budget_plan().warnings);
        findings.warnings.extend(config.production_warnings());
    }
    if let Some(config) = findings.config.take()
        && let Err(refusal) = Broker::check(config, host).await
    {
        findings.reasons.extend(refusal.reasons().map(str::to_owned));
    }
    findings
}

/// The entries whose value holds, and a warning for each entry that a later one or the environment
/// replaces with another value.
fn without_repetitions<'a>(
    entries: &'a [Entry],
    sources: &Sources,
) -> (Vec<&'a Entry>, Vec<Problem>) {
    let last = map_of(entries.iter().map(|entry| (&entry.name, entry)));
    let variable = |entry: &Entry| sources.environment.properties.get(&entry.name);
    let mut in_force = Vec::new();
    let mut warnings = Vec::new();
    for entry in entries {
        let holding = last[&entry.name];
        let winner = match variable(entry) {
            Some(value) if *value != entry.value => "the environment".to_owned(),
            None if holding.value != entry.value => format!("line {}", holding.line),
            _ => {
                in_force.extend((holding.line == entry.line).then_some(entry));
                continue;
            }
        };
        let message = format!("This value has no effect: {winner} sets {} again.", entry.name);
        warnings.push(Problem { lines: vec![entry.line], is_error: false, message });
    }
    (in_force, warnings)
}

/// The lines whose names are in a message, in the message's order; without any, those whose values
/// are. A name without a dot, such as `listeners`, is also a word, so it counts only as the first.
fn lines_of(message: &str, entries: &[&Entry]) -> Vec<usize> {
    let place_of = |entry: &&Entry| {
        Some((find_name(message, &entry.name)?, entry.line, entry.name.contains('.')))
    };
    let mut named = Vec::from_iter(entries.iter().filter_map(place_of));
    named.sort_unstable();
    if named.is_empty() {
        let is_quoted =
            |value: &str| value.len() >= MIN_TELLING_VALUE_BYTES && message.contains(value);
        let quoted = entries.iter().filter(|entry| is_quoted(entry.value.trim()));
        return quoted.map(|entry| entry.line).collect();
    }
    let telling =
        named.into_iter().enumerate().filter(|(rank, (.., has_dot))| *rank == 0 || *has_dot);
    telling.map(|(_, (_, line, _))| line).collect()
}

/// Where a message has `name`, other than as a part of a longer name.
fn find_name(message: &str, name: &str) -> Option<usize> {
    let is_of_name = |character: char| character.is_alphanumeric() || "_-".contains(character);
    let mut places = message.match_indices(name).map(|(at, _)| at).filter(|_| !name.is_empty());
    places.find(|at| {
        let before = &message[..*at];
        let after = &message[at + name.len()..];
        !before.strip_suffix('.').unwrap_or(before).ends_with(is_of_name)
            && !after.strip_prefix('.').unwrap_or(after).starts_with(is_of_name)
    })
}

impl Problem {
    /// Prints the problem as compilers do, so that editors find its line.
    fn print(&self, file: &Path, output: Output) {
        let Problem { lines, is_error, message } = self;
        let severity = if *is_error { "error" } else { "warning" };
        let file = file.display().to_string();
        let line = lines.first().map(|line| format!(":{line}")).unwrap_or_default();
        let others = Vec::from_iter(lines.iter().skip(1).map(usize::to_string)).join(", ");
        let others = if others.is_empty() { others } else { format!(" (see also line {others})") };
        output.print(
            format!("{file}{line}: {severity}: {message}{others}"),
            &json!({"file": file, "lines": lines, "severity": severity, "message": message}),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_finds_the_lines_that_it_is_about() {
        let names = ["listeners", "advertised.listeners", "log.dir", "ssl.keystore.location", ""];
        let entries = Vec::from_iter(names.into_iter().zip(1..).map(|(name, line)| Entry {
            line,
            name: name.to_owned(),
            value: format!("/value/{line}"),
        }));
        let lines = |message| lines_of(message, &Vec::from_iter(&entries));
        assert_eq!(lines("advertised.listeners is wrong for all listeners; see log.dir."), [2, 3]);
        assert_eq!(lines("'listeners' is wrong"), [1]);
        assert_eq!(lines("cannot read /value/4"), [4]);
        assert!(lines("metadata.log.dir and log.dirs are wrong").is_empty());
    }
}
