//! A broker that stalls again and again is found, although it is healthy when the doctor asks.

use millrace_testkit::{Options, wait};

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

/// Each relapse doubles the time for which the broker stays out, so some attempt finds it there.
#[test]
fn a_follower_that_hangs_is_found() {
    let mut patient = Patient::start(Options::three().default_times());
    let hanging = patient.cluster.other_than(patient.cluster.controller());
    let others = patient.cluster.all_but(hanging);
    patient.create("load", &format!("{}:{}:{hanging}", others[0], others[1]));
    let _load = patient.load(1);
    wait::until("doctor to name the hang", MINUTE, || {
        patient.cluster.wait_in_sync("load", MINUTE);
        patient.cluster.pause(hanging);
        wait::until("the follower to leave the ISR", MINUTE, || {
            let lacking =
                patient.cluster.tool_output("topics --describe --under-replicated-partitions")?;
            if lacking.contains("load") { Ok(()) } else { Err(lacking) }
        });
        patient.cluster.resume(hanging);
        let report = patient.cluster.tool_output("doctor").unwrap_or_else(|findings| findings);
        let is_named = report.contains(&format!("broker {hanging} has stopped responding"));
        if is_named { Ok(()) } else { Err(report) }
    });
    patient.expect_health();
}
