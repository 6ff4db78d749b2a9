//! A cluster changes to another store by the steps of `docs/reference/tiers.md`. Later one broker gets its former
//! properties back.

use std::process::Command;
use std::time::Duration;

use millrace_testkit::Cluster;

use crate::majority_lost_for_good::produce;
use crate::store_has_one_owner::{
    create, expect_numbers, objects, options, upload, url, wait_said,
};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn a_broker_with_the_former_store_uploads_nothing() {
    let place = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| place.path().join(name));
    let options = options(3, &old);
    if !options.system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&options);
    create(&cluster, "1:2:3");
    upload(&cluster, 0..10, 10);
    let configure = |cluster: &Cluster, settings: &str| {
        cluster
            .tool_output(&format!("configs --alter --topic orders --add-config {settings}"))
            .unwrap();
    };
    // A file that a broker replaces meanwhile fails the copy, and is not needed.
    let copy = || drop(Command::new("cp").arg("-a").arg(old.join(".")).arg(&new).output().unwrap());
    let restart = |cluster: &mut Cluster, id, store| {
        cluster.stop(id);
        cluster.node_mut(id).set_property("millrace.remote.url", &url(store));
        cluster.restart(id);
        cluster.wait_in_sync("orders", MINUTE);
    };

    configure(&cluster, "remote.log.copy.disable=true,local.retention.ms=-2");
    copy();
    (1..=3).for_each(|id| restart(&mut cluster, id, &new));
    copy();
    configure(&cluster, "remote.log.copy.disable=false,local.retention.ms=1");
    upload(&cluster, 10..20, 20);

    restart(&mut cluster, 1, &old);
    let before = objects(&old);
    cluster
        .tool_output("leader-election --election-type preferred --all-topic-partitions")
        .unwrap();
    cluster.wait_partitions("orders", "broker 1 to lead", MINUTE, |all| all[0].leader == Some(1));
    produce(&cluster, 20..30);
    wait_said(&cluster, "doctor", "the object store of broker 1 does not belong to this cluster");
    assert_eq!(objects(&old), before);
    wait_said(&cluster, "get-offsets --topic orders --time latest-tiered", "orders:0:19\n");

    // Two brokers confirm each other's store, and the last result holds for the one that is left.
    cluster.stop(1);
    upload(&cluster, 30..40, 40);
    expect_numbers(&cluster, 0..40);
}
