//! `get`, `erase`, the HTTP look-up and the console find a key that a serializer has written.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use millrace_client::{ClusterClient, Producer, ProducerOptions, ProducerRecord, this_host};
use millrace_testkit::ports;

use crate::{MINUTE, Node};

fn check(node: &Node, line: &str, status: i32, expected: &[&str]) -> String {
    node.check(&format!("export MILLRACE_BOOTSTRAP_SERVER=$SERVER; {line}"), status, expected)
}

fn register(node: &Node, subject: &str, file: &str, schema: &str) {
    let line = format!("echo '{schema}' >{file}; millrace schemas register {subject} {file}");
    check(node, &line, 0, &[]);
}

/// Writes a line for each record, with the key's JSON and the value.
fn produce(node: &Node, topic: &str, lines: &str) {
    let line = format!("printf '{lines}' | millrace produce {topic} --key-schema latest");
    check(node, &line, 0, &[]);
}

/// Writes a record for each key. A key comes with the id of its schema if that belongs into a header.
async fn send(node: &Node, topic: &str, keys: &[(&[u8], Option<u8>)]) {
    let server = format!("127.0.0.1:{}", node.client_port);
    let cluster = ClusterClient::new(&this_host(), &server, "test", MINUTE).unwrap();
    let producer = Producer::new(&cluster, ProducerOptions::default());
    for (key, id) in keys {
        let header = |id| ("__key_schema_id".to_owned(), Some(Bytes::from(vec![0, 0, 0, 0, id])));
        let key = Some(Bytes::copy_from_slice(key));
        let headers = Vec::from_iter(id.map(header));
        let record = ProducerRecord { key, value: Some("v".into()), headers, ..Default::default() };
        producer.send_and_wait(topic, record).await.unwrap();
    }
}

/// The offsets of the first `count` records of a topic.
fn offsets(node: &Node, topic: &str, count: usize) -> String {
    let line = format!(
        "millrace consume {topic} --from-beginning --max-messages {count} --property \
         print.offset=true --property print.value=false 2>/dev/null"
    );
    check(node, &line, 0, &[]).replace("Offset:", "")
}

fn record_schema(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"Key","fields":[{{"name":"id","type":"int"}}{fields}]}}"#)
}

