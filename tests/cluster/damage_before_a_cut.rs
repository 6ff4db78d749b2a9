//! A former leader must cut records that were never committed. A batch shortly before them is damaged, and no
//! start reads it. The replica is repaired, and its node keeps running.

use std::fs;
use std::time::Duration;

use millrace_testkit::{Cluster, Options, replicas, wait};
use millrace_tests::load::send_one;

const MINUTE: Duration = Duration::from_secs(60);
/// The place of the magic byte in a batch.
const MAGIC: usize = 16;

#[test]
fn damage_before_a_cut() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three().with("min.insync.replicas", "2"));
    let create =
        "topics create orders --replica-assignment 1:2 --config internal.segment.bytes=12000";
    cluster.tool_output(create).unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    let send = |cluster: &Cluster, value: &[u8], acks| {
        let send = || send_one(&cluster.bootstrap(), "orders", 0, value, acks);
        wait::until("an acknowledgement", MINUTE, send)
    };
    (0..4).for_each(|_| _ = send(&cluster, b"kept", "all"));
    let segment = cluster.node(1).partition("orders-0").join(format!("{:020}.log", 0));
    let batch_bytes = fs::read(&segment).unwrap().len() / 4;
    cluster.stop(2);
    (0..10).for_each(|_| _ = send(&cluster, &[b'x'; 1500], "1"));
    cluster.stop(1);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[2 * batch_bytes + MAGIC] ^= 4;
    fs::write(&segment, bytes).unwrap();

    cluster.restart(2);
    cluster.wait_partitions("orders", "broker 2 to lead", MINUTE, |all| all[0].leader == Some(2));
    cluster.restart(1);
    cluster.wait_in_sync("orders", MINUTE);
    assert_eq!(send(&cluster, b"kept", "all"), 4);
    assert_eq!(replicas::differences(&cluster, "orders"), Vec::<String>::new());
}
