//! A node starts while one of its disks is not mounted. It formats nothing, and has all records when
//! the disk is back.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use millrace_testkit::admin::{NewTopic, NodeId};
use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::load::send_one;

use crate::majority_lost_for_good::produce;

const MINUTE: Duration = Duration::from_secs(60);
const PARTITIONS: i32 = 4;
const LIST: &str = "millrace.directories";

/// Makes a topic with one replica on `node`, and a record in each partition.
fn fill(cluster: &Cluster, node: NodeId) {
    let topic = NewTopic {
        name: "orders",
        assignment: vec![vec![node]; PARTITIONS as usize],
        partitions: PARTITIONS,
        replication: 1,
        configs: vec![("min.insync.replicas", "1")],
    };
    cluster.admin().create_topic(&topic).expect("a live cluster");
    expect_ends(cluster, 0);
}

/// Each partition takes its next record at `end`.
fn expect_ends(cluster: &Cluster, end: i64) {
    cluster.wait_in_sync("orders", MINUTE);
    for index in 0..PARTITIONS {
        let send = || send_one(&cluster.bootstrap(), "orders", index, b"record", "all");
        assert_eq!(wait::until("an acknowledgement", MINUTE, send), end, "partition {index}");
    }
}

/// Leaves an empty mount point. Returns where the disk is.
fn unmount(directory: &Path) -> PathBuf {
    let away = directory.with_extension("away");
    fs::rename(directory, &away).expect("it can be moved");
    fs::create_dir(directory).expect("the place is free");
    away
}

fn mount(away: &Path, directory: &Path) {
    fs::remove_dir_all(directory).expect("the mount point is there");
    fs::rename(away, directory).expect("it can be moved");
}

fn expect_refusal(cluster: &mut Cluster, empty: &Path, why: &str) {
    let node = cluster.node_mut(1);
    node.start();
    assert_eq!(node.wait_ended(MINUTE).expect("the start is refused").code(), Some(1));
    let said = node.output();
    let refusal = format!("The directory {} is not formatted, and {why}", empty.display());
    assert!(
        said.contains(&refusal) && said.contains("millrace format --ignore-formatted"),
        "{said}"
    );
    assert_eq!(fs::read_dir(empty).into_iter().flatten().count(), 0, "nothing is written");
}

fn set_log_dirs(cluster: &mut Cluster, directories: &[&PathBuf]) {
    let paths = Vec::from_iter(directories.iter().map(|path| path.display().to_string()));
    cluster.node_mut(1).set_property("log.dirs", &paths.join(","));
}

#[test]
fn each_of_several_disks_is_missed() {
    let mut cluster = Cluster::format(&Options::three().nodes(1));
    let [first, second, third] = ["one", "two", "three"].map(|name| cluster.folder().join(name));
    let metadata = cluster.node(1).data().to_owned();
    cluster.node_mut(1).set_property("metadata.log.dir", &metadata.display().to_string());
    set_log_dirs(&mut cluster, &[&first, &second]);
    cluster.start_all();
    fill(&cluster, 1);
    cluster.stop(1);
    for directory in [&first, &second, &metadata] {
        let away = unmount(directory);
        expect_refusal(&mut cluster, directory, "this node had data there");
        mount(&away, directory);
    }

    // A wrong path is no new disk.
    set_log_dirs(&mut cluster, &[&first, &third]);
    expect_refusal(&mut cluster, &third, "this node lacks its directory");

    set_log_dirs(&mut cluster, &[&first, &second, &third]);
    cluster.restart(1);
    expect_ends(&cluster, 1);
    cluster.stop(1);

    // The disk was replaced.
    fs::remove_dir_all(&third).expect("it was formatted");
    expect_refusal(&mut cluster, &third, "this node had data there");
    cluster.node(1).format(cluster.cluster_id());
    cluster.restart(1);
    cluster.stop(1);

    // It is dropped on purpose, and later another one is added.
    fs::remove_dir_all(&third).expect("it was formatted");
    for directories in [&[&first, &second][..], &[&first, &second, &third]] {
        set_log_dirs(&mut cluster, directories);
        cluster.restart(1);
        cluster.stop(1);
    }

    // Older releases keep no list.
    for directory in [&first, &second, &third, &metadata] {
        fs::remove_file(directory.join(LIST)).expect("each directory has the list");
    }
    let away = unmount(&second);
    expect_refusal(&mut cluster, &second, "this node may have had data there");

    // A script formats the mount point all the same. The logs made there have no record.
    cluster.node(1).format(cluster.cluster_id());
    cluster.restart(1);
    cluster.wait_in_sync("orders", MINUTE);
    cluster.stop(1);
    mount(&away, &second);
    cluster.restart(1);
    expect_ends(&cluster, 2);
}

