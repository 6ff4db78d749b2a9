//! Backups of one broker to a folder, while its topics and the files come to harm.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use millrace_model::ErrorCode;
use millrace_testkit::{Cluster, Options, Process, wait};
use rdkafka::producer::Producer;

use super::bucket::Bucket;
use super::clients::{self, create, delete_before, positions, read, send, skip, writer};
use super::command::{fails, millrace, shows, succeeds};
use super::{MINUTE, PLACE, options};

const EVENTS: [(&str, i32); 1] = [("events", 0)];

#[test]
fn backups_follow_what_happens() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options(1).with("log.retention.ms", "-1"));
    fails(millrace(&cluster, "restore saved"), "holds no finished backup");
    fails(millrace(&cluster, "backup saved --topic evnets"), "matches no topic");
    lost_records_are_noticed(&mut cluster);
    damaged_files_are_named(&cluster);
    one_of_two_backups_wins(&cluster);
    open_transaction_is_awaited(&cluster);

    cluster.admin().set_brokers_config("min.insync.replicas", Some("2")).expect("it is valid");
    shows(&cluster, "configs --describe --broker-defaults", "min.insync.replicas=2");
    succeeds(millrace(&cluster, "restore saved"), "keeps min.insync.replicas=2");
    succeeds(millrace(&cluster, "backup stricter --exclude ledger"), "");
    cluster.admin().set_brokers_config("min.insync.replicas", Some("1")).expect("it is valid");
    shows(&cluster, "configs --describe --broker-defaults", "min.insync.replicas=1");
    fails(millrace(&cluster, "restore stricter"), "also for the existing topic ledger");

    assert_eq!(skip(&cluster, "__consumer_offsets", 0..1), ErrorCode::InvalidTopicException);
    let all_but_alter =
        "--operation Describe --operation DescribeConfigs --operation Create --cluster";
    succeeds(
        millrace(&cluster, &format!("acls --add --allow-principal User:* {all_but_alter}")),
        "",
    );
    shows(&cluster, "acls --list", "DESCRIBE");
    assert_eq!(skip(&cluster, "other", 0..1), ErrorCode::ClusterAuthorizationFailed);
    fails(millrace(&cluster, "restore saved"), "needs Alter on the cluster");
}

pub fn delete(cluster: &Cluster, topic: &str) {
    cluster.admin().delete_topic(topic).expect("it exists");
    wait::until("the topic to go", MINUTE, || {
        let topics = succeeds(millrace(cluster, "topics --list"), "");
        if topics.contains(topic) { Err(topics) } else { Ok(()) }
    });
}

