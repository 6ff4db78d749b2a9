//! The procedures of `docs/operate/restore-nodes.md`: each node is stopped, copied and started in turn while a
//! producer writes. Later all nodes go back to these copies.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use millrace_testkit::admin::NodeId;
use millrace_testkit::{Cluster, Options, replicas, wait};
use serde_json::Value;

use crate::majority_lost_for_good::produce;

const MINUTE: Duration = Duration::from_secs(60);

/// The producer writes this many records at once.
const BATCH: u32 = 12;

/// A record that is written after the restore.
const AFTERWARDS: u32 = 1_000_000;

/// Writes the numbers from 0 on to `orders`.
struct Producer {
    /// All numbers below this one are acknowledged.
    acknowledged: Arc<AtomicU32>,
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Producer {
    fn start(cluster: &Cluster) -> Producer {
        let acknowledged = Arc::new(AtomicU32::new(0));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let mut command =
            cluster.tool("produce orders --property parse.key=true --property key.separator=:");
        let input = cluster.folder().join("load");
        let end = acknowledged.clone();
        let stop = is_stopped.clone();
        let thread = thread::spawn(move || {
            while !stop.load(Ordering::SeqCst) {
                let first = end.load(Ordering::SeqCst);
                let lines = (first..first + BATCH).map(|number| format!("{number}:{number}\n"));
                fs::write(&input, String::from_iter(lines)).expect("the folder exists");
                let file = File::open(&input).expect("it was just written");
                let ended = command.stdin(file).output().expect("the binary runs");
                assert!(ended.status.success(), "{ended:?}");
                end.store(first + BATCH, Ordering::SeqCst);
            }
        });
        Producer { acknowledged, is_stopped, thread }
    }

    /// Waits for some more records, and returns how many are acknowledged.
    fn wait_for_more(&self) -> u32 {
        let wanted = self.acknowledged.load(Ordering::SeqCst) + 4 * BATCH;
        wait::until("more records", MINUTE, || {
            let end = self.acknowledged.load(Ordering::SeqCst);
            if end >= wanted { Ok(end) } else { Err(format!("{end} of {wanted}")) }
        })
    }

    fn stop(self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        wait::joined("the producer", MINUTE, self.thread);
    }
}

/// Copies the nodes 1, 2 and 3, and returns the records in each copy. Only the last copy has the topic `newest`.
fn start_and_copy(before_last_copy: impl Fn(&mut Cluster)) -> (Cluster, [BTreeSet<u32>; 3]) {
    let mut cluster = Cluster::start(&Options::three().with("min.insync.replicas", "2"));
    let create = "topics create orders --replica-assignment 1:2:3,2:3:1,3:1:2";
    cluster.tool_output(create).expect("a live cluster");
    cluster.wait_in_sync("orders", MINUTE);
    let producer = Producer::start(&cluster);
    let acknowledged = [1, 2, 3].map(|id| {
        if id == 3 {
            before_last_copy(&mut cluster);
            cluster.tool_output("topics create newest --replication-factor 3").expect("a topic");
        }
        let acknowledged = producer.wait_for_more();
        cluster.wait_in_sync("orders", MINUTE);
        cluster.wait_voters_caught_up(MINUTE);
        cluster.stop(id);
        copy_with_times(cluster.node(id).data(), &copy_of(&cluster, id));
        restart(&mut cluster, id);
        acknowledged
    });
    producer.stop();
    let copies = [1, 2, 3].map(|id| {
        let folder = copy_of(&cluster, id);
        let files = format!("{}/orders-?/*.log", folder.display());
        let dump = "millrace dump-log --print-data-log --files \"$file\"";
        dumped(&cluster, &format!("for file in {files}; do {dump}; done"))
    });
    for (records, end) in copies.iter().zip(acknowledged) {
        assert!((0..end).all(|number| records.contains(&number)), "{end}: {records:?}");
    }
    (cluster, copies)
}

/// Starts a node, and waits until it is in sync and the others have noted its start.
fn restart(cluster: &mut Cluster, id: NodeId) {
    let runs = |cluster: &Cluster, other| {
        fs::read(cluster.node(other).data().join("millrace.runs")).expect("the node has run")
    };
    let before = Vec::from_iter(cluster.all_but(id).into_iter().map(|id| (id, runs(cluster, id))));
    cluster.restart(id);
    cluster.wait_in_sync("orders", MINUTE);
    wait::until("the others to note the start", MINUTE, || {
        let unchanged = before.iter().find(|(other, file)| runs(cluster, *other) == *file);
        unchanged.map_or(Ok(()), |(other, _)| Err(format!("node {other} has not")))
    });
}

fn copy_of(cluster: &Cluster, id: NodeId) -> PathBuf {
    cluster.folder().join(format!("copy-{id}"))
}

fn copy_with_times(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs");
    assert!(status.success());
}

/// The values of the records that a shell command prints with `dump-log`.
fn dumped(cluster: &Cluster, line: &str) -> BTreeSet<u32> {
    let binary = cluster.tool("doctor").get_program().to_string_lossy().into_owned();
    let line = line.replace("do millrace ", &format!("do {binary} "));
    let ended = Command::new("sh").args(["-c", &line]).output().expect("a shell");
    assert!(ended.status.success(), "{ended:?}");
    let printed = String::from_utf8_lossy(&ended.stdout);
    let values = printed.lines().filter_map(|line| line.split_once("payload: "));
    values.map(|(_, value)| value.trim().parse().expect("a number")).collect()
}

/// Stops all nodes, and gives each its copy.
fn restore(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.node_mut(id).kill_if_running();
    }
    for id in cluster.ids() {
        fs::remove_dir_all(cluster.node(id).data()).expect("the folder exists");
        copy_with_times(&copy_of(cluster, id), cluster.node(id).data());
    }
}

