//! Reads command lines as leniently as Kafka's tools do: an option may be cut short or have one
//! dash, and its value may begin with a dash. Beyond that, sizes and durations may have [`units`].

use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command};

use crate::failure::Failure;
use crate::units;

/// Reads `arguments`, of which the first names the program.
pub fn parse(grammar: Command, mut arguments: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let grammar = lenient(grammar);
    spell_out(&grammar, &mut arguments);
    remove_units(&grammar, &mut arguments);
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
            _ => with_advice_on_units(error),
        }
    })
}

fn with_advice_on_units(mut error: clap::Error) -> clap::Error {
    // For example `--wait <SECONDS>`.
    let option = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let advice = option.split(['<', '>']).nth(1).and_then(units::advice);
    if let Some(advice) = advice.filter(|_| error.kind() == ErrorKind::ValueValidation) {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
    error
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

/// Turns `--timeout-ms 5s` into `--timeout-ms 5000`.
fn remove_units(mut command: &Command, arguments: &mut [OsString]) {
    let mut arguments = arguments.iter_mut().skip(1).take_while(|word| **word != "--").peekable();
    while let Some(word) = arguments.next() {
        let Some(bare) = word.to_str().and_then(|text| text.strip_prefix("--")) else {
            command = command.find_subcommand(&*word).unwrap_or(command);
            continue;
        };
        let (name, value) =
            bare.split_once('=').map_or((bare, None), |(name, value)| (name, Some(value)));
        let Some(option) = meant_option(command, name) else { continue };
        let plain = |value: &str| units::plain_option(option.get_value_names()?.first()?, value);
        if let Some(value) = value {
            if let Some(plain) = plain(value) {
                *word = format!("--{name}={plain}").into();
            }
            continue;
        }
        // An option with several values takes the words up to the next option.
        let takes_one = takes_next_word(option);
        let mut room =
            option.get_num_args().map_or_else(|| takes_one.into(), |count| count.max_values());
        while let Some(next) = arguments.next_if(|next| room > 0 && (takes_one || is_value(next))) {
            room -= 1;
            if let Some(plain) = next.to_str().and_then(plain) {
                *next = plain.into();
            }
        }
    }
}

/// The option with this name, or else one whose name begins so. If several begin so, the line is refused anyway.
fn meant_option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let begins_so = |option: &&Arg| option.get_long().is_some_and(|long| long.starts_with(name));
    let exact = command.get_arguments().find(|option| is_named(option, name));
    exact.or_else(|| command.get_arguments().find(begins_so))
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

    #[derive(clap::Args, Debug, PartialEq)]
    struct Measured {
        #[arg(long, value_name = "MS")]
        timeout: Option<i64>,
        #[arg(long, value_name = "NAME=VALUE", num_args = 1..)]
        settings: Vec<String>,
        #[arg(long)]
        key: Option<String>,
        words: Vec<String>,
    }

    #[test]
    fn only_the_values_of_sizes_and_durations_lose_their_units() {
        for line in ["--timeout 5s", "--timeout=5s", "-timeout 5s", "--time 5s", "--timeout 5000"] {
            assert_eq!(super::parse_args::<Measured>(line).timeout, Some(5_000), "{line}");
        }
        let line = "--settings a.ms=1s b=1s c.bytes=1K --key --timeout 5s -- --timeout 5s";
        let words = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned));
        let expected = Measured {
            timeout: None,
            settings: words("a.ms=1000 b=1s c.bytes=1024"),
            key: Some("--timeout".to_owned()),
            words: words("5s --timeout 5s"),
        };
        assert_eq!(super::parse_args::<Measured>(line), expected);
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
