//! A cluster is backed up twice and restored into an empty one, with faults on the way. librdkafka
//! reads the same records, offsets and group positions from both.

mod bucket;
mod clients;
mod command;
mod history;
mod interrupted;
mod losses;
mod parts;
mod retention;

use std::process::Command;
use std::time::Duration;

use millrace_model::ErrorCode;
use millrace_testkit::{Cluster, Options, Process, replicas, wait};
use rdkafka::producer::Producer;

use bucket::Bucket;
use clients::{Log, Writer, create, delete_before, positions, read, send, skip, writer};
use command::{fails, millrace, succeeds};

const MINUTE: Duration = Duration::from_secs(60);
const PLACE: &str = "s3://bucket/of/tests";

/// An offset that does not fit 32 bits.
const FAR: i64 = 5_000_000_000;

/// The partitions of all topics but `open`.
const PARTITIONS: [(&str, i32); 7] = [
    ("plain", 0),
    ("plain", 1),
    ("stamped", 0),
    ("compacted", 0),
    ("far", 0),
    ("emptied", 0),
    ("ledger", 0),
];

/// Entities with a setting or quota, as `millrace configs` names them.
const SETTINGS: [(&str, &str); 5] = [
    ("brokers --entity-default", "message.max.bytes=2000000"),
    ("groups --entity-name readers", "consumer.session.timeout.ms=50000"),
    ("client-metrics --entity-name all", "interval.ms=7000"),
    ("users --entity-name ann", "producer_byte_rate=1234"),
    ("ips --entity-default", "connection_creation_rate=99999"),
];

fn options(nodes: usize) -> Options {
    Options::three()
        .nodes(nodes)
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with("auto.create.topics.enable", "false")
        // Retention runs before a restarted broker knows the settings of its topics.
        .with("replica.high.watermark.checkpoint.interval.ms", "50")
        .with("log.initial.task.delay.ms", "0")
        .with("log.retention.check.interval.ms", "50")
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true")
}

#[test]
fn backup_restored() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let bucket = Bucket::start();
    // Only this default keeps the records of `plain`, which are decades old.
    let source = options(1).with("log.retention.ms", "-1").with("log.cleaner.backoff.ms", "50");
    let source = Cluster::start(&source);
    let still_open = back_up_twice(&source, &bucket);
    let expected = content(&source);
    assert_eq!((expected.0[4].start, expected.0[5].start), (FAR + 5, 20));
    let ledger = (expected.0[6].records.len(), expected.1[6].records.len());
    assert_eq!(ledger, (30, 40), "one of four transactions is aborted");
    let mut open = read(&source, &[("open", 0)], "read_uncommitted").remove(0);
    drop((still_open, source));

    let target = options(3).with("super.users", "User:ANONYMOUS");
    let mut target = Cluster::start(&target.with("log.cleaner.enable", "false"));
    restore_with_faults(&mut target, &bucket);
    assert_eq!(content(&target), expected);
    expect_settings(&target);
    for (topic, _) in PARTITIONS {
        target.wait_in_sync(topic, MINUTE);
        assert_eq!(replicas::differences(&target, topic), [""; 0]);
    }
    succeeds(restore(&target, &bucket), "Restored 0 topic(s), 0 group(s)");
    fails(bucket.lend(millrace(&target, &format!("backup {PLACE}"))), "holds backups of cluster");

    target.ids().into_iter().for_each(|id| target.kill(id));
    target.ids().into_iter().for_each(|id| target.node_mut(id).start());
    target.ids().into_iter().for_each(|id| target.wait_started(id));
    assert_eq!(content(&target), expected);
    open.end += 1;
    assert_eq!(read(&target, &[("open", 0)], "read_uncommitted"), [open]);
    assert_eq!(read(&target, &[("open", 0)], "read_committed")[0].records.len(), 5);

    // The first producer of each cluster has the same id, and sends the same sequences.
    send(&writer(&target, None), "far", 0, 0..20);
    assert_eq!(read(&target, &[("far", 0)], "read_committed")[0].end, expected.0[4].end + 20);
    fails(restore(&target, &bucket), "topic far exists and differs");
}

/// What consumers of both isolation levels read, and the positions of the group.
fn content(cluster: &Cluster) -> (Vec<Log>, Vec<Log>, Vec<String>) {
    let committed = read(cluster, &PARTITIONS, "read_committed");
    (committed, read(cluster, &PARTITIONS, "read_uncommitted"), positions(cluster, &PARTITIONS))
}

