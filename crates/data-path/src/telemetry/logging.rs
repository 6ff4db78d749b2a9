//! The log of the process: its format, and levels that change while it runs (KIP-412).
//!
//! A logger is the beginning of the targets of log lines, with `.` for `::` because Kafka's tool
//! takes no colon. The longest logger with a level decides. `tracing` keeps that verdict at each place
//! that logs until a level changes, so a line that is not written costs no lock and no comparison
//! of names.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use millrace_config::{Settings, broker};
use millrace_host::Mutex;
use millrace_model::map_of;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

/// The logger of all lines.
pub const ROOT: &str = "root";

/// Kafka's levels, sorted by name. No line is FATAL, so that level turns a logger off.
pub const LEVEL_NAMES: [(&str, LevelFilter); 6] = [
    ("DEBUG", LevelFilter::DEBUG),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::OFF),
    ("INFO", LevelFilter::INFO),
    ("TRACE", LevelFilter::TRACE),
    ("WARN", LevelFilter::WARN),
];

/// The levels without `RUST_LOG`. With them, a change of the root's level neither silences the
/// audit log nor logs each frame between nodes.
const DEFAULT_LEVELS: &str = "info,audit=info,h2=info,openraft=error";

/// The loggers beside those that the start names.
const LOGGERS: &[&str] = &[
    ROOT,
    "audit",
    "h2",
    "millrace",
    "millrace_quorum",
    "millrace_quorum.controller",
    "millrace_quorum.elections",
    "millrace_replication",
    "millrace_rpc",
    "millrace_server",
    "millrace_server.api",
    "millrace_server.auth",
    "millrace_server.broker",
    "millrace_server.coordinator",
    "millrace_server.listener",
    "millrace_server.tls",
    "millrace_server.transactions",
    "millrace_storage",
    "millrace_storage.cleaner",
    "openraft",
];

/// The modules whose logger is not their path: the beginning of the target, and the logger's name for it. The first
/// row that fits holds.
const LOGGER_NAMES: &[(&str, &str)] = &[
    ("millrace_coordinator_runtime.transactions", "millrace_server.transactions"),
    ("millrace_coordinator_runtime", "millrace_server.coordinator"),
    ("millrace_server.listener.login", "millrace_server.auth"),
    ("millrace_server.net.tls", "millrace_server.tls"),
];

static LEVELS: Mutex<Levels> =
    Mutex::new(Levels { at_start: BTreeMap::new(), changed: BTreeMap::new() });

/// The levels of the start and those that were changed since, by logger.
struct Levels {
    at_start: BTreeMap<String, LevelFilter>,
    changed: BTreeMap<String, LevelFilter>,
}

/// Sends the log to standard output, once in a process. `levels` is the value of `RUST_LOG`.
pub fn begin(settings: &Settings, levels: Option<&str>) {
    begin_as(settings.text(broker::MILLRACE_LOG_FORMAT), levels);
}

/// As [`begin`], for a process that has no node's settings.
pub fn begin_without_node(levels: Option<&str>) {
    begin_as("text", levels);
}

fn begin_as(format: &str, levels: Option<&str>) {
    let given = levels.filter(|levels| !levels.trim().is_empty()).map(Levels::parse);
    let is_malformed = matches!(given, Some(None));
    let levels = given.flatten().or_else(|| Levels::parse(DEFAULT_LEVELS));
    *LEVELS.lock() = levels.expect("the default levels are valid");
    let lines = tracing_subscriber::fmt::layer();
    let lines = match format {
        "json" => {
            lines.json().flatten_event(true).with_current_span(false).with_span_list(false).boxed()
        }
        _ => lines.with_ansi(std::io::stdout().is_terminal()).boxed(),
    };
    tracing_subscriber::registry().with(lines).with(ByLevels).init();
    if is_malformed {
        tracing::warn!("RUST_LOG is ignored; write it as in info,millrace_storage=debug");
    }
}

/// All loggers, with the names of the levels that hold for them.
pub fn loggers() -> BTreeMap<String, &'static str> {
    let levels = LEVELS.lock();
    let loggers = LOGGERS.iter().copied().chain(levels.at_start.keys().map(String::as_str));
    let described = loggers.filter_map(|logger| {
        let (name, _) = LEVEL_NAMES.iter().find(|(_, level)| *level == levels.of(logger))?;
        Some((logger.to_owned(), *name))
    });
    map_of(described)
}

/// Sets the level of one of the [`loggers`]. `None` takes an earlier change back.
pub fn set_level(logger: &str, level: Option<LevelFilter>) {
    match level {
        Some(level) => LEVELS.lock().changed.insert(logger.to_owned(), level),
        None => LEVELS.lock().changed.remove(logger),
    };
    // Rebuild one at a time. Otherwise a log call could keep its old level.
    static REBUILD: Mutex<()> = Mutex::new(());
    let _alone = REBUILD.lock();
    tracing::callsite::rebuild_interest_cache();
}

impl Levels {
    fn parse(text: &str) -> Option<Levels> {
        let parts = Vec::from_iter(text.split(',').map(str::trim).filter(|part| !part.is_empty()));
        let targets: Targets = parts.join(",").parse().ok()?;
        let root = (ROOT, targets.default_level().unwrap_or(LevelFilter::OFF));
        let all = [root].into_iter().chain(&targets);
        let at_start = all.map(|(target, level)| (logger_of(target), level)).collect();
        Some(Levels { at_start, changed: BTreeMap::new() })
    }

