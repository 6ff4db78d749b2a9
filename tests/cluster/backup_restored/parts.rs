//! Positions of connectors and of groups, topics under other names, and a backup of an earlier
//! version.

use std::path::Path;
use std::process::Command;

use millrace_testkit::{Cluster, Options, Process, wait};
use rdkafka::consumer::{BaseConsumer, Consumer};

use super::bucket::Bucket;
use super::clients::{self, create, positions, read, send, writer};
use super::command::{fails, millrace, shows, succeeds};
use super::{MINUTE, PLACE, options};

const COMPACT: [(&str, &str); 1] = [("cleanup.policy", "compact")];

fn start() -> Cluster {
    Cluster::start(&options(1).with("log.retention.ms", "-1"))
}

/// A connector writes a schema, then records, then its position, while the first upload waits.
#[test]
fn positions_are_behind_their_records_and_schemas_ahead() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let cluster = start();
    let bucket = Bucket::start();
    let producer = writer(&cluster, None);
    // More partitions than are copied at once lie before the positions in the order of names.
    create(&cluster, "_schemas", 1, &COMPACT);
    create(&cluster, "cdc", 9, &[]);
    create(&cluster, "cdc-table", 1, &COMPACT);
    create(&cluster, "connect-offsets", 1, &COMPACT);
    let order = ["_schemas", "cdc", "cdc-table", "connect-offsets"];
    order.iter().for_each(|topic| send(&producer, topic, 0, 0..10));
    (1..9).for_each(|index| send(&producer, "cdc", index, 0..1));
    bucket.hold(Some("/data/0"));
    let backup = bucket.lend(millrace(&cluster, &format!("backup {PLACE}")));
    let mut run = Process::start(backup, &cluster.folder().join("backup.log"));
    wait::until("an upload", MINUTE, || if bucket.held() > 0 { Ok(()) } else { Err(run.output()) });
    create(&cluster, "cdc-new", 1, &[]);
    send(&producer, "cdc-new", 0, 0..20);
    order.iter().for_each(|topic| send(&producer, topic, 0, 10..20));
    bucket.hold(None);
    assert!(run.wait(MINUTE).is_some_and(|status| status.success()), "{}", run.output());
    let list = format!("backup {PLACE} --list --snapshot 1 -o json");
    let listed = succeeds(bucket.lend(millrace(&cluster, &list)), "");
    let rows = listed.lines().map(|line| line.parse::<serde_json::Value>().expect("it is JSON"));
    let firsts = rows.filter(|row| row["partition"] == 0);
    let ends = Vec::from_iter(firsts.map(|row| format!("{} {}", row["topic"], row["end"])));
    assert_eq!(
        ends.join(" ").replace('"', ""),
        "_schemas 20 cdc 20 cdc-new 20 cdc-table 20 connect-offsets 10"
    );
}

#[test]
fn groups_come_alone_and_topics_under_other_names() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let cluster = start();
    let run = |line: &str| millrace(&cluster, line);
    let old = [("orders", 0)];
    let new = [("copy", 0)];
    create(&cluster, "orders", 1, &[("max.message.bytes", "123456")]);
    send(&writer(&cluster, None), "orders", 0, 0..10);
    clients::commit(&cluster, &[("orders", 0, 4)]);
    succeeds(run("acls --add --allow-principal User:* --operation All --topic orders"), "");
    shows(&cluster, "acls --list", "ALL");
    succeeds(run("backup saved"), "1 group(s), 1 ACL(s)");
    let expected = read(&cluster, &old, "read_committed");
    send(&writer(&cluster, None), "orders", 0, 10..20);
    clients::commit(&cluster, &[("orders", 0, 15)]);

    let rename = "restore saved --topic orders --rename orders=copy";
    fails(run(&format!("{rename} --groups-only")), "topic copy does not exist");
    succeeds(run(&format!("{rename} --skip groups")), "ACLs of topic orders do not cover copy");
    assert_eq!(read(&cluster, &new, "read_committed"), expected);
    shows(&cluster, "configs --describe --topic copy", "max.message.bytes=123456");
    assert_eq!(positions(&cluster, &new), [""; 0]);
    succeeds(run(rename), "Restored 0 topic(s), 1 group(s)");
    assert_eq!(positions(&cluster, &new), ["copy Offset(4) at 4"]);
    clients::commit(&cluster, &[("copy", 0, 9)]);
    succeeds(run(rename), "Restored 0 topic(s), 0 group(s)");
    assert_eq!(positions(&cluster, &old), ["orders Offset(15) at 15"]);

    fails(run("restore saved --groups-only --group writers"), "matches no group");
    create(&cluster, "short", 1, &[]);
    fails(run("restore saved --groups-only --rename orders=short"), "ends at offset 0, before");
    succeeds(run("restore saved --groups-only --group read.* --dry-run"), "Would restore 0 topic");
    assert_eq!(positions(&cluster, &old), ["orders Offset(15) at 15"]);
    succeeds(run("restore saved --groups-only"), "Restored 0 topic(s), 1 group(s), 0 ACL(s)");
    assert_eq!(positions(&cluster, &old), ["orders Offset(4) at 4"]);
    assert_eq!(read(&cluster, &old, "read_committed")[0].end, 20);

    let mut settings = millrace_tests::load::client(&cluster.bootstrap());
    let member: BaseConsumer = settings.set("group.id", "readers").create().expect("it is valid");
    member.subscribe(&["orders"]).expect("it is valid");
    wait::until("the member to read", MINUTE, || {
        member.poll(MINUTE / 600).map(drop).ok_or_else(String::new)
    });
    fails(run("restore saved --topic orders --rename orders=third"), "group readers has members");
    assert!(!succeeds(run("topics --list"), "copy").contains("third"));
}

/// `569e5c4` wrote the sample: two snapshots of `orders` and of the compacted `state`, a group, a
/// quota and an ACL, and a third snapshot of `state` alone.
#[test]
fn a_backup_of_format_1_is_restored() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let cluster = start();
    let sample =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster/backup_restored/format-1.tar.gz");
    let unpacked =
        Command::new("tar").arg("xzf").arg(sample).current_dir(cluster.folder()).status();
    assert!(unpacked.is_ok_and(|status| status.success()));
    let run = |line: &str| millrace(&cluster, line);
    succeeds(run("backup saved --verify"), "Intact: 3 snapshot(s)");
    fails(run("restore saved"), "3, lacks topic orders");
    succeeds(run("restore saved --snapshot 2"), "Restored 2 topic(s), 1 group(s), 1 ACL(s)");
    for (topic, expected) in [("orders", "a1 b2 c3 d4 "), ("state", "x1 y2 x3 ")] {
        let count = expected.matches(' ').count();
        let line = format!("consume --topic {topic} --from-beginning --max-messages {count}");
        let printed = cluster.tool_output(&format!("{line} --property print.key=true"));
        assert_eq!(printed.expect("it reads").replace('\t', "").replace('\n', " "), expected);
    }
    assert_eq!(positions(&cluster, &[("orders", 0)]), ["orders Offset(3) "]);
    shows(&cluster, "configs --describe --topic state", "cleanup.policy=compact");
    shows(&cluster, "configs --describe --user ann", "producer_byte_rate=1234");
}
