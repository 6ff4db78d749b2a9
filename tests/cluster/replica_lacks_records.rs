//! Records vanish from replicas in a way that no broker can notice.
//! `millrace replicas verify` names the replicas and heals them, and raises no alarm while sound
//! replicas are written, compacted and cut at their start.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use millrace_testkit::admin::{NewTopic, NodeId};
use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, Options, replicas, wait};
use millrace_tests::load::client;
use millrace_tests::stored;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

const MINUTE: Duration = Duration::from_secs(60);
const OFFSETS: &str = "__consumer_offsets";

/// Each batch that is written some milliseconds after the last one gets a segment of its own.
fn options() -> Options {
    Options::three()
        .with("log.roll.ms", "1")
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with("auto.leader.rebalance.enable", "false")
}

fn create(cluster: &Cluster, name: &str, configs: &[(&str, &str)]) {
    let assignment = vec![vec![1, 2, 3]];
    let configs = configs.to_vec();
    let topic = NewTopic { name, assignment, partitions: -1, replication: -1, configs };
    cluster.admin().create_topic(&topic).expect("the topic is new");
    cluster.wait_in_sync(name, MINUTE);
}

fn flush(producer: &BaseProducer) {
    wait::until("the records to arrive", MINUTE, || {
        producer.poll(Duration::from_millis(5));
        if producer.in_flight_count() == 0 { Ok(()) } else { Err(String::new()) }
    });
}

/// A compacted topic with a segment for each word. A word is a key, with `-` for a tombstone.
fn write(cluster: &Cluster, topic: &str, words: &str) {
    create(cluster, topic, &[("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
    let producer: BaseProducer = client(&cluster.bootstrap()).create().expect("it is valid");
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is later").as_millis() as i64;
    for (word, step) in words.split(' ').zip(0..) {
        let mut record = BaseRecord::to(topic).key(&word[..1]).timestamp(now + step * 10);
        record.payload = (!word.ends_with('-')).then_some(word);
        producer.send(record).expect("there is room");
        flush(&producer);
    }
}

/// Removes segments, each named by its topic and its offset, while their broker is stopped. The folders
/// pass for Kafka's, whose compaction leaves gaps, so the broker imports them and finds nothing.
fn remove(cluster: &mut Cluster, broker: NodeId, segments: &[(&str, i64)]) {
    cluster.stop(broker);
    for (topic, offset) in segments {
        let folder = cluster.node(broker).partition(&format!("{topic}-0"));
        fs::remove_file(folder.join(format!("{offset:020}.log"))).expect("the segment exists");
        if folder.join("manifest").exists() {
            stored::replace_manifest_by_topic_id(&folder);
        }
    }
    cluster.restart(broker);
    segments.iter().for_each(|(topic, _)| cluster.wait_in_sync(topic, MINUTE));
}

/// The bytes of all segments that a broker has of a topic.
fn segments(cluster: &Cluster, broker: NodeId, topic: &str) -> Vec<u8> {
    let folder = cluster.node(broker).partition(&format!("{topic}-0"));
    let paths =
        fs::read_dir(folder).expect("the replica exists").flatten().map(|entry| entry.path());
    let mut logs =
        Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|is| is == "log")));
    logs.sort();
    logs.iter().flat_map(|path| fs::read(path).expect("it can be read")).collect()
}

fn verify(cluster: &Cluster, options: &str, code: i32, expected: &[&str]) -> String {
    let output = output_within(cluster.tool(&format!("replicas verify {options}")), 3 * MINUTE);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{options}: {text}");
    expected
        .iter()
        .for_each(|part| assert!(text.contains(part), "{options}: no {part:?} in {text}"));
    text
}

fn consumer(cluster: &Cluster, group: &str) -> BaseConsumer {
    client(&cluster.bootstrap()).set("group.id", group).create().expect("it is valid")
}

fn position() -> TopicPartitionList {
    let mut position = TopicPartitionList::new();
    position.add_partition_offset("one", 0, Offset::Offset(2)).expect("it is valid");
    position
}

