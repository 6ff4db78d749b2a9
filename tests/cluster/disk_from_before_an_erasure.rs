//! A node starts on a disk from before an erasure. Its log has the same offsets and epochs as the erased ones,
//! and must not be served.

use std::fs;
use std::path::Path;
use std::time::Duration;

use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::stored;

use crate::majority_lost_for_good::produce;
use crate::one_wrong_node::damage::copy;

const MINUTE: Duration = Duration::from_secs(60);
const ERASE: &str = "erase --topic orders --key 7 --yes --wait 60";

fn fill(cluster: &Cluster) {
    cluster.tool_output("topics create orders --replica-assignment 1:2:3").expect("a live cluster");
    cluster.wait_in_sync("orders", MINUTE);
    produce(cluster, 0..10);
}

/// All replicas stay eligible.
fn cut_power(cluster: &mut Cluster) {
    (1..=3).for_each(|id| cluster.pause(id));
    (1..=3).for_each(|id| cluster.kill(id));
}

/// Removes the files whose names begin with one of `prefixes`, at any depth.
fn remove_files(folder: &Path, prefixes: &[&str]) {
    for entry in fs::read_dir(folder).expect("the folder exists").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().is_dir() {
            remove_files(&entry.path(), prefixes);
        } else if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            fs::remove_file(entry.path()).expect("the file exists");
        }
    }
}

fn expect_erased_log_at_node_1(cluster: &Cluster) {
    cluster.wait_in_sync("orders", MINUTE);
    wait::until("node 1 to lead", MINUTE, || {
        let elected = cluster.admin().elect_preferred("orders", &[0]);
        if cluster.leader_of("orders", 0) == 1 { Ok(()) } else { Err(format!("{elected:?}")) }
    });
    let read = cluster
        .tool_output("consume orders --from-beginning --max-messages 9")
        .expect("a live cluster");
    assert_eq!(Vec::from_iter(read.lines()), ["0", "1", "2", "3", "4", "5", "6", "8", "9"]);
    for id in [2, 3] {
        assert!(!cluster.node(id).output().contains(" an erasure,"), "node {id}");
        assert!(!cluster.node(id).output().contains("before an erasure"), "node {id}");
    }
}

fn expect_erased_at_node_1(cluster: &Cluster) {
    expect_erased_log_at_node_1(cluster);
    wait::until("the outdated copy to go", MINUTE, || match findings(cluster) {
        said if said.contains("a repair replaced") || said.contains("erased keys") => Err(said),
        _ => Ok(()),
    });
}

fn findings(cluster: &Cluster) -> String {
    cluster.tool_output("doctor").unwrap_or_else(|said| said)
}

#[test]
fn a_disk_returns_after_its_replica_was_made_anew() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::format(&Options::three());
    let metadata = cluster.node(1).data().display().to_string();
    let [old, new] = ["old", "new"].map(|name| cluster.folder().join(name).display().to_string());
    cluster.node_mut(1).set_property("metadata.log.dir", &metadata);
    cluster.node_mut(1).set_property("log.dirs", &old);
    cluster.start_all();
    fill(&cluster);

    cluster.stop(1);
    cluster.node_mut(1).set_property("log.dirs", &new);
    cluster.node(1).format(cluster.cluster_id());
    cluster.restart(1);
    cluster.wait_in_sync("orders", MINUTE);
    cluster.tool_output(ERASE).expect("a live cluster");

    cut_power(&mut cluster);
    cluster.node_mut(1).set_property("log.dirs", &format!("{old},{new}"));
    cluster.start_all();
    expect_erased_at_node_1(&cluster);
}

#[test]
fn a_node_goes_back_to_a_snapshot() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three());
    fill(&cluster);
    let data = cluster.node(1).data().to_owned();
    let snapshot = cluster.folder().join("snapshot");
    cluster.pause(1);
    copy(&data, &snapshot);
    cluster.resume(1);
    cluster.tool_output(ERASE).expect("a live cluster");

    let state = [".", "millrace.", "manifest"];
    for (is_alone, lost) in [(true, &[][..]), (false, &[]), (true, &["."]), (true, &state)] {
        if is_alone {
            cluster.stop(1)
        } else {
            cut_power(&mut cluster)
        }
        fs::remove_dir_all(&data).expect("the folders exist");
        copy(&snapshot, &data);
        remove_files(&data, lost);
        if is_alone {
            cluster.restart(1)
        } else {
            cluster.start_all()
        }
        if lost.contains(&"manifest") {
            // Nothing tells which records the folder should have, so the operator decides whether it goes.
            expect_erased_log_at_node_1(&cluster);
            assert!(findings(&cluster).contains("which may still have erased keys"));
        } else {
            expect_erased_at_node_1(&cluster);
        }
    }
}

#[test]
fn one_folder_is_put_back() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three());
    fill(&cluster);
    cluster.stop(1);
    let folder = cluster.node(1).partition("orders-0");
    let saved = cluster.folder().join("saved");
    copy(&folder, &saved);
    cluster.restart(1);
    cluster.wait_in_sync("orders", MINUTE);
    cluster.tool_output(ERASE).expect("a live cluster");

    cut_power(&mut cluster);
    fs::remove_dir_all(&folder).expect("the folder exists");
    copy(&saved, &folder);
    cluster.start_all();
    expect_erased_at_node_1(&cluster);
}

