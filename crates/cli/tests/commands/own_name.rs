//! The habits of the name `millrace`, beside those of Kafka's names.

use crate::{Node, Printed};

/// Runs a line whose commands get their address from the environment.
fn run(node: &Node, line: &str) -> Printed {
    node.run(&format!("export MILLRACE_BOOTSTRAP_SERVER=$SERVER; {line}"))
}

fn output(node: &Node, line: &str) -> String {
    let printed = run(node, line);
    assert_eq!(printed.status, Some(0), "{line}: {}", printed.errors);
    printed.output
}

#[test]
fn millrace_has_short_forms_and_fails_with_one_message() {
    let node = Node::start("");
    short_forms_work(&node);
    a_consumer_says_that_it_created_its_topic(&node);
    failures_are_one_line_on_standard_error(&node);
    kafkas_names_keep_their_habits(&node);
    help_has_headings(&node);
}

fn short_forms_work(node: &Node) {
    assert_eq!(
        output(node, "millrace topics create orders --partitions 1"),
        "Created topic orders.\n"
    );
    output(node, "millrace topics create a.b && millrace topics -o json create a-b");
    output(node, "seq 3 | millrace produce orders");
    let consume = "millrace consume orders --group g --from-beginning --max-messages 3";
    assert_eq!(output(node, consume), "1\n2\n3\n");
    assert_eq!(output(node, "millrace groups list"), "g\n");
    assert!(output(node, "millrace groups describe g").contains("orders"));
    assert!(output(node, "millrace topics describe orders").contains("PartitionCount: 1"));
    // A name is no regular expression.
    assert_eq!(output(node, "millrace topics delete a.b -o json"), "{\"deleted\":[\"a.b\"]}\n");
    assert!(output(node, "millrace topics list").lines().any(|name| name == "a-b"));
    assert!(run(node, "millrace doctor -o json").output.contains("\"status\""));
    assert!(run(node, "millrace doctor --skip-partitions").output.contains("a quick check"));
    // The option goes before the variable, which here names a port that is not a broker's.
    let http = format!("MILLRACE_BOOTSTRAP_SERVER=127.0.0.1:{}", node.http_port);
    output(node, &format!("{http} millrace topics list --bootstrap-server $SERVER"));
}

fn a_consumer_says_that_it_created_its_topic(node: &Node) {
    let consume = |topic: &str| {
        let wait = format!("until grep -q . log.{topic}; do sleep 0.05; done");
        let consumer = format!("millrace consume {topic} --from-beginning >log.{topic} 2>&1");
        output(node, &format!("{consumer} & {wait}; kill $!; wait; head -n 1 log.{topic}"))
    };
    let warning =
        "WARN: the topic ordres did not exist, and has been created; did you mean orders?\n";
    assert_eq!(consume("ordres"), warning);
    assert_eq!(consume("orders"), "1\n");
}

fn failures_are_one_line_on_standard_error(node: &Node) {
    let plan = r#"'{"partitions": [{"topic": "none", "partition": 0, "offset": 1}]}'"#;
    let records = format!("records delete --offset-json-file <(echo {plan}) >/dev/null");
    let misspelt =
        format!("records --offset-json-file <(echo {})", plan.replace("offset", "ofset"));
    for (line, expected) in [
        ("topics create orders", "Topic 'orders' already exists."),
        ("topics describe no.such", "Topic 'no.such' does not exist"),
        ("topics create", "millrace topics create NAME"),
        ("topics delete 'ord.*'", "--topic takes a regular expression"),
        ("topics --create", "The option --topic is missing."),
        ("consume orders --topic other", "either the name 'orders' or --topic"),
        ("produce", "millrace produce NAME"),
        ("groups describe none", "none"),
        ("groups delete none", "Group 'none' could not be deleted"),
        ("groups delete-offsets g --topic none", "Cannot delete the offset of none"),
        ("groups reset-offsets g --execute --from-file <(echo none,0,1)", "topic \"none\""),
        ("groups --validate-regex '('", "is invalid"),
        (records.as_str(), "Cannot delete records of none-0"),
        (misspelt.as_str(), "missing field `offset` at line 1"),
        ("configs --describe --topic none", "doesn't exist"),
        ("configs --alter --topic orders --add-config retention.ms=x", "retention.ms"),
        ("acls --list", "uthorizer"),
        ("leader-election --election-type preferred --topic none --partition 0", "none-0"),
        ("dump-log --files none/00000000000000000000.log >/dev/null", "Cannot read none/"),
        ("metadata-shell -s data cat none", "No such file"),
        ("status", "`millrace doctor`"),
    ] {
        let Printed { output, errors, status } = run(node, &format!("millrace {line}"));
        let is_one_message = errors.lines().count() == 1 && errors.contains(expected);
        assert!(is_one_message && !errors.contains("Exception"), "{line}: {errors}");
        assert_eq!((status, output.as_str()), (Some(1), ""), "{line}");
    }
}

fn kafkas_names_keep_their_habits(node: &Node) {
    let groups = "millrace kafka-consumer-groups.sh --bootstrap-server $SERVER";
    let deleted = output(node, &format!("{groups} --delete --group none"));
    assert!(deleted.contains("GroupIdNotFoundException"), "{deleted}");
    let topics = "millrace kafka-topics.sh --bootstrap-server $SERVER";
    let twice = ["Error while executing topic command :", "ERROR org.apache.kafka.common.errors."];
    node.check(&format!("{topics} --create --topic orders"), 1, &twice);
    node.check(&format!("{topics} list"), 1, &["must include exactly one action"]);
}

fn help_has_headings(node: &Node) {
    node.check("millrace --help", 0, &["Get started: dev Start a cluster", "Run a node: format"]);
    assert!(!output(node, "millrace --help").contains("perf-test"));
    node.check("millrace help all", 0, &["Run a node: format", "test tools: producer-perf-test"]);
    node.check("millrace topics --help", 0, &["Examples: millrace topics create"]);
}