fn lead(cluster: &Cluster, topic: &str, replicas: [NodeId; 3]) {
    wait::until("the new leader", MINUTE, || {
        cluster.admin().reassign(topic, &[(0, Some(replicas.to_vec()))])?;
        let _ = cluster.admin().elect_preferred(topic, &[0]);
        let leader = cluster.leader_of(topic, 0);
        if leader == replicas[0] { Ok(()) } else { Err(format!("broker {leader} leads")) }
    });
}

fn expect_healed(cluster: &Cluster, topic: &str, whole: &[u8]) {
    cluster.wait_partitions(topic, "the old order and leader", MINUTE, |partitions| {
        let state = &partitions[0];
        state.replicas == [1, 2, 3] && state.leader == Some(1) && state.isr.len() == 3
    });
    for broker in cluster.ids() {
        assert_eq!(segments(cluster, broker, topic), whole, "{topic} on broker {broker}");
    }
}

#[test]
fn replicas_that_lack_records_are_named_and_healed() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options().with("log.cleaner.enable", "false"));
    for topic in ["one", "two", "each", "plain", "killed"] {
        write(&cluster, topic, "a b c d e f");
    }
    write(&cluster, "deleted", "a b b- c d");
    write(&cluster, "forgotten", "a b b- c d");
    for group in ["first", "second", "third", "fourth"] {
        let consumer = consumer(&cluster, group);
        wait::until("the commit", MINUTE, || {
            consumer.commit(&position(), CommitMode::Sync).map_err(|error| error.to_string())
        });
    }
    verify(&cluster, "", 0, &["Verified 8 partition(s): 0 damaged"]);
    let whole = |topic| (topic, segments(&cluster, 3, topic));
    let healed = ["one", "two", "plain", "deleted", "killed"].map(whole);
    let of_first = [("one", 2), ("one", 3), ("two", 1), ("each", 1), ("plain", 4), (OFFSETS, 1)];
    let forgotten = [("forgotten", 1), ("forgotten", 2)];
    remove(&mut cluster, 1, &[&of_first[..], &forgotten, &[("killed", 1)]].concat());
    remove(&mut cluster, 2, &[("two", 4), ("each", 2), ("deleted", 2), ("forgotten", 2)]);
    remove(&mut cluster, 3, &[forgotten[0], forgotten[1], ("each", 3)]);
    ["one", "two", OFFSETS].iter().for_each(|topic| lead(&cluster, topic, [1, 2, 3]));
    cluster.admin().set_topic_config("plain", "cleanup.policy", "delete").expect("it is valid");

    damage_is_named(&cluster);
    unreadable_replica_stops_the_repair(&mut cluster);
    interrupted_repair_goes_on(&cluster);
    let each = cluster.ids().into_iter().map(|broker| segments(&cluster, broker, "each"));
    let each = Vec::from_iter(each);
    let expected = [
        "two-0: copying the replica of broker 1 again, from broker 3.",
        "two-0: copying the replica of broker 2 again, from broker ",
        "each-0: not repaired: every replica that could be the source is missing records",
        "forgotten-0: not repaired: the records do not show which replica is correct",
        "2 damaged, 5 repaired, 0 incomplete",
    ];
    verify(&cluster, "--repair", 1, &expected);
    healed.iter().for_each(|(topic, whole)| expect_healed(&cluster, topic, whole));
    verify(&cluster, "--repair --topic each --trust 1", 1, &["not repaired"]);
    assert!(cluster.ids().into_iter().map(|broker| segments(&cluster, broker, "each")).eq(each));
    let right = segments(&cluster, 1, "forgotten");
    verify(&cluster, "--repair --topic forgotten --trust 1", 0, &["replica of broker 2 again"]);
    assert_eq!(segments(&cluster, 2, "forgotten"), right);
    let second = consumer(&cluster, "second");
    let committed = wait::until("the position", MINUTE, || {
        second.committed_offsets(position(), MINUTE).map_err(|error| error.to_string())
    });
    assert_eq!((cluster.leader_of(OFFSETS, 0), committed), (1, position()));
    assert!(!cluster.folder().join("millrace-repair.json").exists());
}

