//! Data directories that released versions wrote are opened whole: topics with their ids and
//! settings, records, committed offsets, the cluster's id. They lie packed in `tests/cluster/formats`, one for
//! each data format, beside the script that writes them. From format 2 on they also hold ACLs, SCRAM
//! users, quotas and ended transactions. Delegation tokens and open transactions would expire.
//! Format 3 has `metadata.version` 4.4-IV2, and an ACL for a range of addresses.
//! Format 4 has dormant replicas in a replica table.
//! Format 5 has a tier, an erasure and encrypted files.
//! Format 19 has the hidden markers of 0.4.0, and a claim to its store.
//! Format 20 has manifests. Its second sample is not encrypted, and has records that a crash left only in the journal.

mod journaled;
mod tiered;

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
    MetadataRequest,
};
use millrace_host::disk::RealDisk;
use millrace_model::{Operation, Permission, ResourceKind};
use millrace_testkit::admin::NewTopic;
use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::load::client;
use millrace_tests::stored;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};

const MINUTE: Duration = Duration::from_secs(60);
/// How many samples are opened together. Their clients mostly wait.
const AT_ONCE: usize = 4;
const GROUP: &str = "readers";

/// The topic that transactions write to.
const LEDGER: &str = "ledger";
const RECORDS_PER_TRANSACTION: usize = 3;

// Codes of the ACL APIs: a filter that matches all, and two types of pattern.
const ANY: i8 = 1;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

type Settings = &'static [(&'static str, &'static str)];

/// Names of topics, their partitions, how the producer compresses, and settings.
const TOPICS: &[(&str, i32, &str, Settings)] = &[
    ("plain", 3, "none", &[("max.message.bytes", "123456"), ("segment.ms", "300")]),
    ("packed-gzip", 1, "gzip", &[("min.insync.replicas", "1")]),
    ("packed-lz4", 1, "lz4", &[("compression.type", "lz4")]),
    ("packed-snappy", 1, "snappy", &[]),
    // Compressed by the broker.
    ("repack-gzip", 1, "none", &[("compression.type", "gzip")]),
    (
        "compacted",
        1,
        "none",
        &[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("segment.ms", "300"),
        ],
    ),
];

/// One broker that deletes nothing by its age, so that the directories can be opened after years.
fn options(format: u32) -> Options {
    let options = Options::three()
        .nodes(1)
        .with("offsets.topic.num.partitions", "3")
        .with("log.retention.ms", "-1")
        .with("offsets.retention.minutes", "2147483647");
    if format < 2 {
        return options;
    }
    options
        .with("transaction.state.log.num.partitions", "1")
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS")
}

/// What an archive holds, as its name tells: `NUMBER.tar.gz` or `NUMBER-crashed.tar.gz`.
#[derive(Clone, Copy)]
struct Sample {
    format: u32,
    is_crashed: bool,
}

impl Sample {
    fn of(archive: &Path) -> Sample {
        let name = archive.file_name().and_then(|name| name.to_str()?.strip_suffix(".tar.gz"));
        let name = name.expect("an archive ends with .tar.gz");
        let number = name.trim_end_matches("-crashed");
        let format = number.parse().expect("the name of an archive begins with its format");
        Sample { format, is_crashed: number != name }
    }

    /// A sample with a tier is also encrypted, and an encrypted directory has no journal.
    fn has_tier(self) -> bool {
        self.format >= 5 && !self.is_crashed
    }
}

#[test]
fn data_of_released_versions_opened() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let formats = Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster/formats");
    if let Some(archive) = std::env::var_os("MILLRACE_TEST_WRITES_FORMAT") {
        return write(&formats.join(archive));
    }
    let archives = fs::read_dir(&formats).expect("the folder is in the repository");
    let archives = archives.map(|entry| entry.expect("it can be listed").path());
    let archives: Vec<PathBuf> =
        archives.filter(|path| path.extension().is_some_and(|is| is == "gz")).collect();
    assert!(!archives.is_empty(), "no data directory in {}", formats.display());
    for some in archives.chunks(AT_ONCE) {
        std::thread::scope(|scope| {
            for archive in some {
                scope.spawn(|| open(archive));
            }
        });
    }
}

