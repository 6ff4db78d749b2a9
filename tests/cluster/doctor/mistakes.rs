//! Mistakes of operators and applications, one after the other on a cluster under load. Each gives
//! exactly one finding, and the cluster is healthy again after the advised commands.

use std::fs;
use std::path::Path;

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName, TransactionalId};
use millrace_testkit::certificates::{Authority, Store};
use millrace_testkit::{Options, Wire, batch, wait};
use millrace_tests::load::client;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use super::patient::{MINUTE, Patient};

#[test]
fn mistakes_are_found_and_the_advice_cures_them() {
    let authority = Authority::new("ca");
    let key = authority.issue("node");
    let mut options = Options::three()
        .listener("SECURE", "SSL")
        .with_all(&key.key_store(Store::Pem).and(&authority.trust_store(Store::Pem)))
        .with("group.consumer.assignment.interval.ms", "0")
        .with("millrace.ssl.reload.interval.ms", "100")
        // Retention would delete the records with old timestamps, if the test reaches its first check.
        .with("log.retention.ms", "-1")
        .with("leader.imbalance.check.interval.seconds", "1");
    options.format_arguments.push("--feature=transaction.version=0".to_owned());
    let mut patient = Patient::start(options);
    patient.cure("upgrade", "transaction.version=2");

    patient.create("load", "1:2:3,2:3:1,3:1:2");
    patient.create("orders", "1:2:3");
    let load = patient.load(3);
    patient.run("millrace consume $AT --topic load --group reader --max-messages 10");
    patient.expect_health();
    let text = patient.run("millrace doctor $AT");
    assert!(text.lines().count() == 1 && text.contains("no problem found"), "{text}");

    settings(&patient);
    placement(&patient);
    lagging_group(&patient);
    hanging_transaction(&patient);
    long_transaction(&mut patient);
    restless_groups(&patient);
    certificates(&patient, &authority, &key.file(Store::Pem));
    load.finish();
}

fn certificates(patient: &Patient, authority: &Authority, key_store: &Path) {
    fs::rename(authority.issue_for("next", "/CN=node", 20).file(Store::Pem), key_store)
        .expect("the folder is ours");
    let words = "CN=node on listener SECURE of brokers 1, 2, 3 expires";
    assert!(patient.follow(&patient.expect(2, &["certificate"], words)).contains("node.pem"));
    let shorten = "openssl x509 -in ca.crt -signkey ca.key -days 2 -out new && mv new ca.crt";
    patient.run(&format!("cd '{}' && {shorten}", authority.folder().display()));
    patient.expect(3, &["certificate"], "CN=ca on listener SECURE of brokers 1, 2, 3 expires");
    let renew = shorten.replace("-days 2", "-days 90");
    patient.run(&format!("cd '{}' && {renew}", authority.folder().display()));
    fs::rename(authority.issue_for("last", "/CN=node", 90).file(Store::Pem), key_store)
        .expect("the folder is ours");
    patient.expect_health();
}

fn settings(patient: &Patient) {
    for (entity, setting, check) in [
        ("--topic orders", "unclean.leader.election.enable=true", "unclean-election"),
        ("--topic orders", "millrace.durability=page-cache", "durability"),
        ("--topic orders", "leader.replication.throttled.replicas=0:1", "throttle"),
        ("--broker 2", "follower.replication.throttled.rate=1000", "throttle"),
    ] {
        patient.run(&format!("millrace configs $AT --alter {entity} --add-config {setting}"));
        patient.cure(check, entity);
    }
    // The brokers' files ask for 2, so this mistake has two findings. The command of either one cures both.
    let checks = ["min-insync-replicas", "ignored-setting"];
    for check in checks {
        patient.run(
            "millrace configs $AT --alter --broker-defaults --add-config min.insync.replicas=1",
        );
        patient.expect(2, &checks, "brokers 1, 2, 3 ask for 2");
        patient.follow(&patient.find(check, "--broker-defaults"));
        patient.expect_health();
    }
}

