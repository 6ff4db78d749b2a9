//! Stock share consumers in three languages drain a queue while brokers and workers are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::{Duration, Instant};

use millrace_testkit::{Process, wait};
use millrace_tests::groups::OFFSETS;
use millrace_tests::load::client;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Headers;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::Case;
use crate::bench::{Bench, MINUTE, python};
use crate::exactly_once::start_jvm;
use crate::programs::go_binary;

pub const CASES: &[Case] = &[
    ("queues::workers_drain_a_queue_while_they_and_each_broker_are_killed", drain),
    ("queues::java_and_librdkafka_workers_see_the_retry_delay", retry_delay),
];

/// The name of the topic and of its share group.
const QUEUE: &str = "jobs";
const LETTERS: &str = "dlq.jobs";
const PARTITIONS: i32 = 3;
const LANGUAGES: [&str; 3] = ["java", "python", "go"];
const SETTINGS: &str = "share.auto.offset.reset=earliest,\
    errors.deadletterqueue.topic.name=dlq.jobs,\
    errors.deadletterqueue.copy.record.enable=true";

/// The queue's producer, and its workers. Those that were killed come first.
struct Queue {
    producer: BaseProducer,
    /// The next offset of each partition.
    next: i64,
    workers: Vec<Process>,
}

/// The value of the job at an offset, which tells a worker what to do with it.
fn job(offset: i64) -> &'static str {
    match offset % 20 {
        7 => "invalid",
        13 => "poison",
        _ => "plain",
    }
}

/// The jobs of which a worker has printed `word`.
fn printed(worker: &Process, word: &str) -> Vec<String> {
    let output = worker.output();
    output
        .lines()
        .filter_map(|line| line.strip_prefix(word))
        .map(|id| id.trim().to_owned())
        .collect()
}

impl Queue {
    fn start_workers(&mut self, bench: &Bench) {
        let bootstrap = bench.bootstrap();
        for language in LANGUAGES {
            let name = format!("queue-{language}-{}", self.workers.len());
            let mut command = match language {
                "java" => {
                    self.workers.push(start_jvm(
                        bench,
                        &name,
                        &["QueueWorker", &bootstrap, QUEUE, "2"],
                    ));
                    continue;
                }
                "python" => python("confluent_queue.py"),
                _ => Command::new(go_binary()),
            };
            command.args((language == "go").then_some("queue")).args([&bootstrap, QUEUE]);
            self.workers
                .push(Process::start(command, &bench.cluster.folder().join(format!("{name}.log"))));
        }
    }

    /// Sends jobs until each running worker has finished further ones.
    fn flow(&mut self) {
        let first = self.workers.len() - LANGUAGES.len();
        let running = &mut self.workers[first..];
        let before = Vec::from_iter(running.iter().map(|worker| printed(worker, "done").len()));
        wait::until("each worker to finish jobs", MINUTE * 2, || {
            for offset in self.next..self.next + 5 {
                for partition in 0..PARTITIONS {
                    let record =
                        BaseRecord::<(), _>::to(QUEUE).partition(partition).payload(job(offset));
                    self.producer.send(record).expect("the queue has room");
                }
            }
            self.next += 5;
            self.producer.flush(MINUTE).expect("the brokers take the jobs");
            for (worker, before) in running.iter_mut().zip(&before) {
                assert!(worker.is_running(), "{}", worker.output());
                if printed(worker, "done").len() < before + 20 {
                    return Err(worker.output());
                }
            }
            Ok(())
        });
    }
}

fn drain(bench: &mut Bench) {
    bench.make_spread_topic(QUEUE, PARTITIONS as usize);
    let everywhere = vec![bench.cluster.ids()];
    bench.make_topic(LETTERS, everywhere, vec![("errors.deadletterqueue.group.enable", "true")]);
    let change =
        format!("--alter --entity-type groups --entity-name {QUEUE} --add-config {SETTINGS}");
    bench.run("kafka-configs.sh", &change).expect_success();
    let producer = client(&bench.bootstrap()).set("enable.idempotence", "true").create();
    let mut queue = Queue { producer: producer.expect("a producer"), next: 0, workers: Vec::new() };
    queue.start_workers(bench);
    queue.flow();
    for broker in bench.cluster.ids() {
        bench.cluster.kill(broker);
        queue.flow();
        bench.cluster.node_mut(broker).start();
        bench.cluster.wait_started(broker);
        for topic in [QUEUE, LETTERS, OFFSETS, "__share_group_state"] {
            bench.cluster.wait_in_sync(topic, MINUTE);
        }
    }
    queue.workers.iter_mut().for_each(|worker| _ = worker.kill());
    queue.start_workers(bench);
    queue.flow();
    wait::until("the queue to be empty", MINUTE * 2, || {
        let table = bench.run("kafka-share-groups.sh", "--describe --offsets --group jobs").output;
        let rows = table.lines().map(|row| Vec::from_iter(row.split_whitespace()));
        let empty = rows.filter(|row| row.ends_with(&[&queue.next.to_string(), "0"]));
        if empty.count() == PARTITIONS as usize { Ok(()) } else { Err(table) }
    });
    judge(&queue, &dead_letters(&bench.bootstrap()));
}

