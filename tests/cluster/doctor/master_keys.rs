//! Brokers with a store whose master keys do not agree. The advice leads to one key for all.

use std::fs;

use millrace_testkit::{Cluster, NodeId, Options};

use super::patient::Patient;
use crate::encrypted_at_rest::{KEY_FILE, NEW, OLD, WRONG, set_keys};

#[test]
fn the_advice_on_master_keys_cures() {
    let store = tempfile::tempdir().unwrap();
    let options = Options::three()
        .with("remote.log.storage.system.enable", "true")
        .with("millrace.remote.url", &format!("file://{}", store.path().display()))
        .with("millrace.encryption.key.refresh.ms", "200");
    let mut patient = Patient::start_after(options, |cluster| {
        for id in [1, 2] {
            let file = give(cluster, id, &[OLD]);
            cluster.node_mut(id).set_property(KEY_FILE, &file);
        }
    });
    let plain = patient.expect(2, &["master-key"], "is off on broker 3");
    patient.cluster.stop(3);
    let file = give(&patient.cluster, 3, &[OLD]);
    patient.cluster.node_mut(3).set_property(KEY_FILE, &file);
    let properties = patient.cluster.folder().join("server.properties");
    fs::copy(patient.cluster.node(3).properties_file(), properties).unwrap();
    assert!(patient.follow(&plain).contains("The node is encrypted"));
    patient.cluster.restart(3);
    patient.expect_health();

    give(&patient.cluster, 3, &[OLD, "new"]);
    patient.expect(2, &["master-key"], "cannot be reloaded on broker 3");
    give(&patient.cluster, 3, &[OLD]);
    patient.expect_health();

    missing_key(&patient);
    two_keys_with_one_id(&patient);
}

/// Broker 1 changes to a key that the others lack.
fn missing_key(patient: &Patient) {
    give(&patient.cluster, 1, &[NEW, OLD]);
    patient.expect(2, &["master-key"], "'new' is in use, and missing on brokers 2, 3");
    for id in [2, 3] {
        give(&patient.cluster, id, &[OLD, NEW]);
    }
    patient.expect_health();
}

/// Broker 3 gets a key of its own under the id that the others use.
fn two_keys_with_one_id(patient: &Patient) {
    let twins = [NEW, NEW, WRONG].map(|line| line.replace("new=", "twin="));
    for (id, twin) in (1..).zip(&twins) {
        give(&patient.cluster, id, &[twin, OLD, NEW]);
    }
    patient.find("master-key", "rotate to a new key id");
    let last = OLD.replace("old=A", "last=B");
    for (id, twin) in (1..).zip(&twins) {
        give(&patient.cluster, id, &[&last, twin, OLD, NEW]);
    }
    patient.find("master-key", "no broker and no tier uses this key, so remove it");
    let unused = patient.find("master-key", "no tier uses the master key 'old'");
    assert!(patient.follow(&unused).contains("needs the master key 'last'"));
    for id in patient.cluster.ids() {
        give(&patient.cluster, id, &[&last]);
    }
    patient.expect_health();
}

/// Writes the key file of a node, and returns its path.
fn give(cluster: &Cluster, id: NodeId, lines: &[&str]) -> String {
    let file = cluster.folder().join(format!("{id}.keys"));
    set_keys(&file, lines);
    file.display().to_string()
}
