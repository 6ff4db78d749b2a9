//! The stock tools: one JVM that runs them one after the other (`java/ToolServer.java`). And
//! ours under the same names.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use millrace_testkit::process::output_within;
use millrace_testkit::system::{self, System};

use crate::golden::base64;

/// How long one tool may take.
const LIMIT: Duration = Duration::from_secs(120);

/// How long the jars may take to arrive, if they are not there yet.
const FETCHING: Duration = Duration::from_secs(600);

/// The folder of the classes of `java/`, compiled at the first use.
pub static CLASSES: LazyLock<PathBuf> = LazyLock::new(compile);

/// What a tool printed, and how it ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Printed {
    /// The exit status.
    pub status: i32,
    /// Standard output.
    pub output: String,
    /// Standard error.
    pub errors: String,
}

impl Printed {
    /// Runs a command to its end.
    pub fn by(command: Command) -> Printed {
        let ended = output_within(command, LIMIT);
        let [output, errors] =
            [ended.stdout, ended.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Printed { status: ended.status.code().unwrap_or(-1), output, errors }
    }

    /// The same, wanting status 0.
    pub fn expect_success(self) -> Printed {
        assert_eq!(self.status, 0, "{}{}", self.output, self.errors);
        self
    }
}

/// The class behind the stock name of a tool, as the scripts of the release have it.
pub fn class_of(tool: &str) -> &'static str {
    match tool {
        "kafka-topics.sh" => "org.apache.kafka.tools.TopicCommand",
        "kafka-configs.sh" => "kafka.admin.ConfigCommand",
        "kafka-get-offsets.sh" => "org.apache.kafka.tools.GetOffsetShell",
        "kafka-metadata-quorum.sh" => "org.apache.kafka.tools.MetadataQuorumCommand",
        "kafka-leader-election.sh" => "org.apache.kafka.tools.LeaderElectionCommand",
        "kafka-reassign-partitions.sh" => {
            "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
        }
        "kafka-log-dirs.sh" => "org.apache.kafka.tools.LogDirsCommand",
        "kafka-broker-api-versions.sh" => "org.apache.kafka.tools.BrokerApiVersionsCommand",
        "kafka-consumer-groups.sh" => "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
        "kafka-groups.sh" => "org.apache.kafka.tools.GroupsCommand",
        "kafka-dump-log.sh" => "org.apache.kafka.tools.DumpLogSegments",
        "kafka-cluster.sh" => "org.apache.kafka.tools.ClusterTool",
        "kafka-features.sh" => "org.apache.kafka.tools.FeatureCommand",
        "kafka-console-producer.sh" => "org.apache.kafka.tools.ConsoleProducer",
        "kafka-console-consumer.sh" => "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "kafka-producer-perf-test.sh" => "org.apache.kafka.tools.ProducerPerformance",
        "kafka-verifiable-producer.sh" => "org.apache.kafka.tools.VerifiableProducer",
        "kafka-acls.sh" => "org.apache.kafka.tools.AclCommand",
        "kafka-delegation-tokens.sh" => "org.apache.kafka.tools.DelegationTokenCommand",
        "kafka-transactions.sh" => "org.apache.kafka.tools.TransactionsCommand",
        "kafka-client-metrics.sh" => "org.apache.kafka.tools.ClientMetricsCommand",
        "kafka-consumer-perf-test.sh" => "org.apache.kafka.tools.ConsumerPerformance",
        "kafka-delete-records.sh" => "org.apache.kafka.tools.DeleteRecordsCommand",
        "kafka-e2e-latency.sh" => "org.apache.kafka.tools.EndToEndLatency",
        "kafka-metadata-shell.sh" => "org.apache.kafka.shell.MetadataShell",
        "kafka-replica-verification.sh" => "org.apache.kafka.tools.ReplicaVerificationTool",
        "kafka-console-share-consumer.sh" => "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
        "kafka-share-consumer-perf-test.sh" => "org.apache.kafka.tools.ShareConsumerPerformance",
        "kafka-verifiable-share-consumer.sh" => "org.apache.kafka.tools.VerifiableShareConsumer",
        "kafka-share-groups.sh" => "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
        "kafka-storage.sh" => "kafka.tools.StorageTool",
        "kafka-streams-application-reset.sh" => "org.apache.kafka.tools.StreamsResetter",
        "kafka-streams-groups.sh" => "org.apache.kafka.tools.streams.StreamsGroupCommand",
        "kafka-verifiable-consumer.sh" => "org.apache.kafka.tools.VerifiableConsumer",
        other => panic!("no class known for {other}"),
    }
}

