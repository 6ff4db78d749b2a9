//! `docs/reference/configuration.md` says what the table of properties says.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use crate::explain::{Change, Setting};
use crate::table::Scope;

const TABLE: &str = include_str!("../properties.tsv");
const WRITE: &str = "MILLRACE_WRITE_DOCS";

/// The defaults of Kafka 4.4 that Millrace has changed. The table has only Millrace's.
const KAFKAS_DEFAULTS: [(&str, &str); 2] =
    [("broker.heartbeat.interval.ms", "2000"), ("broker.session.timeout.ms", "9000")];

/// The columns of the table that the page has.
struct Row {
    scope: &'static str,
    name: &'static str,
    kind: &'static str,
    default: &'static str,
    valid: &'static str,
    update: &'static str,
    synonyms: &'static str,
    effect: &'static str,
    documentation: &'static str,
}

fn rows() -> impl Iterator<Item = Row> {
    TABLE.lines().skip(1).map(|line| {
        let fields: Vec<&str> = line.split('\t').collect();
        let [scope, name, kind, default, valid, update, synonyms, _, effect, documentation] =
            fields[..]
        else {
            panic!("not ten columns: {line}");
        };
        Row { scope, name, kind, default, valid, update, synonyms, effect, documentation }
    })
}

fn code(text: &str) -> String {
    match text {
        "null" | "\"\"" | "" => String::new(),
        text => format!("`{text}`"),
    }
}

fn changes(row: &Row) -> &'static str {
    let change = Setting::find(row.name, Some(Scope::Broker)).expect("it is in the table").change();
    match row.update {
        _ if change == Change::Restart => "restart",
        _ if change == Change::RestartOrListener => "running, one listener of one broker",
        "read-only" => "restart",
        "per-broker" => "running, one broker",
        "cluster-wide" => "running",
        _ => "only running",
    }
}

fn default(row: &Row) -> String {
    match KAFKAS_DEFAULTS.iter().find(|(name, _)| *name == row.name) {
        Some((_, of_kafka)) => format!("**{}** (Kafka: {})", code(row.default), code(of_kafka)),
        None => code(row.default),
    }
}

/// The `millrace.*` properties of brokers that few operators need, without their prefix.
const TUNING: &str = "blocking.threads data.threads encryption.key.refresh.ms followed.cache.bytes \
    key.index.cache.bytes log.journal.bytes log.makers log.overlap.bytes \
    metadata.entries.between.snapshots open.files quorum.start.wait.ms remote.block.bytes \
    remote.cache.bytes remote.delete.delay.ms remote.listing.interval.ms remote.part.bytes \
    remote.read.patience.ms remote.removal.repeat.ms replica.idle.ms replicas.awake.max \
    ssl.reload.interval.ms tail.bytes";

/// The `millrace.*` properties of brokers that are for tuning, or the others.
fn own_properties(for_tuning: bool) -> String {
    let is_wanted = |name| TUNING.split(' ').any(|tuning| tuning == name) == for_tuning;
    let mut text = String::from(
        "| Property | Type | Default | Accepted | Changes | Meaning |\n|---|---|---|---|---|---|\n",
    );
    for row in rows().filter(|row| {
        row.scope == "broker" && row.name.strip_prefix("millrace.").is_some_and(is_wanted)
    }) {
        let Row { name, kind, documentation, .. } = row;
        let default = code(row.default);
        let valid = code(row.valid);
        let changes = changes(&row);
        writeln!(text, "| `{name}` | {kind} | {default} | {valid} | {changes} | {documentation} |")
            .expect("a string");
    }
    text
}

/// Kafka's broker properties that are obeyed.
fn obeyed_properties() -> String {
    let mut text = String::from("| Property | Default | Changes | Meaning |\n|---|---|---|---|\n");
    let rows = rows().filter(|row| !row.name.starts_with("millrace."));
    for row in rows.filter(|row| row.scope == "broker" && row.effect == "yes") {
        let Row { name, documentation, .. } = row;
        writeln!(text, "| `{name}` | {} | {} | {documentation} |", default(&row), changes(&row))
            .expect("a string");
    }
    text
}

/// The properties of topics or of groups that are obeyed, each with the broker properties that stand
/// in for it.
fn obeyed_in(scope: &str) -> String {
    let mut text = String::from(
        "| Property | Default | If unset, the broker's | Meaning |\n|---|---|---|---|\n",
    );
    for row in rows().filter(|row| row.scope == scope && row.effect == "yes") {
        let Row { name, documentation, .. } = row;
        let synonyms = Vec::from_iter(row.synonyms.split(" > ").map(code)).join(", ");
        writeln!(text, "| `{name}` | {} | {synonyms} | {documentation} |", default(&row))
            .expect("a string");
    }
    text
}

/// The names of a scope with one effect, as a paragraph.
fn names(scope: &str, effect: &str) -> String {
    let rows = rows().filter(|row| row.scope == scope && row.effect == effect);
    let names: Vec<String> = rows.map(|row| code(row.name)).collect();
    format!("{}.\n", names.join(", "))
}

/// The page with each part between `<!-- table: NAME -->` and `<!-- end -->` made anew.
fn with_tables(page: &str) -> String {
    let tables = BTreeMap::from([
        ("millrace", own_properties(false)),
        ("tuning", own_properties(true)),
        ("obeyed", obeyed_properties()),
        ("without effect", names("broker", "none")),
        ("ends the start", names("broker", "stop")),
        ("topic", obeyed_in("topic")),
        ("topic without effect", names("topic", "none")),
        ("group", obeyed_in("group")),
        ("group without effect", names("group", "none")),
    ]);
    for name in tables.keys() {
        assert!(page.contains(&format!("<!-- table: {name} -->")), "the page lacks table {name}");
    }
    let mut parts = page.split("<!-- table: ");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->").expect("a table's name");
        let (_, rest) = rest.split_once("<!-- end -->").expect("a table's end");
        let table = tables.get(name).unwrap_or_else(|| panic!("there is no table {name}"));
        write!(text, "<!-- table: {name} -->\n{table}<!-- end -->{rest}").expect("a string");
    }
    text
}

#[test]
fn the_page_about_configuration_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    let page = std::fs::read_to_string(&path).expect("the page is there");
    let anew = with_tables(&page);
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(&path, &anew).expect("the page can be written");
    } else {
        assert!(
            page == anew,
            "docs/reference/configuration.md differs from properties.tsv; write it anew with: \
             {WRITE}=1 cargo test -p millrace-config the_page_about_configuration"
        );
    }
}
