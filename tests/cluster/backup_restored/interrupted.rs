//! A backup that is killed goes on where it stopped.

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
    let cluster = Cluster::start(&options(1).with("log.retention.ms", "-1"));
    let bucket = Bucket::start();
    let run = |line: &str| bucket.lend(millrace(&cluster, line));
    create(&cluster, "long", 1, &[]);
    // These fill one file, and a part of the second.
    let lines = cluster.folder().join("lines");
    std::fs::write(&lines, ("x".repeat(9999) + "\n").repeat(1200)).expect("the folder exists");
    let mut produce = run("produce long");
    produce.stdin(std::fs::File::open(lines).expect("it was written"));
    assert!(produce.status().expect("it starts").success());

    bucket.hold(Some("00000000000000000001.log"));
    let log = cluster.folder().join("killed.log");
    let mut killed = Process::start(run(&format!("backup {PLACE}")), &log);
    wait::until("the second file", MINUTE, || {
        if bucket.held() > 0 { Ok(()) } else { Err(killed.output()) }
    });
    killed.kill();
    let first = bucket.keys("/data/");
    assert_eq!(first.len(), 1);

    send(&writer(&cluster, None), "long", 0, 0..10);
    succeeds(run(&format!("backup {PLACE} --keep 1")), "files of 1 partition(s)");
    let files = bucket.keys("/data/");
    assert!(files.len() == 2 && files.contains(&first[0]), "{files:?}");
    assert_eq!(bucket.keys("/progress/"), [""; 0]);
    succeeds(run(&format!("restore {PLACE} --topic long --rename long=copy")), "Restored 1");
    let logs = read(&cluster, &[("long", 0), ("copy", 0)], "read_committed");
    assert!(logs[0].records.len() == 1210 && logs[0].records == logs[1].records);

    // A full run that was killed is behind the snapshot, so an ordinary run does not go on from it.
    let full = run(&format!("backup {PLACE} --topic long --full"));
    bucket.hold(Some("00000000000000000001.log"));
    let mut killed = Process::start(full, &log);
    wait::until("the second file", MINUTE, || {
        if bucket.held() > 0 { Ok(()) } else { Err(killed.output()) }
    });
    killed.kill();
    succeeds(run(&format!("backup {PLACE} --topic long")), "of which 0 are new");
}