#[test]
fn old_files_are_put_back_together_with_their_witnesses() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let restores: [fn(&Path, &Path); 3] = [
        |snapshot, data| {
            put_back(snapshot, data, &[""]);
            fs::remove_file(data.join("millrace.replicas")).expect("the file exists");
        },
        |snapshot, data| {
            put_back(snapshot, data, &["orders-0", "millrace.replicas", "millrace.runs"])
        },
        |snapshot, data| {
            let segment = ["00000000000000000000.", "manifest"];
            put_back(&snapshot.join("orders-0"), &data.join("orders-0"), &segment);
        },
    ];
    for restore in restores {
        let mut cluster = Cluster::start(&Options::three());
        fill(&cluster);
        cluster.stop(1);
        let data = cluster.node(1).data().to_owned();
        let snapshot = cluster.folder().join("snapshot");
        copy(&data, &snapshot);
        cluster.restart(1);
        cluster.wait_in_sync("orders", MINUTE);
        cluster.tool_output(ERASE).expect("a live cluster");

        cluster.stop(1);
        restore(&snapshot, &data);
        cluster.restart(1);
        expect_erased_at_node_1(&cluster);
    }
}

/// Replaces the entries of a folder whose names begin with one of `prefixes` by those of its snapshot.
fn put_back(snapshot: &Path, folder: &Path, prefixes: &[&str]) {
    let matching = |path: &Path| {
        let entries = fs::read_dir(path).expect("the folder exists").flatten();
        let is_chosen = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
        Vec::from_iter(entries.filter(|entry| is_chosen(&entry.file_name().to_string_lossy())))
    };
    for entry in matching(folder) {
        let removed = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
        removed.expect("the entry exists");
    }
    for entry in matching(snapshot) {
        copy(&entry.path(), &folder.join(entry.file_name()));
    }
}

/// Only node 1 has the newest records. It gives its log up for that of node 2, whose folder has gone back.
#[test]
fn with_two_wrong_nodes_the_replaced_copy_stays_and_is_named() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three());
    fill(&cluster);
    cluster.tool_output(ERASE).expect("a live cluster");
    cluster.stop(3);
    let data = cluster.node(2).data().to_owned();
    let snapshot = cluster.folder().join("snapshot");
    cluster.pause(2);
    copy(&data, &snapshot);
    cluster.resume(2);
    produce(&cluster, 10..20);
    stored::wait_high_watermark(cluster.node(1).data(), "orders", 0, 20);
    (1..=2).for_each(|id| cluster.pause(id));
    (1..=2).for_each(|id| cluster.kill(id));
    fs::remove_dir_all(&data).expect("the folders exist");
    copy(&snapshot, &data);
    fs::remove_file(cluster.node(1).partition("orders-0/manifest")).expect("the file exists");
    cluster.start_all();

    let expect_warning = |cluster: &Cluster| {
        cluster.wait_in_sync("orders", MINUTE);
        wait::until("doctor to name the loss", MINUTE, || match findings(cluster) {
            said if said.contains("the leader does not have them") => Ok(()),
            said => Err(said),
        });
    };
    expect_warning(&cluster);
    cluster.stop(1);
    cluster.restart(1);
    // An erasure completes only behind the removal of old copies that each start makes.
    cluster.tool_output("topics create other --replica-assignment 1").expect("a live cluster");
    cluster.tool_output("erase --topic other --key 7 --yes --wait 60").expect("a live cluster");
    expect_warning(&cluster);
}

/// A sound log that is called unproven would let a node from a snapshot lead alone.
#[test]
fn a_folder_that_was_only_away_is_not_accused() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three().nodes(1));
    cluster.tool_output("topics create orders").expect("a live cluster");
    produce(&cluster, 0..10);
    cluster.tool_output(ERASE).expect("a live cluster");
    let folder = cluster.node(1).partition("orders-0");
    let away = cluster.folder().join("away");
    for (from, to) in [(&folder, &away), (&away, &folder)] {
        cluster.stop(1);
        fs::rename(from, to).expect("the folder exists");
        cluster.restart(1);
    }
    let read = cluster.tool_output("consume orders --from-beginning --max-messages 9");
    assert_eq!(read.expect("a live cluster").lines().count(), 9);
    let said = cluster.node(1).output();
    assert!(!said.contains("before an erasure"), "{said}");
}

#[test]
fn a_folder_that_is_moved_to_a_new_disk_is_not_accused() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three());
    fill(&cluster);
    cluster.tool_output(ERASE).expect("a live cluster");
    cut_power(&mut cluster);
    let old = cluster.node(1).data().display().to_string();
    let new = cluster.folder().join("new");
    cluster.node_mut(1).set_property("log.dirs", &format!("{old},{}", new.display()));
    cluster.node(1).format(cluster.cluster_id());
    fs::rename(cluster.node(1).partition("orders-0"), new.join("orders-0")).expect("it exists");
    // The node is still in the ELR when it registers.
    cluster.start_all();
    expect_erased_at_node_1(&cluster);
    let said = cluster.node(1).output();
    assert!(!said.contains("this replica is damaged"), "{said}");
}
