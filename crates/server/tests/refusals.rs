//! A client that is refused gets a clean close, and leaves one line in the log and a count.

use std::net::Ipv4Addr;

use millrace_model::ErrorCode;
use millrace_model::limits::MAX_GROUP_SUBSCRIPTION_BYTES;
use millrace_protocol::Writer;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::start_request;
use millrace_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use millrace_protocol::messages::join_group_response::JoinGroupResponse;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::groups::{ALONE, find};
use crate::metrics::{HTTP, expect};
use crate::record_validation::CapturedLog;
use crate::support::node::TestNode;
use crate::support::wire::Wire;

/// Connects from an address that no other test uses: the limit of log lines holds for the process.
async fn connect(node: &TestNode, last_byte: u8) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, 0, 0, last_byte), 0).into()).unwrap();
    let port = node.broker.port("PLAINTEXT").unwrap();
    socket.connect((Ipv4Addr::LOCALHOST, port).into()).await.unwrap()
}

fn request(key: ApiKey, version: i16, write_body: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut writer = start_request(key, version, 1, Some("legacy")).unwrap();
    write_body(&mut writer);
    writer.into_bytes().to_vec()
}

/// Sends `bytes` and more than the broker reads behind them, and expects the end of the stream.
async fn expect_clean_close(mut stream: TcpStream, bytes: &[u8]) {
    stream.write_all(&[bytes, &vec![0; 8 << 20]].concat()).await.expect("no reset");
    assert_eq!(stream.read(&mut [0]).await.expect("no reset"), 0);
}

fn refusals(log: &CapturedLog) -> Vec<String> {
    log.text().lines().filter(|line| line.contains("refused a client")).map(Into::into).collect()
}

fn expect_line(log: &CapturedLog, reason: &str, words: &[&str]) {
    let mut lines = refusals(log);
    lines.retain(|line| line.contains(&format!("reason={reason:?}")));
    let [line] = &lines[..] else { panic!("one line about {reason} was expected: {lines:#?}") };
    assert!(words.iter().all(|word| line.contains(word)), "{line} lacks one of {words:?}");
}

/// What is sent, the reason of its refusal, the API in the log, and the limit there.
fn refused_requests() -> Vec<(Vec<u8>, &'static str, &'static str, &'static str)> {
    let mut too_large = request(ApiKey::Produce, 9, |_| {});
    too_large[..4].copy_from_slice(&(200i32 << 20).to_be_bytes());
    let many_elements = request(ApiKey::OffsetFetch, 1, |body| {
        body.text(Some("group"), false).unwrap();
        body.i32(2);
        for _ in 0..2 {
            body.text(Some("topic"), false).unwrap();
            body.i32(800_000);
            body.put(&vec![0; 3_200_000]);
        }
    });
    // The controller decodes this request.
    let long_text = request(ApiKey::DeleteTopics, 4, |body| {
        body.unsigned_varint(2);
        body.unsigned_varint(40_001);
        body.put(&[b'a'; 40_000]);
    });
    vec![
        (request(ApiKey::Produce, 2, |_| {}), "old_version", "Produce", "served is 3"),
        (request(ApiKey::Fetch, 99, |_| {}), "unsupported_api", "Fetch", "version=99"),
        (request(ApiKey::Metadata, 1, |_| {}), "malformed", "Metadata", "ends before"),
        (too_large, "frame_size", "Produce", "104857600"),
        (many_elements, "elements", "OffsetFetch", "1500000"),
        (long_text, "text_length", "DeleteTopics", "32767"),
    ]
}

/// The test runs on one thread, so that only what this node logs is captured.
#[tokio::test]
async fn each_refusal_is_logged_once_and_counted_each_time() {
    let (log, _logging) = CapturedLog::of_this_thread();
    let limit = "max.connections.per.ip.overrides=127.0.0.8:0\n";
    let node = TestNode::start(&format!("{ALONE}{HTTP}{limit}")).await;

    // Probes, and clients that leave in the middle of a frame.
    for sent in [&[][..], b"\n", &request(ApiKey::Metadata, 1, |_| {})[..10]] {
        connect(&node, 7).await.write_all(sent).await.unwrap();
    }
    expect(&node, "connections_closed_total{listener='PLAINTEXT'} 3").await;
    assert_eq!(refusals(&log), [""; 0]);

    for _ in 0..2 {
        for (bytes, ..) in refused_requests() {
            expect_clean_close(connect(&node, 7).await, &bytes).await;
        }
        expect_clean_close(connect(&node, 7).await, &[0x16, 3, 1, 2, 0, 1]).await;
        let greeting = request(ApiKey::ApiVersions, 0, |_| {});
        expect_clean_close(connect(&node, 8).await, &greeting).await;
    }
    let client = "client_id=\"legacy\"";
    for (_, reason, api, limit) in refused_requests() {
        expect_line(&log, reason, &["127.0.0.7:", client, &format!("api={api:?}"), limit]);
        expect(&node, &format!("client_refusals_total{{reason='{reason}'}} 2")).await;
    }
    expect_line(&log, "tls", &["127.0.0.7:", "security.protocol"]);
    expect_line(&log, "connections", &["127.0.0.8:", client, "ApiVersions", "overrides=0"]);
    assert!(!log.text().contains("cannot forward"));

    let mut member = Wire::over(connect(&node, 7).await);
    find(&mut member, "g").await;
    let metadata = vec![0; MAX_GROUP_SUBSCRIPTION_BYTES].into();
    let join = JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol::new("range".to_owned(), metadata)],
        ..Default::default()
    };
    loop {
        let answer: JoinGroupResponse = member.ask(3, &join).await;
        match ErrorCode::from_code(answer.error_code).unwrap() {
            ErrorCode::GroupMaxSizeReached => break,
            ErrorCode::CoordinatorLoadInProgress | ErrorCode::NotCoordinator => {}
            other => panic!("{other:?}"),
        }
    }
    expect_line(&log, "group_size", &["127.0.0.7:", "\"wire\"", "JoinGroup", "16777216"]);
    let counts = "client_refusals_total{reason='tls'} 2
        client_refusals_total{reason='connections'} 2
        client_refusals_total{reason='group_size'} 1";
    expect(&node, counts).await;
}
