//! Scheduled backups go on while the cluster loses topics or all its disks, and while files of the
//! backup are damaged. The better snapshots stay.

use millrace_testkit::{Cluster, Options};

use super::bucket::Bucket;
use super::clients::{create, read, send, writer};
use super::command::{fails, millrace, succeeds};
use super::history::delete;
use super::{PLACE, options};

const ORDERS: [(&str, i32); 1] = [("orders", 0)];

fn start() -> Cluster {
    let cluster = Cluster::start(&options(1).with("log.retention.ms", "-1"));
    let producer = writer(&cluster, None);
    for topic in ["orders", "payments", "scratch"] {
        create(&cluster, topic, 1, &[]);
        send(&producer, topic, 0, 0..10);
    }
    cluster
}

fn snapshots(cluster: &Cluster) -> Vec<u64> {
    let listed = succeeds(millrace(cluster, "backup saved --list -o json"), "");
    let rows = listed.lines().map(|line| line.parse::<serde_json::Value>().expect("it is JSON"));
    rows.map(|row| row["snapshot"].as_u64().expect("it is a number")).collect()
}

#[test]
fn poorer_snapshots_displace_no_fuller_one() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = start();
    let nightly = |cluster: &Cluster, more: &str, expected: &str| {
        succeeds(millrace(cluster, &format!("backup saved --keep 1{more}")), expected)
    };
    nightly(&cluster, "", "Saved snapshot 1");
    let narrow = "lacks topic scratch of snapshot 1; --keep does not delete that older snapshot \
                  until a backup with";
    nightly(&cluster, " --exclude scratch --keep-lost-days 0", narrow);
    nightly(&cluster, " --topic orders", "lacks topic payments of snapshot 2");
    assert_eq!(snapshots(&cluster), [1, 2, 3]);
    fails(millrace(&cluster, "restore saved --dry-run"), "3, lacks topic scratch of snapshot 1");
    let beside = "restore saved --dry-run --rename orders=copy --exclude payments";
    succeeds(millrace(&cluster, &format!("{beside} --exclude scratch")), "Snapshot 3");
    assert!(!nightly(&cluster, "", "Deleted 3 old").contains("lacks"));

    delete(&cluster, "scratch");
    nightly(
        &cluster,
        "",
        "lacks topic scratch of snapshot 4; --keep does not delete that older snapshot for 30 day",
    );
    nightly(&cluster, "", "Deleted 1 old");
    assert_eq!(snapshots(&cluster), [4, 6]);
    fails(millrace(&cluster, beside), "6, lacks topic scratch of snapshot 4");
    succeeds(millrace(&cluster, &format!("{beside} --accept-loss")), "Snapshot 6");
    nightly(&cluster, " --keep-lost-days 0", "Deleted 2 old");
    succeeds(millrace(&cluster, beside), "Snapshot 7");

    let expected = read(&cluster, &ORDERS, "read_committed");
    ["orders", "payments"].iter().for_each(|topic| delete(&cluster, topic));
    let lost = "lacks topic orders, topic payments of snapshot 7";
    nightly(&cluster, " --keep-lost-days 0", lost);
    create(&cluster, "payments", 1, &[]);
    send(&writer(&cluster, None), "payments", 0, 0..50);
    nightly(&cluster, " --full --keep-lost-days 0", lost);
    assert_eq!(snapshots(&cluster), [7, 9]);
    succeeds(millrace(&cluster, "backup saved --list"), lost);
    fails(millrace(&cluster, "restore saved"), lost);
    succeeds(millrace(&cluster, "restore saved --snapshot 7 --topic orders"), "Restored 1 topic");
    assert_eq!(read(&cluster, &ORDERS, "read_committed"), expected);
    nightly(&cluster, " --accept-loss", "Deleted 2 old");
    succeeds(millrace(&cluster, "backup saved --verify"), "Intact: 1 snapshot(s), 2 file(s)");

    // A node that has lost its disk forms a new cluster with the old id.
    cluster.kill(1);
    cluster.restart_wiped(1);
    fails(millrace(&cluster, "backup saved --keep 1"), "before it lost all its data");
    succeeds(millrace(&cluster, "restore saved"), "Restored 2 topic(s)");
    assert_eq!(read(&cluster, &ORDERS, "read_committed"), expected);
    succeeds(millrace(&cluster, "backup new-folder"), "Saved snapshot 1: 2 topic(s)");
}

#[test]
fn a_gap_in_a_log_displaces_no_snapshot_that_has_its_records() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options(1).with("log.retention.ms", "-1"));
    create(&cluster, "orders", 1, &[("internal.segment.bytes", "1024")]);
    let producer = writer(&cluster, None);
    (0..40).for_each(|number| send(&producer, "orders", 0, number..number + 1));
    let full = "backup saved --full --keep 1";
    succeeds(millrace(&cluster, full), "Saved snapshot 1");
    cluster.stop(1);
    let files = std::fs::read_dir(cluster.node(1).partition("orders-0")).expect("it exists");
    let mut segments = Vec::from_iter(files.flatten().map(|file| file.path()));
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();
    std::fs::remove_file(&segments[1]).expect("it exists");
    std::fs::write(segments[1].with_extension("gap"), "").expect("the folder exists");
    cluster.restart(1);
    let said = fails(millrace(&cluster, full), "lacks records of topic orders of snapshot 1");
    assert!(said.contains("the cluster has lost committed records"), "{said}");
    let report = millrace(&cluster, "doctor").output().expect("doctor runs");
    let report = String::from_utf8_lossy(&report.stdout);
    let is_setting = |word: &&str| word.starts_with("millrace.acknowledged.loss=");
    let setting = report.split_whitespace().find(is_setting).expect("doctor names the loss");
    let acknowledge = "configs --alter --entity-type brokers --entity-name 1 --add-config";
    succeeds(millrace(&cluster, &format!("{acknowledge} {setting}")), "Completed");
    succeeds(millrace(&cluster, full), "Deleted 1 old");
    assert_eq!(snapshots(&cluster), [1, 3]);
}

#[test]
fn no_snapshot_builds_on_a_damaged_file() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let cluster = start();
    let bucket = Bucket::start();
    let run = |line: &str| bucket.lend(millrace(&cluster, line));
    let backup = format!("backup {PLACE} --topic orders --keep 1");
    succeeds(run(&backup), "Saved snapshot 1");
    let cut: fn(&mut Vec<u8>) = Vec::clear;
    for (damage, named) in [(cut, "it has 0 bytes"), (|file| file[70] ^= 1, "checksum is wrong")] {
        bucket.change(&bucket.keys("/data/")[0], damage);
        fails(run(&format!("restore {PLACE} --dry-run")), named);
        assert!(succeeds(run(&backup), named).contains("saving orders-0 from its start"));
        succeeds(run(&format!("backup {PLACE} --verify")), "Intact: 1 snapshot(s), 1 file(s)");
    }
}
