//! Commands as a person types them, against a node of their own.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod commands {
    mod config_check;
    mod console;
    mod dev;
    mod erase;
    mod explain;
    mod files;
    mod get;
    mod input;
    mod keys_with_schemas;
    mod old_broker;
    mod operator;
    mod own_name;
    mod patterns;
    mod places;
    mod policies;
    mod policy_service;
    mod private_files;
    mod queues;
    mod restarts;
    mod restores;
    mod secured;
    mod stock_names;
    mod tier_adoption;
    mod transactions;
    mod version;
}

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use millrace_testkit::process::output_within;
use millrace_testkit::{Process, ports, wait};
use tempfile::TempDir;

const MINUTE: Duration = Duration::from_secs(60);

/// A node, and a shell in its folder.
struct Node {
    folder: TempDir,
    client_port: u16,
    controller_port: u16,
    http_port: u16,
    process: Process,
}

/// What a command line printed, and its exit status.
struct Printed {
    output: String,
    errors: String,
    status: Option<i32>,
}

fn shell(folder: &Path, server: &str, line: &str) -> Command {
    let binaries = Path::new(env!("CARGO_BIN_EXE_millrace")).parent().unwrap();
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("bash");
    command.args(["-o", "pipefail", "-c", line]).current_dir(folder);
    command.env("PATH", path).env("SERVER", server);
    command
}

impl Node {
    /// A node that is a whole cluster.
    fn start(more_properties: &str) -> Node {
        let [node] = Node::cluster(more_properties);
        node
    }

    /// Nodes with the ids 1 to `N`, each broker and controller, once they serve clients.
    fn cluster<const N: usize>(more_properties: &str) -> [Node; N] {
        let voter_ports = [(); N].map(|()| ports::free());
        let mut nodes =
            std::array::from_fn(|index| Node::launch(index + 1, &voter_ports, more_properties));
        for node in &mut nodes {
            node.wait_logged("Kafka Server started");
        }
        nodes
    }

    fn launch(id: usize, voter_ports: &[u16], more_properties: &str) -> Node {
        Node::launch_formatted(id, voter_ports, more_properties, "")
    }

    fn launch_formatted(
        id: usize,
        voter_ports: &[u16],
        more_properties: &str,
        format_options: &str,
    ) -> Node {
        let folder = tempfile::tempdir().unwrap();
        let client_port = ports::free();
        let http_port = ports::free();
        // A node that is no voter is only a broker.
        let controller_port = voter_ports.get(id - 1).copied().unwrap_or(0);
        let (roles, controller_listener) = match controller_port {
            0 => ("broker", String::new()),
            port => ("broker,controller", format!(",CONTROLLER://127.0.0.1:{port}")),
        };
        let voters = voter_ports.iter().zip(1..).map(|(port, id)| format!("{id}@127.0.0.1:{port}"));
        let voters = voters.collect::<Vec<_>>().join(",");
        let properties = format!(
            "process.roles={roles}\nnode.id={id}\n\
             controller.quorum.voters={voters}\n\
             listeners=PLAINTEXT://127.0.0.1:{client_port}{controller_listener}\n\
             controller.listener.names=CONTROLLER\nlog.dirs=data\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
             millrace.http.listener=127.0.0.1:{http_port}\n{more_properties}"
        );
        fs::write(folder.path().join("server.properties"), properties).unwrap();
        let line = format!(
            "millrace format -t pdsRlKyZQWSKJHVWdtpZqg -c server.properties {format_options} && \
             exec millrace start server.properties"
        );
        let log = folder.path().join("log");
        let process = Process::start(shell(folder.path(), "", &line), &log);
        Node { folder, client_port, controller_port, http_port, process }
    }

    fn wait_logged(&mut self, words: &str) {
        wait::until(words, MINUTE, || {
            let log = self.process.output();
            assert!(self.process.is_running(), "{log}");
            if log.contains(words) { Ok(()) } else { Err(log) }
        });
    }

    /// Waits until `millrace health`, which asks `/ready`, ends with this status.
    fn wait_health(&self, status: i32) -> Printed {
        wait::until("another answer of /ready", MINUTE, || {
            let printed = self.run_at(self.http_port, "millrace health --http $SERVER");
            if printed.status == Some(status) {
                Ok(printed)
            } else {
                Err(printed.output + &printed.errors)
            }
        })
    }

    fn gauge(&self, name: &str) -> u64 {
        let mut stream = TcpStream::connect(("127.0.0.1", self.http_port)).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.unwrap_or_else(|| panic!("no {name} in {page}"))
    }

    /// Runs a command line in which `$SERVER` is the node's address for clients.
    fn run(&self, line: &str) -> Printed {
        self.run_at(self.client_port, line)
    }

