//! Reads command lines as leniently as Kafka's tools do: an option may be cut short or have one
//! dash, and its value may begin with a dash.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};

use crate::failure::Failure;

/// Reads `arguments`, of which the first names the program.
pub fn parse(grammar: Command, mut arguments: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let grammar = lenient(grammar);
    spell_out(&grammar, &mut arguments);
    grammar.try_get_matches_from(&arguments).map_err(|error| {
        let is_version = error.kind() == ErrorKind::DisplayVersion;
        let with_value = arguments.windows(2).find(|pair| is_version_flag(&pair[0]) && is_value(&pair[1]));
        match with_value.filter(|_| is_version) {
            Some([flag, value]) => {
                let sentence = format!(
                    "{} prints the version of Millrace and takes no value, but '{}' follows it. Nothing was done; --help lists the options.\n",
                    flag.display(), value.display()
                );
                clap::Error::raw(ErrorKind::TooManyValues, sentence)
            }
            _ => error,
        }
    })
}

/// Whether a word is `--version`, its beginning, or its letter.
fn is_version_flag(word: &OsStr) -> bool {
    let is_beginning = |text: &str| text.starts_with("--v") && "--version".starts_with(text);
    word == "-V" || word == "-v" || word.to_str().is_some_and(is_beginning)
}

/// Whether a word is no option. A negative number is a value.
fn is_value(word: &OsStr) -> bool {
    !matches!(word.as_encoded_bytes(), [b'-', second, ..] if !second.is_ascii_digit())
}

/// Prints help, the version or a mistake. A mistake ends with 1, as in Kafka's tools.
pub fn failure(error: &clap::Error) -> Failure {
    // If the terminal has gone too, nothing more can be said.
    let _ = error.print();
    Failure::silent(error.use_stderr().into())
}

/// Gives a command and all its subcommands the habits of Kafka's tools, and `--version`.
pub fn lenient(command: Command) -> Command {
    let has_version = command.get_arguments().any(|option| is_named(option, "version"));
    let command = if has_version { command } else { command.version(env!("CARGO_PKG_VERSION")) };
    // --broker-list is the old name of --bootstrap-server, except in tools where it selects
    // brokers.
    let has_broker_list = command.get_arguments().any(|option| is_named(option, "broker-list"));
    command
        .mut_args(|option| match option.get_long() {
            Some("bootstrap-server") if !has_broker_list => option.alias("broker-list"),
            _ => option,
        })
        .infer_long_args(true)
        .max_term_width(100)
        .mut_args(
            |option| {
                if takes_next_word(&option) { option.allow_hyphen_values(true) } else { option }
            },
        )
        .mut_subcommands(lenient)
}

/// Whether an option has exactly one value, which is then the next word, even `-1`.
fn takes_next_word(option: &Arg) -> bool {
    !option.is_positional()
        && option.get_action().takes_values()
        && option.get_num_args().is_none_or(|count| count == 1.into())
}

fn is_named(option: &Arg, name: &str) -> bool {
    option.get_long() == Some(name)
        || option.get_all_aliases().is_some_and(|all| all.contains(&name))
}

/// Turns `-topic` into `--topic`, and `--version N` into `--schema-version N` where a command has
/// that option. An alias would hide the plain `--version`.
fn spell_out(mut command: &Command, arguments: &mut [OsString]) {
    let mut arguments = arguments.iter_mut().skip(1).peekable();
    while let Some(word) = arguments.next() {
        let Some(text) = word.to_str().filter(|text| text.starts_with('-')) else {
            command = command.find_subcommand(&*word).unwrap_or(command);
            continue;
        };
        let bare = text.trim_start_matches('-');
        let name = bare.split_once('=').map_or(bare, |(name, _)| name);
        let has_value = name != bare || arguments.peek().is_some_and(|next| is_value(next));
        let find = |name: &str| command.get_arguments().find(|option| is_named(option, name));
        let of_schema = (name == "version" && has_value).then(|| find("schema-version")).flatten();
        if let Some(option) = of_schema.or_else(|| find(name)) {
            if name == bare && takes_next_word(option) {
                arguments.next();
            }
            let start = if of_schema.is_some() { "--schema-" } else { "--" };
            *word = format!("{start}{bare}").into();
        }
    }
}

/// Parses the arguments of one verb from a line in which blanks separate them. For tests.
///
/// # Panics
/// If the line is not valid.
pub fn parse_args<T: clap::Args>(line: &str) -> T {
    let arguments = ["verb"].into_iter().chain(line.split_whitespace()).map(OsString::from);
    let matches = parse(T::augment_args(Command::new("verb")), arguments.collect());
    let matches = matches.unwrap_or_else(|error| panic!("{line}: {error}"));
    T::from_arg_matches(&matches).expect("the matches are of these arguments")
}

#[cfg(test)]
mod tests {
    #[derive(clap::Args)]
    struct Options {
        #[arg(long)]
        topic: String,
        #[arg(long, num_args = 1..)]
        several: Vec<String>,
    }

    #[test]
    fn one_dash_begins_an_option_except_in_a_value() {
        for line in ["-several a b -topic -several", "--sev a b -topic=-several"] {
            let options: Options = super::parse_args(line);
            assert_eq!(options.topic, "-several");
            assert_eq!(options.several, ["a", "b"]);
        }
    }
}
