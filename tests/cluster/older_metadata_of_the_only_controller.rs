//! The procedure "The only controller" of `docs/operate/lost-majority.md`: the metadata is put back from a copy, and
//! the logs have records of later leader epochs.

use std::fs;
use std::time::Duration;

use millrace_testkit::{Cluster, Options};

use crate::majority_lost_for_good::{produce, recover};
use crate::one_wrong_node::damage::copy;

const MINUTE: Duration = Duration::from_secs(60);
const METADATA: &str = "__millrace_metadata";

/// The properties with which the manual turns deletion off.
const NO_DELETION: [(&str, &str); 2] =
    [("log.initial.task.delay.ms", "31536000000"), ("log.cleaner.enable", "false")];
const KEEP_ALL: &str = "configs --alter --topic orders --add-config retention.ms=-1";

/// Starts a cluster whose only controller is node 1, and copies its metadata while it is stopped. In the copy,
/// records expire at once.
fn start_and_copy(options: Options, replicas: &str) -> Cluster {
    let mut cluster = Cluster::start(&options.with("log.retention.check.interval.ms", "50"));
    let create =
        format!("topics create orders --replica-assignment {replicas} --config retention.ms=1");
    cluster.tool_output(&create).expect("a topic");
    cluster.wait_in_sync("orders", MINUTE);
    stop_all(&mut cluster);
    copy(&cluster.node(1).data().join(METADATA), &cluster.folder().join("copy"));
    start_with(&mut cluster, &NO_DELETION);
    keep_all_and_restart(&mut cluster);
    produce(&cluster, 0..10);
    cluster
}

fn start_with(cluster: &mut Cluster, properties: &[(&str, &str)]) {
    for id in cluster.ids() {
        properties.iter().for_each(|(name, value)| cluster.node_mut(id).set_property(name, value));
    }
    cluster.start_all();
    cluster.wait_in_sync("orders", MINUTE);
}

fn keep_all_and_restart(cluster: &mut Cluster) {
    cluster.tool_output(KEEP_ALL).expect("the setting is changed");
    stop_all(cluster);
    start_with(cluster, &[("log.initial.task.delay.ms", "0"), ("log.cleaner.enable", "true")]);
}

fn stop_all(cluster: &mut Cluster) {
    for id in cluster.ids().into_iter().rev() {
        if cluster.node_mut(id).is_running() {
            cluster.stop(id);
        }
    }
}

/// Follows the manual. It has the command run once more for each recovery since the copy.
fn put_back(cluster: &mut Cluster, earlier_recoveries: usize) {
    stop_all(cluster);
    let metadata = cluster.node(1).data().join(METADATA);
    fs::remove_dir_all(&metadata).expect("the metadata is removed");
    copy(&cluster.folder().join("copy"), &metadata);
    for _ in 0..=earlier_recoveries {
        let said = recover(cluster, "--yes").expect("a recovery");
        assert!(said.contains("Controller 1 has raised all epochs"), "{said}");
        assert!(NO_DELETION.iter().all(|(name, value)| said.contains(&format!("{name}={value}"))));
    }
    start_with(cluster, &NO_DELETION);
    keep_all_and_restart(cluster);
}

/// Consumers get the numbers below `end`, and no replica was called damaged or has set records aside.
fn expect_whole(cluster: &Cluster, end: u32) {
    let line = format!("consume orders --from-beginning --max-messages {end} --timeout-ms 60000");
    let read = cluster.tool_output(&line).expect("the records");
    assert_eq!(Vec::from_iter(read.lines()), Vec::from_iter((0..end).map(|n| n.to_string())));
    for node in cluster.ids().into_iter().map(|id| cluster.node(id)) {
        assert!(!node.output().contains("is damaged"), "{}", node.output());
        let mut names = fs::read_dir(node.data())
            .expect("a folder")
            .map(|entry| entry.expect("an entry").file_name());
        assert!(names.all(|name| !name.to_string_lossy().ends_with("-stray")));
    }
}

#[test]
fn the_replica_that_the_copy_calls_in_sync_has_fallen_behind() {
    let options = Options::three().controllers(1).with("min.insync.replicas", "1");
    if !options.system.is_millrace() {
        return;
    }
    // Broker 2 stops after broker 3, so the copy has it alone in the ISR.
    let mut cluster = start_and_copy(options, "2:3");
    produce(&cluster, 10..20);
    cluster.stop(2);
    produce(&cluster, 20..30);
    put_back(&mut cluster, 0);
    produce(&cluster, 30..40);
    expect_whole(&cluster, 40);
}

#[test]
fn a_single_node_goes_back_to_the_same_copy_twice() {
    let options = Options::three().nodes(1);
    if !options.system.is_millrace() {
        return;
    }
    let mut cluster = start_and_copy(options, "1");
    for (recoveries, first) in [(0, 10), (1, 20)] {
        cluster.stop(1);
        cluster.restart(1);
        produce(&cluster, first..first + 10);
        put_back(&mut cluster, recoveries);
        expect_whole(&cluster, first + 10);
    }
}