fn lost_records_are_noticed(cluster: &mut Cluster) {
    let backup =
        |cluster: &Cluster, expected| succeeds(millrace(cluster, "backup saved"), expected);
    create(cluster, "events", 1, &[]);
    create(cluster, "other", 1, &[]);
    backup(cluster, "Saved snapshot 1");
    delete(cluster, "other");
    create(cluster, "other", 1, &[("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
    backup(cluster, "other-0 from its start, because its topic was deleted and created again");
    assert_eq!(skip(cluster, "events", 0..10), ErrorCode::None);
    delete_before(cluster, "events", 10);
    backup(cluster, "offsets 0 to 9 were deleted before a backup saved them");

    // The broker goes back to an earlier state, and gets other records at the same offsets.
    let data = cluster.node(1).data().to_owned();
    let earlier = cluster.folder().join("earlier");
    cluster.stop(1);
    assert!(
        Command::new("cp")
            .arg("-r")
            .args([&data, &earlier])
            .status()
            .is_ok_and(|status| status.success())
    );
    cluster.restart(1);
    send(&writer(cluster, None), "events", 0, 0..10);
    backup(cluster, "older than its delete.retention.ms");
    cluster.stop(1);
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&earlier, &data)).expect("both are ours");
    cluster.restart(1);
    send(&writer(cluster, None), "events", 0, 50..70);
    backup(cluster, "its log was truncated or erased below offset 20");
    clients::commit(cluster, &[("events", 0, 12)]);
    let pruned = succeeds(millrace(cluster, "backup saved --keep 1"), "0 are new.\nDeleted 3 old");
    assert!(pruned.contains("lacks topic other of snapshot 1"), "{pruned}");
    assert!(pruned.contains("lacks records of topic events of snapshot 4"), "{pruned}");
    succeeds(millrace(cluster, "backup saved --keep 1 --accept-loss"), "Deleted 3 old");
}

fn only_file(cluster: &Cluster) -> PathBuf {
    let only = |folder: PathBuf| {
        let entries = Vec::from_iter(fs::read_dir(folder).expect("it exists").flatten());
        assert_eq!(entries.len(), 1, "{entries:?}");
        entries[0].path()
    };
    only(only(cluster.folder().join("saved/data")))
}

fn damaged_files_are_named(cluster: &Cluster) {
    let run = |line| millrace(cluster, line);
    let expected = read(cluster, &EVENTS, "read_committed");
    let file = only_file(cluster);
    let name = file.strip_prefix(cluster.folder()).expect("it is below").display();
    let whole = fs::read(&file).expect("it exists");
    delete(cluster, "events");
    // A batch's own checksum does not cover its first bytes.
    fs::write(&file, [&[1], &whole[1..]].concat()).expect("it is ours");
    fails(
        run("backup saved --verify"),
        &format!("{name} is damaged: its checksum is wrong (events-0"),
    );
    fails(run("restore saved --topic events"), &format!("{name} is damaged"));
    fs::write(&file, &whole).expect("it is ours");
    assert_eq!(skip(cluster, "events", 0..3), ErrorCode::None);
    fails(run("restore saved --topic events"), "topic events exists and differs");
    delete(cluster, "events");
    fails(run("restore saved --topic events --replication-factor 2"), "cannot create topic events");
    succeeds(run("restore saved --topic events --dry-run"), "Would restore 1 topic(s)");
    succeeds(run("restore saved --topic events"), "Restored 1 topic(s), 1 group(s)");
    assert_eq!(read(cluster, &EVENTS, "read_committed"), expected);
    assert_eq!(positions(cluster, &EVENTS), ["events Offset(12) at 12"]);
    shows(
        cluster,
        "configs --describe --topic events --all",
        " retention.ms=-1 sensitive=false synonyms={STATIC",
    );

    fs::write(cluster.folder().join("saved/snapshots/00000007.json"), "").expect("it is ours");
    fails(run("backup saved"), "00000007.json is damaged");
    succeeds(run("backup saved --full --keep 1"), "Saved snapshot 8");
    fs::remove_file(only_file(cluster)).expect("it is ours");
    fails(run("restore saved"), "of events-0 is missing");
    succeeds(run("backup saved --keep 1"), ".log is missing");
    succeeds(run("backup saved --verify"), "Intact: 1 snapshot(s), 1 file(s)");
    succeeds(run("backup saved --list"), cluster.cluster_id());
    succeeds(run("backup saved --list --snapshot 9 -o json"), r#""end":30"#);
}

fn one_of_two_backups_wins(cluster: &Cluster) {
    let bucket = Bucket::start();
    bucket.hold(Some("/snapshots/"));
    let mut runs = ["--keep 1", "--keep 1 --skip groups"].map(|options| {
        let backup = bucket.lend(millrace(cluster, &format!("backup {PLACE} {options}")));
        Process::start(backup, &cluster.folder().join(options))
    });
    wait::until("both manifests", MINUTE, || {
        if bucket.held() == 2 { Ok(()) } else { Err(runs[0].output() + &runs[1].output()) }
    });
    bucket.hold(None);
    let won = runs.each_mut().map(|run| run.wait(MINUTE).expect("it ends").success());
    assert_ne!(won[0], won[1]);
    assert!(runs[usize::from(won[0])].output().contains("by another backup"));
    assert_eq!(bucket.keys("/data/").len(), 1, "the file of the other run is deleted");
    succeeds(bucket.lend(millrace(cluster, &format!("backup {PLACE} --verify"))), "Intact");
}

fn open_transaction_is_awaited(cluster: &Cluster) {
    create(cluster, "ledger", 1, &[]);
    let bucket = Bucket::start();
    let ledger = writer(cluster, Some("bookkeeper"));
    ledger.begin_transaction().expect("no transaction is open");
    send(&ledger, "ledger", 0, 0..10);
    let backup = |options| bucket.lend(millrace(cluster, &format!("backup {PLACE} {options}")));
    let mut run =
        Process::start(backup("--transaction-wait-ms 60000"), &cluster.folder().join("waits"));
    wait::until("the file of another topic", MINUTE, || {
        bucket.keys("/data/").pop().ok_or_else(|| run.output())
    });
    ledger.commit_transaction(MINUTE).expect("it ends");
    assert!(run.wait(MINUTE).is_some_and(|status| status.success()), "{}", run.output());
    succeeds(backup("--list --snapshot 1 -o json"), r#""end":11"#);
}
