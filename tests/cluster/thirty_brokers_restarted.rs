//! Thirty brokers are restarted in turn under load. The controller fences none of them for its silence. (R25)
//!
//! The development build leaves two cores no time for thirty, so it has ten unless `MILLRACE_TEST_SCALE` asks for more.

use std::time::Duration;

use millrace_testkit::{Cluster, Options, cases};
use millrace_tests::load::Pace;
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

const MINUTE: Duration = Duration::from_secs(60);
const CONTROLLERS: [i32; 3] = [1, 2, 3];

/// No controller has fenced a broker that did not ask for it.
pub fn expect_no_fence(cluster: &Cluster) {
    for id in CONTROLLERS {
        let output = cluster.node(id).output();
        let fence = output.lines().find(|line| line.contains("brokers whose session has expired"));
        assert_eq!(fence, None, "in the log of controller {id}");
    }
}

#[test]
fn thirty_brokers_restarted() {
    let brokers = cases::count(10).min(30) as usize;
    let options = Options::three().nodes(brokers).controllers(CONTROLLERS.len()).default_times();
    // Each record travels alone here, so the usual pace would leave two cores no time for the restarts.
    let pace = Pace { per_second: 200, ..Pace::default() };
    let workload = Workload { partitions: brokers as i32, pace, ..Workload::default() };
    let mut run = Run::start("thirty brokers restarted", &options, &workload);
    for id in run.cluster.ids() {
        run.strike(id, Cluster::stop);
        // A start begins a new output.
        expect_no_fence(&run.cluster);
        run.cluster.restart(id);
        run.cluster.wait_in_sync(TOPIC, MINUTE);
    }
    run.wait_progress(MINUTE);
    expect_no_fence(&run.cluster);
    run.finish().expect_sound();
}
