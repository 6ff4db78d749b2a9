//! `millrace erase` while one broker is down. The status names that broker, and the order completes when
//! it returns. Then no file of a node or of the tier holds the key or its values, and all else is as before.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::load::client;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

const MINUTE: Duration = Duration::from_secs(60);

const KEY: &str = "student-17.";
/// The value of each record with [`KEY`].
const SECRET: &str = "the grade that must go";
const TIERED: &str = "grades";
const INDEXED: &str = "events";
const PARTITIONS: i32 = 2;

/// Topic, partition, offset, key and value.
type Record = (String, i32, i64, String, String);

fn options(tier: &Path) -> Options {
    Options::three()
        .with("remote.log.storage.system.enable", "true")
        .with("millrace.remote.url", &format!("file://{}", tier.display()))
        .with("remote.log.manager.task.interval.ms", "100")
        .with("log.initial.task.delay.ms", "0")
        .with("log.retention.check.interval.ms", "100")
}

fn create(cluster: &Cluster, name: &str, configs: &[(&str, &str)]) {
    let assignment = vec![vec![1, 2, 3], vec![3, 1, 2]];
    let configs = [configs, &[("internal.segment.bytes", "4000")]].concat();
    let topic = NewTopic { name, assignment, partitions: -1, replication: -1, configs };
    cluster.admin().create_topic(&topic).expect("the topic is new");
    cluster.wait_in_sync(name, MINUTE);
}

/// Writes a record for each student to each partition, in batches of ten.
fn write(cluster: &Cluster, codec: &str, students: impl Iterator<Item = usize>, value: &str) {
    let mut settings = client(&cluster.bootstrap());
    settings.set("compression.type", codec).set("batch.num.messages", "10");
    let producer: BaseProducer =
        settings.set("enable.idempotence", "true").create().expect("it is valid");
    for student in students {
        let key = format!("student-{student}.");
        let value = if key == KEY { value.to_owned() } else { format!("{student:>60}") };
        for (topic, partition) in partitions() {
            let record = BaseRecord::to(topic).partition(partition).key(&key).payload(&value);
            producer.send(record).expect("there is room");
        }
    }
    wait::until("the records to arrive", MINUTE, || {
        producer.poll(Duration::from_millis(5));
        if producer.in_flight_count() == 0 { Ok(()) } else { Err(String::new()) }
    });
}

fn partitions() -> impl Iterator<Item = (&'static str, i32)> {
    [TIERED, INDEXED].into_iter().flat_map(|topic| (0..PARTITIONS).map(move |index| (topic, index)))
}

fn read(cluster: &Cluster) -> BTreeSet<Record> {
    let mut settings = client(&cluster.bootstrap());
    settings.set("group.id", "reader").set("enable.auto.commit", "false");
    settings.set("enable.partition.eof", "true").set("fetch.wait.max.ms", "10");
    let consumer: BaseConsumer = settings.create().expect("it is valid");
    let mut all = TopicPartitionList::new();
    for (topic, partition) in partitions() {
        all.add_partition_offset(topic, partition, Offset::Offset(0)).expect("it is valid");
    }
    consumer.assign(&all).expect("the partitions exist");
    let text =
        |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    let mut records = BTreeSet::new();
    let mut ended = 0;
    while ended < all.count() {
        match consumer.poll(MINUTE).expect("each partition is read to its end") {
            Ok(record) => {
                let key = text(record.key());
                let value = text(record.payload());
                records.insert((
                    record.topic().to_owned(),
                    record.partition(),
                    record.offset(),
                    key,
                    value,
                ));
            }
            Err(KafkaError::PartitionEOF(_)) => ended += 1,
            Err(error) => panic!("{error}"),
        }
    }
    records
}

/// The files below a folder that hold this text.
fn files_with(folder: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if path.is_file()
            && String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).contains(text)
        {
            found.push(path);
        }
    }
    found
}

#[test]
fn key_erased() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let tier = tempfile::tempdir().expect("a directory for temporary files");
    let mut cluster = Cluster::start(&options(tier.path()));
    create(&cluster, TIERED, &[("remote.storage.enable", "true"), ("local.retention.bytes", "1")]);
    create(&cluster, INDEXED, &[("millrace.key.index", "true")]);
    write(&cluster, "none", (17..317).map(|number| number % 50), SECRET);
    write(&cluster, "lz4", (0..100).map(|number| number % 50), SECRET);
    write(&cluster, "none", [17].into_iter(), SECRET);
    let first_segment = cluster.node(1).partition("grades-0").join(format!("{:020}.log", 0));
    wait::until("the first records to be in the tier alone", MINUTE, || {
        if first_segment.exists() { Err(String::new()) } else { Ok(()) }
    });
    let before = read(&cluster);
    assert_eq!(before.len(), 401 * partitions().count());
    assert!(!files_with(tier.path(), SECRET).is_empty());

    cluster.kill(3);
    for topic in [TIERED, INDEXED] {
        cluster.wait_partitions(topic, "broker 3 to leave", MINUTE, |partitions| {
            partitions.iter().all(|partition| !partition.isr.contains(&3))
        });
    }
    let order = format!("erase --topic {TIERED}|{INDEXED} --key {KEY} --yes --wait 0");
    let ordered = cluster.tool_output(&order).expect("the order is accepted");
    let id = ordered.split("Started erasure ").nth(1).and_then(|rest| rest.split('.').next());
    let status = format!("erase --status {}", id.expect("the id is printed"));
    wait::until("the order to wait for broker 3 alone", MINUTE, || {
        let text = cluster.tool_output(&status).expect_err("the order is not complete");
        let line = text.lines().find(|line| line.contains("broker 3 (offline): "));
        let is_named = |(topic, index): (&str, i32)| {
            line.is_some_and(|line| line.contains(&format!("{topic}-{index}")))
        };
        assert!(partitions().all(is_named), "{text}");
        if text.contains("broker 1") || text.contains("broker 2") { Err(text) } else { Ok(()) }
    });
    assert!(!files_with(cluster.node(3).data(), SECRET).is_empty());

    cluster.restart(3);
    let complete = cluster.tool_output(&format!("{status} --wait 60"));
    assert!(complete.as_ref().is_ok_and(|text| text.contains("is complete")), "{complete:?}");
    // The cluster's folder has the data, the metadata and the output of every node.
    for (folder, text) in
        [cluster.folder(), tier.path()].into_iter().flat_map(|at| [(at, KEY), (at, SECRET)])
    {
        assert_eq!(files_with(folder, text), [] as [PathBuf; 0], "{text}");
    }
    let mut expected = BTreeSet::from_iter(before.into_iter().filter(|record| record.3 != KEY));
    assert_eq!(read(&cluster), expected);

    // The broker that was down leads again, and a new record with the key stays.
    for topic in [TIERED, INDEXED] {
        cluster.wait_in_sync(topic, MINUTE);
        wait::until("broker 3 to lead", MINUTE, || {
            let elected = cluster.admin().elect_preferred(topic, &[1]);
            if cluster.leader_of(topic, 1) == 3 { Ok(()) } else { Err(format!("{elected:?}")) }
        });
    }
    write(&cluster, "none", [17].into_iter(), "new");
    let new = |(topic, index): (&str, i32)| {
        (topic.to_owned(), index, 401, KEY.to_owned(), "new".to_owned())
    };
    expected.extend(partitions().map(new));
    assert_eq!(read(&cluster), expected);
}