fn open(archive: &Path) {
    let sample = Sample::of(archive);
    let format = sample.format;
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(archive).arg("-C").arg(folder.path());
    assert!(output_within(unpack, MINUTE).status.success(), "{} is damaged", archive.display());
    let expected =
        fs::read_to_string(folder.path().join("expected")).expect("it is in the archive");
    // What was compacted then is compared record by record.
    let mut options = options(format).with("log.cleaner.enable", "false");
    if sample.has_tier() {
        options = tiered::with_key(tiered::with_store(options, folder.path()), folder.path());
    }
    if sample.is_crashed {
        journaled::expect_only_in_journal(&folder.path().join("data"));
    }
    options.data.insert(1, folder.path().join("data"));
    let cluster_id = expected.lines().next().unwrap_or_default().trim_start_matches("cluster ");
    let mut cluster = Cluster::around_data(&options, cluster_id);
    // The second start opens what this version has written.
    for start in ["first", "second"] {
        cluster.restart(1);
        let found = describe(&cluster, sample);
        assert_eq!(found, expected, "{}, {start} start", archive.display());
        expect_oldest_level(&cluster, archive);
        cluster.stop(1);
        stored::expect_whole_logs(&cluster, 1);
    }
    cluster.restart(1);
    produce(&cluster, "plain", "none", 0..20);
    let found = describe(&cluster, sample);
    assert!(found.lines().count() > expected.lines().count(), "new records follow the old ones");
    if format >= 2 {
        write_transactions(&cluster, 30);
    }
}

/// Older metadata rises to level 10 by itself. Only the operator finalizes level 11.
pub fn expect_oldest_level(cluster: &Cluster, archive: &Path) {
    let features = cluster.tool_output("features describe").expect("the broker answers");
    let records = features.lines().find(|line| line.contains("millrace.records.version"));
    let level = records.and_then(|line| line.split("FinalizedVersionLevel:").nth(1));
    let level = level.and_then(|rest| rest.split_whitespace().next());
    assert_eq!(level, Some("10"), "{}: {features}", archive.display());
}

/// Writes a data directory and packs it, with what must be found in it.
fn write(archive: &Path) {
    let sample = Sample::of(archive);
    let format = sample.format;
    let options = options(format).with("log.cleaner.backoff.ms", "100");
    let beside = tempfile::tempdir().expect("a temporary folder");
    let options =
        if sample.has_tier() { tiered::with_store(options, beside.path()) } else { options };
    // A replica syncs its segments when it becomes dormant, and then no longer needs the journal.
    let idle_ms = if sample.is_crashed { "600000" } else { "500" };
    let mut cluster = Cluster::start(&options.with("millrace.replica.idle.ms", idle_ms));
    for (name, partitions, codec, configs) in TOPICS {
        let mut configs = configs.to_vec();
        configs.push(("retention.ms", "-1"));
        let assignment = Vec::new();
        let replication = 1;
        let partitions = *partitions;
        let new = NewTopic { name, assignment, partitions, replication, configs };
        cluster.admin().create_topic(&new).expect("the topic is new");
        cluster.wait_in_sync(name, MINUTE);
        produce(&cluster, name, codec, 0..60);
    }
    // Only a segment of some size has a checksum of its time index.
    produce(&cluster, "packed-snappy", "none", 60..800);
    // Records that come after `segment.ms` begin another segment.
    let mut next = 60;
    for name in ["plain", "compacted"] {
        wait::until("several segments", MINUTE, || {
            produce(&cluster, name, "none", next..next + 5);
            next += 5;
            let entries = fs::read_dir(cluster.node(1).partition(&format!("{name}-0")));
            let names = entries.expect("the partition is there").filter_map(Result::ok);
            let logs = names.filter(|entry| entry.path().extension().is_some_and(|e| e == "log"));
            let count = logs.count();
            if count > 2 { Ok(()) } else { Err(format!("{count} segments")) }
        });
    }
    wait::until("compaction", MINUTE, || {
        let text = records(&cluster, "compacted", 1);
        let kept = text.lines().count();
        if kept < 60 { Ok(()) } else { Err(format!("{kept} records")) }
    });
    commit(&cluster);
    if format >= 2 {
        write_acls(&cluster);
        write_users(&cluster);
        write_quotas(&cluster);
        let assignment = Vec::new();
        let configs = Vec::new();
        let new = NewTopic { name: LEDGER, assignment, partitions: 1, replication: 1, configs };
        cluster.admin().create_topic(&new).expect("the topic is new");
        cluster.wait_in_sync(LEDGER, MINUTE);
        write_transactions(&cluster, 10);
    }
    if sample.has_tier() {
        tiered::write(&mut cluster, beside.path());
    }
    let unsynced = sample.is_crashed.then(|| journaled::write(&cluster));
    let expected = describe(&cluster, sample);
    if let Some(unsynced) = unsynced {
        cluster.kill(1);
        unsynced.lose();
    } else {
        if format >= 4 {
            wait_for_rows(&cluster);
        }
        cluster.stop(1);
    }
    pack(archive, &cluster, &expected, beside.path());
}

