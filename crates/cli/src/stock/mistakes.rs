//! Mistakes on a command line, in the words of the library that Kafka's tool reads it with.

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use millrace_command_support::arguments;
use millrace_command_support::failure::Failure;

/// What reads the command line of a stock tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Parser {
    JoptSimple,
    /// The library argparse4j, with the name that the tool gives itself.
    Argparse4j(&'static str),
    /// A script. Its mistakes keep the words of `millrace`.
    Own,
}

impl Parser {
    /// Reads the last cell of a row of `names.tsv`.
    pub(super) fn named(cell: &'static str) -> Parser {
        match cell.strip_prefix("argparse4j ") {
            Some(program) => Parser::Argparse4j(program),
            None if cell == "joptsimple" => Parser::JoptSimple,
            None => Parser::Own,
        }
    }

    /// The failure for a mistake, in this parser's words. Where the stock tool prints all its
    /// options, the message points to `--help`.
    pub(super) fn failure(self, error: &Error, verb: &clap::Command) -> Failure {
        let sentence = match self {
            Parser::JoptSimple => of_joptsimple(error),
            Parser::Argparse4j(program) => {
                of_argparse4j(error, verb).map(|text| format!("{program}: error: {text}"))
            }
            Parser::Own => None,
        };
        let Some(sentence) = sentence else { return arguments::failure(error) };
        let similar = option(error, ContextKind::SuggestedArg).map(|name| format!(", or {name}"));
        Failure::new(format!("{sentence}\nTry --help{}.", similar.unwrap_or_default()))
    }
}

fn of_joptsimple(error: &Error) -> Option<String> {
    let name_of = |kind| Some(option(error, kind)?.trim_start_matches('-'));
    let name = name_of(ContextKind::InvalidArg)?;
    let value = context(error, ContextKind::InvalidValue);
    Some(match error.kind() {
        ErrorKind::UnknownArgument => format!("{name} is not a recognized option"),
        ErrorKind::MissingRequiredArgument => Failure::missing(name).message,
        ErrorKind::InvalidValue if value == Some("") => {
            format!("Option {name} requires an argument")
        }
        ErrorKind::ValueValidation => {
            format!("Cannot parse argument '{}' of option {name}", value?)
        }
        ErrorKind::ArgumentConflict => match name_of(ContextKind::PriorArg)? {
            other if other == name => {
                format!("Found multiple arguments for option {name}, but you asked for only one")
            }
            other => Failure::conflict(name, other).message,
        },
        _ => return None,
    })
}

/// The actions that Kafka's tools lack. An error in Kafka's words lists only Kafka's actions.
const OWN_ACTIONS: &[&str] = &["encrypt", "decrypt"];

fn of_argparse4j(error: &Error, verb: &clap::Command) -> Option<String> {
    let name = option(error, ContextKind::InvalidArg);
    Some(match error.kind() {
        ErrorKind::MissingSubcommand => "too few arguments".to_owned(),
        ErrorKind::InvalidSubcommand => {
            let given = context(error, ContextKind::InvalidSubcommand)?;
            let names = verb.get_subcommands().map(clap::Command::get_name);
            let known = Vec::from_iter(names.filter(|name| !OWN_ACTIONS.contains(name)));
            format!("invalid choice: '{given}' (choose from '{}')", known.join("', '"))
        }
        ErrorKind::UnknownArgument => format!("unrecognized arguments: '{}'", name?),
        ErrorKind::MissingRequiredArgument => {
            let short = short_name(verb, name?).map(|letter| format!("/-{letter}"));
            format!("argument {}{} is required", name?, short.unwrap_or_default())
        }
        ErrorKind::ArgumentConflict => {
            let later = option(error, ContextKind::PriorArg)?;
            format!("argument {later}: not allowed with argument {}", name?)
        }
        _ => return None,
    })
}

/// The letter of an option such as `--config`, in this command or one below it.
fn short_name(command: &clap::Command, long: &str) -> Option<char> {
    match command.get_arguments().find(|option| option.get_long() == long.strip_prefix("--")) {
        Some(option) => option.get_short(),
        None => command.get_subcommands().find_map(|inner| short_name(inner, long)),
    }
}

/// `--topic` of `--topic <TOPIC>`; `None` for a group of options and for a positional argument.
fn option(error: &Error, kind: ContextKind) -> Option<&str> {
    context(error, kind)?.split(' ').next().filter(|name| name.starts_with('-'))
}

fn context(error: &Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind)? {
        ContextValue::String(text) => Some(text),
        ContextValue::Strings(texts) => texts.first().map(String::as_str),
        _ => None,
    }
}