fn damage_is_named(cluster: &Cluster) {
    let expected = [
        "one-0: broker 1 lacks 2 acknowledged record(s) within offsets 2-3.",
        "two-0: broker 2 lacks 1 acknowledged record(s) within offsets 4.",
        "plain-0: broker 1 lacks 1 acknowledged record(s) within offsets 4.",
        "__consumer_offsets-0: broker 1 lacks 1 acknowledged record(s) within offsets 1.",
        "deleted-0: broker 2 lacks 1 tombstone(s) within offsets 2",
        "forgotten-0: broker 2 has 1 old record(s) within offsets 1 that others lack",
        "Verified 8 partition(s): 8 damaged",
    ];
    verify(cluster, "", 1, &expected);
    let printed = verify(cluster, "--topic one --partition 0 -o json", 1, &[]);
    let first: serde_json::Value =
        printed.lines().next().and_then(|line| line.parse().ok()).expect("JSON");
    assert_eq!(first["replicas"][0]["broker"], 1);
    assert_eq!(
        first["replicas"][0]["lacking"],
        serde_json::json!({"count": 2, "ranges": [[2, 3]]})
    );
    verify(cluster, "--topic eno", 1, &["matches no topic"]);
    verify(cluster, "--topic one --partition 1", 1, &["has a partition 1"]);
}

fn unreadable_replica_stops_the_repair(cluster: &mut Cluster) {
    cluster.stop(3);
    cluster.wait_partitions("one", "a smaller ISR", MINUTE, |all| all[0].isr.len() == 2);
    let before = segments(cluster, 1, "one");
    let expected = ["broker 3 is not compared: it is not in sync", "bring it in sync first"];
    verify(cluster, "--topic one --repair", 1, &expected);
    assert_eq!(segments(cluster, 1, "one"), before);
    cluster.restart(3);
    for topic in ["one", "two", "each", "plain", "killed", "deleted", "forgotten", OFFSETS] {
        cluster.wait_in_sync(topic, MINUTE);
    }
}

/// The command is killed between the removal of a replica and its return.
fn interrupted_repair_goes_on(cluster: &Cluster) {
    let mut run = cluster.start_tool("replicas verify --topic killed --repair");
    run.wait_output("copying the replica of broker 1", MINUTE);
    run.kill();
    // Wherever the kill came, this is the state right after the removal.
    wait::until("the removal", MINUTE, || {
        cluster.admin().reassign("killed", &[(0, Some(vec![2, 3]))])
    });
    cluster.wait_partitions("killed", "two replicas", MINUTE, |all| all[0].replicas == [2, 3]);
    verify(cluster, "--topic killed", 2, &["has an unfinished repair of killed-0"]);
    let expected = ["broker 1 that an earlier run removed", "0 damaged, 1 repaired"];
    verify(cluster, "--topic killed --repair", 0, &expected);
}

#[test]
fn a_replica_that_lacks_its_first_records_is_no_source() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options().with("log.cleaner.enable", "false"));
    write(&cluster, "one", "a b c d e");
    for (name, value) in [("retention.bytes", "1000000"), ("cleanup.policy", "delete")] {
        cluster.admin().set_topic_config("one", name, value).expect("it is valid");
    }
    let whole = segments(&cluster, 3, "one");
    remove(&mut cluster, 1, &[("one", 3)]);
    // The first segment seems to be deleted on purpose. Otherwise the broker would copy the log anew.
    cluster.kill(2);
    let folder = cluster.node(2).partition("one-0");
    fs::remove_file(folder.join(format!("{:020}.log", 0))).expect("the segment exists");
    stored::replace_manifest_by_topic_id(&folder);
    cluster.restart(2);
    cluster.wait_in_sync("one", MINUTE);
    lead(&cluster, "one", [1, 2, 3]);
    verify(
        &cluster,
        "--repair --once-compacted one",
        1,
        &["specify the correct broker with --trust"],
    );
    let expected = ["broker 2 lacks 1 acknowledged record(s) within offsets 0", "from broker 3"];
    verify(&cluster, "--repair", 0, &expected);
    expect_healed(&cluster, "one", &whole);
}

