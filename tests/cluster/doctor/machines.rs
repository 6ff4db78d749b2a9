//! Clocks, disks, links and processes fail. Each fault gives one finding, with the partitions that
//! suffer from it.

use std::fs;

use millrace_testkit::{Options, ports};

use super::patient::{Patient, with_faults};

#[test]
fn faults_of_machines_are_found_with_their_effects() {
    let folder = tempfile::tempdir().unwrap();
    let http = format!("127.0.0.1:{}", ports::free());
    let options = with_faults(Options::three().proxied(), folder.path());
    let mut patient = Patient::start_after(options, |cluster| {
        cluster.node_mut(3).set_property("millrace.http.listener", &http);
    });
    patient.create("load", "1:2:3");
    let load = patient.load(1);
    patient.expect_health();

    for (fault, check, words) in
        [("clock", "clock", "broker 2 is 10 min ahead"), ("disk", "disk-slow", "of broker 2 is")]
    {
        let switch = patient.switch(folder.path(), fault, 2);
        fs::write(&switch, "").unwrap();
        patient.expect(2, &[check], words);
        fs::remove_file(switch).unwrap();
        patient.expect_health();
    }

    patient.disks[2].fill();
    patient.expect(3, &["disk-full", "disk-full"], "second of broker 3 is full");
    assert!(patient.run(&format!("millrace health --http {http}")).contains("but little space"));
    patient.disks[2].free();
    patient.expect_health();
    load.finish();

    patient.create("pair", "3:2");
    patient.cluster.links().isolate(3, &[1, 2]);
    patient.follow(&patient.expect(3, &["broker-cut-off"], "pair-0: below min.insync.replicas"));
    patient.cluster.links().heal();
    patient.expect_health();

    patient.run("millrace configs $AT --alter --topic pair --add-config min.insync.replicas=1");
    patient.cluster.kill(3);
    patient.expect(2, &["broker-down"], "partitions load-0, pair-0: a replica is out of sync");

    // The last replica in sync loses its disk, and then the stale one returns.
    let second = patient.disks[1].path().join("second");
    assert!(patient.cluster.node(2).partition("pair-0").starts_with(&second));
    fs::rename(&second, second.with_extension("away")).unwrap();
    patient.expect(3, &["disk-failed", "broker-down"], "pair-0: no leader");
    patient.cluster.restart(3);
    patient.follow(&patient.expect(3, &["disk-failed"], "--election-type unclean"));
    patient.expect(3, &["disk-failed"], "pair-0: a replica is out of sync");

    // The first address of --bootstrap-server is frozen.
    patient.options = "--timeout 500";
    patient.cluster.pause(1);
    patient.expect(3, &["disk-failed", "broker-down"], "2 of 3 controllers are left");
    patient.cluster.kill(2);
    patient.expect(3, &["no-quorum", "broker-down", "broker-down"], "no majority");

    // As advised: the silent controllers return, and the failed disk is replaced and formatted.
    patient.cluster.resume(1);
    patient.cluster.node(2).format(patient.cluster.cluster_id());
    patient.cluster.restart(2);
    patient.options = "";
    patient.expect_health();
}
