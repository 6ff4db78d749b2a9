//! A cluster grows from node 1 to three voters. After a power cut node 1 goes back to a snapshot from when it
//! was alone, and serves by itself. What it commits then must not replace the records of the others.

use std::fs;
use std::path::Path;
use std::time::Duration;

use millrace_testkit::{Cluster, Options, replicas, wait};

use crate::majority_lost_for_good::produce;
use crate::one_wrong_node::damage::copy;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn snapshot_of_the_only_voter() {
    let options = Options::three().controllers(3).spare(2).with("min.insync.replicas", "2");
    if !options.system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options);
    eventually(&cluster, "features upgrade --feature kraft.version=1");
    cluster.tool_output("topics create orders --partitions 1 --replication-factor 1").unwrap();
    produce(&cluster, 0..10);
    cluster.stop(1);
    let data = cluster.node(1).data().to_owned();
    let snapshot = cluster.folder().join("snapshot");
    copy(&data, &snapshot);
    cluster.restart(1);

    grow(&mut cluster);
    produce(&cluster, 100..110);
    (1..=3).for_each(|id| cluster.kill(id));
    fs::remove_dir_all(&data).unwrap();
    copy(&snapshot, &data);

    // Node 1 knows no other controller. The clean stop stores its high watermark.
    cluster.restart(1);
    produce(&cluster, 200..215);
    cluster.stop(1);
    cluster.restart(1);
    [2, 3].into_iter().for_each(|id| cluster.node_mut(id).start());
    assert!(cluster.node_mut(1).wait_ended(MINUTE).is_some(), "node 1 goes on by itself");
    let others = [2, 3].map(|id| format!("127.0.0.1:{}", cluster.node(id).controller_port()));
    cluster.node_mut(1).change_properties(|properties| {
        properties.remove("controller.quorum.voters");
        properties.set("controller.quorum.bootstrap.servers", others.join(","));
    });
    cluster.node_mut(1).start();
    (1..=3).for_each(|id| cluster.wait_started(id));

    cluster.wait_in_sync("orders", MINUTE);
    wait::until("identical replicas", MINUTE, || {
        replicas::differences(&cluster, "orders").into_iter().next().map_or(Ok(()), Err)
    });
    let read = cluster.tool_output("consume orders --from-beginning --max-messages 20").unwrap();
    let numbers = Vec::from_iter(read.lines().map(|line| line.parse::<u32>().unwrap()));
    assert_eq!(numbers, Vec::from_iter((0..10).chain(100..110)));
    assert!(has_stray(&data), "nothing is set aside");
}

/// A crash just after the second voter has joined leaves the marks of the only voter in all folders.
#[test]
fn marks_of_the_only_voter_that_a_crash_has_left() {
    let options = Options::three();
    if !options.system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options);
    cluster.tool_output("topics create orders --partitions 1 --replication-factor 3").unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 0..10);
    cluster.kill(1);
    let data = cluster.node(1).data().to_owned();
    let marks = ["__millrace_metadata/only-voter", "millrace.only-voter"].map(|at| data.join(at));
    marks.iter().for_each(|mark| fs::write(mark, "").unwrap());

    cluster.restart(1);
    cluster.wait_in_sync("orders", MINUTE);
    assert!(marks.iter().all(|mark| !mark.exists()), "a mark is left");
    assert!(!has_stray(&data), "sound logs were set aside");
}

fn has_stray(data: &Path) -> bool {
    let mut entries = fs::read_dir(data).expect("the node has its directory").flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().ends_with("-stray"))
}

/// Nodes 2 and 3 become voters and replicas.
fn grow(cluster: &mut Cluster) {
    for id in [2, 3] {
        cluster.join(id);
        eventually(cluster, &format!("quorum add-controller --controller-id {id}"));
    }
    let moves = [(0, Some(vec![1, 2, 3]))];
    wait::until("the move to begin", MINUTE, || cluster.admin().reassign("orders", &moves));
    wait::until("three replicas in sync", MINUTE, || {
        let states = cluster.admin().partitions("orders")?;
        if states[0].isr.len() == 3 { Ok(()) } else { Err(format!("{states:?}")) }
    });
    cluster.wait_voters_caught_up(MINUTE);
}

fn eventually(cluster: &Cluster, line: &str) {
    wait::until(line, MINUTE, || cluster.tool_output(line));
}
