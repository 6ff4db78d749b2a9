//! What `millrace` says about its commands: `--help` lists the main ones by purpose, `help all` lists every one, and
//! a word that is no command gets a tip.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use millrace_command_support::address::VARIABLE;
use millrace_command_support::failure::Failure;
use millrace_command_support::{arguments, dialect};
use millrace_config::explain::Setting;
use millrace_config::table::Scope;

/// The headings of the help, each with its main commands, and with the commands that only `help all` shows.
const GROUPS: &[(&str, &str, &str)] = &[
    ("Get started", "dev topics produce consume get groups queue schemas doctor", ""),
    ("Run a node", "format start stop storage health config gateway", "random-uuid"),
    (
        "Operate a cluster",
        "configs broker rebalance moves quorum features bench",
        "reassign-partitions leader-election cluster log-dirs client-metrics",
    ),
    (
        "Manage data",
        "backup restore mirror erase tier replicas",
        "get-offsets records all-groups txn transactions share-groups console-share-consumer \
         streams-groups streams-application-reset",
    ),
    ("Control access", "acls policies usage security", "delegation-tokens"),
    ("Inspect files and protocols", "", "dump-log metadata-shell api-versions"),
    (
        "Kafka's test tools",
        "",
        "producer-perf-test consumer-perf-test share-consumer-perf-test e2e-latency \
         verifiable-producer verifiable-consumer verifiable-share-consumer replica-verification",
    ),
    ("Shells and scripts", "", "completion links cub"),
];

/// A command line on each line. The help of a command ends with the lines that call that command.
const EXAMPLES: &str = include_str!("help/examples.txt");

/// Words that other programs have as verbs, and what does the same here.
const TIPS: &[(&str, &str)] = &[
    ("status info check", "`millrace doctor` examines a cluster, and `millrace health` one node"),
    ("list ls", "try `millrace topics list` or `millrace groups list`"),
    ("create", "try `millrace topics create NAME`"),
    ("describe show", "try `millrace topics describe NAME` or `millrace groups describe NAME`"),
    ("delete rm", "try `millrace topics delete NAME` or `millrace groups delete NAME`"),
    ("send write publish pub", "try `millrace produce TOPIC`"),
    ("read tail cat subscribe sub", "try `millrace consume TOPIC`"),
    ("lag offsets", "try `millrace groups describe NAME` or `millrace get-offsets`"),
    ("up run serve server", "`millrace dev` starts a cluster, and `millrace start FILE` one node"),
    (
        "console ui",
        "`millrace dev` prints the address of its console; a node needs millrace.console.listener",
    ),
    ("down kill", "try `millrace stop`, or `millrace dev stop` for a development cluster"),
    ("drain decommission", "try `millrace broker --help`"),
    ("validate lint", "try `millrace config check FILE`"),
    ("user users quota quotas", "users and quotas are settings; try `millrace configs --help`"),
    ("version", "try `millrace --version`"),
];

/// Makes `--help` list the main commands of `grammar`.
pub fn list_main(grammar: Command) -> Command {
    let groups = GROUPS.iter().map(|(heading, main, _)| (*heading, (*main).to_owned()));
    list(
        grammar,
        groups,
        "`millrace help all` lists every command, including Kafka's other tools.\n",
    )
}

/// Makes the help list every command of `grammar`.
pub fn list_all(grammar: Command) -> Command {
    let groups = GROUPS.iter().map(|(heading, main, other)| (*heading, format!("{main} {other}")));
    list(grammar, groups, "")
}

