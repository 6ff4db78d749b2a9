//! A cluster grows from node 1 to three voters. After a power cut node 1 goes back to a snapshot from when it
//! was alone, and serves by itself. What it commits then must not replace the records of the others.

use std::fs;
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
    let mut names = fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(names.any(|name| name.to_string_lossy().ends_with("-stray")), "nothing is set aside");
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