/// Packs the data directory of the stopped node. `beside` has its store and its key, if the sample has a tier.
fn pack(archive: &Path, cluster: &Cluster, expected: &str, beside: &Path) {
    let folder = cluster.node(1).data().parent().expect("it is below the node's").to_owned();
    fs::write(folder.join("expected"), expected).expect("the folder is ours");
    let mut pack = Command::new("tar");
    pack.arg("-czf").arg(archive).arg("-C").arg(&folder).args(["data", "expected"]);
    if Sample::of(archive).has_tier() {
        pack.arg("-C").arg(beside).args(tiered::FILES);
    }
    assert!(output_within(pack, MINUTE).status.success(), "cannot write {}", archive.display());
}

/// Waits until each topic has a dormant replica.
fn wait_for_rows(cluster: &Cluster) {
    wait::until("dormant replicas", MINUTE, || {
        let rows = stored::rows(&RealDisk, cluster.node(1).data());
        let is_dormant = |name| rows.iter().any(|row| row.topic.as_str() == name && row.is_dormant);
        let awake = TOPICS.iter().find(|(name, ..)| !is_dormant(*name));
        awake.map_or(Ok(()), |(name, ..)| Err(format!("{name} is awake")))
    });
}

/// Sends records by an idempotent producer, which all have arrived then.
fn produce(cluster: &Cluster, topic: &str, codec: &str, numbers: std::ops::Range<u32>) {
    let mut settings = client(&cluster.bootstrap());
    settings
        .set("enable.idempotence", "true")
        .set("compression.codec", codec)
        .set("linger.ms", "5")
        .set("message.timeout.ms", "60000");
    let producer: ThreadedProducer<DefaultProducerContext> =
        settings.create().expect("the settings are right");
    for number in numbers {
        let key = format!("key-{}", number % 7);
        let value = format!("value {number} of {topic}");
        let record = BaseRecord::to(topic).key(&key).payload(&value);
        producer.send(record).expect("the queue has room");
    }
    producer.flush(MINUTE).expect("the broker answers");
}

fn commit(cluster: &Cluster) {
    let mut offsets = TopicPartitionList::new();
    for (place, (name, partitions, ..)) in (3..).zip(TOPICS) {
        for partition in 0..*partitions {
            let offset = Offset::Offset(place + i64::from(partition));
            offsets.add_partition_offset(name, partition, offset).expect("it can be listed");
        }
    }
    let committed = consumer(cluster).commit(&offsets, CommitMode::Sync);
    committed.expect("a group without members takes offsets");
}

fn write_acls(cluster: &Cluster) {
    let rules = [
        (ResourceKind::Topic, LITERAL, LEDGER, "*", Operation::Write, Permission::Allow),
        (ResourceKind::Group, PREFIXED, "read", "192.0.2.1", Operation::Read, Permission::Deny),
        (ResourceKind::Topic, LITERAL, LEDGER, "192.0.2.0/24", Operation::Write, Permission::Deny),
    ];
    let rules = rules.map(|(kind, pattern, name, host, operation, permission)| {
        AclCreation::default()
            .with_resource_type(kind.code())
            .with_resource_pattern_type(pattern)
            .with_resource_name(name.into())
            .with_principal("User:alice".into())
            .with_host(host.into())
            .with_operation(operation.code())
            .with_permission_type(permission.code())
    });
    let request = CreateAclsRequest::default().with_creations(rules.into());
    let response = cluster.admin().ask(&request, 3).expect("the broker answers");
    assert!(response.results.iter().all(|rule| rule.error_code == 0), "{response:?}");
}

