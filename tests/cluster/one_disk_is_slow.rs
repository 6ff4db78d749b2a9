//! The disk of one broker is slow, but far below the fixed threshold. The broker hands over its leaderships and leaves the
//! ISRs, rejoins while the others restart, and returns when its disk is quick again. No record with acks=1 is lost. (R31)

use std::fs;
use std::time::Duration;

use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

use crate::doctor::patient::{logged, with_faults};

const MINUTE: Duration = Duration::from_secs(60);

fn wait_until_isolated(cluster: &Cluster, slow: i32) {
    wait::until("the slow broker to leave the ISRs and the controller's role", MINUTE, || {
        let topic = cluster.tool_output(&format!("topics --describe --topic {TOPIC}"))?;
        let mut isrs =
            topic.split("Isr: ").skip(1).filter_map(|rest| rest.split_whitespace().next());
        let is_out =
            isrs.all(|isr| isr.split(',').count() == 2 && !isr.contains(&slow.to_string()));
        if is_out && cluster.controller() != slow { Ok(()) } else { Err(topic) }
    });
}

#[test]
fn one_disk_is_slow() {
    let folder = tempfile::tempdir().unwrap();
    let options = with_faults(Options::three().default_times(), folder.path());
    let workload = Workload::default()
        .with_producer("enable.idempotence", "false")
        .with_producer("linger.ms", "0")
        .with_producer("acks", "1");
    let mut run = Run::start("one slow disk, acks=1", &options, &workload);
    let slow = run.cluster.controller();
    let pid = run.cluster.node(slow).pid();
    let switch = folder.path().join(format!("all-syncs-{pid}"));
    run.strike(slow, |_, _| fs::write(&switch, "").unwrap());
    wait_until_isolated(&run.cluster, slow);
    assert!(
        logged(&run.cluster, slow, "log directory is slow")[0].contains("on the other brokers")
    );
    let state_file = folder.path().join("rebalance.json");
    let rebalance = format!("rebalance --yes --state-file {}", state_file.display());
    let said = output_within(run.cluster.tool(&rebalance), MINUTE);
    let plan = String::from_utf8_lossy(&said.stdout);
    let row = plan
        .lines()
        .find(|line| line.starts_with(&slow.to_string()))
        .expect("a row for each broker");
    assert!(said.status.success() && row.contains("slow") && !row.contains("->"), "{said:?}");
    assert!(run.cluster.tool_output("broker list").unwrap().contains("up,slow"));

    for id in run.cluster.all_but(slow) {
        run.strike(id, Cluster::stop);
        run.wait_progress(MINUTE);
        run.cluster.restart(id);
        wait_until_isolated(&run.cluster, slow);
    }

    fs::remove_file(switch).unwrap();
    run.cluster.wait_in_sync(TOPIC, MINUTE);
    run.finish().not_idempotent().expect_sound();
}