/// Such a node cannot know that it had a disk.
#[test]
fn the_only_disk_is_taken_back() {
    let mut cluster = Cluster::start(&Options::three());
    let victim = cluster.other_than(cluster.controller());
    fill(&cluster, victim);
    cluster.stop(victim);
    let data = cluster.node(victim).data().to_owned();
    let away = unmount(&data);
    cluster.node(victim).format(cluster.cluster_id());
    cluster.restart(victim);
    cluster.wait_in_sync("orders", MINUTE);
    cluster.stop(victim);
    mount(&away, &data);
    cluster.restart(victim);
    expect_ends(&cluster, 1);
}

#[test]
fn the_last_leader_misses_its_disk_once_and_the_other_eligible_replica_loses_its_own() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::format(&Options::three().with("min.insync.replicas", "2"));
    let logs = |cluster: &Cluster, id: NodeId| cluster.folder().join(format!("logs-{id}"));
    for id in cluster.ids() {
        let [metadata, logs] = [cluster.node(id).data().to_owned(), logs(&cluster, id)];
        cluster.node_mut(id).set_property("metadata.log.dir", &metadata.display().to_string());
        cluster.node_mut(id).set_property("log.dirs", &logs.display().to_string());
    }
    cluster.start_all();
    cluster.tool_output("topics create orders --replica-assignment 1:2:3").unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 0..10);
    cluster.stop(3);
    produce(&cluster, 10..20);
    cluster.stop(2);
    cluster.stop(1);

    let away = unmount(&logs(&cluster, 1));
    cluster.node(1).format(cluster.cluster_id());
    [1, 3].into_iter().for_each(|id| cluster.node_mut(id).start());
    [1, 3].into_iter().for_each(|id| cluster.wait_started(id));
    cluster.stop(1);
    mount(&away, &logs(&cluster, 1));
    cluster.restart(1);
    unmount(&logs(&cluster, 2));
    cluster.node(2).format(cluster.cluster_id());
    cluster.restart(2);
    cluster.wait_in_sync("orders", MINUTE);
    let consume = "consume orders --from-beginning --max-messages 20 --timeout-ms 30000";
    assert_eq!(cluster.tool_output(consume).unwrap().lines().count(), 20);
}

#[test]
fn a_damaged_or_missing_identity_is_restored_unless_the_directory_was_emptied() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three().nodes(1));
    fill(&cluster, 1);
    let file = cluster.node(1).data().join("meta.properties");
    let identity = fs::read_to_string(&file).unwrap();
    let flipped = identity.replace("node.id", "nodd.id");
    for (end, damaged) in (1..).zip([Some(""), Some(&flipped), None]) {
        cluster.stop(1);
        damaged.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
        // Start scripts format first.
        if end == 2 {
            cluster.node(1).format(cluster.cluster_id());
        }
        cluster.restart(1);
        expect_ends(&cluster, end);
        assert_eq!(fs::read_to_string(&file).unwrap(), identity);
    }
    cluster.stop(1);
    let emptied =
        Command::new("sh").args(["-c", "rm -r ./*"]).current_dir(cluster.node(1).data()).status();
    assert!(emptied.unwrap().success());
    cluster.node(1).format(cluster.cluster_id());
    assert_ne!(fs::read_to_string(&file).unwrap(), identity);
}
