//! The binary under the names of Kafka's tools, its links, completion, and `-o json`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use millrace_testkit::process::output_within;
use millrace_testkit::{Process, wait};
use serde_json::{Value, json};

use crate::{MINUTE, Node, shell};

/// The exit code and both streams of a line, in a folder whose `bin` has the links.
fn run(line: &str) -> (i32, String) {
    let folder = tempfile::tempdir().unwrap();
    let mut command =
        shell(folder.path(), "", &format!("exec 2>&1; millrace links bin >log; {line}"));
    command.env("DEPLOY", Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/bin"));
    command.env("MILLRACE_BIN", env!("CARGO_BIN_EXE_millrace"));
    let ended = output_within(command, MINUTE);
    (ended.status.code().unwrap(), String::from_utf8(ended.stdout).unwrap())
}

#[test]
fn every_name_is_a_tool_or_says_what_it_needs() {
    let (_, printed) = run(
        "for tool in bin/*.sh bin/cub bin/kafka-acls; do echo $($tool --version 2>&1; echo $?); done",
    );
    let version = format!("4.4.0 (Millrace {}) 0", env!("CARGO_PKG_VERSION"));
    let refusals = printed.lines().filter(|line| *line != version);
    let lacking = BTreeSet::from_iter(refusals.map(|line| {
        assert!(line.ends_with(" 1"), "{line}");
        line.split_once(" needs ").expect(line).1.split([',', ';']).next().unwrap()
    }));
    assert_eq!(lacking, ["JMX", "a JVM"].into());
}

#[test]
fn deploy_has_every_name_and_its_files_may_be_linked_or_copied() {
    assert_eq!(run("diff <(ls bin) <(ls \"$DEPLOY\" | grep -v millrace)"), (0, String::new()));
    let (status, help) = run(
        "ln -s \"$DEPLOY/kafka-topics.sh\" kt; cp \"$DEPLOY/kafka-topics\" .; ./kt -h && ./kafka-topics -h",
    );
    assert_eq!((status, help.matches("Usage: millrace topics").count()), (0, 2), "{help}");
}

#[test]
fn links_replace_other_files_only_by_force() {
    assert_eq!(run("millrace links bin").0, 0);
    let (_, printed) = run("mkdir b; echo mine >b/kafka-topics; millrace links b; cat b/*");
    assert!(printed.ends_with("--force\nmine\n"), "{printed}");
    assert_eq!(run("mkdir b; echo mine >b/cub; millrace links b --force && b/cub -h").0, 0);
}

#[test]
fn bash_completes_verbs_and_stock_names() {
    let script = r#"source <(millrace completion bash)
        tab() { COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
          $(complete -p $1 | grep -o '_millrace\w*') $1 "${@: -1}" "${@: -2:1}"; echo "${COMPREPLY[@]}"; }
        tab millrace top; tab kafka-get-offsets.sh --ti; tab kafka-metadata-quorum describe --st
        tab millrace topics cr; tab millrace groups res; tab millrace config ch"#;
    let completed = "topics\n--time\n--status\ncreate\nreset-offsets\ncheck\n";
    assert_eq!(run(script), (0, completed.to_owned()));
}

#[test]
fn scripts_stop_start_and_wait_for_a_node() {
    let mut node = Node::start("");
    node.expect("millrace links bin");
    node.check("bin/cub kafka-ready -b $SERVER 2 1", 1, &["Expected 2 brokers but found only"]);
    node.process.kill();
    // No other node on this machine has this id, so no other node is stopped.
    let id = node.client_port;
    node.expect(&format!(
        "rm -r data; sed -i 's/^node.id=1/node.id={id}/; s/=1@/={id}@/' server.properties; \
         bin/kafka-storage format -t $(bin/kafka-storage random-uuid) -c server.properties"
    ));
    let start = |line: &str, log| {
        let command =
            shell(node.folder.path(), &format!("127.0.0.1:{id}"), &format!("exec bin/{line}"));
        Process::start(command, &node.folder.path().join(log))
    };
    let mut early = start("kafka-topics --bootstrap-server PLAINTEXT://$SERVER --list", "early");
    wait::until("the tool to wait", MINUTE, || {
        let printed = early.output();
        if printed.contains("no broker listens") { Ok(()) } else { Err(printed) }
    });
    let mut server = start("kafka-server-start.sh server.properties", "again");
    node.expect("bin/cub kafka-ready -b $SERVER 1 50");
    assert!(early.wait(MINUTE).unwrap().success(), "{}", early.output());
    let stop = format!("bin/kafka-server-stop.sh --node-id={id}");
    node.check(&format!("{stop} --process-role=other"), 1, &["No kafka server to stop"]);
    node.expect(&stop);
    assert!(server.wait(MINUTE).unwrap().success(), "{}", server.output());
}

#[test]
fn a_daemon_keeps_the_earlier_log_and_a_failed_start_has_an_exit_code() {
    let (status, printed) = run("export LOG_DIR=l; for file in first second; do \
         bin/kafka-server-start.sh -daemon $file.properties; echo exit $?; done; \
         grep -c 'cannot read' l/kafkaServer.out");
    let lines = Vec::from_iter(printed.lines());
    let [_, first, "exit 1", _, second, "exit 1", "2"] = lines[..] else { panic!("{printed}") };
    assert!(first.contains("cannot read first") && second.contains("cannot read second"));
    assert_eq!(status, 0);
}

#[test]
fn the_start_script_needs_a_file() {
    for option in ["", "-daemon"] {
        // With this variable, not even a script that lacks the check could start a node.
        let (status, printed) = run(&format!("KAFKA_NODE_ID=x bin/kafka-server-start.sh {option}"));
        assert!(status == 1 && printed.contains("USAGE: kafka-server-start"), "{printed}");
    }
}

#[test]
fn a_second_daemon_of_a_running_node_fails() {
    let node = Node::start("");
    let line = "millrace kafka-server-start.sh -daemon server.properties";
    node.check(line, 1, &["The node did not start", "logs/kafkaServer.out"]);
    node.wait_health(0);
}

#[test]
fn with_json_standard_output_is_one_document() {
    let node = Node::start("");
    let plan = json!({"partitions": [{"topic": "a.b", "partition": 0, "offset": 1}]});
    fs::write(node.folder.path().join("plan"), format!("\u{feff}{plan}")).unwrap();
    node.expect("millrace links bin");
    for (line, place, expected) in [
        ("topics --create --topic a.b", "/created/0", json!("a.b")),
        (
            "console-producer --topic a.b --property parse.key=true <<<$'\\xff\\tv'",
            "/records",
            json!(1),
        ),
        (
            "console-consumer --topic a.b --from-beginning --max-messages 1",
            "/key/base64",
            json!("/w=="),
        ),
        ("run-class kafka.tools.GetOffsetShell --topic a.b", "/0/offset", json!(1)),
        (
            "consumer-groups --reset-offsets --group g --topic a.b --to-earliest --execute",
            "/0/executed",
            json!(true),
        ),
        ("consumer-groups --describe --group g", "/0/offsets/0/lag", json!(1)),
        ("consumer-groups --list", "/0/state", json!("Empty")),
        ("groups --list", "/0/group", json!("g")),
        (
            "streams-application-reset --application-id g --input-topics a.b --to-offset 9",
            "/offsets/0/offset",
            json!(1),
        ),
        ("consumer-groups --delete-offsets --group g --topic a.b", "/0/error", Value::Null),
        ("consumer-groups --delete --group g", "/deleted/0", json!("g")),
        ("delete-records --offset-json-file plan", "/0/lowWatermark", json!(1)),
        ("broker-api-versions", "/0/apis/0/name", json!("Produce")),
        ("topics --describe --topic a.b", "/0/partitions/0/isr", json!([1])),
        ("topics --delete --topic a.b", "/deleted/0", json!("a.b")),
    ] {
        let printed = node.expect(&format!("bin/kafka-{line} --broker-list $SERVER -o json"));
        let document: Value = serde_json::from_str(&printed).expect(&printed);
        assert_eq!(document.pointer(place), Some(&expected), "{line}: {printed}");
    }
    node.check(
        "millrace quorum --bootstrap-server $SERVER describe --status -o json",
        0,
        &["\"leaderId\":1"],
    );
}

#[test]
fn a_consumer_finds_new_topics_and_commits_when_it_is_terminated() {
    let node = Node::start("");
    let line = "exec millrace consume --bootstrap-server $SERVER --include 'new.*' --from-beginning \
                --command-property metadata.max.age.ms=100";
    let server = format!("127.0.0.1:{}", node.client_port);
    let consumers = [("alone", ""), ("member", "--group g")].map(|(log, group)| {
        Process::start(
            shell(node.folder.path(), &server, &format!("{line} {group}")),
            &node.folder.path().join(log),
        )
    });
    for topic in ["new-1", "new-2"] {
        node.expect(&format!(
            "millrace produce --bootstrap-server $SERVER --topic {topic} <<<in-{topic}"
        ));
        wait::until("both consumers to read", MINUTE, || {
            let mut outputs = consumers.iter().map(Process::output);
            outputs.find(|output| !output.contains(&format!("in-{topic}"))).map_or(Ok(()), Err)
        });
    }
    for mut consumer in consumers {
        consumer.terminate(MINUTE);
        assert!(consumer.output().contains("a total of 2 messages"), "{}", consumer.output());
    }
    let describe = "millrace groups --bootstrap-server $SERVER --describe --group g";
    node.check(describe, 0, &["no active members", "new-1 0 1 1 0", "new-2 0 1 1 0"]);
}

#[test]
fn random_uuid_prints_an_id() {
    let (status, id) = run("millrace random-uuid");
    assert_eq!((status, id.trim().len()), (0, 22), "{id}");
}
