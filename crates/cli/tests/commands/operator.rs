//! What scripts in a pod and operators rely on: a login by the node secret, levels, and tips.

use std::fs;
use std::net::TcpStream;

use millrace_testkit::{Process, ports};

use crate::{MINUTE, Node, shell};

const AT: &str = "--bootstrap-server $SERVER";
const SECRET: &str = "millrace.node.secret=the-secret-of-all-nodes";
const CLOSED: &str = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
                      inter.broker.listener.name=PLAINTEXT\nsasl.enabled.mechanisms=SCRAM-SHA-512\n\
                      authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Writes the file of a pod, and returns a line that runs with it.
fn in_pod(node: &Node, secret: &str, line: &str) -> String {
    let port = node.client_port;
    let file = format!(
        "bootstrap.servers=127.0.0.1:{port}\r\nsecurity.protocol=SASL_PLAINTEXT\r\n{secret}"
    );
    fs::write(node.folder.path().join("pod"), file).unwrap();
    format!("export MILLRACE_COMMAND_CONFIG=pod; {line}")
}

pub fn restart(node: &mut Node, line: &str) {
    node.process.terminate(MINUTE);
    let folder = node.folder.path();
    node.process = Process::start(shell(folder, "", line), &folder.join("log"));
    node.wait_health(0);
}

#[test]
fn commands_log_in_with_the_node_secret_where_that_is_allowed() {
    let nodes = Node::cluster::<2>(&format!("{CLOSED}\n{SECRET}\nmillrace.node.secret.admin=true"));
    // One of the two nodes forwards to the controller.
    for node in &nodes {
        let line = "millrace configs --alter --user ada --add-config 'SCRAM-SHA-512=[password=p]' && \
                    millrace acls --add --allow-principal User:ada --operation Read --topic t";
        node.expect(&in_pod(node, SECRET, line));
    }
    let node = &nodes[0];
    let line = format!(
        "echo a | millrace produce t && millrace consume t {AT} --from-beginning --max-messages 1"
    );
    assert_eq!(node.expect(&in_pod(node, SECRET, &line)), "a\n");
    let elsewhere =
        format!("millrace topics list --bootstrap-server 127.0.0.1:{}", nodes[1].client_port);
    node.check(&in_pod(node, SECRET, &elsewhere), 1, &["requires a login"]);
    let list = "millrace topics list";
    node.check(&in_pod(node, &format!("{SECRET}!"), list), 1, &["in millrace.node.secret"]);

    let strict = Node::start(&format!("{CLOSED}\n{SECRET}"));
    strict.check(&in_pod(&strict, SECRET, list), 1, &["millrace.node.secret.admin=true"]);
}

#[test]
fn one_command_finalizes_every_level_that_doctor_names() {
    let mut node = Node::launch_formatted(1, &[ports::free()], "", "--release-version 4.0");
    node.wait_logged("Kafka Server started");
    let doctor = format!("millrace doctor {AT} --ignore disk-full,disk-slow,too-few-brokers");
    node.check(&doctor, 2, &["not finalized", "millrace.records.version="]);
    node.check(&format!("millrace features {AT} describe"), 0, &["millrace.records.version"]);
    let upgrade = format!("millrace features {AT} upgrade --all");
    node.check(&upgrade, 0, &["millrace.records.version was upgraded", "share.version was"]);
    node.check(&upgrade, 0, &["already finalized"]);
    node.check(&doctor, 0, &["no problem found"]);
    node.check(&format!("{doctor} --skip-partitions"), 1, &["no verdict"]);
}

#[test]
fn the_files_of_two_brokers_win_over_the_weaker_file_of_the_controller() {
    let voter = [ports::free()];
    let stricter = "min.insync.replicas=2\ndefault.replication.factor=5";
    let mut nodes = Vec::new();
    for (id, file, expected) in [
        (1, "", ["ReplicationFactor: 1", "min.insync.replicas=1"]),
        (2, stricter, ["ReplicationFactor: 1", "min.insync.replicas=1"]),
        (3, stricter, ["ReplicationFactor: 3", "min.insync.replicas=2"]),
    ] {
        let mut node = Node::launch(id, &voter, file);
        node.wait_logged("Kafka Server started");
        let line =
            format!("millrace topics create t{id} {AT} && millrace topics describe t{id} {AT}");
        node.check(&line, 0, &expected);
        nodes.push(node);
    }
}

