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
    check(&node, erase, 0, &["users #1 0 1 3..3", "Found 3 records", "complete: 3 copies"]);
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
    check(&node, "millrace erase --topic orders --key 7 --yes --no-search", 1, &advice);
    check(&node, "millrace get --topic orders --key 7", 1, &["matches no schema of"]);
    check(&node, "millrace erase --topic plain --key 7 --yes", 0, &["Nothing matched."]);
    check(&node, "millrace erase --topic orders --key-hex 07 --yes", 0, &["Nothing matched."]);
    let both = r#"millrace erase --topic 'orders|plain' --key '{"id": 7}' --yes"#;
    check(&node, both, 0, &["Found 1 record in orders", "complete: 1 copies"]);
}

#[test]
fn an_erasure_names_the_versions_that_its_key_does_not_fit() {
    let node = Node::start("");
    check(&node, "millrace topics create users --partitions 1", 0, &[]);
    let region = r#",{"name":"region","type":"string","default":"eu"}"#;
    for more in ["", region] {
        let fields = format!(r#"[{{"name":"id","type":"int"}}{more}]"#);
        let schema = format!(r#"{{"type":"record","name":"Key","fields":{fields}}}"#);
        register(&node, "users-key", "key.avsc", &schema);
        produce(&node, "users", r#"{"id":17}\tx\n"#);
    }
    let erase = |key| format!("millrace erase --topic users --key '{key}' --yes");
    let warning = "matches no record that was written with them: 1.";
    check(&node, &erase(r#"{"id":17,"region":"eu"}"#), 0, &[warning, "Found 1 record"]);
    let said = check(&node, &erase(r#"{"id":17}"#), 0, &["Found 1 record"]);
    assert!(!said.contains("WARN"), "{said}");
}

#[tokio::test]
async fn bytes_without_an_id_are_the_key_only_beside_a_header_that_has_it() {
    let node = Node::start("");
    check(&node, "millrace topics create numbers --partitions 1", 0, &[]);
    register(&node, "numbers-key", "key.avsc", r#""long""#);
    let server = format!("127.0.0.1:{}", node.client_port);
    let cluster = ClusterClient::new(&this_host(), &server, "test", MINUTE).unwrap();
    let producer = Producer::new(&cluster, ProducerOptions::default());
    let header = ("__key_schema_id".to_owned(), Some(Bytes::from_static(&[0, 0, 0, 0, 1])));
    // Avro writes the numbers 24, 25 and 26 as the texts 0, 2 and 4.
    let with_header = |key| (key, vec![header.clone()]);
    let plain = |key| (key, Vec::new());
    for (key, headers) in [with_header("0"), plain("2"), with_header("4"), plain("4")] {
        let key = Some(Bytes::from(key));
        let record = ProducerRecord { key, value: Some("v".into()), headers, ..Default::default() };
        producer.send_and_wait("numbers", record).await.unwrap();
    }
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
}