    fn run_at(&self, port: u16, line: &str) -> Printed {
        let command = shell(self.folder.path(), &format!("127.0.0.1:{port}"), line);
        let output = output_within(command, MINUTE);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Printed {
            output: text(&output.stdout),
            errors: text(&output.stderr),
            status: output.status.code(),
        }
    }

    /// All that a command line printed, with single spaces between its words. It must end with
    /// `status` and contain each of `expected`.
    fn check(&self, line: &str, status: i32, expected: &[&str]) -> String {
        let printed = self.run(line);
        let text = printed.output + &printed.errors;
        eprintln!("$ {line}\n{text}");
        assert_eq!(printed.status, Some(status));
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        for part in expected {
            assert!(text.contains(part), "missing: {part}");
        }
        text
    }

    /// The output of a command line that must succeed.
    fn expect(&self, line: &str) -> String {
        let printed = self.run(line);
        assert_eq!(printed.status, Some(0), "{line}: {}{}", printed.output, printed.errors);
        printed.output
    }
}

#[test]
fn console_commands_obey_options_and_properties() {
    let node = Node::start("");
    node.expect("millrace topics --bootstrap-server $SERVER --create --topic t --partitions 1");
    for acks in
        ["--request-required-acks -1", "--request-required-acks=-1", "--producer-property acks=-1"]
    {
        node.expect(&format!(
            "echo 'k;{acks}' | millrace produce --bootstrap-server $SERVER --topic t {acks}"
        ));
    }
    // Java's syntax in a file, and a property that has no effect.
    let file = "acks = all\nlinger.ms : 1\nkey.serializer=some.Class\n";
    fs::write(node.folder.path().join("producer.properties"), file).unwrap();
    fs::write(
        node.folder.path().join("reader.properties"),
        "parse.key = true\nkey.separator=\\u003b\n",
    )
    .unwrap();
    let warned = node.run(
        "printf 'k;4\\nk;5\\n' | millrace produce --bootstrap-server $SERVER --topic t \
         --producer.config producer.properties --reader-config reader.properties",
    );
    assert_eq!(warned.status, Some(0), "{}", warned.errors);
    assert_eq!(warned.errors, "WARN: the property key.serializer has no effect in this command\n");

    let consume = "millrace consume --bootstrap-server $SERVER --topic t --timeout-ms 20000";
    let first = node.expect(&format!(
        "{consume} --consumer-property group.id='a,b' --consumer-property auto.offset.reset=earliest \
         --max-messages 3"
    ));
    assert_eq!(first.lines().count(), 3, "{first}");
    let file = "group.id = a,b\nauto.offset.reset: earliest\n";
    fs::write(node.folder.path().join("consumer.properties"), file).unwrap();
    let rest = format!("{consume} --consumer.config consumer.properties --max-messages 2");
    assert_eq!(node.expect(&rest), "4\n5\n");
    let describe = "millrace groups --bootstrap-server $SERVER --describe --group 'a,b'";
    let described = node.expect(describe);
    let row: Vec<&str> = described.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(row[..6], ["a,b", "t", "0", "5", "5", "0"], "{described}");

    // A plan for this group goes out as CSV, and back as a spreadsheet saves it.
    let reset =
        "millrace groups --bootstrap-server $SERVER --reset-offsets --group 'a,b' --group other";
    let plan = node.expect(&format!("{reset} --topic t --to-offset 2 --dry-run --export"));
    assert_eq!(plan, "\"a,b\",t,0,2\nother,t,0,2\n\n");
    let saved = format!("\u{feff}{}", plan.replace('\n', "\r\n"));
    fs::write(node.folder.path().join("plan.csv"), saved).unwrap();
    let wrong = format!("printf 'typo,t,0,1\\nother,T,0,1' | {reset} --from-file /dev/stdin");
    node.check(&wrong, 1, &["group \"typo\" are skipped", "topic \"T\": UNKNOWN_TOPIC"]);
    node.expect(&format!("{reset} --from-file plan.csv --execute"));
    assert_eq!(
        node.expect(&format!("{consume} --group 'a,b' --max-messages 3")).lines().count(),
        3
    );
}

