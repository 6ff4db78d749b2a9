//! Node 2 is down while nodes 1 and 3 go on. Then node 1 goes back to a snapshot, and forms a quorum with
//! node 2 before node 3 returns. The snapshot is from the moment at which node 2 failed. That looks like a
//! power cut, so the cluster serves without the newest records.
//! Node 3 must not take its own for those that were written since, and must keep them.

use std::fs;
use std::time::Duration;

use millrace_testkit::{Cluster, Options, replicas, wait};

use crate::majority_lost_for_good::produce;
use crate::one_wrong_node::damage::copy;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn snapshot_while_a_voter_is_away() {
    let options = Options::three().with("min.insync.replicas", "2");
    if !options.system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options);
    cluster.tool_output("topics create orders --partitions 1 --replication-factor 3").unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 0..10);
    cluster.wait_voters_caught_up(MINUTE);
    (1..=3).for_each(|id| cluster.pause(id));
    let data = cluster.node(1).data().to_owned();
    let snapshot = cluster.folder().join("snapshot");
    copy(&data, &snapshot);
    (1..=3).for_each(|id| cluster.kill(id));

    start_together(&mut cluster, [1, 3]);
    produce(&cluster, 100..110);
    [1, 3].into_iter().for_each(|id| cluster.stop(id));
    fs::remove_dir_all(&data).unwrap();
    copy(&snapshot, &data);

    // The same steps follow, which would give the same terms and leader epochs.
    start_together(&mut cluster, [1, 2]);
    produce(&cluster, 200..210);
    cluster.node_mut(3).start();
    let mut is_restarted = false;
    wait::until("node 3 to be in sync", MINUTE, || {
        if !is_restarted && cluster.node(3).output().contains("restart this node") {
            is_restarted = true;
            cluster.kill(3);
            cluster.node_mut(3).start();
        }
        let states = cluster.admin().partitions("orders")?;
        if states[0].isr.len() == 3 { Ok(()) } else { Err(format!("{states:?}")) }
    });
    wait::until("identical replicas", MINUTE, || {
        replicas::differences(&cluster, "orders").into_iter().next().map_or(Ok(()), Err)
    });
    let read = cluster.tool_output("consume orders --from-beginning --max-messages 20").unwrap();
    let numbers = Vec::from_iter(read.lines().map(|line| line.parse::<u32>().unwrap()));
    assert_eq!(numbers, Vec::from_iter((0..10).chain(200..210)));
    let said = cluster.tool_output("doctor").unwrap_or_else(|said| said);
    assert!(said.contains("[set-aside]"), "{said}");
}

fn start_together(cluster: &mut Cluster, ids: [i32; 2]) {
    ids.into_iter().for_each(|id| cluster.node_mut(id).start());
    ids.into_iter().for_each(|id| cluster.wait_started(id));
}
