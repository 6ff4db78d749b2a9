//! `millrace config explain`, on a running cluster and on its files.

use millrace_testkit::wait;

use crate::{MINUTE, Node};

const EXPLAIN: &str = "millrace config explain";
const LIVE: &str = "millrace config explain --bootstrap-server $SERVER";

/// Runs the command that the explanation prints, and waits until the explanation has `expected`.
fn follow_advice(node: &Node, change: &str, question: &str, expected: &[&str]) {
    wait::until(change, MINUTE, || {
        let advice = format!("{LIVE} {change} | sed -n 's/^Command *//p' | bash");
        let printed = node.run(&format!("{advice} && {LIVE} {question} | tr -s ' \\n' ' '"));
        let is_shown = expected.iter().all(|part| printed.output.contains(part));
        if is_shown { Ok(()) } else { Err(printed.output + &printed.errors) }
    });
}

#[test]
fn a_setting_is_explained_and_the_printed_command_changes_it() {
    let [node, _other] =
        &Node::cluster("log.retention.hours=24\ndelegation.token.secret.key=hush-hush\n");
    node.check("millrace topics --bootstrap-server $SERVER --create --topic t", 0, &[]);
    let differing = [
        "Value 86400000 (1 d) on broker 1 Source log.retention.hours=24 in the node's properties",
        "Value 60000 (1 min) on broker 2 Source log.retention.ms=60000 set for the broker Overrides",
        "A lower value DELETES",
    ];
    follow_advice(node, "log.retention.ms=60000 --broker 2", "retention.ms --topic t", &differing);
    let unused = ["Unused because of log.retention.ms=60000", "when the node restarts"];
    node.check(&format!("{LIVE} log.retention.hours"), 0, &unused);
    for (change, source) in [
        ("cleanup.policy=compact,delete --topic t", "=compact,delete set for the topic"),
        ("consumer.session.timeout.ms=50000 --group 'a; b'", "=50000 set for the group"),
        ("min.insync.replicas=2", "=2 set for all brokers"),
    ] {
        follow_advice(node, change, change, &[source, "on brokers 1, 2"]);
    }

    let from_file = format!("{EXPLAIN} -c server.properties");
    let sources = "Source log.retention.hours=2 in KAFKA_LOG_RETENTION_HOURS \
                   Overrides log.retention.hours=24 in server.properties";
    let line = format!("KAFKA_LOG_RETENTION_HOURS=2 {from_file} retention.ms");
    node.check(&line, 0, &["Value 7200000 (2 h)", sources]);
    node.check(&format!("KAFKA_NUM_PARTITIONS=x {from_file} num.partitions"), 0, &["Invalid"]);
    for command in [LIVE, &from_file] {
        let line = format!("{command} delegation.token.secret.key=hush-again -o json");
        assert!(!node.check(&line, 0, &["=(hidden) in"]).contains("hush"));
    }
    node.check(&format!("{from_file} num.io.threads"), 0, &["has no effect"]);
    node.check(&format!("{LIVE} retention.ms=-2"), 1, &["at least -1"]);
    node.check(&format!("{LIVE} retention.ms --topic none"), 1, &["of topic none"]);
}