fn placement(patient: &Patient) {
    patient.create("alone", "2,3");
    patient.cure("single-replica", "topic alone");
    patient.create("lopsided", &["1:2:3"; 9].join(","));
    let finding = patient.expect(2, &["leader-skew"], "millrace rebalance");
    let command = finding["steps"][0]["commands"][0].as_str().expect("a command is text");
    patient.run(&format!("{command} --yes"));
    patient.expect_health();
}

fn lagging_group(patient: &Patient) {
    // The timestamps of these records are years old.
    append(patient, batch::batch(&[&b"old"[..]; 50]));
    patient.run(
        r#"millrace consume $AT --topic orders --group "it's \$late" --from-beginning --max-messages 1"#,
    );
    patient.cure("group-behind", "over 5 min in partition orders-0");
}

/// A late batch opens a transaction that no coordinator knows (KIP-890).
fn hanging_transaction(patient: &Patient) {
    let setting = "transaction.partition.verification.enable=false";
    patient.run(&format!("millrace configs $AT --alter --broker-defaults --add-config {setting}"));
    let unverified = patient.expect(2, &["transaction-verification"], "brokers 1, 2, 3");
    append(patient, batch::transactional(&[b"late"], 4_711, 1_700_000_000_000));
    patient.follow(&unverified);
    patient.follow(&patient.expect(3, &["hanging-transaction"], "producer 4711"));
    patient.expect_health();
}

fn long_transaction(patient: &mut Patient) {
    let producer: BaseProducer = client(&patient.cluster.bootstrap())
        .set("transactional.id", "slow app")
        .set("transaction.timeout.ms", "600000")
        .create()
        .expect("the settings are right");
    producer.init_transactions(MINUTE).expect("the coordinator answers");
    producer.begin_transaction().expect("none is open");
    producer.send(BaseRecord::<(), _>::to("orders").payload("open")).expect("the queue is empty");
    producer.flush(MINUTE).expect("the leader answers");
    patient.expect_health();
    patient.options = "--max-delay 0 --ignore group-behind";
    patient.cure("long-transaction", "'slow app'");
    patient.options = "";
}

fn restless_groups(patient: &Patient) {
    let consume = "millrace consume $AT --topic load --from-beginning --max-messages 1";
    for protocol in ["classic", "consumer"] {
        let group = format!("--group {protocol} --command-property group.protocol={protocol}");
        // A consumer that ends after each record, and is started again.
        let rounds = "for _ in 1 2 3 4 5 6 7";
        patient.run(&format!(
            "{rounds}; do {consume} {group}; done; millrace doctor $AT | grep rebalanced"
        ));
        let words = format!("group {protocol} has rebalanced");
        patient.follow(&patient.expect(2, &["group-rebalances"], &words));
        patient.run(&format!("millrace groups $AT --delete --group {protocol}"));
        patient.expect_health();
    }
}

/// Writes a batch to `orders-0` as a client before KIP-890.
fn append(patient: &Patient, batch: Vec<u8>) {
    let partition = PartitionProduceData::default().with_records(Some(batch.into()));
    let topic = TopicProduceData::default().with_name(TopicName("orders".into()));
    let request = ProduceRequest::default()
        .with_transactional_id(Some(TransactionalId("gone".into())))
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic.with_partition_data(vec![partition])]);
    wait::until("the batch to be taken", MINUTE, || {
        let port = patient.cluster.node(patient.cluster.leader_of("orders", 0)).client_port();
        let answer = Wire::connect(port, MINUTE).and_then(|mut wire| wire.call(&request, 9));
        let answer = answer.map_err(|error| error.to_string())?;
        let code = answer.responses[0].partition_responses[0].error_code;
        if code == 0 { Ok(()) } else { Err(format!("{answer:?}")) }
    });
}
