//! The active controller gets SIGTERM while the metadata logs of all voters stand still. Its broker waits
//! for the quorum and hands its partitions over, so the next controller need not fence it. (R25)

use std::fs;
use std::time::{Duration, Instant};

use millrace_testkit::{Cluster, Options};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

use crate::doctor::patient::with_faults;
use crate::thirty_brokers_restarted::expect_no_fence;

/// Longer than a stopping broker waits for a quorum whose processes are gone.
const STALL: Duration = Duration::from_secs(4);
const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn stopped_while_metadata_disks_stall() {
    let folder = tempfile::tempdir().unwrap();
    let options = with_faults(Options::three().default_times(), folder.path());
    let mut run = Run::start("stopped while disks stall", &options, &Workload::default());
    let controller = run.cluster.admin().quorum().unwrap().leader;
    let switch = |id| folder.path().join(format!("metadata-{}", run.cluster.node(id).pid()));
    let switches = Vec::from_iter(run.cluster.ids().into_iter().map(switch));
    switches.iter().for_each(|switch| fs::write(switch, "").unwrap());
    let began = Instant::now();
    let stall = std::thread::spawn(move || {
        std::thread::sleep(STALL);
        switches.iter().for_each(|switch| fs::remove_file(switch).unwrap());
    });
    run.strike(controller, Cluster::stop);
    let has_waited = began.elapsed() >= STALL;
    stall.join().unwrap();
    assert!(has_waited, "the broker stopped during the stall");
    run.cluster.restart(controller);
    run.cluster.wait_in_sync(TOPIC, MINUTE);
    // A broker that has given up on the controller is fenced once its process is gone.
    expect_no_fence(&run.cluster);
    run.finish().expect_sound();
}
