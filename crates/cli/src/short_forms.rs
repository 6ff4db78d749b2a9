//! The short forms of `millrace`: `topics create orders` is `topics --create --topic orders`, and
//! `consume orders` is `consume --topic orders`. Kafka's tools do not have them.
//!
//! The words are arguments of the grammar, so help, completion and tips know them. The verbs do
//! not: [`parse`] adds the options that the words stand for, and reads the line again.

use std::ffi::OsString;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use millrace_command_support::arguments;
use millrace_model::TopicName;

/// The ids of the two words.
const ACTION: &str = "action_word";
const NAME: &str = "name_word";

const FORMS: &[Form] = &[
    Form {
        verb: "topics",
        actions: &["list", "create", "describe", "alter", "delete"],
        option: "topic",
        nameless_actions: &["list", "describe"],
        instead_of_name: &["topic", "topic_id"],
    },
    Form { verb: "groups", ..OF_GROUPS },
    Form { verb: "share-groups", ..OF_GROUPS },
    Form { verb: "streams-groups", ..OF_GROUPS },
    Form { verb: "console-share-consumer", ..OF_A_TOPIC },
    Form { verb: "produce", ..OF_A_TOPIC },
    Form { verb: "consume", instead_of_name: &["topic", "include"], ..OF_A_TOPIC },
];

const OF_GROUPS: Form = Form {
    verb: "",
    actions: &["list", "describe", "delete", "reset-offsets", "delete-offsets"],
    option: "group",
    nameless_actions: &["list"],
    instead_of_name: &["group", "all_groups"],
};

const OF_A_TOPIC: Form = Form {
    verb: "",
    actions: &[],
    option: "topic",
    nameless_actions: &[],
    instead_of_name: &["topic"],
};

/// `VERB [ACTION] [NAME]`.
struct Form {
    verb: &'static str,
    /// The flags that may be written without their dashes.
    actions: &'static [&'static str],
    /// The option whose value is the name.
    option: &'static str,
    /// The actions that need no name.
    nameless_actions: &'static [&'static str],
    /// The ids of the options that may be given in place of the name.
    instead_of_name: &'static [&'static str],
}

/// Adds the short forms to the grammar of `millrace`.
pub fn add(grammar: Command) -> Command {
    grammar.mut_subcommands(|verb| match Form::of(verb.get_name()) {
        Some(form) => form.add_to(verb),
        None => verb,
    })
}

/// Reads a command line by a grammar that has the short forms.
pub fn parse(grammar: &Command, mut line: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let matches = arguments::parse(grammar.clone(), line.clone())?;
    let Some((verb, given)) = matches.subcommand() else { return Ok(matches) };
    let Some(form) = Form::of(verb) else { return Ok(matches) };
    let options = form.options(given)?;
    if options.is_empty() {
        return Ok(matches);
    }
    // `millrace` has no option that may come before a verb.
    line.splice(2..2, options.into_iter().map(OsString::from));
    arguments::parse(grammar.clone(), line)
}

/// Lines that make fish complete the actions, since its generator knows only options.
pub fn fish_completions() -> impl Iterator<Item = String> {
    FORMS.iter().filter(|form| !form.actions.is_empty()).map(|Form { verb, actions, .. }| {
        let actions = actions.join(" ");
        format!(
            "complete -c millrace -n \"__fish_millrace_using_subcommand {verb}; and not \
             __fish_seen_subcommand_from {actions}\" -f -a \"{actions}\""
        )
    })
}

impl Form {
    fn of(verb: &str) -> Option<&'static Form> {
        FORMS.iter().find(|form| form.verb == verb)
    }

    fn add_to(&self, mut verb: Command) -> Command {
        if !self.actions.is_empty() {
            let word = |action: &&'static str| {
                let flag = verb.get_arguments().find(|flag| flag.get_long() == Some(*action));
                let help = flag.and_then(Arg::get_help).expect("each action is a flag with a help");
                PossibleValue::new(*action).help(help.clone())
            };
            let words = PossibleValuesParser::new(Vec::from_iter(self.actions.iter().map(word)));
            let action = Arg::new(ACTION).value_name("ACTION").value_parser(words);
            verb = verb.arg(action.help("What to do; the same as the option of this name"));
        }
        let option = self.option;
        verb.mut_args(|other| if other.get_id() == option { other.required(false) } else { other })
            .arg(
                Arg::new(NAME)
                    .value_name("NAME")
                    .help(format!("The {option}, in place of --{option}")),
            )
    }

    /// The options that the words among `given` stand for.
    fn options(&self, given: &ArgMatches) -> Result<Vec<String>, clap::Error> {
        let word = |id| given.try_get_one::<String>(id).ok().flatten().map(String::as_str);
        let action = word(ACTION);
        let is_given = |id: &&&str| given.value_source(id) == Some(ValueSource::CommandLine);
        let substitute = self.instead_of_name.iter().find(is_given);
        let needs_name = match action {
            Some(action) => !self.nameless_actions.contains(&action),
            None => self.actions.is_empty(),
        };
        let Form { verb, option, .. } = self;
        let mut options = Vec::from_iter(action.map(|action| format!("--{action}")));
        match (word(NAME), substitute) {
            (Some(name), None) => options.push(format!("--{option}={}", self.value(action, name)?)),
            (Some(name), Some(id)) => {
                let other = id.replace('_', "-");
                return Err(mistake(&format!("give either the name '{name}' or --{other}")));
            }
            (None, None) if needs_name => {
                let words = Vec::from_iter([*verb].into_iter().chain(action)).join(" ");
                return Err(mistake(&format!("name the {option}: millrace {words} NAME")));
            }
            (None, _) => {}
        }
        Ok(options)
    }

    /// The value of the option that means exactly this name. Except for a new topic, `topics` takes
    /// a regular expression, by which `delete a.b` would also delete `a-b`.
    fn value(&self, action: Option<&str>, name: &str) -> Result<String, clap::Error> {
        if self.verb != "topics" || action == Some("create") {
            return Ok(name.to_owned());
        }
        TopicName::new(name).map_err(|_| {
            mistake(&format!("'{name}' is not a topic name; --topic takes a regular expression"))
        })?;
        Ok(name.replace('.', "\\."))
    }
}

fn mistake(sentence: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, format!("{sentence}\n"))
}
