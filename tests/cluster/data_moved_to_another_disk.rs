//! An operator moves data by the procedures of `docs/operate/disks.md`, while all nodes are stopped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use millrace_testkit::admin::NodeId;
use millrace_testkit::{Cluster, Options};

use crate::majority_lost_for_good::produce;

const MINUTE: Duration = Duration::from_secs(60);

fn disk(cluster: &Cluster, id: NodeId, name: &str) -> PathBuf {
    cluster.folder().join(format!("{name}-{id}"))
}

fn use_disks(cluster: &mut Cluster, id: NodeId, names: &[&str]) {
    let paths =
        Vec::from_iter(names.iter().map(|name| disk(cluster, id, name).display().to_string()));
    cluster.node_mut(id).set_property("log.dirs", &paths.join(","));
}

/// Runs a line of shell with `from` as `$1` and `to` as `$2`.
pub fn shell(line: &str, from: &Path, to: &Path) {
    let ended = Command::new("sh").args(["-c", line, "-"]).args([from, to]).status();
    assert!(ended.expect("there is a shell").success(), "{line}");
}

/// Three stopped nodes with the disks `old` and `kept`. The topic lies on `old`, and the preferred replica lacks the
/// second half of its 20 records.
fn stopped_cluster() -> Cluster {
    let mut cluster = Cluster::format(&Options::three().with("min.insync.replicas", "2"));
    for id in cluster.ids() {
        let metadata = cluster.node(id).data().display().to_string();
        cluster.node_mut(id).set_property("metadata.log.dir", &metadata);
        use_disks(&mut cluster, id, &["old"]);
    }
    cluster.start_all();
    cluster.tool_output("topics create orders --replica-assignment 1:2:3").expect("a live cluster");
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 0..10);
    for id in cluster.ids() {
        cluster.stop(id);
        use_disks(&mut cluster, id, &["old", "kept"]);
        cluster.restart(id);
        cluster.wait_in_sync("orders", MINUTE);
    }
    cluster.stop(1);
    produce(&cluster, 10..20);
    cluster.stop(2);
    cluster.stop(3);
    cluster
}

fn expect_all_records_without_a_copy(cluster: &mut Cluster) {
    cluster.start_all();
    cluster.wait_in_sync("orders", MINUTE);
    let consume = "consume orders --from-beginning --max-messages 20 --timeout-ms 30000";
    assert_eq!(cluster.tool_output(consume).expect("the records come").lines().count(), 20);
    for (id, name) in cluster.ids().into_iter().flat_map(|id| [(id, "kept"), (id, "new")]) {
        for entry in fs::read_dir(disk(cluster, id, name)).into_iter().flatten() {
            let path = entry.expect("it can be listed").path();
            assert!(
                !path.to_string_lossy().ends_with("-stray"),
                "{} was set aside",
                path.display()
            );
        }
    }
}

#[test]
fn a_whole_directory_is_copied() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = stopped_cluster();
    for id in cluster.ids() {
        shell(
            r#"mkdir "$2" && cp -a "$1"/. "$2"/"#,
            &disk(&cluster, id, "old"),
            &disk(&cluster, id, "new"),
        );
        use_disks(&mut cluster, id, &["new", "kept"]);
    }
    expect_all_records_without_a_copy(&mut cluster);
}

#[test]
fn folders_leave_a_disk_that_is_dropped() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = stopped_cluster();
    for id in cluster.ids() {
        shell(r#"mv "$1"/*-[0-9]* "$2"/"#, &disk(&cluster, id, "old"), &disk(&cluster, id, "kept"));
        use_disks(&mut cluster, id, &["kept"]);
    }
    expect_all_records_without_a_copy(&mut cluster);
}

/// The other side: a replica that is gone with its disk does not lead.
#[test]
fn the_last_leader_drops_its_disk_without_moving_the_folder() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = stopped_cluster();
    for id in cluster.ids() {
        if id != 3 {
            shell(
                r#"mv "$1"/*-[0-9]* "$2"/"#,
                &disk(&cluster, id, "old"),
                &disk(&cluster, id, "kept"),
            );
        }
        use_disks(&mut cluster, id, &["kept"]);
    }
    expect_all_records_without_a_copy(&mut cluster);
}
