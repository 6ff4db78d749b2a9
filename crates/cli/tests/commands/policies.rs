//! Topic policies and usage, for an operator and for a team with a prefix.

use std::fs;

use millrace_security::LoginModule;
use millrace_testkit::ports;
use serde_json::{Value, json};

use super::queues::{ALONE, repeat_until};
use crate::Node;

const AT: &str = "export MILLRACE_BOOTSTRAP_SERVER=$SERVER;";
const AS_SHOP: &str = "--command-config shop";

fn expect(node: &Node, line: &str) -> String {
    node.expect(&format!("{AT} {line}"))
}

fn check(node: &Node, line: &str, status: i32, expected: &[&str]) {
    node.check(&format!("{AT} {line}"), status, expected);
}

/// A node with an open listener for the operator. The file `shop` has the login of the owner of the prefix `shop.`.
fn with_team(more_properties: &str) -> Node {
    let [controller, open, sasl] = [(); 3].map(|()| ports::free());
    let plain = LoginModule::Plain.class();
    let properties = format!(
        "{ALONE}inter.broker.listener.name=OPEN
         listeners=OPEN://127.0.0.1:{open},CONTROLLER://127.0.0.1:{controller},LOGIN://127.0.0.1:{sasl}
         listener.security.protocol.map=OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT
         sasl.enabled.mechanisms=PLAIN
         listener.name.login.plain.sasl.jaas.config={plain} required user_shop=pencil;
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:ANONYMOUS\n{more_properties}"
    );
    let mut node = Node::launch(1, &[controller], &properties);
    node.client_port = open;
    let login = format!(
        "bootstrap.servers=127.0.0.1:{sasl}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN
         sasl.jaas.config={plain} required username=shop password=pencil;\n"
    );
    fs::write(node.folder.path().join("shop"), login).unwrap();
    node.wait_logged("Kafka Server started");
    expect(
        &node,
        "millrace acls --add --allow-principal User:shop --operation All --topic shop. --group shop. \
         --resource-pattern-type prefixed",
    );
    node
}

/// Runs a command as the team, without the operator's address.
fn check_team(node: &Node, line: &str, status: i32, expected: &[&str]) {
    node.check(&format!("{line} {AS_SHOP}"), status, expected);
}

#[test]
fn a_team_cannot_get_around_its_policy_and_doctor_lists_older_topics() {
    let node = with_team("");
    expect(&node, "millrace topics create shop.old --partitions 3 --config retention.ms=-1");
    let set = "millrace policies set shop --prefix shop. --max-partitions 2 --max retention.ms=30d";
    let found = "shop.old has retention.ms=-1 (unlimited), against the rule";
    check(&node, set, 0, &["1 topic(s), 3 partition(s), 2 violation(s)", found]);
    check(
        &node,
        "millrace policies list",
        0,
        &["--prefix shop. --max-partitions 2 --max retention.ms=2592000000"],
    );
    repeat_until(&node, "millrace doctor; true", 0, "the policy shop has 2 violations");
    check(&node, &format!("{set} --min colour=1"), 1, &["Unknown topic config name: colour"]);

    check_team(&node, "millrace topics create shop.new --partitions 2", 0, &[]);
    for (line, words) in [
        ("topics create shop.big --partitions 3", "max-partitions 2"),
        ("topics create __mqtt_retained-shop.new --partitions 3", "max-partitions 2"),
        ("configs --alter --topic shop.new --add-config retention.ms=31d", "max retention.ms"),
        ("configs --alter --topic shop.new --add-config 'cleanup.policy=[]'", "for ever"),
        ("policies delete shop", "CLUSTER_AUTHORIZATION_FAILED"),
        ("policies set shop --prefix other.", "CLUSTER_AUTHORIZATION_FAILED"),
    ] {
        check_team(&node, &format!("millrace {line}"), 1, &[words]);
    }
    for brokers in ["--broker-defaults", "--broker 1"] {
        let line = format!("millrace configs --alter {brokers} --add-config log.retention.ms=-1");
        check(
            &node,
            &line,
            1,
            &["shop.new would have retention.ms=-1 (unlimited) by the cluster's"],
        );
    }
    expect(&node, "millrace policies set auto --prefix auto. --min-replicas 2");
    check(
        &node,
        "echo x | millrace produce auto.x",
        1,
        &["POLICY_VIOLATION", "policies list --topic"],
    );
    expect(&node, "echo x | millrace produce automatic");
    check(
        &node,
        "millrace policies delete auto && millrace policies delete auto",
        0,
        &["nothing was deleted"],
    );

    expect(&node, "millrace policies set all --prefix '' --name-pattern '.*[.].*' --protect");
    check(&node, "millrace topics delete shop.new", 1, &["the rule \"protect\""]);
    let probed = node.run(&format!("{AT} millrace doctor --probe; millrace topics list"));
    assert!(
        !probed.output.contains("millrace-doctor-") && !probed.output.contains("POLICY"),
        "{}",
        probed.output
    );
}

