//! Commands against a node behind a proxy that offers only the versions of Kafka 2.1.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use millrace_model::ErrorCode;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::response_frame;
use millrace_protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
use millrace_security::LoginModule;
use millrace_testkit::ports;

use crate::Node;

/// The highest version of each API key from 0 on, as Kafka 2.1.1 announces them.
const HIGHEST: [i16; 43] = [
    7, 10, 4, 7, 1, 0, 4, 1, 6, 5, 2, 3, 2, 2, 2, 2, 2, 1, 2, 3, 3, 1, 1, 2, 1, 1, 1, 0, 2, 1, 1,
    1, 2, 1, 1, 1, 0, 1, 1, 1, 1, 1, 1,
];

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame)?;
    Ok([&length, &frame[..]].concat())
}

fn versions(version: i16, correlation_id: i32) -> Vec<u8> {
    let mut answer = ApiVersionsResponse::default();
    if version > 2 {
        answer.error_code = ErrorCode::UnsupportedVersion.code();
    } else {
        let api =
            |(api_key, max_version)| ApiVersion { api_key, max_version, ..Default::default() };
        answer.api_keys.extend((0..).zip(HIGHEST).map(api));
    }
    let version = if version > 2 { 0 } else { version };
    response_frame(ApiKey::ApiVersions, version, correlation_id, &answer).unwrap().to_vec()
}

fn relay(mut client: TcpStream, port: u16, too_new: &Sender<(i16, i16)>) -> io::Result<()> {
    let mut node = TcpStream::connect(("127.0.0.1", port))?;
    loop {
        let request = read_frame(&mut client)?;
        let key = i16::from_be_bytes([request[4], request[5]]);
        let version = i16::from_be_bytes([request[6], request[7]]);
        if key == ApiKey::ApiVersions.code() {
            let correlation_id = i32::from_be_bytes(request[8..12].try_into().unwrap());
            client.write_all(&versions(version, correlation_id))?;
        } else if HIGHEST.get(key as usize).is_some_and(|high| version <= *high) {
            node.write_all(&request)?;
            client.write_all(&read_frame(&mut node)?)?;
        } else {
            return too_new.send((key, version)).map_err(io::Error::other);
        }
    }
}

/// A node whose file `old` leads commands through the proxy, with a login. The channel has key and
/// version of each request that Kafka 2.1 would not understand.
fn start() -> (Node, Receiver<(i16, i16)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = listener.local_addr().unwrap();
    let controller = ports::free();
    let open = ports::free();
    let old = ports::free();
    let (sender, too_new) = mpsc::channel();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let sender = sender.clone();
            thread::spawn(move || relay(client, old, &sender));
        }
    });
    let plain = LoginModule::Plain.class();
    let properties = format!(
        "inter.broker.listener.name=OPEN
         listeners=OPEN://127.0.0.1:{open},CONTROLLER://127.0.0.1:{controller},OLD://127.0.0.1:{old}
         advertised.listeners=OPEN://127.0.0.1:{open},OLD://{proxy}
         listener.security.protocol.map=OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT,OLD:SASL_PLAINTEXT
         sasl.enabled.mechanisms=PLAIN\ngroup.initial.rebalance.delay.ms=0
         listener.name.old.plain.sasl.jaas.config={plain} required user_alice=pencil;\n"
    );
    let mut node = Node::launch(1, &[controller], &properties);
    let client = format!(
        "bootstrap.servers={proxy}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN
         sasl.jaas.config={plain} required username=alice password=pencil;\n"
    );
    std::fs::write(node.folder.path().join("old"), client).unwrap();
    node.wait_logged("Kafka Server started");
    (node, too_new)
}

#[test]
fn commands_work_with_the_versions_of_kafka_2_1_or_say_what_is_missing() {
    let (node, too_new) = start();
    let check = |line: &str, status, expected: &[&str]| {
        node.check(
            &format!("millrace {line} --command-config old < <(seq 11 13)"),
            status,
            expected,
        )
    };
    let create = "topics --create --topic t --config retention.ms=7777777";
    check(create, 1, &["too old for a topic with its defaults; give the partitions"]);
    check(&format!("{create} --partitions 1 --replication-factor 1"), 0, &["Created topic t."]);
    check("produce --topic t", 0, &[]);
    check("consume --topic t --group g --from-beginning --max-messages 2", 0, &["11 12"]);
    check("groups --describe --group g", 0, &["no active members", "g t 0 2 3 1"]);
    check("consume --topic t --group g --max-messages 1", 0, &["13"]);
    check("groups --reset-offsets --group g --topic t --to-offset 1 --execute", 0, &["g t 0 1"]);
    check("configs --topic t --alter --add-config segment.ms=8888888,flush.ms=9", 0, &[]);
    check("configs --topic t --alter --delete-config flush.ms", 0, &[]);
    let described = check("topics --describe --topic t", 0, &["Topic: t PartitionCount: 1"]);
    assert!(described.contains("retention.ms=7777777") && described.contains("segment.ms=8888888"));
    assert!(!described.contains("flush.ms") && !described.contains("WARN"));
    check("configs --broker 1 --describe --all", 0, &["node.id=1"]);
    check("cluster cluster-id", 0, &["pdsRlKyZQWSKJHVWdtpZqg"]);
    check("log-dirs --describe", 0, &["t-0"]);
    check("get --topic t --key k", 2, &["this needs Millrace"]);
    check("get-offsets --topic t", 0, &["t:0:3"]);
    check("get-offsets --topic t --time max-timestamp", 1, &["too old for offsets at the special"]);
    check("groups --list --state Empty", 1, &["too old for StatesFilter"]);
    check("reassign-partitions --list", 1, &["does not support ListPartitionReassignments"]);
    check("topics --create --topic u --partitions 1 --replication-factor 1", 0, &[]);
    let backup = "backup saved --skip settings --skip quotas";
    check(backup, 0, &["2 topic(s), 1 group(s)"]);
    check("produce --topic t", 0, &[]);
    assert!(!check(backup, 0, &["Saved snapshot 2"]).contains("from its start"));
    check("topics --delete --topic t", 0, &[]);
    assert_eq!(Vec::from_iter(too_new.try_iter()), []);
}