/// A job that is always released waits 2 s and then 4 s, and a later job passes it.
fn retry_delay(bench: &mut Bench) {
    if !millrace_testkit::Options::three().system.is_millrace() {
        return;
    }
    let bootstrap = bench.bootstrap();
    for language in ["java", "python"] {
        let queue = format!("delayed-{language}");
        let tool = |line: String| bench.cluster.tool_output(&line).expect("the command works");
        tool(format!("queue create {queue} --partitions 1 --deliveries 3 --retry-delay 2s"));
        let worker = if language == "java" {
            start_jvm(bench, &queue, &["QueueWorker", &bootstrap, &queue, "1"])
        } else {
            let mut command = python("confluent_queue.py");
            command.args([&bootstrap, &queue]);
            Process::start(command, &bench.cluster.folder().join(format!("{queue}.log")))
        };
        let producer: BaseProducer = client(&bootstrap).create().expect("a producer");
        let send = |job: &str| {
            producer.send(BaseRecord::<(), _>::to(&queue).payload(job)).expect("there is room");
            producer.flush(MINUTE).expect("the brokers take the job");
        };
        let wait_done = |jobs: usize| {
            wait::until("the worker to finish a job", MINUTE, || {
                if printed(&worker, "done").len() == jobs { Ok(()) } else { Err(worker.output()) }
            });
        };
        send("plain");
        wait_done(1);
        let began = Instant::now();
        send("poison");
        send("plain");
        wait_done(2);
        wait::until("the dead letter", MINUTE, || {
            let described = tool(format!("queue describe {queue}"));
            if described.contains("dead letters  1") { Ok(()) } else { Err(described) }
        });
        assert!(began.elapsed() >= Duration::from_secs(6), "{language}: {:?}", began.elapsed());
    }
}

/// Each job was accepted or is a dead letter, and none was confirmed twice.
fn judge(queue: &Queue, letters: &BTreeMap<String, String>) {
    let all = |word| queue.workers.iter().flat_map(move |worker| printed(worker, word));
    let accepted = BTreeSet::from_iter(all("accepting"));
    let mut done = BTreeSet::new();
    let twice = Vec::from_iter(all("done").filter(|id| !done.insert(id.clone())));
    assert!(twice.is_empty(), "came again after a confirmed acknowledgement: {twice:?}");
    for (partition, offset) in
        (0..PARTITIONS).flat_map(|partition| (0..queue.next).map(move |offset| (partition, offset)))
    {
        let id = format!("{partition}/{offset}");
        match (job(offset), letters.get(&id)) {
            ("plain", None) => assert!(accepted.contains(&id), "{id} was skipped"),
            (value, copy) => {
                assert_eq!(copy.map(String::as_str), Some(value), "the dead letter of {id}")
            }
        }
    }
}

/// The value of each dead letter, by its job.
fn dead_letters(bootstrap: &str) -> BTreeMap<String, String> {
    let consumer: BaseConsumer =
        client(bootstrap).set("group.id", "not-joined").create().expect("a consumer");
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(LETTERS, 0, Offset::Beginning).expect("it is a valid offset");
    consumer.assign(&partitions).expect("partitions can be assigned");
    let (_, end) = consumer.fetch_watermarks(LETTERS, 0, MINUTE).expect("the leader answers");
    let mut letters = BTreeMap::new();
    let text =
        |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    wait::until("all dead letters to be read", MINUTE, || {
        while let Some(Ok(record)) = consumer.poll(Duration::from_millis(100)) {
            let headers = record.headers().expect("a dead letter has headers");
            let header = |name: &str| {
                text(
                    headers
                        .iter()
                        .find(|header| header.key == name)
                        .and_then(|header| header.value),
                )
            };
            let id =
                format!("{}/{}", header("__dlq.errors.partition"), header("__dlq.errors.offset"));
            letters.insert(id, text(record.payload()));
            if record.offset() + 1 >= end {
                return Ok(());
            }
        }
        Err(format!("{} of {end}", letters.len()))
    });
    letters
}
