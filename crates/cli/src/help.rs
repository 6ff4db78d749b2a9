//! What `millrace` says about its verbs: `--help` lists them by purpose, and a word that is no verb
//! gets a tip.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use millrace_command_support::address::VARIABLE;
use millrace_command_support::failure::Failure;
use millrace_command_support::{arguments, dialect};
use millrace_config::explain::Setting;
use millrace_config::table::Scope;

/// The headings of `--help`, each with its verbs.
const GROUPS: &[(&str, &str)] = &[
    ("Get started", "dev topics produce consume get groups queue schemas doctor"),
    ("Run a node", "start stop health config format storage random-uuid gateway"),
    (
        "Operate a cluster",
        "configs broker rebalance reassign-partitions leader-election quorum cluster features \
         log-dirs client-metrics",
    ),
    (
        "Look after data",
        "backup restore mirror get-offsets records erase tier all-groups txn transactions share-groups \
         console-share-consumer streams-groups streams-application-reset",
    ),
    ("Control access", "acls delegation-tokens security"),
    ("Examine", "replicas replica-verification dump-log metadata-shell api-versions"),
    (
        "Measure and test",
        "bench producer-perf-test consumer-perf-test share-consumer-perf-test e2e-latency \
         verifiable-producer verifiable-consumer verifiable-share-consumer",
    ),
    ("Shells and scripts", "completion links cub"),
];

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
    ("down kill", "try `millrace stop`"),
    ("drain decommission", "try `millrace broker --help`"),
    ("validate lint", "try `millrace config check FILE`"),
    ("user users quota quotas", "users and quotas are settings; try `millrace configs --help`"),
    ("version", "try `millrace --version`"),
];

/// Makes `--help` list the verbs of `grammar` under their headings.
pub fn group_verbs(grammar: Command) -> Command {
    let style = *grammar.get_styles().get_header();
    let shown = Vec::from_iter(grammar.get_subcommands().filter(|verb| !verb.is_hide_set()));
    let width = shown.iter().map(|verb| verb.get_name().len()).max().unwrap_or_default();
    let mut text = String::new();
    for (heading, verbs) in GROUPS {
        text += &format!("{style}{heading}:{style:#}\n");
        for verb in verbs.split(' ').filter_map(|name| grammar.find_subcommand(name)) {
            let about = verb.get_about().map(ToString::to_string).unwrap_or_default();
            text += &format!("  {:width$}  {about}\n", verb.get_name());
        }
        text += "\n";
    }
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{text}{style}Options:{style:#}\n{{options}}\n\n\
         A command finds its cluster by --bootstrap-server, else by {VARIABLE}, else it takes\n\
         that of `millrace dev`, else localhost:9092. `millrace COMMAND --help` explains a command.\n"
    );
    grammar.help_template(template)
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

/// Adds the setting that was probably meant to a broker's refusal of a name. The broker keeps to
/// Kafka's words, and so do Kafka's tools.
pub fn with_meant_setting(mut failure: Failure) -> Failure {
    for (scope, noun) in [(Scope::Topic, "topic"), (Scope::Group, "group")]
        .into_iter()
        .filter(|_| !dialect::is_stock())
    {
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
    fn each_verb_stands_under_one_heading_and_no_tip_is_for_a_verb() {
        let grammar = crate::Millrace::command();
        let shown = grammar.get_subcommands().filter(|verb| !verb.is_hide_set());
        let mut verbs = Vec::from_iter(shown.map(Command::get_name));
        let mut listed = Vec::from_iter(GROUPS.iter().flat_map(|(_, verbs)| verbs.split(' ')));
        verbs.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, verbs);
        for word in TIPS.iter().flat_map(|(words, _)| words.split(' ')) {
            assert!(grammar.find_subcommand(word).is_none(), "{word}");
        }
    }
}
