//! Applications that rely on transactions: Kafka Streams, and a sink in Flink's manner.

use std::process::Command;
use std::time::Duration;

use millrace_testkit::{NodeId, Process, system, wait};
use millrace_tests::counts::{CountReader, Counts};
use millrace_tests::groups::OFFSETS;
use millrace_tests::load::client;
use rdkafka::producer::{BaseProducer, BaseRecord};

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::tools::CLASSES;

pub const CASES: &[Case] = &[
    ("exactly_once::a_sink_resumes_its_transaction_and_all_brokers_die_before_the_marker", sink),
    ("exactly_once::transaction_version_changes_while_transactions_are_open", version_changes),
    ("exactly_once::streams_counts_words_while_brokers_and_instances_are_killed", streams),
    ("exactly_once::a_streams_group_with_standbys_counts_words_amid_kills", streams_group),
];

const STATE: &str = "__transaction_state";
const LINE: &str = "the mill race turns the wheel";

/// Lines that are sent and not counted yet.
const MAX_BACKLOG: i64 = 100;

/// Runs steps of `java/Sink.java`, and returns what they print.
pub fn steps(bench: &mut Bench, name: &str, steps: &str) -> String {
    let bootstrap = bench.bootstrap();
    let printed = steps.split(", ").map(|step| {
        let arguments: Vec<&str> = [&bootstrap, name].into_iter().chain(step.split(' ')).collect();
        bench.run_class("Sink", &arguments).expect_success().output
    });
    printed.collect()
}

fn wait_for_count(bench: &Bench, name: &str, count: i64) {
    let mut reader = CountReader::start(&bench.bootstrap(), name, 1);
    reader.wait_until("the committed records", |counts| counts.get(name) == Some(&count));
}

fn wait_coordinators_in_sync(bench: &Bench) {
    let existing = [STATE, OFFSETS].into_iter();
    let existing = existing.filter(|topic| bench.cluster.admin().partitions(topic).is_ok());
    existing.for_each(|topic| bench.cluster.wait_in_sync(topic, MINUTE));
}

fn kill_and_restart(bench: &mut Bench, brokers: &[NodeId]) {
    brokers.iter().for_each(|id| bench.cluster.node_mut(*id).kill_if_running());
    brokers.iter().for_each(|id| bench.cluster.node_mut(*id).start());
    brokers.iter().for_each(|id| bench.cluster.wait_started(*id));
    wait_coordinators_in_sync(bench);
}

fn sink(bench: &mut Bench) {
    const NAME: &str = "resumed";
    let brokers = bench.cluster.ids();
    bench.make_topic(NAME, vec![vec![brokers[0]]], vec![("min.insync.replicas", "1")]);
    let checkpoint = steps(bench, NAME, "begin 1, send 2, crash");
    wait_coordinators_in_sync(bench);
    // The partition's only replica cannot take the marker now.
    bench.cluster.kill(brokers[0]);
    let recovery = format!("resume {checkpoint}, level-2, commit, crash");
    steps(bench, NAME, &recovery);
    let described =
        bench.run("kafka-transactions.sh", "describe --transactional-id resumed").output;
    assert!(described.contains("PrepareCommit") && described.contains("resumed-0"), "{described}");
    kill_and_restart(bench, &brokers);
    wait_for_count(bench, NAME, 2);
    // A sink may recover from one checkpoint twice. It aborts later transactions by starting anew.
    steps(bench, NAME, &recovery);
    steps(bench, NAME, "begin 0, crash");
    // Without the level, the client ends the transaction as an old client does.
    let checkpoint = steps(bench, NAME, "begin 3, crash");
    steps(bench, NAME, &format!("resume {checkpoint}, commit, crash"));
    wait_for_count(bench, NAME, 3);
}

fn version_changes(bench: &mut Bench) {
    const NAME: &str = "versions";
    bench.make_spread_topic(NAME, 1);
    let mut count = 0;
    let mut next = || {
        count += 1;
        count
    };
    for (way, level) in [("downgrade", 0), ("upgrade", 1), ("upgrade", 2)] {
        steps(bench, NAME, &format!("begin {}", next()));
        let change = format!("{way} --feature transaction.version={level}");
        bench.run("kafka-features.sh", &change).expect_success();
        // A client learns the level when it connects.
        kill_and_restart(bench, &[bench.cluster.leader_of(NAME, 0)]);
        bench.cluster.wait_in_sync(NAME, MINUTE);
        bench.run("kafka-leader-election.sh", "--election-type preferred --all-topic-partitions");
        steps(bench, NAME, &format!("send {}, commit", next()));
        wait::until("each transaction to have its own epoch at level 2 only", MINUTE, || {
            let [one, two, three] =
                [(); 3].map(|()| steps(bench, NAME, &format!("begin {}, commit", next())));
            let as_expected = [one != two, two != three] == [level == 2; 2];
            if as_expected {
                Ok(())
            } else {
                Err(format!("{one}, {two}, {three} at level {level}"))
            }
        });
        steps(bench, NAME, "begin 0, abort");
    }
    steps(bench, NAME, &format!("begin {}, commit, crash", next()));
    wait_for_count(bench, NAME, count);
}