/// The damaged replica leads, and a producer with `acks=all` writes all the time.
#[test]
fn a_partition_takes_records_during_its_repair() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let options = options().with("log.cleaner.enable", "false").with("min.insync.replicas", "2");
    let mut cluster = Cluster::start(&options);
    write(&cluster, "one", "a b c d");
    remove(&mut cluster, 1, &[("one", 1)]);
    lead(&cluster, "one", [1, 2, 3]);
    cluster.admin().set_topic_config("one", "segment.ms", "600000").expect("it is valid");
    let mut settings = client(&cluster.bootstrap());
    let producer: BaseProducer =
        settings.set("enable.idempotence", "true").create().expect("it is valid");
    cluster.tool_output("policies set whole --prefix one --min-replicas 3").expect("it is valid");
    let mut run = cluster.start_tool("replicas verify --repair");
    let mut written = 4;
    wait::until("the repair to end", 3 * MINUTE, || {
        let key = written.to_string();
        producer.send(BaseRecord::to("one").key(&key).payload("value")).expect("there is room");
        flush(&producer);
        written += 1;
        if run.is_running() { Err(run.output()) } else { Ok(()) }
    });
    assert!(run.wait(MINUTE).is_some_and(|status| status.success()), "{}", run.output());
    assert!(run.output().contains("broker 1 again, from broker 2"), "{}", run.output());
    cluster.wait_in_sync("one", MINUTE);
    let line = format!("consume --topic one --from-beginning --max-messages {written}");
    let read = cluster.tool_output(&line).expect("all records are there");
    assert_eq!(read, "a\nb\nc\nd\n".to_owned() + &"value\n".repeat(written - 4));
    wait::until("equal logs", MINUTE, || match replicas::differences(&cluster, "one").pop() {
        Some(difference) => Err(difference),
        None => Ok(()),
    });
}

#[test]
fn sound_replicas_raise_no_alarm_under_load() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::format(&options().with("log.roll.ms", "100"));
    // Broker 1 compacts all the time, broker 2 now and then, and broker 3 never.
    for (broker, pause) in [(1, "10"), (2, "700"), (3, "10")] {
        let node = cluster.node_mut(broker);
        node.set_property("log.cleaner.backoff.ms", pause);
        node.set_property("log.cleaner.enable", if broker == 3 { "false" } else { "true" });
        node.set_property("log.retention.check.interval.ms", pause);
        node.set_property("log.initial.task.delay.ms", "0");
    }
    cluster.start_all();
    let eager = [("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "0")];
    create(&cluster, "state", &[eager[0], eager[1], ("cleanup.policy", "compact")]);
    create(&cluster, "events", &[("retention.ms", "300")]);
    let mut settings = client(&cluster.bootstrap());
    settings.set("transactional.id", "writer").set("socket.timeout.ms", "30000");
    let producer: BaseProducer = settings.create().expect("it is valid");
    producer.init_transactions(MINUTE).expect("there is a coordinator");
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            for round in (0..2000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                transact(&producer, round);
            }
        });
        let mut runs_after_compaction = 0;
        while runs_after_compaction < 10 && !load.is_finished() {
            let text = cluster.tool_output("replicas verify");
            is_over.store(text.is_err(), Ordering::Relaxed);
            text.unwrap_or_else(|text| panic!("{text}"));
            let compactions = cluster.node(2).output().matches("compacted a log").count();
            runs_after_compaction += usize::from(compactions >= 3);
        }
        is_over.store(true, Ordering::Relaxed);
        assert_eq!(runs_after_compaction, 10);
    });
}

/// Writes values and tombstones to both topics. Each third transaction is aborted.
fn transact(producer: &BaseProducer, round: usize) {
    producer.begin_transaction().expect("no transaction is open");
    for number in round * 5..round * 5 + 5 {
        let key = (number * 7 % 61).to_string();
        for topic in ["state", "events"] {
            let mut record = BaseRecord::to(topic).key(&key);
            record.payload = (number % 4 != 0).then_some("value");
            producer.send(record).expect("there is room");
        }
    }
    flush(producer);
    match round % 3 {
        0 => producer.abort_transaction(MINUTE).expect("it ends"),
        _ => producer.commit_transaction(MINUTE).expect("it ends"),
    }
}
