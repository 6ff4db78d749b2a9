//! A broker that stalls again and again is found, although it is healthy when the doctor asks.

use millrace_testkit::Options;

use super::patient::{MINUTE, Patient};

#[test]
fn a_broker_that_is_fenced_again_and_again_is_found() {
    let mut patient = Patient::start(Options::three());
    patient.create("load", "1:2:3");
    patient.options = "--timeout 500 --ignore broker-flaps";
    let stalling = patient.cluster.other_than(patient.cluster.controller());
    for _ in 0..5 {
        patient.cluster.pause(stalling);
        patient.expect(2, &["broker-down"], &format!("broker {stalling} is down"));
        patient.cluster.resume(stalling);
        patient.cluster.wait_in_sync("load", MINUTE);
    }
    patient.options = "";
    let finding = patient.expect(2, &["broker-flaps"], &format!("broker {stalling} was fenced"));
    assert!(patient.follow(&finding).contains("broker.session.timeout.ms="));
    for id in patient.cluster.ids() {
        patient.restart_with(id, "broker.session.timeout.ms", "6000");
    }
    patient.expect_health();
}
