//! Records that are decades older than their topic's retention are restored, with and without a tier.

use millrace_testkit::{Cluster, Options, wait};

use super::clients::{create, read, send, writer};
use super::command::{millrace, shows, succeeds};
use super::history::delete;
use super::{MINUTE, options};

const TOPICS: [(&str, i32); 2] = [("orders", 0), ("tiered", 0)];

/// Returns when retention has deleted old records that were written after the call began.
fn await_retention(cluster: &Cluster, witness: &str) {
    create(cluster, witness, 1, &[]);
    send(&writer(cluster, None), witness, 0, 0..1);
    let line = format!("get-offsets --topic {witness} --time earliest");
    shows(cluster, &line, &format!("{witness}:0:1"));
}

#[test]
fn restored_records_are_kept_for_one_retention_period() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let store = tempfile::tempdir().expect("a temporary folder can be made");
    let options = options(1)
        .with("remote.log.storage.system.enable", "true")
        .with("millrace.remote.url", &format!("file://{}", store.path().display()))
        .with("remote.log.manager.task.interval.ms", "50")
        .with("log.initial.task.delay.ms", "3600000");
    let mut cluster = Cluster::start(&options);
    create(&cluster, "orders", 1, &[("max.message.bytes", "123456")]);
    send(&writer(&cluster, None), "orders", 0, 0..10);
    let describe = "configs --describe --topic orders --all";
    shows(&cluster, describe, "max.message.bytes=123456");
    let settings = succeeds(millrace(&cluster, describe), "retention.ms=604800000");
    let expected = read(&cluster, &TOPICS[..1], "read_committed").remove(0);
    succeeds(millrace(&cluster, "backup saved"), "Saved snapshot 1");
    delete(&cluster, "orders");
    cluster.stop(1);
    cluster.node_mut(1).set_property("log.initial.task.delay.ms", "0");
    cluster.restart(1);

    let restore = "restore saved --topic orders";
    succeeds(millrace(&cluster, restore), "Restored 1 topic(s)");
    let tiered = format!("{restore} --rename orders=tiered --config remote.storage.enable=true");
    succeeds(millrace(&cluster, &tiered), "Restored 1 topic(s)");
    shows(&cluster, describe, &settings);
    // The local copy of a tiered topic goes as usual.
    shows(&cluster, "get-offsets --topic tiered --time earliest-local", "tiered:0:10");
    for witness in ["before-restart", "after-restart"] {
        if witness == "after-restart" {
            cluster.kill(1);
            cluster.restart(1);
        }
        await_retention(&cluster, witness);
        for log in read(&cluster, &TOPICS, "read_committed") {
            assert_eq!(log, expected, "{witness}");
        }
    }

    for (topic, _) in TOPICS {
        let shorten = format!("configs --alter --topic {topic} --add-config retention.ms=1");
        succeeds(millrace(&cluster, &shorten), "");
    }
    wait::until("the period to end", MINUTE, || {
        let starts = succeeds(millrace(&cluster, "get-offsets --time earliest"), "");
        if starts.matches(":0:10").count() == TOPICS.len() { Ok(()) } else { Err(starts) }
    });
}
