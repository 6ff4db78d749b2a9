//! `consume` as a member of a group, with a pattern that matches several topics.

use millrace_testkit::{Process, wait};

use crate::{MINUTE, Node, shell};

const CONSUME: &str = "millrace consume --bootstrap-server $SERVER --include 'q-.*' --group g";
const DESCRIBE: &str = "millrace groups --bootstrap-server $SERVER --describe --group g";

fn node_with_two_topics() -> Node {
    let node = Node::start("group.initial.rebalance.delay.ms=0\n");
    for topic in ["q-a", "q-b"] {
        node.expect(&format!(
            "millrace topics --bootstrap-server $SERVER --create --topic {topic}"
        ));
        produce(&node, topic, &format!("first-of-{topic}"));
    }
    node
}

fn produce(node: &Node, topic: &str, value: &str) {
    node.expect(&format!("millrace produce --bootstrap-server $SERVER --topic {topic} <<<{value}"));
}

fn start_consumer(node: &Node, options: &str) -> Process {
    let folder = node.folder.path();
    let server = format!("127.0.0.1:{}", node.client_port);
    let command = shell(folder, &server, &format!("exec {CONSUME} {options}"));
    Process::start(command, &folder.join("consumer.out"))
}

#[test]
fn a_group_that_starts_at_the_end_keeps_its_place_in_quiet_topics() {
    let node = node_with_two_topics();
    let options = "--consumer-property auto.commit.interval.ms=50 --max-messages 1";
    let mut consumer = start_consumer(&node, options);
    wait::until("a commit for the quiet topic", MINUTE, || {
        let output = node.run(DESCRIBE).output;
        let words = Vec::from_iter(output.split_whitespace()).join(" ");
        if words.contains("g q-b 0 1 1 0") { Ok(()) } else { Err(output) }
    });
    produce(&node, "q-a", "last");
    assert!(consumer.wait(MINUTE).is_some_and(|status| status.success()), "{}", consumer.output());
    produce(&node, "q-b", "meanwhile");
    node.check(&format!("{CONSUME} --max-messages 1"), 0, &["meanwhile"]);
}

#[test]
fn a_deleted_topic_does_not_hold_up_the_commits_of_the_others() {
    let node = node_with_two_topics();
    let options =
        "--consumer-property auto.commit.interval.ms=600000 --from-beginning --max-messages 3";
    let mut consumer = start_consumer(&node, options);
    consumer.wait_output("first-of-q-a", MINUTE);
    node.expect("millrace topics --bootstrap-server $SERVER --delete --topic q-a");
    produce(&node, "q-b", "last");
    assert!(consumer.wait(MINUTE).is_some_and(|status| status.success()), "{}", consumer.output());
    node.check(DESCRIBE, 0, &["g q-b 0 2 2 0"]);
}
