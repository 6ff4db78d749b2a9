//! Findings whose advice needs the operator's hands: a start, a restart, a removed folder.

use std::fs;

use millrace_testkit::{Options, ports};

use super::patient::Patient;

#[test]
fn the_advice_on_replicas_and_leaders_cures() {
    let options = Options::three().with("share.coordinator.state.topic.num.partitions", "1");
    let mut patient = Patient::start_after(options, |cluster| {
        for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
            cluster.node_mut(id).set_property("broker.rack", rack);
        }
        cluster.node_mut(3).set_property("offsets.topic.replication.factor", "4");
    });
    patient.expect(2, &["too-few-brokers"], "set offsets.topic.replication.factor=3");
    patient.restart_with(3, "offsets.topic.replication.factor", "3");
    patient.expect_health();

    patient.create("near", "2:1");
    let finding = patient.expect(2, &["single-rack"], "topic near");
    let rebalance = finding["steps"][0]["commands"][0].as_str().expect("a command is text");
    patient.run(&format!("{rebalance} --yes"));
    patient.expect_health();
    // Three replicas in two racks lose their writes with one rack, and only a third rack cures that.
    patient.create("wide", "1:2:3");
    patient.expect(0, &["single-rack"], "cannot spread");
    patient.restart_with(2, "broker.rack", "c");
    patient.expect_health();
    patient.run("millrace topics $AT --delete --topic 'near|wide'");

    patient.create("pair", "2:3");
    open_erasure(&mut patient);
    throttled_replica(&mut patient);
    lost_records(&mut patient);
    patient.run("millrace queue create jobs $AT --partitions 1");
    patient.run("millrace topics $AT --delete --topic dlq.jobs");
    patient.cure("dead-letters", "does not exist");
}

#[test]
fn the_advice_on_refused_writes_cures() {
    let patient = Patient::start_after(Options::three(), |cluster| {
        let node = cluster.node_mut(1);
        let address = format!("mqtt://127.0.0.1:{}", ports::free());
        node.set_property("millrace.gateway.mqtt.listener", &address);
        node.set_property("millrace.gateway.mqtt.routes", "a/#:!drop, meters/# : readings");
        node.set_property("auto.create.topics.enable", "false");
        node.set_property("millrace.gateway.broker.listener.name", "PLAINTEXT");
    });
    patient.cure("mqtt-route", "the topic readings");
    let text = patient.run("millrace doctor $AT");
    assert!(
        text.contains("not tried: a write (--probe)") && text.contains("the gateways"),
        "{text}"
    );

    patient.run("millrace configs $AT --alter --topic readings --add-config max.message.bytes=10");
    patient.cure("message-size", "max.message.bytes of topic readings is only 10");
    patient.run("millrace configs $AT --alter --broker-defaults --add-config message.max.bytes=10");
    patient.follow(&patient.find("message-size", "message.max.bytes of broker 3 is only 10"));
    patient.expect_health();

    patient.run("millrace configs $AT --alter --broker 3 --add-config 'cordoned.log.dirs=*'");
    patient.follow(&patient.find("too-few-brokers", "prevents new replicas on broker 3"));
    patient.expect_health();
}

fn open_erasure(patient: &mut Patient) {
    patient.run(
        "echo k:v | millrace produce pair $AT --property parse.key=true --property key.separator=:",
    );
    patient.cluster.stop(3);
    patient.run("millrace erase $AT --topic pair --key k --yes --wait 0");
    patient.options = "--max-delay 0";
    let finding = patient.find("open-erasure", "see what the erasure is waiting for");
    let status = finding["steps"][0]["commands"][0].as_str().expect("a command is text");
    patient.run(&format!("{status} 2>&1 | grep -i 'broker 3'"));
    patient.cluster.restart(3);
    patient.expect_health();
    patient.options = "";
}

fn throttled_replica(patient: &mut Patient) {
    patient.create("slow", "1:2:3");
    for side in ["leader", "follower"] {
        let alter =
            format!("millrace configs $AT --alter --add-config {side}.replication.throttled");
        patient
            .run(&format!("{alter}.replicas='*' --topic slow && {alter}.rate=1 --broker-defaults"));
    }
    patient.cluster.stop(3);
    patient.run("millrace producer-perf-test $AT --topic slow --num-records 40 --record-size 100000 --throughput -1");
    patient.cluster.restart(3);
    patient.follow(&patient.find("replicas-behind", "replication is throttled"));
    patient.expect_health();
}

/// An unclean election drops a record that only broker 2 has.
fn lost_records(patient: &mut Patient) {
    patient.run("millrace configs $AT --alter --topic pair --add-config min.insync.replicas=1");
    patient.cluster.stop(3);
    patient.run("echo rescued | millrace produce pair $AT");
    patient.cluster.stop(2);
    patient.cluster.restart(3);
    patient.follow(&patient.find("broker-down", "--election-type unclean"));
    patient.run("echo later | millrace produce pair $AT");
    patient.cluster.restart(2);
    let loss = patient.expect(3, &["lost-records", "set-aside"], "the leader did not have them");
    patient.follow(&loss);
    let finding = patient.expect(2, &["set-aside"], "then remove the directory");
    assert!(patient.follow(&finding).contains("rescued"));
    let mut words = finding["effects"][0].as_str().expect("an effect is text").split(' ');
    let folder = words.find(|word| word.ends_with("-stray")).expect("the folder is named");
    fs::remove_dir_all(folder).expect("the folder exists");
    patient.expect_health();
}

#[test]
fn the_advice_on_a_weak_quorum_and_on_a_crash_of_all_cures() {
    let mut patient = Patient::start(Options::three().default_times());
    patient.run("millrace features $AT upgrade --feature kraft.version=1");
    patient.run("millrace quorum $AT remove-controller --controller-id 3");
    patient.follow(&patient.expect(
        2,
        &["weak-quorum"],
        "quorum add-controller --controller-id ID",
    ));
    patient.run("millrace quorum $AT add-controller --controller-id 3");
    patient.expect_health();

    patient.create("pair", "2:3");
    patient.run("echo a | millrace produce pair $AT");
    (1..=3).for_each(|id| patient.cluster.pause(id));
    (1..=3).for_each(|id| patient.cluster.kill(id));
    (1..=2).for_each(|id| patient.cluster.node_mut(id).start());
    patient.find("no-leader", "start broker 3");
    patient.cluster.restart(3);
    patient.expect_health();
}