/// Our binary under the stock name of a tool.
pub fn own_command(tool: &str, arguments: &[&str]) -> Command {
    let System::Millrace { binary } = System::millrace() else { unreachable!("it is Millrace") };
    let mut command = Command::new(binary);
    command.arg0(tool).args(arguments.iter().filter(|argument| !argument.is_empty()));
    command
}

/// The tools that a list of cases uses. The JVM starts at its first use.
#[derive(Default)]
pub struct Tools {
    /// Whether a stock name stands for our binary.
    pub are_own: bool,
    /// The name and the log of each stock tool that has run.
    pub logs: Vec<(String, String)>,
    jvm: Option<Jvm>,
}

impl Tools {
    /// Runs a tool to its end.
    ///
    /// # Panics
    /// When it takes too long.
    pub fn run(&mut self, tool: &str, arguments: &[&str]) -> Printed {
        if self.are_own {
            return Printed::by(own_command(tool, arguments));
        }
        let (printed, log) = self.jvm.get_or_insert_with(Jvm::start).run(class_of(tool), arguments);
        self.logs.push((tool.to_owned(), log));
        printed
    }

    /// The same for any class with a `main`. Its log is dropped.
    pub fn run_class(&mut self, class: &str, arguments: &[&str]) -> Printed {
        self.jvm.get_or_insert_with(Jvm::start).run(class, arguments).0
    }
}

struct Jvm {
    child: Child,
    requests: ChildStdin,
    answers: Receiver<String>,
}

impl Jvm {
    /// Compiles the server and starts it.
    ///
    /// # Panics
    /// When there is no JDK or no kit; tests/run sets both up.
    fn start() -> Jvm {
        let mut child = Command::new(system::kit().join("run-class"))
            .arg("ToolServer")
            .env("CLASSPATH", &*CLASSES)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the kit can be run");
        let requests = child.stdin.take().expect("it is piped");
        let output = child.stdout.take().expect("it is piped");
        let (sender, answers) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Jvm { child, requests, answers }
    }

    /// What the class printed, and what it logged.
    fn run(&mut self, class: &str, arguments: &[&str]) -> (Printed, String) {
        let mut request = class.to_owned();
        for argument in arguments.iter().filter(|argument| !argument.is_empty()) {
            request += &format!(" ={}", base64::encode(argument.as_bytes()));
        }
        writeln!(self.requests, "{request}").expect("the tools' JVM is there");
        let answer = self.answers.recv_timeout(LIMIT);
        let answer =
            answer.unwrap_or_else(|_| panic!("{class} {arguments:?} gave no answer in {LIMIT:?}"));
        let mut parts = answer.split(' ');
        let status = parts.next().and_then(|status| status.parse().ok());
        let mut text = || {
            let encoded = parts.next().and_then(|part| part.strip_prefix('=')).unwrap_or_default();
            String::from_utf8_lossy(&base64::decode(encoded)).into_owned()
        };
        let printed = Printed {
            status: status.unwrap_or_else(|| panic!("no status in {answer:.200}")),
            output: text(),
            errors: text(),
        };
        (printed, text())
    }
}

impl Drop for Jvm {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn compile() -> PathBuf {
    let classes = system::top().join("target/test-classes");
    let sources = std::fs::read_dir(system::top().join("tests/compat/java"));
    let sources = sources.expect("the folder is in the tree").flatten().map(|entry| entry.path());
    let mut javac = Command::new("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", &format!("{}/*", libs())]);
    javac.arg("-d").arg(&classes).args(sources);
    let compiled = output_within(javac, LIMIT);
    assert!(compiled.status.success(), "javac: {}", String::from_utf8_lossy(&compiled.stderr));
    classes
}

/// The folder of the kit's jars.
fn libs() -> String {
    let output = output_within(Command::new(system::kit().join("fetch")), FETCHING);
    let path = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    assert!(!path.is_empty(), "no stock jars: {}", String::from_utf8_lossy(&output.stderr));
    path
}
