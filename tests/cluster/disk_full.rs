//! A broker's disk fills up, with its metadata on it: it refuses writes and lives on, the others lead
//! instead of it, and when there is space again everything is as before by itself. (R30)

use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use kafka_protocol::protocol::StrBytes;
use millrace_testkit::admin::{Admin, NewTopic, PartitionState};
use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::load::send_one;
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, SmallDisk, Workload};

const MINUTE: Duration = Duration::from_secs(60);

/// More deletions than the edits that one block of a manifest holds.
const DELETABLE_RECORDS: i64 = 2_000;

/// Three brokers, each with a small disk of its own.
fn on_small_disks() -> (Vec<SmallDisk>, Cluster) {
    let disks: Vec<SmallDisk> = (0..3).map(|_| SmallDisk::of_kilobytes(256 << 10)).collect();
    let mut options = Options::three().with("log.segment.bytes", "16777216");
    options.data = (1..).zip(disks.iter().map(|disk| disk.path().join("data"))).collect();
    let cluster = Cluster::start(&options);
    (disks, cluster)
}

fn full(name: &str, pick: impl FnOnce(&Cluster) -> i32) {
    // Every node gets a small disk, since who controls is known only later.
    let (disks, cluster) = on_small_disks();
    let victim = pick(&cluster);
    let mut run = Run::on(name, cluster, &Workload::default());
    run.strike(victim, |_, node| disks[node as usize - 1].fill());
    // Brokers with room lead, so every partition goes on.
    let others = run.cluster.all_but(victim);
    let admin = Admin::new(others.iter().map(|id| run.cluster.node(*id).client_port()).collect());
    wait::until("the leaders to leave the full disk", MINUTE, || {
        let partitions = admin.partitions(TOPIC)?;
        let elsewhere =
            |partition: &PartitionState| partition.leader.is_some_and(|leader| leader != victim);
        if partitions.iter().all(elsewhere) { Ok(()) } else { Err(format!("{partitions:?}")) }
    });
    run.wait_progress(MINUTE);
    let alive = run.cluster.node_mut(victim).is_running();
    assert!(alive, "a full disk ends no broker");
    let victims = Admin::new(vec![run.cluster.node(victim).client_port()]);
    victims.partitions(TOPIC).expect("metadata is still served");
    disks[victim as usize - 1].free();
    run.cluster.wait_in_sync(TOPIC, MINUTE);
    // They come back by themselves.
    run.cluster.wait_partitions(TOPIC, "the preferred leaders", MINUTE, |partitions| {
        let preferred =
            |partition: &PartitionState| partition.leader == partition.replicas.first().copied();
        partitions.iter().all(preferred)
    });
    run.wait_progress(MINUTE);
    run.finish().expect_sound();
}

#[test]
fn all_disks_full() {
    let (disks, cluster) = on_small_disks();
    let mut run = Run::on("all disks full", cluster, &Workload::default());
    // A topic outside of the verdict: records may be accepted before the brokers know that the
    // disks are full.
    let asked = NewTopic {
        name: "asked",
        partitions: 1,
        replication: 3,
        assignment: Vec::new(),
        configs: Vec::new(),
    };
    let admin = run.cluster.admin();
    admin.create_topic(&asked).expect("it can be made");
    run.cluster.wait_in_sync("asked", MINUTE);
    let fill = format!(
        "producer-perf-test --topic asked --num-records {DELETABLE_RECORDS} --record-size 10 --throughput -1"
    );
    run.cluster.tool_output(&fill).expect("there is space");
    run.strike_all(|_| disks.iter().for_each(SmallDisk::fill));
    // No broker has more room than another, and producers get a retriable error.
    wait::until("a refusal", MINUTE, || {
        // A broker frees its journal when its disk is full, which may give it room again.
        disks.iter().for_each(SmallDisk::fill);
        let leader = run.cluster.leader_of("asked", 0);
        let at = format!("127.0.0.1:{}", run.cluster.node(leader).client_port());
        let sent = send_one(&at, "asked", 0, b"full", "all");
        match sent {
            Err(error) if error.contains("KafkaStorageError") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    deletion_is_refused_at_once(&run.cluster);
    for id in run.cluster.ids() {
        assert!(run.cluster.node_mut(id).is_running(), "node {id} ended");
    }
    disks.iter().for_each(SmallDisk::free);
    run.wait_progress(MINUTE);
    run.finish().expect_sound();
}

/// New log starts fit into the last block of the manifest for a while. Then one cannot be written, and the operator
/// learns that long before the request's timeout.
fn deletion_is_refused_at_once(cluster: &Cluster) {
    let mut offset = 0;
    // Leaders may still move, since the brokers report their full disks one after the other.
    wait::until("a refused deletion", MINUTE, || {
        offset = DELETABLE_RECORDS.min(offset + 1);
        let topic = DeleteRecordsTopic::default()
            .with_name(StrBytes::from_static_str("asked").into())
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(offset)]);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let leader = Admin::new(vec![cluster.node(cluster.leader_of("asked", 0)).client_port()]);
        let began = Instant::now();
        let code = leader.ask(&request, 2)?.topics[0].partitions[0].error_code;
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
        if code == ResponseError::KafkaStorageError.code() {
            Ok(())
        } else {
            Err(format!("error code {code}"))
        }
    });
}

#[test]
fn disk_full() {
    full("disk full", |cluster| cluster.other_than(cluster.controller()));
}

#[test]
fn disk_of_the_controller_full() {
    full("disk of the controller full", Cluster::controller);
}