/// Returns the producer whose transaction is still open.
fn back_up_twice(source: &Cluster, bucket: &Bucket) -> Writer {
    let backup =
        || bucket.lend(millrace(source, &format!("backup {PLACE} --transaction-wait-ms 0")));
    let producer = set_up(source);
    let ledger = writer(source, Some("bookkeeper"));
    let begin = |topic, numbers| {
        ledger.begin_transaction().expect("no transaction is open");
        send(&ledger, topic, 0, numbers);
    };
    begin("ledger", 0..10);
    ledger.commit_transaction(MINUTE).expect("it ends");
    begin("ledger", 10..20);
    ledger.abort_transaction(MINUTE).expect("it ends");
    begin("ledger", 20..30);
    clients::commit(source, &[("plain", 0, 3)]);
    succeeds(backup(), "Not saved: the passwords of the SCRAM users bob");
    let first = bucket.keys("/data/").len();

    ledger.commit_transaction(MINUTE).expect("it ends");
    begin("ledger", 30..40);
    ledger.commit_transaction(MINUTE).expect("it ends");
    begin("open", 0..10);
    send(&producer, "open", 0, 10..15);
    send(&producer, "plain", 0, 20..40);
    send(&producer, "far", 0, 20..40);
    delete_before(source, "far", FAR + 5);
    delete_before(source, "emptied", 20);
    clients::commit(source, &[("plain", 0, 33), ("far", 0, FAR + 7), ("compacted", 0, 1)]);
    succeeds(backup(), "Saved snapshot 2: 7 topic(s), 1 group(s), 1 ACL(s)");
    assert_eq!(bucket.keys("/data/").len(), first + 4, "four partitions have new records");
    succeeds(bucket.lend(millrace(source, &format!("backup {PLACE} --verify"))), "Intact: 2");
    let mut stranger = backup();
    stranger.env("AWS_ACCESS_KEY_ID", "stranger");
    assert!(!fails(stranger, "403 InvalidAccessKeyId").contains("Signature"));
    ledger
}

/// Creates the topics with their first records, and the settings. Returns the producer.
fn set_up(source: &Cluster) -> Writer {
    create(source, "plain", 2, &[]);
    create(source, "stamped", 1, &[("message.timestamp.type", "LogAppendTime")]);
    let eager =
        [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    create(source, "compacted", 1, &eager);
    ["far", "emptied", "ledger", "open"].iter().for_each(|name| create(source, name, 1, &[]));
    assert_eq!(skip(source, "far", 0..FAR), ErrorCode::None);
    assert_eq!(skip(source, "far", 0..FAR), ErrorCode::OffsetOutOfRange);
    let producer = writer(source, None);
    for (topic, index) in &PARTITIONS[..6] {
        send(&producer, topic, *index, 0..20);
    }
    for numbers in [21..24, 28..31, 40..41] {
        send(&producer, "compacted", 0, numbers);
    }
    for (entity, setting) in
        SETTINGS.iter().chain(&[("users --entity-name bob", "SCRAM-SHA-256=[password=p]")])
    {
        let line = format!("configs --alter --entity-type {entity} --add-config {setting}");
        succeeds(millrace(source, &line), "");
    }
    succeeds(
        millrace(source, "acls --add --allow-principal User:ann --operation Read --topic hers"),
        "",
    );
    wait::until("one record of each key, and the last", MINUTE, || {
        let count = read(source, &[("compacted", 0)], "read_committed")[0].records.len();
        if count == 8 { Ok(()) } else { Err(format!("{count} records")) }
    });
    producer
}

fn restore(target: &Cluster, bucket: &Bucket) -> Command {
    bucket.lend(millrace(target, &format!("restore {PLACE} --replication-factor 3")))
}

/// The first run is killed halfway. The second loses a leader.
fn restore_with_faults(target: &mut Cluster, bucket: &Bucket) {
    let held = |target: &Cluster, log: &str| {
        bucket.hold(Some("/data/00000002-"));
        let run = Process::start(restore(target, bucket), &target.folder().join(log));
        wait::until("all files of the second snapshot to be asked for", MINUTE, || {
            if bucket.held() == 4 { Ok(()) } else { Err(run.output()) }
        });
        run
    };
    held(target, "first-restore.log").kill();
    let mut other = restore(target, bucket);
    other.args(["--snapshot", "1"]);
    fails(other, "is being restored from the snapshot of");
    let mut run = held(target, "second-restore.log");
    let leader = target.leader_of("far", 0);
    // The topic of the offsets can only be created while three brokers run.
    positions(target, &PARTITIONS);
    target.kill(leader);
    bucket.hold(None);
    assert!(run.wait(MINUTE).is_some_and(|status| status.success()), "{}", run.output());
    assert!(run.output().contains("1 partition(s) of open are aborted"), "{}", run.output());
    target.restart(leader);
}

fn expect_settings(target: &Cluster) {
    let of_topics = [
        ("topics --entity-name compacted", " cleanup.policy=compact"),
        ("topics --entity-name stamped", " message.timestamp.type=LogAppendTime"),
        ("topics --entity-name plain", " retention.ms=-1"),
    ];
    for (entity, setting) in SETTINGS.iter().chain(&of_topics) {
        command::shows(target, &format!("configs --describe --entity-type {entity}"), setting);
    }
    command::shows(target, "acls --list --topic hers", "User:ann, host=*, operation=READ");
}
