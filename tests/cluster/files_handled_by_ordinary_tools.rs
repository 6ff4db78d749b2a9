//! An operator moves, copies and cleans data directories with ordinary tools. No record is lost, no deleted
//! one comes back, and no log is copied anew.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use millrace_testkit::admin::NodeId;
use millrace_testkit::{Cluster, Options, replicas, wait};
use millrace_tests::stored;

use crate::data_moved_to_another_disk::shell;
use crate::majority_lost_for_good::produce;

const MINUTE: Duration = Duration::from_secs(60);
/// The records before this one are deleted. It lies within a segment.
const START: u32 = 15;

/// Commands that take a stopped node's directory `$1` to the place `$2`.
const HANDLINGS: [&str; 4] = [
    r#"mkdir "$2" && mv "$1"/* "$2"/"#,
    r#"find "$1" -name '*.deleted' -delete && mv "$1" "$2""#,
    r#"cp -r "$1" "$2""#,
    r#"mkdir "$2" && tar -C "$1" -cf - . | tar -C "$2" -xmf -"#,
];

/// A cluster whose topic has the records from [`START`] to 29, in segments of ten.
fn filled_cluster(options: Options, assignment: &str) -> Cluster {
    let cluster = Cluster::start(&options.with("log.roll.ms", "1"));
    cluster
        .tool_output(&format!("topics create orders --replica-assignment {assignment}"))
        .expect("a live cluster");
    cluster.wait_in_sync("orders", MINUTE);
    [0..10, 10..20, 20..30].into_iter().for_each(|numbers| produce(&cluster, numbers));
    let offsets = cluster.folder().join("offsets.json");
    let partition = serde_json::json!({"topic": "orders", "partition": 0, "offset": START});
    fs::write(&offsets, format!(r#"{{"partitions": [{partition}], "version": 1}}"#))
        .expect("the folder exists");
    let delete = format!("records delete --offset-json-file {}", offsets.display());
    cluster.tool_output(&delete).expect("a live cluster");
    cluster
}

fn expect_records(cluster: &Cluster, expected: Range<u32>) {
    let count = expected.len();
    let line = format!("consume orders --from-beginning --max-messages {count} --timeout-ms 30000");
    let read = cluster.tool_output(&line).expect("a live cluster");
    let numbers = read.lines().map(|line| line.parse::<u32>().expect("a number"));
    assert_eq!(Vec::from_iter(numbers), Vec::from_iter(expected));
}

fn lead(cluster: &Cluster, leader: NodeId) {
    let replicas = [vec![leader], cluster.all_but(leader)].concat();
    wait::until("the new leader", MINUTE, || {
        cluster.admin().reassign("orders", &[(0, Some(replicas.clone()))])?;
        let elected = cluster.admin().elect_preferred("orders", &[0]);
        if cluster.leader_of("orders", 0) == leader { Ok(()) } else { Err(format!("{elected:?}")) }
    });
}

/// Handles the directory of a stopped node. It gets its path back, as if the new disk were mounted there.
fn handle(cluster: &Cluster, id: NodeId, line: &str) {
    let data = cluster.node(id).data();
    let new = cluster.folder().join("new");
    shell(line, data, &new);
    shell(r#"rm -rf "$2" && mv "$1" "$2""#, &new, data);
}

#[test]
fn the_directories_of_three_nodes_are_moved_cleaned_and_copied() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let options = Options::three()
        .with("min.insync.replicas", "2")
        .with("auto.leader.rebalance.enable", "false");
    let mut cluster = filled_cluster(options, "1:2:3");
    let mut end = 30;
    for line in HANDLINGS {
        cluster.ids().into_iter().for_each(|id| cluster.stop(id));
        cluster.ids().into_iter().for_each(|id| handle(&cluster, id, line));
        cluster.start_all();
        cluster.wait_in_sync("orders", MINUTE);
        cluster.ids().into_iter().for_each(|id| stored::expect_whole_logs(&cluster, id));

        cluster.kill(3);
        handle(&cluster, 3, line);
        produce(&cluster, end..end + 10);
        end += 10;
        cluster.restart(3);
        cluster.wait_in_sync("orders", MINUTE);
        for id in cluster.ids() {
            lead(&cluster, id);
            expect_records(&cluster, START..end);
            stored::expect_whole_logs(&cluster, id);
        }
    }
    assert_eq!(replicas::differences(&cluster, "orders"), Vec::<String>::new());
}

/// A backup reads one file after the other, so its files are from different moments. It lists a folder before it
/// reads the manifest, so it has no segment that began later.
#[test]
fn a_single_node_is_restored_from_a_backup_that_was_taken_while_it_ran() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let options = Options::three()
        .nodes(1)
        .with("replica.high.watermark.checkpoint.interval.ms", "50")
        .with("log.flush.offset.checkpoint.interval.ms", "50");
    let mut cluster = filled_cluster(options, "1");
    let early = snapshot(&mut cluster, "early", 30);
    [30..40, 40..50].into_iter().for_each(|numbers| produce(&cluster, numbers));
    let late = snapshot(&mut cluster, "late", 50);

    // The files that the backup has read late, and where its records end.
    let backups = [
        ("meta.properties", 30),
        ("millrace.replicas", 30),
        ("orders-0/manifest", 30),
        ("millrace.replicas orders-0/manifest", 30),
        ("orders-0/*", 50),
    ];
    let data = cluster.node(1).data().to_owned();
    for (late_files, end) in backups {
        eprintln!("restoring the backup that has read {late_files} late");
        cluster.stop(1);
        shell(r#"rm -r "$2" && cp -r "$1" "$2""#, &early, &data);
        shell(&format!(r#"cd "$1" && cp --parents {late_files} "$2""#), &late, &data);
        cluster.restart(1);
        expect_records(&cluster, START..end);
        produce(&cluster, end..end + 1);
        cluster.stop(1);
        cluster.restart(1);
        expect_records(&cluster, START..end + 1);
        stored::expect_whole_logs(&cluster, 1);
    }
}

/// Copies the directory of the running node, once its table has the high watermark `end`.
fn snapshot(cluster: &mut Cluster, name: &str, end: i64) -> PathBuf {
    let data = cluster.node(1).data().to_owned();
    stored::wait_high_watermark(&data, "orders", 0, end);
    let copy = cluster.folder().join(name);
    cluster.pause(1);
    shell(r#"cp -r "$1" "$2""#, &data, &copy);
    cluster.resume(1);
    copy
}
