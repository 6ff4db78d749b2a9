//! `millrace get`, and the client's look-up behind it.

use bytes::Bytes;
use millrace_client::{
    ClusterClient, KeyQuery, Producer, ProducerOptions, ProducerRecord, this_host,
};
use millrace_model::Timestamp;
use serde_json::{Value, json};

use crate::{MINUTE, Node};

fn check(node: &Node, line: &str, status: i32, expected: &[&str]) -> String {
    node.check(
        &format!("export MILLRACE_BOOTSTRAP_SERVER=$SERVER; millrace {line}"),
        status,
        expected,
    )
}

fn client(node: &Node) -> ClusterClient {
    ClusterClient::new(&this_host(), &format!("127.0.0.1:{}", node.client_port), "test", MINUTE)
        .unwrap()
}

/// Writes records with a partition, a timestamp, a key and a value.
async fn write(
    node: &Node,
    records: impl IntoIterator<Item = (i32, i64, &'static [u8], Option<Bytes>)>,
) {
    let client = client(node);
    client.wait_topic_ready("t", false).await.unwrap();
    let producer = Producer::new(&client, ProducerOptions::default());
    for (partition, time, key, value) in records {
        let partition = Some(partition);
        let timestamp = Some(Timestamp(time));
        let record = ProducerRecord {
            partition,
            key: Some(key.into()),
            value,
            headers: Vec::new(),
            timestamp,
        };
        producer.send("t", record).await.unwrap();
    }
    producer.flush().await;
}

#[tokio::test]
async fn get_finds_a_key_in_any_partition() {
    let node = Node::start("log.retention.ms=-1");
    check(&node, "topics create t --partitions 7 --config millrace.key.index=true", 0, &[]);
    let value = |text: &'static str| Some(Bytes::from(text));
    let records: [(i32, i64, &[u8], _); 7] = [
        // The CRC32 of this key is 0xcbf43926, which means partition 5.
        (0xcbf4_3926_u32.rem_euclid(7) as i32, 1_000, b"123456789", value("by crc32")),
        (2, 3_000, b"a", value("first")),
        (2, 1_000, b"a", value("second, with an older time")),
        (5, 2_000, b"a", value("elsewhere")),
        (0, 1_000, b"gone", value("x")),
        (0, 2_000, b"gone", None),
        (1, 1_000, b"\xff\0", value("binary")),
    ];
    write(&node, records).await;
    let get = |rest: &str, status, expected: &[&str]| {
        check(&node, &format!("get --topic t {rest}"), status, expected)
    };
    assert_eq!(get("--key a", 0, &[]), "elsewhere");
    assert_eq!(get("--key a --partition 1,2", 0, &[]), "second, with an older time");
    assert_eq!(
        get("--key a --all | cut -f 3,4", 0, &[]),
        "offset 1 elsewhere offset 0 first offset 1 second, with an older time"
    );
    assert_eq!(get("--key 123456789 --partitioner crc32", 0, &[]), "by crc32");
    check(
        &node,
        "produce t --property parse.key=true --property key.separator=: <<< java:murmur",
        0,
        &[],
    );
    assert_eq!(get("--key java --partitioner murmur2", 0, &[]), "murmur");
    assert_eq!(get("--key b", 1, &[]), "no record with this key");
    get("--key b --all", 1, &["no record with this key"]);
    get("--key gone", 1, &["deleted", "offset 1 of partition 0"]);
    get("--key gone --all", 0, &["1970-01-01T00:00:02.000Z partition 0 offset 1 (deleted)"]);
    get("--key gone -o json", 1, &[r#""deleted":true"#]);
    assert_eq!(get("--key /wA= --key-format base64", 0, &[]), "binary");
    let document: Value = get("--key ff00 --key-format hex -o json", 0, &[]).parse().unwrap();
    let expected = json!({"topic": "t", "partition": 1, "offset": 0, "timestamp": 1000, "encoding": "base64",
        "key": "/wA=", "value": "YmluYXJ5", "deleted": false, "headers": []});
    assert_eq!(document, expected);
    assert_eq!(get("--key _wA --key-format base64", 0, &[]), "binary");
    get("", 2, &["--key <KEY>"]);
    get("--key a --max-read-mib x", 2, &["invalid value"]);
    get("--help", 0, &["2 on failure"]);
    check(&node, "get --topic 'a b' --key a", 2, &["'a b' is not a valid topic name"]);
    get("--key f --key-format hex", 2, &["not hex"]);
    get("--key a --partition 7", 2, &["topic t has no partition 7"]);
    check(&node, "get --topic missing --key a", 2, &["Topic missing does not exist"]);
    assert!(!check(&node, "api-versions", 0, &["Produce(0)"]).contains("10000"));
}

#[tokio::test]
async fn long_histories_come_in_pages_and_new_partitions_are_asked() {
    let node = Node::start("log.retention.ms=-1");
    check(&node, "topics create t --partitions 2", 0, &[]);
    let record =
        |time: i64| (i32::from(time % 5 == 0), time, &b"a"[..], Some(time.to_string().into()));
    write(&node, (0..3_000).map(record)).await;
    let times = check(&node, "get --topic t --key a --all | cut -f 4", 0, &[]);
    assert_eq!(times, Vec::from_iter((0..3_000).map(|time| time.to_string())).join(" "));

    let client = client(&node);
    let query = KeyQuery::new("t", "a");
    let newest = async || client.newest_record(&query).await.unwrap().unwrap().timestamp;
    assert_eq!(newest().await, Timestamp(2_999));
    check(&node, "topics --alter --topic t --partitions 3", 0, &[]);
    write(&node, [(2, 9_000, &b"a"[..], None)]).await;
    assert_eq!(newest().await, Timestamp(9_000));
}

#[tokio::test]
async fn a_scan_goes_on_over_several_requests_or_stops_at_its_limit() {
    let node = Node::start("log.retention.ms=-1\nmillrace.durability=page-cache");
    check(&node, "topics create t --partitions 1", 0, &[]);
    let large = Bytes::from(vec![0; 500_000]);
    let filler = (0..150).map(|_| (0, 1, &b"other"[..], Some(large.clone())));
    write(&node, [(0, 1, &b"a"[..], Some("oldest".into()))].into_iter().chain(filler)).await;
    assert_eq!(check(&node, "get --topic t --key a", 0, &[]), "oldest");
    check(
        &node,
        "get --topic t --key a --max-read-mib 1",
        2,
        &["not complete", "millrace.key.index=true"],
    );
}
