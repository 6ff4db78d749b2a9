//! The drill of `docs/operate/lost-majority.md`: two of three nodes lose their disks, and the survivor's
//! metadata is older than its records. All records are read back, and the quorum has three voters again.

use std::fs::{self, File};
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use millrace_testkit::{Cluster, Options, wait};

use crate::one_wrong_node::damage::copy;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn majority_lost_for_good() {
    let mut cluster = Cluster::start(&Options::three());
    cluster.tool_output("topics create orders --partitions 3 --replication-factor 3").unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    cluster.wait_voters_caught_up(MINUTE);
    let metadata = cluster.node(1).data().join("__millrace_metadata");
    let files = fs::read_dir(&metadata).unwrap().map(|file| file.unwrap().path());
    let old = Vec::from_iter(files.map(|file| (fs::read(&file).unwrap(), file)));
    // These records have leader epochs and producer ids that the old metadata does not know.
    for (id, numbers) in [(2, 0..50), (3, 50..100)] {
        cluster.stop(id);
        cluster.restart(id);
        cluster.wait_in_sync("orders", MINUTE);
        produce(&cluster, numbers);
    }
    cluster.kill(2);
    cluster.kill(3);
    let cluster_id = cluster.cluster_id().to_owned();
    for id in [2, 3] {
        cluster.node_mut(id).wipe();
        cluster.node(id).format(&cluster_id);
        cluster.node_mut(id).start();
    }
    for line in ["doctor", "quorum describe --status"] {
        wait::until("the cause to be named", MINUTE, || {
            let said = cluster.tool_output(line).unwrap_or_else(|said| said);
            let is_named = said.contains("controllers 2") && said.contains("run without metadata");
            if is_named && said.contains("millrace quorum recover") { Ok(()) } else { Err(said) }
        });
    }
    let refusal = recover(&cluster, "--yes").unwrap_err();
    assert!(refusal.contains("stop"), "{refusal}");
    (1..=3).for_each(|id| cluster.kill(id));
    old.iter().for_each(|(content, file)| fs::write(file, content).unwrap());

    let shown = recover(&cluster, "--dry-run").unwrap();
    assert!(shown.contains("Other voters:   2, 3") && shown.contains("may be lost"), "{shown}");
    let done = recover(&cluster, "--yes").unwrap();
    assert!(done.contains("Controller 1 is now the only voter"), "{done}");
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.wait_in_sync("orders", MINUTE);
    wait_three_voters(&cluster);
    produce(&cluster, 100..150);
    cluster.kill(1);
    produce(&cluster, 150..200);
    let consume = "consume orders --from-beginning --max-messages 200 --timeout-ms 60000";
    let read = cluster.tool_output(consume).unwrap();
    let mut numbers = Vec::from_iter(read.lines().map(|line| line.parse::<u32>().unwrap()));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..200));
}

#[test]
fn empty_nodes_do_not_replace_a_survivor_that_was_out_of_sync() {
    let mut cluster = Cluster::start(&Options::three());
    cluster.tool_output("topics create orders --replica-assignment 2:3:1,3:2:1").unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 0..50);
    cluster.stop(1);
    for id in [2, 3] {
        cluster.kill(id);
        cluster.node_mut(id).wipe();
        cluster.node(id).format(cluster.cluster_id());
    }
    recover(&cluster, "--yes").unwrap();
    (1..=3).for_each(|id| cluster.restart(id));
    wait_three_voters(&cluster);
    cluster.tool_output("leader-election --election-type unclean --all-topic-partitions").unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    let consume = "consume orders --from-beginning --max-messages 50 --timeout-ms 30000";
    assert_eq!(cluster.tool_output(consume).unwrap().lines().count(), 50);
}

