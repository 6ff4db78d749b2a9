//! `millrace metadata-shell`: the cluster's metadata as a tree of files (Kafka class `MetadataShell`).

mod commands;
mod layout;
mod load;
mod tree;

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;

use self::commands::Session;
use crate::keys::NodeKeys;

/// Browse the cluster's metadata on this node's disk.
#[derive(Args, Debug)]
pub struct ShellArgs {
    /// The metadata directory of a node, or a .checkpoint file of Millrace or Kafka
    #[arg(short, long, value_name = "PATH")]
    snapshot: PathBuf,
    /// ls, cat, find or tree, with paths; without a command, commands are read from standard input
    command: Vec<String>,
    #[command(flatten)]
    output: Output,
}

/// Runs the command.
///
/// # Errors
/// If the metadata cannot be read. A wrong command or path does not end the shell.
pub fn run(args: &ShellArgs, keys: &NodeKeys) -> Result<(), Failure> {
    let output = args.output;
    if !args.command.is_empty() {
        Session::new(load::tree(&*keys.disk, &args.snapshot)?, output)
            .for_one_command()
            .run(&args.command);
        return Ok(());
    }
    output.line("Loading...");
    let mut session = Session::new(load::tree(&*keys.disk, &args.snapshot)?, output);
    output.line("Starting...\n[ Kafka Metadata Shell ]");
    loop {
        if !output.is_json() {
            print!(">> ");
            io::stdout().flush()?;
        }
        let mut line = String::new();
        if io::stdin().read_line(&mut line)? == 0 || line.trim() == "exit" {
            return Ok(());
        }
        session.run(&arguments(&line));
    }
}

/// Splits a line at blanks that are neither quoted nor escaped.
fn arguments(line: &str) -> Vec<String> {
    let mut arguments = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut characters = line.trim().chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' if quote.is_none() => word.extend(characters.next()),
            '"' | '\'' if quote.is_none() => quote = Some(character),
            ' ' | '\t' if quote.is_none() => arguments.push(std::mem::take(&mut word)),
            _ if quote == Some(character) => quote = None,
            _ => word.push(character),
        }
    }
    arguments.push(word);
    arguments.retain(|word| !word.is_empty());
    arguments
}
