//! Three rolling restarts bring `millrace.node.secret` into a plaintext cluster under load. After
//! them a node without the secret, or with another, stays outside.

use std::time::Duration;

use millrace_testkit::{Options, wait};
use millrace_tests::{Run, Workload};

use crate::moved_to_tls::roll;

const MINUTE: Duration = Duration::from_secs(60);
const SECRET: &str = "the-secret-of-all-nodes";

#[test]
fn node_secret_brought_in() {
    let workload = Workload { partitions: 3, ..Workload::default() };
    let mut run = Run::start(
        "node secret brought in",
        &Options::three().with("offsets.topic.num.partitions", "1"),
        &workload,
    );
    for step in ["accept", "send", "require"] {
        roll(&mut run, |properties| {
            properties.set("millrace.node.secret", SECRET);
            properties.set("millrace.node.secret.use", step);
        });
    }
    let mut outcome = run.finish().expect_sound();
    let cluster = &mut outcome.cluster;
    cluster.node_mut(3).set_property("millrace.node.secret", "the-secret-of-another-cluster");
    for (step, words) in
        [("accept", "has not logged in with millrace.node.secret"), ("require", "MILLRACE-NODE")]
    {
        cluster.kill(3);
        cluster.node_mut(3).set_property("millrace.node.secret.use", step);
        cluster.node_mut(3).start();
        wait::until("node 1 to refuse node 3", MINUTE, || {
            let log = cluster.node(1).output();
            if log.contains(words) { Ok(()) } else { Err(log) }
        });
        assert!(!cluster.node(3).output().contains("Kafka Server started"));
    }
    assert!(!cluster.node(1).output().contains(SECRET));
}