#[test]
fn a_recovery_beside_a_living_majority_is_refused() {
    let mut cluster = Cluster::start(&Options::three());
    cluster.tool_output("topics create orders --replica-assignment 1:2:3").unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 0..10);
    cluster.kill(1);
    produce(&cluster, 10..20);
    recover(&cluster, "--yes").unwrap();

    expect_end(&mut cluster, "still have their metadata");
    produce(&cluster, 20..30);
    cluster.kill(3);
    expect_end(&mut cluster, "controllers [2] still have their metadata");
    cluster.restart(3);

    let data = cluster.node(1).data().to_owned();
    let recovered = cluster.folder().join("recovered");
    copy(&data, &recovered);
    fs::remove_dir_all(data.join("__millrace_metadata")).unwrap();
    cluster.restart(1);
    cluster.wait_in_sync("orders", MINUTE);
    cluster.wait_voters_caught_up(MINUTE);
    let read = cluster.tool_output("consume orders --from-beginning --max-messages 30").unwrap();
    assert_eq!(Vec::from_iter(read.lines()), Vec::from_iter((0..30).map(|n| n.to_string())));

    // The others forget the directory when the node gets a new disk.
    cluster.kill(1);
    cluster.node_mut(1).wipe();
    cluster.node(1).format(cluster.cluster_id());
    cluster.restart(1);
    cluster.wait_in_sync("orders", MINUTE);
    wait_three_voters(&cluster);
    cluster.kill(1);
    fs::remove_dir_all(&data).unwrap();
    copy(&recovered, &data);
    expect_end(&mut cluster, "still have their metadata");
}

#[test]
fn a_broker_that_outlives_a_recovery_keeps_the_topics_that_it_forgets() {
    let mut cluster = Cluster::start(&Options::three());
    cluster.wait_voters_caught_up(MINUTE);
    cluster.stop(1);
    cluster.tool_output("topics create orders --replica-assignment 2:3").unwrap();
    produce(&cluster, 0..10);
    cluster.kill(3);
    cluster.pause(2);
    recover(&cluster, "--yes").unwrap();
    let data = cluster.node(1).data().to_owned();
    let snapshot = cluster.folder().join("snapshot");
    copy(&data, &snapshot);
    cluster.restart(1);
    cluster.resume(2);
    wait::until("node 2 to set the log aside", MINUTE, || {
        let entries = fs::read_dir(cluster.node(2).data()).unwrap().flatten();
        let names = Vec::from_iter(entries.map(|entry| entry.file_name().into_string().unwrap()));
        let is_kept = |name: &String| name.starts_with("orders-0.") && name.ends_with("-stray");
        if names.iter().any(is_kept) { Ok(()) } else { Err(format!("{names:?}")) }
    });

    // Voters that have joined since do not speak against the recovery, but outdate its snapshot.
    cluster.restart(3);
    wait_three_voters(&cluster);
    cluster.kill(1);
    fs::remove_dir_all(&data).unwrap();
    copy(&snapshot, &data);
    expect_end(&mut cluster, "the quorum has grown since");
    cluster.restart(1);
    cluster.wait_voters_caught_up(MINUTE);
}

fn wait_three_voters(cluster: &Cluster) {
    wait::until("three voters", MINUTE, || match cluster.admin().quorum()? {
        quorum if quorum.voters.len() == 3 => Ok(()),
        quorum => Err(format!("{quorum:?}")),
    });
    cluster.wait_voters_caught_up(MINUTE);
}

/// Starts node 1, which must end for this cause.
fn expect_end(cluster: &mut Cluster, cause: &str) {
    cluster.node_mut(1).start();
    let ended = cluster.node_mut(1).wait_ended(MINUTE).map(|status| status.code());
    let said = cluster.node(1).output();
    assert_eq!(ended, Some(Some(1)), "{said}");
    assert!(said.contains(cause), "{said}");
}

/// Runs the command on node 1. Returns its output, or its errors if it fails.
pub fn recover(cluster: &Cluster, option: &str) -> Result<String, String> {
    let mut command = Command::new(cluster.tool("quorum").get_program());
    command.args(["quorum", "recover", option, "--config"]).arg(cluster.node(1).properties_file());
    let ended = command.output().expect("the binary runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if ended.status.success() { Ok(text(&ended.stdout)) } else { Err(text(&ended.stderr)) }
}

/// Writes these numbers to `orders`.
pub fn produce(cluster: &Cluster, numbers: Range<u32>) {
    let input = cluster.folder().join("input");
    fs::write(&input, String::from_iter(numbers.map(|n| format!("{n}:{n}\n"))))
        .expect("the folder exists");
    let line = "produce orders --property parse.key=true --property key.separator=:";
    let input = File::open(input).expect("it was just written");
    let ended = cluster.tool(line).stdin(input).output().expect("the binary runs");
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
}