fn start(cluster: &mut Cluster, ids: &[NodeId]) {
    ids.iter().for_each(|id| cluster.node_mut(*id).start());
}

fn wait_until_logged(cluster: &Cluster, id: NodeId, text: &str) {
    wait::until(&format!("node {id} to log {text:?}"), MINUTE, || {
        let said = cluster.node(id).output();
        if said.contains(text) { Ok(()) } else { Err(said) }
    });
}

/// The records in the folders that doctor names, as its commands print them.
fn set_aside(cluster: &Cluster) -> BTreeSet<u32> {
    let output = cluster.tool("doctor -o json").output().expect("doctor runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    let findings = report["findings"].as_array().into_iter().flatten();
    let findings = findings.filter(|finding| finding["check"] == "set-aside");
    let commands = findings.filter_map(|finding| finding["steps"][0]["commands"][0].as_str());
    commands.flat_map(|command| dumped(cluster, command)).collect()
}

/// The cluster has the newest metadata and takes records. Consumers get each record of the two older `copies`
/// once, and doctor names all that only the newest copy has.
fn expect_restored(cluster: &mut Cluster, copies: &[BTreeSet<u32>; 3]) {
    cluster.ids().into_iter().for_each(|id| cluster.wait_started(id));
    cluster.wait_in_sync("orders", MINUTE);
    cluster.wait_in_sync("newest", MINUTE);
    produce(cluster, AFTERWARDS..AFTERWARDS + 1);
    let mut served = &copies[0] | &copies[1];
    served.insert(AFTERWARDS);
    let count = served.len();
    let line = format!("consume orders --from-beginning --max-messages {count} --timeout-ms 30000");
    let read = cluster.tool_output(&line).expect("the records");
    let mut read = Vec::from_iter(read.lines().map(|line| line.parse::<u32>().expect("a number")));
    read.sort_unstable();
    assert_eq!(read, Vec::from_iter(served.iter().copied()));
    let newest = &copies[2] - &served;
    assert!(!newest.is_empty());
    wait::until("doctor to name the newest records, and no others", MINUTE, || {
        let named = set_aside(cluster);
        if named == newest { Ok(()) } else { Err(format!("{named:?} in place of {newest:?}")) }
    });
    wait::until("identical replicas", MINUTE, || {
        replicas::differences(cluster, "orders").into_iter().next().map_or(Ok(()), Err)
    });
}

#[test]
fn they_start_together_or_one_after_the_other() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let (mut cluster, copies) = start_and_copy(|_| {});
    restore(&mut cluster);
    start(&mut cluster, &[1, 2, 3]);
    expect_restored(&mut cluster, &copies);

    // The newer of the first two nodes waits for the third, also after another start.
    for [first, second, third] in [[3, 1, 2], [3, 2, 1], [1, 2, 3]] {
        restore(&mut cluster);
        let newer = first.max(second);
        start(&mut cluster, &[first, second]);
        wait_until_logged(&cluster, newer, "waits until another controller responds");
        cluster.kill(newer);
        start(&mut cluster, &[newer]);
        wait_until_logged(&cluster, newer, "waits until another controller responds");
        start(&mut cluster, &[third]);
        expect_restored(&mut cluster, &copies);
    }
    cluster.ids().into_iter().for_each(|id| cluster.stop(id));
    start(&mut cluster, &[1, 2, 3]);
    cluster.ids().into_iter().for_each(|id| cluster.wait_started(id));
}