/// Starts a JVM. Its output and temporary files go to the cluster's folder, which is on its class path.
pub fn start_jvm(bench: &Bench, name: &str, arguments: &[&str]) -> Process {
    let folder = bench.cluster.folder();
    let mut command = Command::new(system::kit().join("run-class"));
    command.args(arguments).env("CLASSPATH", format!("{}:{}", CLASSES.display(), folder.display()));
    command.env("KAFKA_OPTS", format!("-Djava.io.tmpdir={}", folder.display()));
    Process::start(command, &folder.join(format!("{name}.log")))
}

/// The input and the output of `java/WordCount.java`.
struct Words {
    input: String,
    producer: BaseProducer,
    sent: Counts,
    counted: CountReader,
}

impl Words {
    /// Makes the topics of the application whose names begin with `prefix`.
    fn new(bench: &Bench, prefix: &str) -> Words {
        let [input, output] = ["lines", "word-counts"].map(|name| format!("{prefix}{name}"));
        bench.make_spread_topic(&input, 2);
        bench.make_spread_topic(&output, 2);
        let bootstrap = bench.bootstrap();
        let producer = client(&bootstrap).set("enable.idempotence", "true").create();
        let counted = CountReader::start(&bootstrap, &output, 2);
        Words { input, producer: producer.expect("a producer"), sent: Counts::new(), counted }
    }

    /// Sends lines until one of them is counted. Later ones are then amid their transactions.
    fn flow(&mut self) {
        let mut first = None;
        self.counted.wait_until("new lines to be counted", |counted| {
            let lines = |counts: &Counts| counts.get("mill").copied().unwrap_or(0);
            let has_room = first.is_none() || lines(&self.sent) < lines(counted) + MAX_BACKLOG;
            for partition in (0..2).filter(|_| has_room) {
                let line = BaseRecord::<(), _>::to(&self.input).partition(partition).payload(LINE);
                self.producer.send(line).expect("the queue has room");
                LINE.split(' ').for_each(|word| *self.sent.entry(word.into()).or_default() += 1);
            }
            self.producer.poll(Duration::from_millis(20));
            let first = first.get_or_insert_with(|| self.sent.clone());
            first.iter().all(|(word, count)| counted.get(word) >= Some(count))
        });
    }
}

fn streams(bench: &mut Bench) {
    crate::policies::set_example(bench, "word-count-");
    let mut words = Words::new(bench, "");
    let bootstrap = bench.bootstrap();
    let start = |bench: &Bench, name: &str| {
        let state = bench.cluster.folder().join(name).display().to_string();
        start_jvm(bench, name, &["WordCount", &bootstrap, name, &state])
    };
    let mut instances = ["streams-1", "streams-2"].map(|name| (name, start(bench, name)));
    words.flow();
    for broker in bench.cluster.ids() {
        kill_and_restart(bench, &[broker]);
        words.flow();
    }
    for (name, instance) in &mut instances {
        let output = instance.output();
        assert!(instance.is_running() && !output.contains("now PENDING_ERROR"), "{output}");
        instance.kill();
        *instance = start(bench, name);
    }
    words.flow();
    words.counted.wait_until(&format!("{:?}", words.sent), |counted| *counted == words.sent);
}

/// The same with `group.protocol=streams`. An instance is killed while the other has its standby.
fn streams_group(bench: &mut Bench) {
    crate::policies::set_example(bench, "streams-word-count-");
    let mut words = Words::new(bench, "streams-");
    let settings = "streams.num.standby.replicas=1,streams.session.timeout.ms=6000,\
                    streams.heartbeat.interval.ms=300,streams.initial.rebalance.delay.ms=0";
    let alter = format!("--alter --group streams-word-count --add-config {settings}");
    bench.run("kafka-configs.sh", &alter).expect_success();
    let bootstrap = bench.bootstrap();
    let start = |bench: &Bench, name: &str| {
        let state = bench.cluster.folder().join(name).display().to_string();
        start_jvm(bench, name, &["WordCount", &bootstrap, name, &state, "streams"])
    };
    let mut instances = ["threads-1", "threads-2"].map(|name| (name, start(bench, name)));
    words.flow();
    for broker in bench.cluster.ids() {
        kill_and_restart(bench, &[broker]);
        words.flow();
    }
    for (name, instance) in &mut instances {
        wait::until("both instances to have an active task and a standby", 2 * MINUTE, || {
            let arguments = "--describe --members --group streams-word-count";
            let members = bench.run("kafka-streams-groups.sh", arguments).output;
            let counts = ["ACTIVE: ", "STANDBY: 1:"].map(|role| members.matches(role).count());
            if counts == [2, 2] { Ok(()) } else { Err(members) }
        });
        words.flow();
        let output = instance.output();
        assert!(instance.is_running() && !output.contains("now PENDING_ERROR"), "{output}");
        instance.kill();
        words.flow();
        *instance = start(bench, name);
    }
    words.counted.wait_until(&format!("{:?}", words.sent), |counted| *counted == words.sent);
}