#[test]
fn a_restore_brings_the_policies_and_may_hold_a_topic_only_for_an_operator() {
    let node = with_team("");
    expect(&node, "millrace policies set shop --prefix shop. --max retention.ms=30d");
    expect(&node, "millrace topics create shop.a && seq 3 | millrace produce shop.a");
    expect(&node, "millrace backup saved && millrace topics delete shop.a");
    let restore = "millrace restore saved --topic shop.a";
    check(
        &node,
        &format!("{restore} --config retention.ms=-1"),
        1,
        &["max retention.ms", "--config"],
    );
    expect(&node, restore);
    check(&node, "millrace policies list", 0, &["1 topic(s), 1 partition(s), 0 violation(s)"]);

    let empty = Node::start("");
    let saved = node.folder.path().join("saved");
    expect(&empty, &format!("millrace restore {} --skip acls", saved.display()));
    assert_eq!(expect(&empty, "millrace policies list"), expect(&node, "millrace policies list"));
}

#[test]
fn the_owner_of_a_prefix_is_told_the_one_acl_that_a_queue_needs() {
    let node = with_team("");
    let create = "millrace queue create shop.jobs";
    let told = node.run(&format!("{create} {AS_SHOP}"));
    assert_eq!(told.status, Some(1), "{}", told.output);
    assert!(!expect(&node, "millrace topics list").contains("shop.jobs"));
    let advice = told.errors.lines().find(|line| line.contains("millrace acls --add"));
    expect(&node, &advice.expect(&told.errors).replace("USER", "shop"));
    check_team(&node, create, 0, &["is ready"]);
    check_team(&node, "millrace queue describe shop.jobs", 0, &["retry delay 25000 ms"]);
}

#[test]
fn a_team_reads_its_rules_and_its_queue_is_created_and_deleted_whole_or_not_at_all() {
    let node = with_team("");
    let acl = "millrace acls --add --allow-principal User:shop --operation All";
    expect(&node, &format!("{acl} --topic dlq.shop. --resource-pattern-type prefixed"));
    expect(&node, "millrace policies set jobs --prefix shop. --max retention.ms=1d");
    expect(
        &node,
        "millrace policies set letters --prefix dlq.shop. --max retention.ms=1d --protect",
    );
    check_team(&node, "millrace policies list", 1, &["add --topic NAME"]);
    let rules = "jobs: --prefix shop. --max retention.ms=86400000";
    check_team(&node, "millrace policies list --topic shop.jobs", 0, &[rules]);
    check_team(&node, "millrace policies list --topic other", 1, &["TOPIC_AUTHORIZATION_FAILED"]);

    let create = "millrace queue create shop.jobs";
    check_team(&node, create, 1, &["max retention.ms", "--config NAME=VALUE"]);
    check_team(&node, &format!("{create} --config retention.ms=1d"), 0, &["is ready"]);
    let delete = "millrace queue delete shop.jobs";
    check_team(&node, delete, 1, &["protects the topic dlq.shop.jobs"]);
    assert!(expect(&node, "millrace topics list").lines().any(|topic| topic == "shop.jobs"));
    expect(&node, "millrace policies delete letters");
    check_team(&node, delete, 0, &["shop.jobs, dlq.shop.jobs"]);
}

#[test]
fn usage_has_the_bytes_of_topics_policies_and_users() {
    let store = tempfile::tempdir().unwrap();
    let node = with_team(&format!(
        "remote.log.storage.system.enable=true\nmillrace.remote.url=file://{}\n\
         remote.log.manager.task.interval.ms=100\nlog.initial.task.delay.ms=0",
        store.path().display()
    ));
    expect(&node, "millrace policies set shop --prefix shop.");
    expect(
        &node,
        "millrace topics create shop.a --config remote.storage.enable=true --config segment.ms=1",
    );
    expect(&node, "millrace topics create shop.b && seq 50 | millrace produce other");
    for topic in ["shop.a", "shop.a", "shop.b"] {
        check_team(&node, &format!("seq 100 | millrace produce {topic}"), 0, &[]);
    }
    check_team(
        &node,
        "millrace consume shop.b --partition 0 --from-beginning --max-messages 100",
        0,
        &[],
    );
    repeat_until(&node, "millrace usage -o json | grep -c 'tiered_bytes\": *[1-9]'", 0, "");

    let usage: Value = expect(&node, "millrace usage -o json").parse().unwrap();
    let row = |list: &str, name: &str| {
        usage[list].as_array().unwrap().iter().find(|row| row["name"] == name).unwrap().clone()
    };
    let local = |topic| row("topics", topic)["local_bytes"].as_u64().unwrap();
    let of_shop = local("shop.a") + local("shop.b");
    let tiered = &row("topics", "shop.a")["tiered_bytes"];
    assert_eq!(
        row("policies", "shop"),
        json!({"name": "shop", "local_bytes": of_shop, "tiered_bytes": tiered})
    );
    let traffic =
        json!({"name": "User:shop", "written_bytes": of_shop, "read_bytes": local("shop.b")});
    assert_eq!(row("users", "User:shop"), traffic);
    assert_eq!(row("users", "User:ANONYMOUS")["written_bytes"], local("other"));
    check(&node, "millrace usage --top 1", 0, &["POLICY LOCAL TIERED shop", "(2 more)"]);
    check_team(&node, "millrace usage", 1, &["CLUSTER_AUTHORIZATION_FAILED"]);
}

#[test]
fn usage_says_that_a_broker_is_missing() {
    let [first, _second, mut third] = Node::cluster("");
    expect(&first, "millrace topics create t --replication-factor 3 && seq 3 | millrace produce t");
    expect(&first, "millrace usage");
    third.process.kill();
    repeat_until(&first, "millrace usage", 1, "the figures are too low, because broker 3");
}