#[test]
fn a_command_that_waits_says_why_after_two_seconds() {
    let node = Node::start("auto.create.topics.enable=false\n");
    let produce =
        "echo 1 | millrace produce --bootstrap-server $SERVER --topic missing --max-block-ms 4000";
    let consume = "millrace consume --bootstrap-server $SERVER --topic missing --timeout-ms 4000";
    let closed = ports::free();
    let unused = format!("no broker listens at 127.0.0.1:{closed}");
    for (port, cause) in
        [(closed, &*unused), (node.client_port, "the topic or partition does not exist")]
    {
        for line in [produce, consume] {
            let errors = node.run_at(port, line).errors;
            let first = errors.lines().next().unwrap_or_default();
            let says_why =
                first.starts_with("WARN: after 2 seconds still") && first.contains(cause);
            assert!(says_why, "{line}: {errors}");
            assert_eq!(errors.matches("WARN").count(), 1, "{errors}");
        }
    }
    for (port, cause) in [
        (node.http_port, "this is an HTTP port"),
        (node.controller_port, "is the port of a controller"),
    ] {
        for line in [produce, consume] {
            let printed = node.run_at(port, line);
            assert_eq!(printed.status, Some(1), "{line}: {}", printed.errors);
            assert!(printed.errors.contains(cause), "{line}: {}", printed.errors);
        }
    }
}

#[test]
fn records_that_are_not_there_are_deleted_at_once() {
    let node = Node::start("");
    node.expect("millrace topics --bootstrap-server $SERVER --create --topic t --partitions 1");
    let delete = |topic: &str, offset: i32| {
        let file = format!(
            "{{\"partitions\": [{{\"topic\": \"{topic}\", \"partition\": 0, \"offset\": {offset}}}]}}"
        );
        fs::write(node.folder.path().join("offsets.json"), file).unwrap();
        let began = std::time::Instant::now();
        let output = node.expect(
            "millrace kafka-delete-records --bootstrap-server $SERVER --offset-json-file offsets.json",
        );
        assert!(
            began.elapsed() < Duration::from_secs(10),
            "{topic} {offset}: {:?}",
            began.elapsed()
        );
        output.lines().last().unwrap_or_default().to_owned()
    };
    assert_eq!(delete("t", -1), "partition: t-0\tlow_watermark: 0");
    assert_eq!(delete("t", 0), "partition: t-0\tlow_watermark: 0");
    node.expect("seq 5 | millrace produce --bootstrap-server $SERVER --topic t");
    assert_eq!(delete("t", 3), "partition: t-0\tlow_watermark: 3");
    assert_eq!(delete("t", 1), "partition: t-0\tlow_watermark: 3");
    assert!(delete("missing", 0).contains("UnknownTopicOrPartitionException"));
}

#[test]
fn a_new_cluster_says_that_it_waits_for_all_controllers() {
    let voter_ports = [(); 3].map(|()| ports::free());
    let mut nodes = [1, 2].map(|id| Node::launch(id, &voter_ports, ""));
    nodes[0].wait_logged("a new cluster waits for all of its initial controllers");
    let errors = nodes[0].wait_health(1).errors;
    assert!(errors.contains("a new cluster needs all of its initial controllers"), "{errors}");

    let _third = Node::launch(3, &voter_ports, "");
    nodes[0].wait_health(0);
}

#[test]
fn a_node_without_a_majority_of_the_controllers_says_so() {
    const NO_MAJORITY: &str = "no majority of the controllers answers";
    const SILENCE: &str = "millrace_controller_silence_seconds";
    let [mut node, mut second, mut third] = Node::cluster("");
    let create = "millrace topics --bootstrap-server $SERVER --create";
    node.expect(&format!("{create} --topic t --replica-assignment 1:2,2:3"));
    node.expect("millrace topics --bootstrap-server $SERVER --describe --topic t");
    node.wait_health(0);
    second.process.kill();
    third.process.kill();

    let errors = node.wait_health(1).errors;
    assert!(errors.contains(NO_MAJORITY), "{errors}");
    node.wait_logged(NO_MAJORITY);
    assert_eq!(node.gauge("millrace_offline_partitions"), 1);
    assert_eq!(node.gauge("millrace_under_replicated_partitions"), 1);
    let producers = ["t", "new"].map(|topic| {
        let line = format!("exec millrace produce --bootstrap-server $SERVER --topic {topic} <<<1");
        let command = shell(node.folder.path(), &format!("127.0.0.1:{}", node.client_port), &line);
        Process::start(command, &node.folder.path().join(topic))
    });
    for producer in producers {
        wait::until("the producer to name the cause", MINUTE, || {
            let printed = producer.output();
            if printed.contains("majority of the controllers") { Ok(()) } else { Err(printed) }
        });
    }
    let silence = node.gauge(SILENCE);
    assert!(silence >= 2, "{silence}");

    let start = shell(second.folder.path(), "", "exec millrace start server.properties");
    second.process = Process::start(start, &second.folder.path().join("log"));
    node.wait_health(0);
    assert!(node.gauge(SILENCE) < silence);
}