#[test]
fn a_changed_file_changes_the_cluster_until_an_operator_sets_the_value() {
    let mut node = Node::start("millrace.durability=page-cache");
    let describe = format!("millrace configs {AT} --describe --broker-defaults");
    let doctor = format!("millrace doctor {AT} --ignore disk-full,disk-slow,too-few-brokers");
    let start = "exec millrace start server.properties";
    node.check(&describe, 0, &["millrace.durability=page-cache"]);

    restart(
        &mut node,
        &format!("printf '\\nmillrace.durability=fsync\\n' >> server.properties && {start}"),
    );
    node.check(&describe, 0, &["millrace.durability=fsync"]);
    node.check(&doctor, 0, &["no problem found"]);

    let change = "--alter --broker-defaults --add-config millrace.durability";
    node.expect(&format!("millrace configs {AT} {change}=page-cache"));
    restart(&mut node, start);
    node.wait_logged("millrace.durability=fsync in this node's properties is without effect");
    node.check(&describe, 0, &["millrace.durability=page-cache"]);
    node.check(
        &doctor,
        2,
        &["the properties of broker 1 ask for fsync", &format!("{change}=fsync")],
    );
}

#[test]
fn a_controller_is_announced_at_the_address_of_its_voter() {
    let port = ports::free();
    let voter = format!("controller.quorum.voters=1@localhost:{port}");
    let mut node = Node::launch(1, &[port], &voter);
    node.wait_logged("Kafka Server started");
    let listed = format!("millrace cluster list-endpoints --bootstrap-controller 127.0.0.1:{port}");
    node.expect(&format!("until {listed} | grep localhost; do sleep 0.1; done"));
}

#[test]
fn a_higher_limit_of_files_cures_a_short_budget() {
    let mut node = Node::start("");
    for (files, status, words) in
        [(1024, 2, "a higher limit of open files"), (2048, 0, "no problem")]
    {
        restart(&mut node, &format!("ulimit -n {files} && exec millrace start server.properties"));
        let connect = |_| TcpStream::connect(("127.0.0.1", node.client_port)).unwrap();
        let _clients = Vec::from_iter((0..230).map(connect));
        let doctor = format!("millrace doctor {AT} --ignore disk-full,disk-slow,too-few-brokers");
        node.check(&doctor, status, &[words]);
    }
}

#[test]
fn slips_get_a_tip() {
    let node = Node::start("");
    let plan = r#"{"partitions":[{"topic":"a b","partition":0,"replicas":[1]}]}"#;
    fs::write(node.folder.path().join("plan"), plan).unwrap();
    for (line, status, words) in [
        ("topics create orders", 0, "Created"),
        ("produce ordrs < /dev/null", 0, "has been created; did you mean orders?"),
        ("topics alter orders --config a=b", 1, "millrace configs --alter"),
        ("topics create t --config retension.ms=1", 1, "did you mean retention.ms?"),
        ("configs --alter --topic orders --add-config retension.ms=1", 1, "mean retention.ms?"),
        ("get orders k", 2, "--topic TOPIC --key KEY"),
        ("erase --topic gone --topic orders --key k --yes", 1, "gone"),
        ("erase --topic ordrs --topic orders --key k --yes", 0, "is complete"),
        (
            "reassign-partitions --execute --reassignment-json-file plan",
            1,
            "\"a b\" is not a valid",
        ),
        ("broker replicas 1 2", 2, "Broker 1 has 2 replica(s). Broker 2 has 0"),
        ("broker replicas 2", 0, "Broker 2 has 0"),
        ("broker list", 0, "- up 2 2"),
        ("quorum describe --status", 0, "LeaderId: 1"),
        ("features describe", 0, "metadata.version"),
        ("mirror list -o json", 0, "[]"),
        ("gateway --http https://127.0.0.1:0", 1, "needs a key; set millrace.gateway.ssl.keystore"),
    ] {
        node.check(&format!("millrace {line} {AT}"), status, &[words]);
    }
}
