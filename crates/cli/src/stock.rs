//! The binary under the name of one of Kafka's tools: `kafka-topics.sh` and `kafka-topics` are
//! `millrace topics`, and so is `millrace kafka-topics.sh`. The names stand in `stock/names.tsv`.

mod mistakes;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches};
use millrace_command_support::failure::Failure;
use millrace_command_support::{arguments, connect};

use self::mistakes::Parser;
use crate::daemon;

/// The release of Kafka that `--version` names first, because scripts choose options by it.
const KAFKA_VERSION: &str = "4.4.0";

/// The script that runs a tool by its Java class.
const RUN_CLASS: &str = "kafka-run-class";

/// The id of the words that belong to no option.
const STRAY: &str = "stray";

/// A row of `stock/names.tsv`.
#[derive(Clone, Copy, Debug)]
pub struct StockTool {
    name: &'static str,
    class: &'static str,
    /// The verb of `millrace`, or why there is none.
    pub verb: Result<&'static str, &'static str>,
    parser: Parser,
}

/// A command line that begins with a stock name.
#[derive(Debug)]
pub struct Call {
    name: &'static str,
    verb: &'static str,
    parser: Parser,
    is_daemon: bool,
    arguments: Vec<OsString>,
}

impl StockTool {
    /// Every tool, also those that Millrace lacks.
    pub fn all() -> impl Iterator<Item = StockTool> {
        let rows = include_str!("stock/names.tsv").lines().filter(|row| !row.starts_with('#'));
        rows.map(|row| {
            let cells = Vec::from_iter(row.split('\t')).try_into();
            let [name, class, verb, last]: [&str; 4] = cells.expect("each row has four cells");
            let (verb, parser) = match verb {
                "-" => (Err(last), Parser::Own),
                verb => (Ok(verb), Parser::named(last)),
            };
            StockTool { name, class, verb, parser }
        })
    }

    /// The file names of the tool: Confluent's, and Apache's with `.sh`.
    pub fn names(self) -> impl Iterator<Item = String> {
        let script = (self.name != "cub").then(|| format!("{}.sh", self.name));
        [self.name.to_owned()].into_iter().chain(script)
    }

    /// Finds a tool by its Java class. Tools have moved between Kafka's packages, so each of these
    /// packages is accepted.
    fn of_class(class: &str) -> Result<StockTool, Failure> {
        let inside_kafka = class.trim_start_matches("org.apache.").strip_prefix("kafka.");
        let simple_name = inside_kafka.and_then(|name| name.rsplit('.').next());
        StockTool::all().find(|tool| Some(tool.class) == simple_name).ok_or_else(|| {
            Failure::new(format!(
                "{RUN_CLASS}: the class {class} needs a JVM; run it from a release of Apache Kafka"
            ))
        })
    }
}

impl Call {
    /// Reads a command line; `None` if neither the program nor its first argument has a stock name.
    ///
    /// # Errors
    /// If Millrace lacks the tool.
    pub fn of(arguments: &[OsString]) -> Result<Option<Call>, Failure> {
        let named = |(index, word): (usize, &OsString)| {
            let name = Path::new(word).file_name()?.to_str()?;
            let tool = StockTool::all().find(|tool| tool.names().any(|own| own == name))?;
            Some((tool, &arguments[index + 1..]))
        };
        let Some((mut tool, mut tool_arguments)) =
            arguments.iter().enumerate().take(2).find_map(named)
        else {
            return Ok(None);
        };
        let takes_launch_options = tool.name == RUN_CLASS || tool.verb == Ok("start");
        let is_daemon = takes_launch_options && take_launch_options(&mut tool_arguments);
        if tool.name == RUN_CLASS
            && let Some(class) = tool_arguments.split_off_first()
        {
            tool = StockTool::of_class(&class.to_string_lossy())?;
        }
        let verb = tool.verb.map_err(|reason| Failure::new(format!("{} {reason}", tool.name)))?;
        Ok(Some(Call {
            name: tool.name,
            verb,
            parser: tool.parser,
            is_daemon,
            arguments: tool_arguments.to_vec(),
        }))
    }

    /// Whether the call needs [`Call::launch`]. A node always runs as `millrace start`, which
    /// `millrace stop` and operators look for among the processes.
    pub fn needs_launch(&self) -> bool {
        self.is_daemon || self.verb == "start" && self.arguments != ["--version"]
    }

    /// Runs the command in place of this process, or with `-daemon` in the background.
    pub fn launch(self) -> Result<(), Failure> {
        // An unset shell variable in place of the file would otherwise start an empty default node.
        if self.verb == "start" && self.arguments.is_empty() {
            return Err(Failure::new(format!(
                "USAGE: {} [-daemon] server.properties [--override property=value]*\n\
                 To start a node from environment variables alone, run `millrace start`.",
                self.name
            )));
        }
        let binary = std::env::current_exe()?;
        let mut command = Command::new(&binary);
        // Under its stock name a tool keeps Kafka's habits.
        let word = if self.verb == "start" { self.verb } else { self.name };
        command.arg0(binary.with_file_name("millrace")).arg(word).args(self.arguments);
        if !self.is_daemon {
            Err(command.exec().into())
        } else if self.verb == "start" {
            command.arg(daemon::REPORT_OPTION);
            daemon::spawn_node(command)
        } else {
            daemon::spawn_tool(command, self.verb)
        }
    }

    /// Reads the arguments by the grammar of `millrace`, and reports mistakes in the stock tool's
    /// words.
    pub fn parse(self, mut grammar: clap::Command) -> Result<ArgMatches, Failure> {
        // Health checks fail at once. Other tools wait for a broker, as Java's clients do.
        if !["api-versions", "cub"].contains(&self.verb) {
            connect::wait_for_brokers();
        }
        let ignores_stray_words = self.parser == Parser::JoptSimple
            && grammar
                .find_subcommand(self.verb)
                .is_some_and(|verb| verb.get_positionals().count() == 0);
        if ignores_stray_words {
            let stray = Arg::new(STRAY).action(ArgAction::Append).hide(true);
            grammar = grammar.mut_subcommand(self.verb, |verb| verb.arg(stray));
        }
        let verb = grammar.find_subcommand(self.verb).cloned().unwrap_or_default();
        let arguments =
            ["millrace", self.verb].into_iter().map(OsString::from).chain(self.arguments);
        let matches = arguments::parse(grammar, arguments.collect()).map_err(|error| {
            if error.kind() == ErrorKind::DisplayVersion {
                println!("{KAFKA_VERSION} (Millrace {})", env!("CARGO_PKG_VERSION"));
                return Failure::silent(0);
            }
            self.parser.failure(&error, &verb)
        })?;
        if ignores_stray_words && let Some((_, given)) = matches.subcommand() {
            for word in given.get_many::<String>(STRAY).into_iter().flatten() {
                eprintln!("WARN: the word {word} belongs to no option and has no effect");
            }
        }
        Ok(matches)
    }
}

/// Removes the options of `kafka-run-class.sh`, and returns whether `-daemon` is among them.
fn take_launch_options(arguments: &mut &[OsString]) -> bool {
    let mut is_daemon = false;
    loop {
        *arguments = match *arguments {
            [option, rest @ ..] if option == "-daemon" => {
                is_daemon = true;
                rest
            }
            [option, rest @ ..] if option == "-loggc" => rest,
            [option, _, rest @ ..] if option == "-name" => rest,
            _ => return is_daemon,
        };
    }
}
