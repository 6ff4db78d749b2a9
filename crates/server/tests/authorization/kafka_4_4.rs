//! What Kafka 4.4 refuses: misrouted clients, ranges of addresses, and records that grow too much.

use millrace_model::Timestamp;
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;

use super::bench::{Bench, creation, until};
use super::call::Call;
use crate::support::node::{CLUSTER_ID, TestNode};
use crate::topics::create;

const INVALID_REQUEST: i16 = 42;
const INVALID_RECORD: i16 = 87;
const REBOOTSTRAP_REQUIRED: i16 = 129;

#[tokio::test]
async fn a_client_that_means_another_broker_must_bootstrap_again() {
    let bench = Bench::start("").await;
    let ask = |cluster: Option<&str>, node| {
        call!(ApiVersions 5; client_software_name = "a", client_software_version = "1",
            cluster_id: cluster.map(str::to_owned), node_id: node)
    };
    for listener in ["PLAINTEXT", "USERS"] {
        for (cluster, node, errors) in [
            (None, -1, &[][..]),
            (Some(CLUSTER_ID), 1, &[]),
            (Some(CLUSTER_ID), 2, &[REBOOTSTRAP_REQUIRED]),
            (Some("other"), 1, &[REBOOTSTRAP_REQUIRED]),
            (Some(CLUSTER_ID), -1, &[INVALID_REQUEST]),
            (None, 1, &[INVALID_REQUEST]),
        ] {
            let response = ask(cluster, node).by(&mut bench.node.connect_to(listener).await).await;
            assert_eq!(response.errors(), errors, "{listener} {cluster:?} {node}");
            assert_eq!(response.shows("api_keys: []"), !errors.is_empty());
        }
    }
    ask(Some("other"), 2).by(&mut bench.node.connect_to("CONTROLLER").await).await.succeeds();
}

#[tokio::test]
async fn rules_for_address_ranges_hold_for_a_connection() {
    let mut bench = Bench::start("").await;
    let alice = &mut bench.login("alice").await;
    for (permission, range, errors) in [
        ("Allow", "192.0.2.0/24", &[31][..]),
        ("Allow", "127.0.0.0/8", &[]),
        ("Deny", "127.0.0.2/31", &[]),
        ("Deny", "127.0.0.0/31", &[31]),
    ] {
        let mut rule = creation(&format!("{permission} alice Describe Cluster kafka-cluster"));
        rule.host = range.to_owned();
        call!(CreateAcls 3; creations: vec![rule]).by(&mut bench.admin).await.succeeds();
        until(errors, call!(ListPartitionReassignments 0;), alice).await;
    }
}

/// Produces one record of `bytes`, from 100 to 1,000. Its fields beside the value take 7 bytes.
fn produce(codec: Compression, bytes: usize) -> Call {
    let mut batch = BatchBuilder::compressed(codec);
    batch.push(Timestamp(1), None, Some(&vec![0; bytes - 7]), &[]);
    let batch = batch.build().unwrap();
    call!(Produce 9; acks: -1, timeout_ms: 10_000,
        topic_data[name: "t", partition_data[records: Some(&batch[..])]])
}

#[tokio::test]
async fn decompressed_records_have_a_size_limit() {
    let node = TestNode::start("max.decompressed.message.bytes=500").await;
    let wire = &mut node.connect().await;
    create(wire, "t", 1).await;
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        until(&[], produce(codec, 500), wire).await;
        let refused = produce(codec, 501).by(wire).await;
        assert!(refused.shows("501 exceeds the configured maximum record size of 500."));
        refused.fails(INVALID_RECORD);
    }
    produce(Compression::None, 501).by(wire).await.succeeds();

    let set = |name, value| {
        call!(IncrementalAlterConfigs 1; resources[resource_type: 2, resource_name = "t",
            configs[name = name, value = value]])
    };
    for (limit, errors) in [("499", &[INVALID_RECORD][..]), ("500", &[])] {
        set("max.decompressed.message.bytes", limit).by(wire).await.succeeds();
        for time in [0, -3] {
            let search = call!(ListOffsets 9; replica_id: -1,
                topics[name = "t", partitions[timestamp: time]]);
            until(errors, search, wire).await;
        }
    }
    set("compression.type", "gzip").by(wire).await.succeeds();
    until(&[INVALID_RECORD], produce(Compression::None, 501), wire).await;
}