fn list(
    grammar: Command,
    groups: impl Iterator<Item = (&'static str, String)>,
    closing: &str,
) -> Command {
    let style = *grammar.get_styles().get_header();
    let groups = Vec::from_iter(groups.filter(|(_, names)| !names.is_empty()));
    let names = groups.iter().flat_map(|(_, names)| names.split(' '));
    let width = names.map(str::len).max().unwrap_or_default();
    let mut text = String::new();
    for (heading, names) in &groups {
        text += &format!("{style}{heading}:{style:#}\n");
        for command in names.split(' ').filter_map(|name| grammar.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            text += &format!("  {:width$}  {about}\n", command.get_name());
        }
        text += "\n";
    }
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{text}{style}Options:{style:#}\n{{options}}\n\n\
         A command connects to the first of: --bootstrap-server, ${VARIABLE},\n\
         the running `millrace dev` cluster, localhost:9092.\n\
         For a secured cluster, pass --command-config FILE or set $MILLRACE_COMMAND_CONFIG.\n\
         `millrace COMMAND --help` explains a command.\n{closing}"
    );
    grammar.help_template(template)
}

/// Ends the help of each command with its examples.
pub fn with_examples(grammar: Command) -> Command {
    let style = *grammar.get_styles().get_header();
    grammar.mut_subcommands(|command| {
        let lines = Vec::from_iter(examples_of(command.get_name()));
        if lines.is_empty() {
            return command;
        }
        let before = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        command.after_help(format!("{before}{style}Examples:{style:#}\n  {}", lines.join("\n  ")))
    })
}

fn examples_of(command: &str) -> impl Iterator<Item = &'static str> {
    EXAMPLES.lines().filter(move |line| words_of(line).nth(1) == Some(command))
}

/// The words of an example's call of `millrace`.
fn words_of(example: &str) -> impl Iterator<Item = &str> {
    example.split(' ').skip_while(|word| *word != "millrace")
}

/// The failure for a mistake on `line`. A known word in the verb's place gets a tip by its meaning,
/// where clap would give one by its spelling.
pub fn failure(error: &clap::Error, line: &[OsString]) -> Failure {
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
        && line.get(1).is_some_and(|verb| verb == word.as_str())
        && let Some((_, tip)) =
            TIPS.iter().find(|(words, _)| words.split(' ').any(|known| known == word))
    {
        return Failure::new(format!("error: millrace has no command '{word}'; {tip}"));
    }
    let failure = arguments::failure(error);
    // The status 1 of `get` says that a key has no record.
    if error.use_stderr() && line.get(1).is_some_and(|verb| verb == "get") {
        let is_word = |value: &ContextValue| !value.to_string().starts_with('-');
        if error.kind() == ErrorKind::UnknownArgument
            && error.get(ContextKind::InvalidArg).is_some_and(is_word)
        {
            let tip = "error: get takes only options; try `millrace get --topic TOPIC --key KEY`";
            return Failure::new(tip).with_exit_code(2);
        }
        return failure.with_exit_code(2);
    }
    failure
}

/// Adds the setting or command that was probably meant to a broker's refusal. The broker keeps to
/// Kafka's words, and so do Kafka's tools.
pub fn with_tip(mut failure: Failure) -> Failure {
    if dialect::is_stock() {
        return failure;
    }
    if failure.message.ends_with("is not a classic group.") {
        failure.message += " For a queue or share group, use `millrace queue`; for a streams group, \
                            use `millrace streams-groups`.";
    }
    for (scope, noun) in [(Scope::Topic, "topic"), (Scope::Group, "group")] {
        let refusal = format!("Unknown {noun} config name: ");
        let name = failure
            .message
            .split_once(&refusal)
            .and_then(|(_, rest)| rest.split_whitespace().next());
        if let Some(Err(unknown)) = name.map(|name| Setting::find(name, Some(scope)))
            && let Some((_, meant)) = unknown.0.split_once("; did you mean ")
        {
            failure.message += &format!("; did you mean {meant}");
        }
    }
    failure
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn each_main_command_has_an_example_and_each_example_is_accepted() {
        for name in GROUPS.iter().flat_map(|(_, main, _)| main.split_whitespace()) {
            assert!(examples_of(name).next().is_some(), "{name}");
        }
        let grammar = crate::own_grammar(crate::Millrace::command());
        for example in EXAMPLES.lines() {
            let line = words_of(example).map(OsString::from).collect();
            let parsed = crate::short_forms::parse(&grammar, line);
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
        }
    }

    #[test]
    fn each_verb_stands_under_one_heading_and_no_tip_is_for_a_verb() {
        let grammar = crate::Millrace::command();
        let shown = grammar.get_subcommands().filter(|verb| !verb.is_hide_set());
        let mut verbs = Vec::from_iter(shown.map(Command::get_name));
        let lists = GROUPS.iter().flat_map(|(_, main, other)| [main, other]);
        let mut listed = Vec::from_iter(lists.flat_map(|names| names.split_whitespace()));
        verbs.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, verbs);
        for word in TIPS.iter().flat_map(|(words, _)| words.split(' ')) {
            assert!(grammar.find_subcommand(word).is_none(), "{word}");
        }
    }
}
