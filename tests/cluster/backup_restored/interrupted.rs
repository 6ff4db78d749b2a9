//! A backup that is killed goes on where it stopped.

use std::fs;
use std::process::Command;

use millrace_testkit::{Cluster, Options, Process, wait};

use super::bucket::Bucket;
use super::clients::{create, read, send, writer};
use super::command::{millrace, succeeds};
use super::{MINUTE, PLACE, options};

#[test]
fn a_killed_backup_goes_on_where_it_stopped() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options(1).with("log.retention.ms", "-1"));
    written_files_are_kept(&cluster);
    another_history_is_not_continued(&mut cluster);
}

fn written_files_are_kept(cluster: &Cluster) {
    let bucket = Bucket::start();
    let run = |line: &str| bucket.lend(millrace(cluster, line));
    create(cluster, "long", 1, &[]);
    fill(cluster, "long", "x");
    kill_at_second_file(cluster, &bucket, "");
    let first = bucket.keys("/data/");
    assert_eq!(first.len(), 1);

    send(&writer(cluster, None), "long", 0, 0..10);
    succeeds(run(&format!("backup {PLACE} --keep 1")), "files of 1 partition(s)");
    let files = bucket.keys("/data/");
    assert!(files.len() == 2 && files.contains(&first[0]), "{files:?}");
    assert_eq!(bucket.keys("/progress/"), [""; 0]);
    expect_restored(cluster, &bucket, "long", 1210);

    // A full run that was killed is behind the snapshot, so an ordinary run does not go on from it.
    kill_at_second_file(cluster, &bucket, " --topic long --full");
    succeeds(run(&format!("backup {PLACE} --topic long")), "of which 0 are new");
}

/// The broker goes back to an earlier state, and gets other records in the same leader epoch.
fn another_history_is_not_continued(cluster: &mut Cluster) {
    let bucket = Bucket::start();
    create(cluster, "table", 1, &[("cleanup.policy", "compact")]);
    let data = cluster.node(1).data().to_owned();
    let earlier = cluster.folder().join("earlier");
    cluster.stop(1);
    let copied = Command::new("cp").arg("-r").args([&data, &earlier]).status();
    assert!(copied.is_ok_and(|status| status.success()));
    cluster.restart(1);
    fill(cluster, "table", "a");
    kill_at_second_file(cluster, &bucket, " --topic table");
    cluster.stop(1);
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&earlier, &data)).expect("both are ours");
    cluster.restart(1);
    fill(cluster, "table", "b");
    // The request of the killed run ends too; no page names its file.
    bucket.hold(None);
    let backup = bucket.lend(millrace(cluster, &format!("backup {PLACE} --topic table")));
    succeeds(backup, "table-0 is dropped, because the log has changed");
    expect_restored(cluster, &bucket, "table", 1200);
}

/// Writes records for one file of a backup, and a part of the second.
fn fill(cluster: &Cluster, topic: &str, letter: &str) {
    let path = cluster.folder().join("lines");
    let lines = (0..1200).map(|key| format!("h:v\t{key}\t{}\n", letter.repeat(9999)));
    fs::write(&path, String::from_iter(lines)).expect("the folder exists");
    let line = format!("produce {topic} --property parse.key=true --property parse.headers=true");
    let mut produce = millrace(cluster, &line);
    produce.stdin(fs::File::open(path).expect("it was written"));
    assert!(produce.status().expect("it starts").success());
}

/// The bucket goes on holding second files.
fn kill_at_second_file(cluster: &Cluster, bucket: &Bucket, options: &str) {
    bucket.hold(Some("00000000000000000001.log"));
    let backup = bucket.lend(millrace(cluster, &format!("backup {PLACE}{options}")));
    let mut killed = Process::start(backup, &cluster.folder().join("killed.log"));
    wait::until("the second file", MINUTE, || {
        if bucket.held() > 0 { Ok(()) } else { Err(killed.output()) }
    });
    killed.kill();
}

fn expect_restored(cluster: &Cluster, bucket: &Bucket, topic: &str, records: usize) {
    let copy = format!("{topic}-copy");
    let line = format!("restore {PLACE} --topic {topic} --rename {topic}={copy}");
    succeeds(bucket.lend(millrace(cluster, &line)), "Restored 1");
    let logs = read(cluster, &[(topic, 0), (&copy, 0)], "read_committed");
    assert!(logs[0].records.len() == records && logs[0].records == logs[1].records);
}