/// Makes a user of SCRAM-SHA-256 and one of SCRAM-SHA-512.
fn write_users(cluster: &Cluster) {
    let users = [("alice", 1, 4096, 32), ("bob", 2, 8192, 64)];
    let users = users.map(|(name, mechanism, iterations, key_bytes)| {
        ScramCredentialUpsertion::default()
            .with_name(name.into())
            .with_mechanism(mechanism)
            .with_iterations(iterations)
            .with_salt("salt".into())
            .with_salted_password(vec![7_u8; key_bytes].into())
    });
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(users.into());
    let response = cluster.admin().ask(&request, 0).expect("the broker answers");
    assert!(response.results.iter().all(|user| user.error_code == 0), "{response:?}");
}

fn write_quotas(cluster: &Cluster) {
    let quotas = [
        ("user", Some("alice"), "request_percentage", 12.5),
        ("client-id", None, "producer_byte_rate", 1e9),
        ("ip", Some("192.0.2.1"), "connection_creation_rate", 20.0),
    ];
    let quotas = quotas.map(|(kind, name, key, value)| {
        let entity = EntityData::default()
            .with_entity_type(kind.into())
            .with_entity_name(name.map(Into::into));
        let change = OpData::default().with_key(key.into()).with_value(value);
        EntryData::default().with_entity(vec![entity]).with_ops(vec![change])
    });
    let request = AlterClientQuotasRequest::default().with_entries(quotas.into());
    let response = cluster.admin().ask(&request, 1).expect("the broker answers");
    assert!(response.entries.iter().all(|quota| quota.error_code == 0), "{response:?}");
}

/// Commits a transaction with `offset` for the group, aborts one with a later offset, and commits
/// one without. Waits until consumers see just what was committed.
fn write_transactions(cluster: &Cluster, offset: i64) {
    let before = records(cluster, LEDGER, 1).lines().count();
    let group = consumer(cluster).group_metadata().expect("the consumer has a group");
    let mut settings = client(&cluster.bootstrap());
    settings.set("transactional.id", "bookkeeper").set("socket.timeout.ms", "30000");
    let producer: ThreadedProducer<DefaultProducerContext> =
        settings.create().expect("the settings are right");
    producer.init_transactions(MINUTE).expect("the coordinator has read its log");
    for (commits, offset) in [(true, Some(offset)), (false, Some(offset + 1)), (true, None)] {
        producer.begin_transaction().expect("no transaction is open");
        let value = if commits { "committed" } else { "aborted" };
        for _ in 0..RECORDS_PER_TRANSACTION {
            producer
                .send(BaseRecord::to(LEDGER).key("key").payload(value))
                .expect("the queue has room");
        }
        // An abort drops the records that are still in the queue.
        producer.flush(MINUTE).expect("the broker answers");
        if let Some(offset) = offset {
            let mut offsets = TopicPartitionList::new();
            offsets
                .add_partition_offset(LEDGER, 0, Offset::Offset(offset))
                .expect("it can be listed");
            let sent = producer.send_offsets_to_transaction(&offsets, &group, MINUTE);
            sent.expect("a group without members takes offsets");
        }
        let ended = if commits {
            producer.commit_transaction(MINUTE)
        } else {
            producer.abort_transaction(MINUTE)
        };
        ended.expect("the transaction ends");
    }
    wait::until("the last marker", MINUTE, || {
        let text = records(cluster, LEDGER, 1);
        assert!(!text.contains("aborted"), "{text}");
        if text.lines().count() == before + 2 * RECORDS_PER_TRANSACTION {
            Ok(())
        } else {
            Err(text)
        }
    });
    assert_eq!(ledger_offset(cluster), Offset::Offset(offset));
}

fn ledger_offset(cluster: &Cluster) -> Offset {
    let mut wanted = TopicPartitionList::new();
    wanted.add_partition(LEDGER, 0);
    let committed = consumer(cluster).committed_offsets(wanted, MINUTE);
    committed.expect("the coordinator answers").elements()[0].offset()
}

fn consumer(cluster: &Cluster) -> BaseConsumer {
    let mut settings = client(&cluster.bootstrap());
    settings
        .set("group.id", GROUP)
        .set("isolation.level", "read_committed")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        // The end of a partition shows only when a fetch comes back empty.
        .set("fetch.wait.max.ms", "10")
        .set("auto.offset.reset", "error");
    settings.create().expect("the settings are right")
}

