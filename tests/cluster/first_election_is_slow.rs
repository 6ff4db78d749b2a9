//! The disks of two voters stall while a new cluster elects its first leader. No node says that
//! metadata is lost, or that the majority is gone.

use std::fs;

use millrace_testkit::{Cluster, Options};

use crate::doctor::patient::{logged, with_faults};

#[test]
fn first_election_is_slow() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let options = with_faults(Options::three().default_times(), folder.path());
    let mut cluster = Cluster::format(&options);
    let switches = [2, 3].map(|id| {
        cluster.node_mut(id).start();
        let switch = folder.path().join(format!("metadata-{}", cluster.node(id).pid()));
        fs::write(&switch, "").unwrap();
        switch
    });
    cluster.node_mut(1).start();
    for id in cluster.ids() {
        logged(&cluster, id, "no majority of the controllers answers");
    }
    for switch in switches {
        fs::remove_file(switch).unwrap();
    }
    for id in cluster.ids() {
        cluster.wait_started(id);
        let log = cluster.node(id).output();
        assert!(!log.contains("without metadata") && !log.contains("permanently lost"), "{log}");
    }
}
