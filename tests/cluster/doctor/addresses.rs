//! Wrong addresses keep clients from writing, while every ISR is full.

use millrace_testkit::{Options, ports};

use super::patient::{Patient, logged};

#[test]
fn wrong_addresses_are_found_and_the_advice_cures_them() {
    let mut patient = Patient::start(Options::three());
    let [client, internal] =
        ["PLAINTEXT", "INTERNAL"].map(|name| patient.cluster.node(3).port(name));
    let [other_client, other_internal] =
        ["PLAINTEXT", "INTERNAL"].map(|name| patient.cluster.node(1).port(name));

    advertise(&mut patient, other_client, internal);
    let words = "broker 3 advertises a wrong address: another broker answers at";
    let listed = patient.follow(&patient.expect(3, &["wrong-address"], words));
    assert_eq!(listed.matches(&other_client.to_string()).count(), 2, "{listed}");
    patient.run("millrace doctor $AT --ignore wrong-address | grep '1 critical finding ignored'");
    let by_internal = format!("millrace doctor --bootstrap-server 127.0.0.1:{other_internal}");
    patient.run(&format!("{by_internal} | grep 'the same address, .* for listener PLAINTEXT'"));

    advertise(&mut patient, client, other_internal);
    patient.expect(3, &["wrong-address"], "brokers 1, 3 advertise the same address");

    advertise(&mut patient, ports::free(), internal);
    patient.expect(2, &["broker-unreachable"], "advertised.listeners");

    advertise(&mut patient, client, ports::free());
    patient.expect(
        3,
        &["wrong-address"],
        "on listener INTERNAL, broker 3 does not accept connections",
    );
    patient.options = "--probe --timeout 1000";
    let failed = patient.find("probe", "advertised.listeners");

    advertise(&mut patient, client, internal);
    let text = patient.follow(&failed);
    assert!(text.contains("wrote and read a record at brokers 1, 2, 3"), "{text}");
    assert!(text.contains("no problem found"), "{text}");
    patient.run("topics=$(millrace topics $AT --list) && test -z \"$topics\"");
}

#[test]
fn a_follower_logs_why_it_cannot_reach_its_leader() {
    let mut patient = Patient::start(Options::three().default_times());
    let client = patient.cluster.node(3).client_port();
    let dead = ports::free();
    advertise(&mut patient, client, dead);
    patient
        .run("millrace topics $AT --create --if-not-exists --topic t --replica-assignment 3:1:2");
    let words = format!("cannot reach broker 3 at 127.0.0.1:{dead}");
    logged(&patient.cluster, 1, &words);
    logged(&patient.cluster, 2, &words);
    let internal = patient.cluster.node(3).port("INTERNAL");
    advertise(&mut patient, client, internal);
    patient.expect_health();
    let lines = logged(&patient.cluster, 1, &words);
    assert!(lines.len() == 1 && lines[0].contains("connection refused"), "{lines:?}");
}

fn advertise(patient: &mut Patient, client: u16, internal: u16) {
    let listeners = format!("PLAINTEXT://127.0.0.1:{client},INTERNAL://127.0.0.1:{internal}");
    patient.restart_with(3, "advertised.listeners", &listeners);
}