/// All that clients can find in the cluster, as text.
fn describe(cluster: &Cluster, sample: Sample) -> String {
    let admin = cluster.admin();
    let metadata = admin.ask(&MetadataRequest::default().with_topics(None), 12);
    let metadata = metadata.expect("the broker answers");
    let mut text = format!("cluster {}\n", metadata.cluster_id.unwrap_or_default().as_str());
    for (name, partitions, _, configs) in TOPICS {
        let mut topics = metadata.topics.iter();
        let topic = topics.find(|t| t.name.as_ref().is_some_and(|n| n.as_str() == *name));
        let topic = topic.unwrap_or_else(|| panic!("topic {name} is missing"));
        let _ = writeln!(text, "topic {name} {} {}", topic.topic_id, topic.partitions.len());
        for (key, _) in *configs {
            let value = admin.topic_config(name, key).expect("the setting is known");
            let _ = writeln!(text, "config {key}={value}");
        }
        text += &records(cluster, name, *partitions);
    }
    let mut wanted = TopicPartitionList::new();
    for (name, partitions, ..) in TOPICS {
        for partition in 0..*partitions {
            wanted.add_partition(name, partition);
        }
    }
    let committed = consumer(cluster).committed_offsets(wanted, MINUTE);
    for element in committed.expect("the coordinator answers").elements() {
        let topic = element.topic();
        let partition = element.partition();
        let _ = writeln!(text, "committed {topic}-{partition} {:?}", element.offset());
    }
    if sample.is_crashed {
        text += &journaled::describe(cluster);
    }
    if sample.format >= 2 {
        text += &describe_security(cluster);
        text += &records(cluster, LEDGER, 1);
        let _ = writeln!(text, "committed {LEDGER}-0 {:?}", ledger_offset(cluster));
    }
    if sample.has_tier() {
        text += &tiered::describe(cluster);
    }
    text
}

/// All ACLs, SCRAM users and quotas, as sorted lines.
fn describe_security(cluster: &Cluster) -> String {
    let admin = cluster.admin();
    let mut lines = Vec::new();
    let acls = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    for on in admin.ask(&acls, 3).expect("the broker answers").resources {
        let resource = (on.resource_type, on.pattern_type, on.resource_name.as_str());
        for acl in &on.acls {
            let rule =
                (acl.principal.as_str(), acl.host.as_str(), acl.operation, acl.permission_type);
            lines.push(format!("acl {resource:?} {rule:?}\n"));
        }
    }
    let users = admin.ask(&DescribeUserScramCredentialsRequest::default().with_users(None), 0);
    for user in users.expect("the broker answers").results {
        let name = user.user.as_str();
        for key in &user.credential_infos {
            lines.push(format!("user {name} {} {}\n", key.mechanism, key.iterations));
        }
    }
    let quotas = admin.ask(&DescribeClientQuotasRequest::default(), 1);
    for entry in quotas.expect("the broker answers").entries.unwrap_or_default() {
        let parts = entry.entity.iter();
        let entity: Vec<_> =
            parts.map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).collect();
        for quota in &entry.values {
            lines.push(format!("quota {entity:?} {}={}\n", quota.key.as_str(), quota.value));
        }
    }
    lines.sort();
    lines.concat()
}

/// All records of a topic, a line each.
fn records(cluster: &Cluster, topic: &str, partitions: i32) -> String {
    let mut text = String::new();
    for partition in 0..partitions {
        let consumer = consumer(cluster);
        let mut from = TopicPartitionList::new();
        from.add_partition_offset(topic, partition, Offset::Beginning).expect("it can be listed");
        consumer.assign(&from).expect("a partition can be assigned");
        wait::until(&format!("the end of {topic}-{partition}"), MINUTE, || {
            loop {
                match consumer.poll(Duration::from_secs(5)) {
                    Some(Ok(record)) => {
                        let bytes = |part: Option<&[u8]>| {
                            String::from_utf8_lossy(part.unwrap_or_default()).into_owned()
                        };
                        let key = bytes(record.key());
                        let value = bytes(record.payload());
                        let offset = record.offset();
                        let time = record.timestamp().to_millis();
                        let _ = writeln!(text, "{partition} {offset} {time:?} {key} {value}");
                    }
                    Some(Err(KafkaError::PartitionEOF(_))) => return Ok(()),
                    other => return Err(format!("{:?}", other.map(|polled| polled.map(|_| ())))),
                }
            }
        });
    }
    text
}
