//! All brokers are stopped with SIGSTOP for longer than a session, as when their machine hangs. No
//! broker holds that against another one or against its disk.

use std::time::Duration;

use millrace_testkit::Options;
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

#[test]
fn all_brokers_stopped_at_once() {
    let options = Options::three().default_times();
    let mut run = Run::start("all stopped at once", &options, &Workload::default());
    let state = |run: &Run| {
        let admin = run.cluster.admin();
        (admin.quorum().unwrap().epoch, admin.partitions(TOPIC).unwrap())
    };
    let before = state(&run);
    run.strike_all(|cluster| cluster.ids().into_iter().for_each(|id| cluster.pause(id)));
    std::thread::sleep(Duration::from_secs(4));
    run.cluster.ids().into_iter().for_each(|id| run.cluster.resume(id));
    // The first acknowledgements may be of batches that waited during the pause.
    for _ in 0..2 {
        run.wait_progress(Duration::from_secs(60));
    }
    assert_eq!(state(&run), before);
    for id in run.cluster.ids() {
        let log = run.cluster.node(id).output();
        for words in ["fencing", "cannot reach a majority of the voters", "log directory is slow"] {
            assert!(!log.contains(words), "node {id} logged {words:?}:\n{log}");
        }
    }
    run.finish().expect_sound();
}