#[test]
fn a_node_whose_copy_is_lost_starts_on_a_new_disk() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let (mut cluster, copies) = start_and_copy(|_| {});
    restore(&mut cluster);
    start(&mut cluster, &[3, 2]);
    wait_until_logged(&cluster, 3, "can start on a new disk");
    cluster.restart_wiped(1);
    expect_restored(&mut cluster, &copies);
}

#[test]
fn the_operator_accepts_a_disk_that_looks_like_a_clones() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let (mut cluster, copies) = start_and_copy(|cluster| {
        cluster.stop(3);
        restart(cluster, 3);
    });
    restore(&mut cluster);
    start(&mut cluster, &[3, 1, 2]);
    let ended = cluster.node_mut(3).wait_ended(MINUTE).map(|status| status.code());
    let said = cluster.node(3).output();
    assert_eq!(ended, Some(Some(1)), "{said}");
    assert!(said.contains("follow \"A restored node exits as a clone\""), "{said}");

    restore(&mut cluster);
    let acceptance = cluster.node(3).data().join("accept-disk");
    File::create(&acceptance).expect("the folder exists");
    start(&mut cluster, &[3]);
    wait_until_logged(&cluster, 3, "this start does not check");
    start(&mut cluster, &[1, 2]);
    expect_restored(&mut cluster, &copies);
    wait::until("the file to be removed", MINUTE, || {
        if acceptance.exists() { Err("it exists".to_owned()) } else { Ok(()) }
    });
    cluster.stop(3);
    cluster.restart(3);
}

/// The newest copy has compacted the first values of some keys away, and must then cut their second values.
#[test]
fn the_newest_copy_gets_back_the_keys_that_it_has_compacted() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let options = Options::three().with("min.insync.replicas", "2");
    let mut cluster = Cluster::start(&options.with("log.cleaner.backoff.ms", "100"));
    let settings = "--config cleanup.policy=compact --config segment.ms=1 --config min.cleanable.dirty.ratio=0";
    let create = format!("topics create orders --replica-assignment 1:2:3 {settings}");
    cluster.tool_output(&create).expect("a live cluster");
    cluster.wait_in_sync("orders", MINUTE);
    let keys_of_third = |cluster: &Cluster, filter: &str| {
        let files = cluster.node(3).partition("orders-0").join("*.log");
        let dump = "millrace dump-log --print-data-log --files \"$file\"";
        dumped(
            cluster,
            &format!("for file in {}; do {dump}; done | sed -n '/{filter}/p'", files.display()),
        )
    };
    produce(&cluster, 0..10);
    for id in [1, 2, 3] {
        if id == 3 {
            wait::until("the first values to be compacted away", MINUTE, || {
                produce(&cluster, 0..5);
                let first = keys_of_third(&cluster, "^| offset: [0-4] ");
                if first.is_empty() { Ok(()) } else { Err(format!("{first:?} are left")) }
            });
        }
        cluster.wait_voters_caught_up(MINUTE);
        cluster.stop(id);
        copy_with_times(cluster.node(id).data(), &copy_of(&cluster, id));
        restart(&mut cluster, id);
    }
    restore(&mut cluster);
    start(&mut cluster, &[3, 2, 1]);
    cluster.ids().into_iter().for_each(|id| cluster.wait_started(id));
    wait::until("the third replica to have the first value of each key", MINUTE, || {
        let keys = keys_of_third(&cluster, "^| offset: [0-9] ");
        if keys == BTreeSet::from_iter(0..10) { Ok(()) } else { Err(format!("it has {keys:?}")) }
    });
}