fn http_get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let head = "host: localhost\r\nx-millrace-console: 1\r\nconnection: close";
    write!(stream, "GET {path} HTTP/1.1\r\n{head}\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_key_is_found_and_erased_in_each_version_and_as_text() {
    let [console, gateway] = [ports::free(), ports::free()];
    let node = Node::start(&format!(
        "millrace.console.listener=http://127.0.0.1:{console}\n\
         millrace.gateway.http.listener=http://127.0.0.1:{gateway}\n"
    ));
    check(&node, "millrace topics create users --partitions 1", 0, &[]);
    let plain = "printf 'ann\\tas-text\\n' | millrace produce users --property parse.key=true";
    check(&node, plain, 0, &[]);
    register(&node, "users-key", "key.avsc", r#""string""#);
    produce(&node, "users", r#""ann"\tfirst\n"bob"\tkept\n"#);
    register(&node, "users-key", "key.avsc", r#"["null","string"]"#);
    produce(&node, "users", r#""ann"\tsecond\n"#);
    check(&node, "millrace schemas delete users-key --schema-version 1", 0, &[]);

    assert_eq!(check(&node, r#"millrace get --topic users --key '"ann"'"#, 0, &[]), "second");
    let history = ["offset 0 as-text", "offset 1 first", "offset 3 second"];
    check(&node, "millrace get --topic users --key ann --all", 0, &history);
    let newest = http_get(gateway, "/v1/topics/users/keys/ann");
    assert!(newest.contains(r#""offset":3"#), "{newest}");
    for (key, count) in [("ann", 3), ("%22ann%22", 2), ("carl", 0)] {
        let found = http_get(console, &format!("/api/messages?topic=users&key={key}&limit=50"));
        assert_eq!(found.matches(r#""offset":"#).count(), count, "{found}");
    }

    let erase = "millrace erase --topic users --key ann --yes";
    check(&node, erase, 0, &["users #1 0 3 0..3", "Found 3 records", "complete: 3 copies"]);
    check(&node, erase, 0, &["Nothing matched."]);
    check(&node, "millrace get --topic users --key ann", 1, &["no record with this key"]);
    assert_eq!(check(&node, "millrace get --topic users --key bob", 0, &[]), "kept");
}

#[test]
fn an_erasure_fails_if_its_key_fits_no_schema_and_matches_no_record() {
    let node = Node::start("");
    for topic in ["orders", "plain"] {
        check(&node, &format!("millrace topics create {topic} --partitions 1"), 0, &[]);
    }
    let proto = r#"syntax = "proto3"; message Other { bool b = 1; } message Key { int32 id = 1; }"#;
    register(&node, "orders-key", "key.proto", proto);
    let line =
        r#"printf '{"id":7}\tx\n' | millrace produce orders --key-schema latest --key-message Key"#;
    check(&node, line, 0, &[]);

    let advice = ["matches no schema version of the subject orders-key", "--key-hex"];
    let said = check(&node, "millrace erase --topic orders --key 7 --yes", 1, &advice);
    assert!(!said.contains("Started"), "{said}");
    check(
        &node,
        "millrace erase --topic orders --key 7 --yes --no-search",
        1,
        &["Leave out --no-search"],
    );
    check(&node, "millrace erase --topic orders --key-hex 07 --yes --no-search", 0, &[]);
    check(&node, "millrace get --topic orders --key 7", 1, &["matches no schema of"]);
    check(&node, "millrace erase --topic plain --key 7 --yes", 0, &["Nothing matched."]);
    check(&node, "millrace erase --topic orders --key-hex 07 --yes", 0, &["Nothing matched."]);
    let absent = "millrace erase --topic 'orders|plain' --key ann --yes";
    check(&node, absent, 1, &["add --accept-incomplete"]);
    check(&node, &format!("{absent} --accept-incomplete"), 0, &["Nothing matched."]);
    let both = r#"millrace erase --topic 'orders|plain' --key '{"id": 7}' --yes"#;
    check(&node, both, 0, &["Found 1 record in orders.", "complete: 1 copies"]);

    // The next version renames the field, and adds one.
    check(&node, line, 0, &[]);
    register(
        &node,
        "orders-key",
        "key.proto",
        &proto.replace("id = 1;", "order = 1; string shop = 2;"),
    );
    let erase = |key| format!("millrace erase --topic orders --key '{key}' --yes");
    check(&node, &erase(r#"{"order":7,"shop":"a"}"#), 0, &["Nothing matched."]);
    check(&node, &erase(r#"{"order":7,"shop":""}"#), 0, &["complete: 1 copies"]);
}

#[test]
fn a_key_is_compared_by_its_value_in_every_version() {
    let node = Node::start("");
    check(&node, "millrace topics create users --partitions 1", 0, &[]);
    let region = r#",{"name":"region","type":"string","default":"eu"}"#;
    for more in ["", region] {
        register(&node, "users-key", "key.avsc", &record_schema(more));
        produce(&node, "users", r#"{"id":17}\tx\n{"id":18}\tx\n"#);
    }
    produce(&node, "users", r#"{"id":17,"region":"us"}\tx\n{"id":18,"region":"us"}\tx\n"#);
    let get = r#"millrace get --topic users --key '{"id":17,"region":"eu"}' --all"#;
    check(&node, get, 0, &["offset 0", "offset 2"]);
    let erase = |key| format!("millrace erase --topic users --key '{key}' --yes");
    check(&node, &erase(r#"{"region":"eu","id":17}"#), 0, &["complete: 2 copies"]);
    check(&node, &erase(r#"{"id":18,"region":"us"}"#), 0, &["complete: 1 copies"]);
    assert_eq!(offsets(&node, "users", 3), "1 3 4");
    check(&node, "millrace erase --topic users --key-prefix '{' --yes", 1, &["are not strings"]);

    // Without a default, nothing tells whether the older records have the same key.
    check(&node, "millrace schemas level users-key --set NONE", 0, &[]);
    register(&node, "users-key", "key.avsc", &record_schema(r#",{"name":"shop","type":"int"}"#));
    produce(&node, "users", r#"{"id":18,"shop":1}\tx\n{"id":19,"shop":1}\tx\n"#);
    let words =
        ["complete: 1 copies", "2 record(s), the first at offset 1 of users-0, agree with key #1"];
    check(&node, &erase(r#"{"id":18,"shop":1}"#), 1, &words);
    check(&node, &erase(r#"{"id":19,"shop":1}"#), 0, &["complete: 1 copies"]);
    let both = erase(r#"{"id":18,"shop":1}"#) + r#" --key '{"id":18}'"#;
    check(&node, &both, 0, &["complete: 2 copies"]);
    assert_eq!(offsets(&node, "users", 1), "4");
}

#[tokio::test]
async fn json_keys_match_in_any_spelling_and_an_undecodable_key_fails_the_erasure() {
    let node = Node::start(super::queues::ALONE);
    check(&node, "millrace queue create jobs --partitions 1", 0, &[]);
    let line = r#"echo '{"type":"object"}' >key.json; millrace schemas register jobs-key key.json --type json"#;
    check(&node, line, 0, &[]);
    let keys: [(&[u8], _); 5] = [
        (b"\0\0\0\0\x01{\"a\":1,\"b\":\"x\"}", None),
        (b"\0\0\0\0\x01{\"a\":1}", None),
        (b"\0\0\0\0\x01{ \"b\" : \"\\u0078\", \"a\" : 1.0 }", None),
        (b"{\"b\":\"x\",\"a\":1}", Some(1)),
        (b"\0\0\0\0\x01{\"a\":1,\"b\":\"y\"}", None),
    ];
    send(&node, "jobs", &keys).await;
    let reject = "millrace console-share-consumer jobs --group jobs --max-messages 5 --reject";
    check(&node, reject, 0, &[]);
    offsets(&node, "dlq.jobs", 5);
    let erase = r#"millrace erase --topic jobs --key '{"a":1,"b":"x"}' --yes"#;
    check(&node, erase, 0, &["Found 3 records", "Found 3 dead letter(s)"]);
    for topic in ["jobs", "dlq.jobs"] {
        assert_eq!(offsets(&node, topic, 2), "1 4");
    }

    send(&node, "jobs", &[keys[0], (b"\0\0\0\0\x09{}", None)]).await;
    check(&node, erase, 1, &["complete: 1 copies", "offset 6 of jobs-0, cannot be decoded"]);
    check(&node, &format!("{erase} --accept-incomplete"), 0, &["cannot be decoded"]);
    check(
        &node,
        "millrace erase --topic jobs --key-hex 00000000097b7d --yes",
        0,
        &["complete: 1 copies"],
    );
    check(&node, erase, 0, &["Nothing matched."]);
}

#[tokio::test]
async fn a_key_is_decoded_with_a_schema_of_any_subject() {
    let node = Node::start("");
    register(&node, "school.Name", "key.avsc", r#""string""#);
    register(&node, "school.Number", "key.avsc", r#""long""#);
    for topic in ["names", "numbers", "old"] {
        check(&node, &format!("millrace topics create {topic} --partitions 1"), 0, &[]);
    }
    let names: [&[u8]; 3] = [b"\0\0\0\0\x01\x0a7/ann", b"\0\0\0\0\x01\x0a8/bob", b"7/eve"];
    send(&node, "names", &names.map(|key| (key, None))).await;
    check(&node, "millrace erase --topic names --key-prefix 7/ --yes", 0, &["complete: 2 copies"]);
    assert_eq!(offsets(&node, "names", 1), "1");

    // Avro writes the number 2 as the byte 4, and the number 25 as the text 2.
    let numbers: [(&[u8], _); 2] = [(b"\x04", Some(2)), (b"2", Some(2))];
    send(&node, "numbers", &numbers).await;
    check(&node, "millrace erase --topic numbers --key 2 --yes --no-search", 1, &["have a schema"]);
    // In this topic, the last records show no schema.
    send(&node, "old", &numbers).await;
    check(
        &node,
        r"seq 100 120 | sed 's/$/\tv/' | millrace produce old --property parse.key=true",
        0,
        &[],
    );
    for topic in ["numbers", "old"] {
        let erase = format!("millrace erase --topic {topic} --key 2 --yes --tombstone");
        check(&node, &erase, 0, &["complete: 1 copies", "Wrote 1 tombstone"]);
        assert_eq!(offsets(&node, topic, 1), "1");
    }
    let consume = "millrace consume numbers --from-beginning --max-messages 2 --decode --property print.key=true";
    check(&node, consume, 0, &["25 v 2 null"]);
}

#[tokio::test]
async fn bytes_without_an_id_are_the_key_only_beside_a_header_that_has_it() {
    let node = Node::start("");
    check(&node, "millrace topics create numbers --partitions 1", 0, &[]);
    register(&node, "numbers-key", "key.avsc", r#""long""#);
    // Avro writes the numbers 24, 25 and 26 as the texts 0, 2 and 4.
    send(&node, "numbers", &[(b"0", Some(1)), (b"2", None), (b"4", Some(1)), (b"4", None)]).await;
    check(&node, "millrace get --topic numbers --key 24", 0, &["v"]);
    check(&node, "millrace get --topic numbers --key 25", 1, &[]);
    check(&node, "millrace get --topic numbers --key 0", 1, &[]);
    check(&node, "millrace erase --topic numbers --key 0 --yes", 0, &["Nothing matched."]);
    for key in [4, 26] {
        let erase = format!("millrace erase --topic numbers --key {key} --yes");
        check(&node, &erase, 1, &["also represent another key", "--key-hex"]);
    }
    let erase = "millrace erase --topic numbers --key 24 --key 25 --yes";
    check(&node, erase, 0, &["Found 1 record", "complete: 1 copies"]);
    check(&node, "millrace get --topic numbers --key 2", 0, &["v"]);
    check(
        &node,
        "millrace erase --topic numbers --key 4 --key 26 --yes",
        0,
        &["complete: 2 copies"],
    );
}

/// A mirror's target and a cluster with another registry have a topic `_schemas` that the brokers do not serve.
#[test]
fn keys_are_decoded_with_the_schemas_of_a_registry_that_is_not_adopted() {
    let node = Node::start("");
    register(&node, "orders-key", "key.avsc", &record_schema(""));
    check(&node, "millrace topics create orders --partitions 1", 0, &[]);
    produce(&node, "orders", r#"{"id":1}\ta\n{"id":2}\tb\n"#);
    check(&node, "millrace schemas adopt --undo", 0, &[]);
    check(&node, "while millrace schemas list; do sleep 0.1; done", 0, &[]);
    let erase = r#"millrace erase --topic orders --key '{"id":1}' --yes"#;
    check(&node, erase, 0, &["complete: 1 copies"]);
    assert_eq!(offsets(&node, "orders", 1), "1");
    check(&node, erase, 0, &["Nothing matched."]);
}

#[tokio::test]
async fn an_erasure_fails_if_all_keys_name_schemas_of_a_registry_outside_the_cluster() {
    let node = Node::start("");
    let with_id: &[u8] = b"\0\0\0\0\x07\x06ann";
    let long = 1_800_000_000_000_i64.to_be_bytes();
    let topics: [(&str, &[&[u8]]); 3] =
        [("names", &[with_id]), ("binary", &[with_id, b"\xffother"]), ("times", &[&long])];
    for (topic, keys) in topics {
        check(&node, &format!("millrace topics create {topic} --partitions 1"), 0, &[]);
        send(&node, topic, &Vec::from_iter(keys.iter().map(|key| (*key, None)))).await;
    }
    let erase = "millrace erase --topic names --key ann --yes";
    check(&node, erase, 1, &["cannot be decoded", "--key-hex"]);
    check(&node, &format!("{erase} --accept-incomplete"), 0, &[]);
    let by_bytes = "millrace erase --topic names --key-hex 000000000706616e6e --yes";
    check(&node, by_bytes, 0, &["complete: 1 copies"]);
    check(&node, "millrace erase --topic 'binary|times' --key ann --yes", 0, &["Nothing matched."]);
}