    /// The level that holds for a target or a logger. For a module in [`LOGGER_NAMES`], a logger that has the
    /// module's whole path comes first. Shorter loggers count only as the beginning of the logger's name.
    fn of(&self, name: &str) -> LevelFilter {
        let mut rows = LOGGER_NAMES.iter().filter(|(module, _)| name.starts_with(module));
        let level = match rows.clone().next().zip(rows.next_back()) {
            Some(((module, logger), (outermost, _))) => self
                .of_longest_logger(name, outermost.len())
                .or_else(|| self.of_longest_logger(&name.replacen(module, logger, 1), 1)),
            None => self.of_longest_logger(name, 1),
        };
        level.or_else(|| self.own(ROOT)).unwrap_or(LevelFilter::INFO)
    }

    /// The level of the longest logger that begins `name` and has at least `min_bytes`.
    fn of_longest_logger(&self, name: &str, min_bytes: usize) -> Option<LevelFilter> {
        (min_bytes..=name.len()).rev().find_map(|length| self.own(name.get(..length)?))
    }

    fn own(&self, logger: &str) -> Option<LevelFilter> {
        self.changed.get(logger).or_else(|| self.at_start.get(logger)).copied()
    }
}

/// Lets the lines pass that [`LEVELS`] wants.
struct ByLevels;

impl<S: Subscriber> Layer<S> for ByLevels {
    fn register_callsite(&self, place: &'static Metadata<'static>) -> Interest {
        if is_wanted(place) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, place: &Metadata<'_>, _: Context<'_, S>) -> bool {
        is_wanted(place)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        let levels = LEVELS.lock();
        levels.at_start.keys().chain(levels.changed.keys()).map(|logger| levels.of(logger)).max()
    }
}

fn is_wanted(place: &Metadata<'_>) -> bool {
    *place.level() <= LEVELS.lock().of(&logger_of(place.target()))
}

/// The logger of a module's lines. To an operator, this crate is a part of `millrace_server`.
fn logger_of(target: &str) -> String {
    target.replace("::", ".").replacen(env!("CARGO_CRATE_NAME"), "millrace_server", 1)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_longest_logger_with_a_level_decides() {
        let mut levels = Levels::parse("warn, a=info,a::b=trace,").unwrap();
        let sample =
            |levels: &Levels| ["z", "a.c", "a.b.c"].map(|name| levels.of(name).to_string());
        assert_eq!(sample(&levels), ["warn", "info", "trace"]);
        levels.changed.insert(ROOT.to_owned(), LevelFilter::DEBUG);
        levels.changed.insert("a".to_owned(), LevelFilter::ERROR);
        assert_eq!(sample(&levels), ["debug", "error", "trace"]);
        assert_eq!(sample(&Levels::parse("a=info").unwrap()), ["off", "info", "info"]);
        assert!(Levels::parse("a=loud").is_none());
    }

    #[test]
    fn a_module_answers_to_its_logger_and_to_its_path() {
        let login = "millrace_server.listener.login.oauth";
        let load = "millrace_coordinator_runtime.load";
        for (given, target, level) in [
            ("warn,millrace_server::auth=debug", login, "debug"),
            ("warn,millrace_server::auth=debug,millrace_server::listener=error", login, "debug"),
            ("warn,millrace_server::listener::login=trace", login, "trace"),
            ("warn,millrace_server::listener=error", login, "warn"),
            ("warn,millrace_server=debug", "millrace_config.settings", "warn"),
            (
                "warn,millrace_coordinator_runtime=debug",
                "millrace_coordinator_runtime.transactions.end",
                "debug",
            ),
            ("warn,millrace_server::tls=debug", "millrace_server.net.tls.stores", "debug"),
            ("warn,millrace=error,millrace_server=debug", load, "debug"),
            ("warn,millrace_server::coordinator::load=debug", load, "debug"),
            ("warn,millrace_server::transactions=debug", load, "warn"),
        ] {
            assert_eq!(Levels::parse(given).unwrap().of(target).to_string(), level, "{given}");
        }
    }

    fn is_module(path: &str) -> bool {
        let path = path.strip_prefix("millrace_").expect("a module of Millrace");
        let (name, module) = path.split_once('.').unwrap_or((path, "lib"));
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let has_it = |name: &str| {
            crates.join(name).join("src").join(module.replace('.', "/") + ".rs").is_file()
        };
        has_it(&name.replace('_', "-")) || name == "server" && has_it("data-path")
    }

    #[test]
    fn lines_of_this_crate_answer_to_the_loggers_of_the_server() {
        assert_eq!(logger_of(module_path!()), "millrace_server.telemetry.logging.tests");
        assert_eq!(logger_of("millrace_storage::cleaner"), "millrace_storage.cleaner");
    }

    #[test]
    fn loggers_are_modules() {
        assert!(LOGGER_NAMES.iter().all(|(module, _)| is_module(module)));
        for logger in LOGGERS.iter().filter(|logger| logger.starts_with("millrace_")) {
            let mut modules = LOGGER_NAMES.iter().filter_map(|(module, name)| {
                Some(format!("{module}{}", logger.strip_prefix(name)?))
            });
            assert!(is_module(logger) || modules.any(|path| is_module(&path)), "{logger}");
        }
    }
}
